// The timeline: one row of warnings and edited frames, then a row per object with its colour, name and visible frames.

import { countWarnings, NEW, percent } from "./texts.js";

const element = (tag, properties = {}, ...children) => {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
};

const button = (text, title, onclick) => element("button", { textContent: text, title, onclick });

const css = ([red, green, blue]) => `rgb(${red} ${green} ${blue})`;

export class Tracks {
  // `on` has a callback for each user action.
  constructor(container, on) {
    Object.assign(this, { container, on, count: 1, rendered: "" });
    this.playhead = element("div", { className: "playhead" });
    container.addEventListener("pointerdown", (event) => this.scrub(event));
  }

  // Rebuild the rows if anything in them has changed, unless the user is typing a name.
  update(state, { hidden, selected }, count) {
    const key = JSON.stringify([state.objects, state.doubts, state.touched, state.confirmed, state.measured, [...hidden], selected, count]);
    if (key === this.rendered || document.activeElement?.matches("#tracks input")) return;
    Object.assign(this, { rendered: key, count });
    const rows = state.objects.map((each) => this.objectRow(each, hidden.has(each.id), selected === each.id));
    const newObject = element("div", { className: `row${selected === NEW ? " selected" : ""}` },
      element("div", { className: "label" }, button("+ New object", "The next click or stroke creates a new object (0)", () => this.on.select(NEW))),
      element("div", { className: "track" }));
    this.container.replaceChildren(this.markerRow(state), ...rows, newObject, this.playhead);
  }

  markerRow({ doubts: warnings, touched, confirmed, measured }) {
    const summary = measured < 1 ? `checking for warnings: ${percent(measured)}` : countWarnings(warnings.length);
    const bar = element("div", { className: "track markers" });
    const mark = (frame, className, text) => {
      const marker = element("i", { className, title: `Frame ${frame}: ${text}` });
      marker.style.left = this.position(frame + 0.5);
      bar.append(marker);
    };
    touched.forEach((frame) => mark(frame, "edited", "edited"));
    confirmed.forEach((frame) => mark(frame, "locked", "locked"));
    warnings.forEach((each) => mark(each.frame, "warning", `object ${each.object} ${each.why}`));
    return element("div", { className: "row top" }, element("div", { className: "label soft", textContent: summary }), bar);
  }

  objectRow({ id, name, colour, spans }, isHidden, isSelected) {
    const chip = button(id, `Select object ${id} to add to it, merge, split or delete it`, () => this.on.select(id));
    chip.className = "chip";
    chip.style.background = css(colour);
    const input = element("input", { value: name, placeholder: `Name object ${id}…`, maxLength: 80, ariaLabel: `Name of object ${id}` });
    input.addEventListener("change", () => this.on.name(id, input.value));
    input.addEventListener("keydown", (event) => { if (event.key === "Enter") input.blur(); });
    const bar = element("div", { className: "track" });
    for (const [first, last] of spans) {
      const span = element("b");
      Object.assign(span.style, { left: this.position(first), width: this.position(last + 1 - first), background: css(colour) });
      bar.append(span);
    }
    const className = `row${isSelected ? " selected" : ""}${isHidden ? " hidden" : ""}`;
    const row = element("div", { className }, element("div", { className: "label" }, chip, input), bar);
    if (isSelected) {
      row.append(element("div", { className: "actions" },
        button(isHidden ? "Show" : "Hide", "Affects this page only, not the mask files", () => this.on.hide(id)),
        button("Merge into…", "Then click the object that it belongs to", () => this.on.merge(id)),
        button("Split at this frame", "From this frame on, it becomes a new object", () => this.on.split(id)),
        button("Delete", "Remove this object from all frames (Delete)", () => this.on.delete(id))));
    }
    return row;
  }

  position(frames) { return `${(100 * frames) / this.count}%`; }

  movePlayhead(frame) { this.playhead.style.setProperty("--at", (frame + 0.5) / this.count); }

  scrub(event) {
    const bar = event.target.closest(".track");
    if (!bar) return;
    event.preventDefault();
    const { left, width } = bar.getBoundingClientRect();
    const seek = ({ clientX }) => this.on.seek(Math.floor(((clientX - left) / width) * this.count));
    const end = () => { removeEventListener("pointermove", seek); removeEventListener("pointerup", end); };
    addEventListener("pointermove", seek);
    addEventListener("pointerup", end);
    seek(event);
  }
}

// The timeline: one row of warnings and edited frames, then a row per object with its colour, name and visible frames.
// A clip with many objects lists only those around the playhead.

import { countWarnings, NEW, percent } from "./texts.js";

const MAX_LISTED = 20; // up to this number of objects, all have a row
const MIN_NEARBY = 4; // if fewer objects are present at the playhead, the nearest in time are added
const MAX_WARNING_MARKERS = 200; // the most severe; "Next warning" visits all

const element = (tag, properties = {}, ...children) => {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
};

const button = (text, title, onclick) => element("button", { textContent: text, title, onclick });

const css = ([red, green, blue]) => `rgb(${red} ${green} ${blue})`;

// The number of frames between `frame` and an object's lifetime.
const distance = ({ spans }, frame) => (spans.length ? Math.max(0, spans[0][0] - frame, frame - spans.at(-1)[1]) : 0);

function nearby(objects, frame, selected) {
  const limit = Uint32Array.from(objects, (each) => distance(each, frame)).sort()[MIN_NEARBY - 1];
  return objects.filter((each) => each.id === selected || distance(each, frame) <= limit);
}

export class Tracks {
  // `on` has a callback for each user action.
  constructor(container, on) {
    Object.assign(this, { container, on, count: 1, rendered: "" });
    this.playhead = element("div", { className: "playhead" });
    container.addEventListener("pointerdown", (event) => this.scrub(event));
  }

  update(state, { hidden, selected }, count, frame) {
    Object.assign(this, { state, hidden, selected, count });
    this.movePlayhead(frame);
  }

  // Rebuild the rows if anything in them has changed, unless the user is typing.
  renderRows(frame) {
    const { state, hidden, selected, count } = this;
    const isLong = state.objects.length > MAX_LISTED;
    const objects = isLong ? nearby(state.objects, frame, selected) : state.objects;
    const warnings = state.doubts.slice(0, MAX_WARNING_MARKERS);
    const totals = [state.objects.length, state.doubts.length, count];
    const key = JSON.stringify([objects, warnings, state.touched, state.confirmed, state.measured, [...hidden], selected, totals]);
    if (key === this.rendered || document.activeElement?.matches("#tracks input")) return;
    this.rendered = key;
    const rows = objects.map((each) => this.objectRow(each, hidden.has(each.id), selected === each.id));
    const newObject = element("div", { className: `row${selected === NEW ? " selected" : ""}` },
      element("div", { className: "label" }, button("+ New object", "The next click or stroke creates a new object (0)", () => this.on.select(NEW))),
      element("div", { className: "track" }));
    const search = isLong ? [this.searchRow(objects.length, state.objects.length)] : [];
    this.container.classList.toggle("long", isLong);
    const head = element("div", { className: "heading" }, this.markerRow(state), ...search);
    this.container.replaceChildren(head, ...rows, newObject, this.playhead);
    this.playhead.style.height = `${newObject.offsetTop + newObject.offsetHeight}px`; // the rows may scroll
    const layout = String([selected, objects.map((each) => each.id)]);
    if (layout !== this.layout) this.container.querySelector(".selected")?.scrollIntoView({ block: "nearest" });
    this.layout = layout;
  }

  searchRow(listed, total) {
    const input = element("input", { type: "number", min: 1, placeholder: "Go to object…", ariaLabel: "Go to the object with this id" });
    input.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || !input.value) return;
      input.blur();
      this.on.find(Number(input.value));
    });
    return element("div", { className: "row" }, element("div", { className: "label" }, input),
      element("div", { className: "soft small", textContent: `${listed} of ${total} objects: those at or near this frame` }));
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
    warnings.slice(0, MAX_WARNING_MARKERS).forEach((each) => mark(each.frame, "warning", `object ${each.object} ${each.why}`));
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

  movePlayhead(frame) {
    this.playhead.style.setProperty("--at", (frame + 0.5) / this.count);
    if (this.state) this.renderRows(frame);
  }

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

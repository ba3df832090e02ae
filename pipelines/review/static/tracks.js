// The timeline: one row of warnings and edited frames, then a row per object with its colour, name and visible frames.
// A clip with many objects lists only those around the playhead.

import { countWarnings, percent } from "./texts.js";

const MAX_LISTED = 20; // up to this number of objects, all have a row
const MIN_NEARBY = 4; // if fewer objects are present at the playhead, the nearest in time are added
const MAX_WARNING_MARKERS = 200; // the most severe; "Next warning" visits all

const element = (tag, properties = {}, ...children) => {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
};

// A double click counts once.
const button = (text, title, action) => element("button", { textContent: text, title, onclick: ({ detail }) => { if (detail < 2) action(); } });

const css = ([red, green, blue]) => `rgb(${red} ${green} ${blue})`;

// The number of frames between `frame` and an object's lifetime.
const distance = ({ spans }, frame) => (spans.length ? Math.max(0, spans[0][0] - frame, frame - spans.at(-1)[1]) : 0);

function nearby(objects, frame, kept) {
  const limit = Uint32Array.from(objects, (each) => distance(each, frame)).sort()[MIN_NEARBY - 1];
  return objects.filter((each) => kept.includes(each.id) || distance(each, frame) <= limit);
}

export class Tracks {
  // `on` has a callback for each user action.
  constructor(container, on) {
    Object.assign(this, { container, on, count: 1, rendered: "", rows: new Map() });
    this.playhead = element("div", { className: "playhead" });
    this.tally = element("div", { className: "soft small" });
    this.head = element("div", { className: "heading" }, element("div"));
    this.search = this.searchRow();
    this.list = element("div");
    container.append(element("div", {}, this.head, this.list, this.playhead));
    container.addEventListener("pointerdown", (event) => this.scrub(event));
  }

  // Forget the rows of the previous clip.
  reset() {
    this.list.replaceChildren();
    Object.assign(this, { rows: new Map(), rendered: "", state: null });
  }

  update({ state, hidden, selected, isTyping, numPending }, count, frame) {
    Object.assign(this, { state, hidden, selected, count, keepsNames: isTyping || numPending > 0 });
    this.movePlayhead(frame);
  }

  // Rows are updated in place: a replaced element would lose the focus, and a click that has begun on it.
  renderRows(frame) {
    const { state, hidden, selected, count, rows } = this;
    const isLong = state.objects.length > MAX_LISTED;
    const focused = [...rows.keys()].find((id) => rows.get(id).contains(document.activeElement));
    const objects = isLong ? nearby(state.objects, frame, [selected, focused]) : state.objects;
    const markers = [state.doubts.slice(0, MAX_WARNING_MARKERS), state.touched, state.confirmed, state.measured];
    const totals = [state.objects.length, state.doubts.length, count];
    const key = JSON.stringify([objects, markers, [...hidden], selected, totals, this.keepsNames]);
    if (key === this.rendered) return;
    this.rendered = key;
    this.container.classList.toggle("long", isLong);
    if (!isLong) this.search.remove();
    else if (!this.search.isConnected) this.head.append(this.search);
    this.head.firstElementChild.replaceWith(this.markerRow(state));
    this.tally.textContent = `${objects.length} of ${state.objects.length} objects: those at or near this frame`;
    const listed = new Set(objects.map((each) => each.id));
    for (const [id, row] of rows) if (!listed.has(id)) { rows.delete(id); row.remove(); }
    objects.forEach((each, place) => {
      if (!rows.has(each.id)) rows.set(each.id, this.list.insertBefore(this.createRow(each), this.list.children[place] ?? null));
      this.updateRow(rows.get(each.id), each);
    });
    const layout = String([selected, ...listed]);
    if (layout !== this.layout) this.container.querySelector(".selected")?.scrollIntoView({ block: "nearest" });
    this.layout = layout;
  }

  searchRow() {
    const input = element("input", { type: "number", min: 1, placeholder: "Go to object…", ariaLabel: "Go to the object with this id" });
    input.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" || !input.value) return;
      input.blur();
      this.on.find(Number(input.value));
      input.value = "";
    });
    return element("div", { className: "row" }, element("div", { className: "label" }, input), this.tally);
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

  createRow({ id, name, kind, colour }) {
    const chip = button(id, `Select object ${id} to add to it, merge, split or delete it`, () => this.on.select(id));
    chip.className = "chip";
    chip.style.background = css(colour);
    const input = element("input", { value: name, placeholder: kind ?? `Name object ${id}…`, maxLength: 80, ariaLabel: `Name of object ${id}` });
    input.addEventListener("input", () => this.on.type());
    input.addEventListener("blur", () => this.on.name(id, input.value));
    input.addEventListener("keydown", (event) => { if (event.key === "Enter" || event.key === "Escape") input.blur(); });
    return element("div", { className: "row" }, element("div", { className: "label" }, chip, input), element("div", { className: "track" }));
  }

  updateRow(row, { id, name, colour, spans }) {
    const [label, bar, actions] = row.children;
    if (!this.keepsNames) label.lastElementChild.value = name;
    bar.replaceChildren(...spans.map(([first, last]) => {
      const span = element("b");
      Object.assign(span.style, { left: this.position(first), width: this.position(last + 1 - first), background: css(colour) });
      return span;
    }));
    row.classList.toggle("selected", id === this.selected);
    row.classList.toggle("hidden", this.hidden.has(id));
    if (id !== this.selected) actions?.remove();
    else (actions ?? row.appendChild(this.actions(id))).firstElementChild.textContent = this.hidden.has(id) ? "Show" : "Hide";
  }

  actions(id) {
    return element("div", { className: "actions" },
      button("Hide", "Affects this page only, not the mask files", () => this.on.hide(id)),
      button("Merge into…", "Then click the object that it belongs to", () => this.on.merge(id)),
      button("Split at this frame", "From this frame on, it becomes a new object", () => this.on.split(id)),
      button("Delete", "Remove this object from all frames (Delete)", () => this.on.delete(id)));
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
    document.activeElement?.blur(); // commits a name that is being typed
    const { left, width } = bar.getBoundingClientRect();
    const seek = ({ clientX }) => this.on.seek(Math.floor(((clientX - left) / width) * this.count));
    const end = () => { removeEventListener("pointermove", seek); removeEventListener("pointerup", end); };
    addEventListener("pointermove", seek);
    addEventListener("pointerup", end);
    seek(event);
  }
}

// The card of one camera: its picture, its state, and the regions that are drawn on it.

import { $, element, query, request, shape } from "./common.js";

const KINDS = {
  zones: { noun: "zone", points: 3, hint: "Click the corners of the zone, on the ground." },
  lines: { noun: "line", points: 2, hint: "Click both ends of the line, on the ground. The arrow shows “in”." },
  ignore: { noun: "ignored", points: 3, hint: "Click the corners of the area to ignore." },
};
const BADGES = { live: "good", scanning: "good", offline: "warn", refused: "warn", failed: "warn" };
const ARROW_PX = 22;

function numbers(status) {
  const parts = [];
  if (status.state === "scanning") parts.push(`${Math.floor(100 * status.progress)} %`, status.detail);
  if (status.state === "live") parts.push(`${status.fps.toFixed(0)} fps`, `delay ${status.delay_seconds.toFixed(2)} s`);
  if (status.num_dropped) parts.push(`${status.num_dropped} dropped`);
  if (status.num_damaged) parts.push(`${status.num_damaged} damaged`);
  if (status.is_camera_moving) parts.push("the camera moves");
  if (status.model.startsWith("models:/")) parts.push(status.model);
  return parts.join(" · ");
}

function outline(kind, name, points, isDraft) {
  const group = shape("g", { class: kind }, shape(kind === "lines" ? "polyline" : "polygon", { points: points.join(" ") }));
  if (isDraft) group.append(...points.map(([cx, cy]) => shape("circle", { cx, cy, r: 4 })));
  if (points.length < 2) return group;
  let [x, y] = [0, 1].map((axis) => points.reduce((sum, point) => sum + point[axis], 0) / points.length);
  if (kind === "lines") {
    const angle = Math.atan2(points[1][1] - points[0][1], points[1][0] - points[0][0]);
    const arrow = [[0, 0], [0, ARROW_PX], [-5, ARROW_PX - 7], [0, ARROW_PX], [5, ARROW_PX - 7]].join(" ");
    group.append(shape("polyline", { points: arrow, transform: `translate(${x} ${y}) rotate(${(angle * 180) / Math.PI})` }));
    [x, y] = [x + 12 * Math.sin(angle), y - 12 * Math.cos(angle)];
  }
  group.append(shape("text", { x, y }, name));
  return group;
}

export class CameraCard {
  constructor(name) {
    this.name = name;
    this.node = $("#card").content.firstElementChild.cloneNode(true);
    [this.image, this.svg, this.form, this.input] = ["img", "svg", "form", "input"].map((tag) => $(tag, this.node));
    $("h3", this.node).textContent = name;
    this.image.onload = () => { this.image.hidden = false; };
    new ResizeObserver(() => this.drawRegions()).observe(this.svg);
    for (const button of this.node.querySelectorAll("[data-kind]")) button.onclick = () => this.startDraft(button.dataset.kind);
    this.svg.onclick = (event) => this.addPoint(event);
    this.form.onreset = () => this.setDraft(null);
    this.form.onkeydown = (event) => { if (event.key === "Escape") this.setDraft(null); };
    this.input.oninput = () => this.input.setCustomValidity("");
    this.form.onsubmit = (event) => { event.preventDefault(); this.saveDraft(); };
  }

  update(status) {
    const regions = (each) => JSON.stringify([each?.drawn, each?.configured]);
    const haveChanged = regions(status) !== regions(this.status);
    this.status = status;
    Object.assign($(".badge", this.node), { textContent: status.state, className: `badge ${BADGES[status.state] ?? "plain"}` });
    $(".numbers", this.node).textContent = numbers(status);
    $(".notice", this.node).textContent = BADGES[status.state] === "warn" ? status.detail : status.has_picture ? "" : "No picture yet";
    const source = `picture?${query({ camera: this.name, frame: status.num_analysed })}`;
    if (status.has_picture && this.image.complete && this.image.getAttribute("src") !== source) this.image.src = source;
    if (haveChanged) {
      this.drawRegions();
      $(".chips", this.node).replaceChildren(...this.regions().map((region) => this.chip(region)));
    }
  }

  regions() {
    return ["configured", "drawn"].flatMap((origin) => Object.keys(KINDS).flatMap((kind) =>
      Object.entries(this.status?.[origin][kind] ?? {}).map(([name, points]) => ({ origin, kind, name, points }))));
  }

  chip({ origin, kind, name }) {
    const chip = element("span", { className: `chip ${kind}`, title: origin === "drawn" ? "" : "From the YAML file" }, name);
    const others = () => Object.entries(this.status.drawn[kind]).filter(([other]) => other !== name);
    const onclick = () => this.save(kind, others()).catch((error) => { $("#status").textContent = error.message; });
    if (origin === "drawn") chip.append(element("button", { ariaLabel: `Delete ${name}`, onclick }, "✕"));
    return chip;
  }

  drawRegions() {
    const { width, height } = this.svg.getBoundingClientRect();
    const regions = [...this.regions(), ...(this.draft ? [this.draft] : [])];
    this.svg.replaceChildren(...regions.map(({ kind, name, points }) =>
      outline(kind, name ?? "", points.map(([x, y]) => [x * width, y * height]), name === undefined)));
  }

  isTaken(kind, name) {
    return this.regions().some((region) => region.kind === kind && region.name === name);
  }

  startDraft(kind) {
    let number = 1;
    while (this.isTaken(kind, `${KINDS[kind].noun} ${number}`)) number += 1;
    this.setDraft({ kind, points: [] });
    $(".hint", this.node).textContent = KINDS[kind].hint;
    this.input.value = `${KINDS[kind].noun} ${number}`;
    this.input.setCustomValidity("");
    this.input.select();
    this.node.scrollIntoView({ block: "nearest" });
  }

  setDraft(draft) {
    this.draft = draft;
    this.node.classList.toggle("drawing", Boolean(draft));
    [this.form.hidden, $("div.tools", this.node).hidden] = [!draft, Boolean(draft)];
    $(".main", this.form).disabled = !draft || draft.points.length < KINDS[draft.kind].points;
    this.drawRegions();
  }

  addPoint(event) {
    const { left, top, width, height } = this.svg.getBoundingClientRect();
    const snap = (value) => (value < 0.015 ? 0 : value > 0.985 ? 1 : Number(value.toFixed(4)));
    const { kind, points } = this.draft;
    const kept = kind === "lines" && points.length === 2 ? [] : points;
    this.setDraft({ kind, points: [...kept, [snap((event.clientX - left) / width), snap((event.clientY - top) / height)]] });
    this.input.focus({ preventScroll: true });
  }

  async saveDraft() {
    const [{ kind, points }, name] = [this.draft, this.input.value.trim()];
    try {
      if (this.isTaken(kind, name)) throw new Error("This name is in use.");
      await this.save(kind, [...Object.entries(this.status.drawn[kind]), [name, points]]);
      this.setDraft(null);
    } catch (error) {
      this.input.setCustomValidity(error.message);
      this.input.reportValidity();
    }
  }

  async save(kind, entries) {
    const drawn = { ...this.status.drawn, [kind]: Object.fromEntries(entries) };
    await request("regions", { camera: this.name }, drawn);
    this.update({ ...this.status, drawn });
  }
}

// Pointer input on the video: clicks, brush and eraser strokes, and zoom.

export class Pointer {
  // Strokes are drawn into `masks` immediately; the callbacks in `on` send them, and clicks, to the server.
  constructor(picture, brush, masks, on) {
    Object.assign(this, { picture, brush, masks, on, tool: "point", size: 0, points: null, paintId: 1, isReady: false, scale: 1 });
    picture.addEventListener("pointerdown", (event) => this.down(event));
    picture.addEventListener("pointermove", (event) => this.move(event));
    picture.addEventListener("pointerup", () => this.up());
    picture.addEventListener("click", (event) => this.click(event));
    picture.addEventListener("pointercancel", () => { this.points = null; });
    picture.addEventListener("pointerleave", () => { brush.hidden = true; this.position = null; });
    picture.parentElement.addEventListener("wheel", (event) => this.zoom(event), { passive: false });
  }

  open({ width, height }) {
    Object.assign(this, { width, height, points: null, scale: 1, hasEntered: false, position: null });
    this.picture.style.transform = "";
    this.picture.style.removeProperty("--zoom");
  }

  // Of the brush, in frame pixels. `size` is a fraction of the frame's longer side.
  get radius() { return Math.max(1, this.size * Math.max(this.width, this.height)); }

  get isClicking() { return this.picture.querySelector(".clicked") !== null; }

  // Zoom around the pointer, up to eight screen pixels per frame pixel.
  zoom(event) {
    event.preventDefault();
    const { style, offsetWidth } = this.picture;
    const box = this.picture.getBoundingClientRect();
    const scale = Math.max(1, Math.min((8 * this.width) / offsetWidth, this.scale * 1.002 ** -event.deltaY));
    const [x, y] = [(event.clientX - box.left) / this.scale, (event.clientY - box.top) / this.scale]; // without the zoom
    const { e: left, f: top } = new DOMMatrix(getComputedStyle(this.picture).transform);
    const offset = [left + x * (this.scale - scale), top + y * (this.scale - scale)];
    this.scale = scale;
    style.setProperty("--zoom", scale);
    style.transform = scale === 1 ? "" : `translate(${offset[0]}px, ${offset[1]}px) scale(${scale})`;
  }

  toFramePixel({ clientX, clientY }) {
    const { left, top, width, height } = this.picture.getBoundingClientRect();
    const convert = (at, length, pixels) => Math.max(0, Math.min(pixels - 1, Math.floor((at / length) * pixels)));
    return [convert(clientX - left, width, this.width), convert(clientY - top, height, this.height)];
  }

  down(event) {
    if (event.button !== 0 || !this.isReady) return;
    event.preventDefault();
    document.activeElement?.blur(); // commits a name that is being typed
    const point = this.toFramePixel(event);
    this.pressed = this.on.paints() ? null : point;
    if (this.pressed) return;
    this.paintId = this.on.beginStroke(this.tool === "eraser", point);
    this.picture.setPointerCapture(event.pointerId);
    this.points = [point];
    this.masks.drawLine(point, point, this.radius, this.paintId);
  }

  // A ring marks the click until its mask has been drawn. A double click counts once.
  async click({ detail: count }) {
    const { pressed } = this;
    this.pressed = null;
    if (!pressed || count > 1) return;
    const [x, y] = pressed;
    const ring = document.createElement("div");
    ring.className = "clicked";
    Object.assign(ring.style, { left: `${(100 * x) / this.width}%`, top: `${(100 * y) / this.height}%`, scale: 1 / this.scale });
    this.picture.append(ring);
    await this.on.click(x, y);
    ring.remove();
  }

  move(event) {
    this.moveBrush(event);
    if (this.isReady && !this.hasEntered) { this.hasEntered = true; this.on.enter(); }
    this.position = this.toFramePixel(event);
    this.on.hover();
    if (!this.points) return;
    for (const each of event.getCoalescedEvents?.() ?? [event]) {
      const [point, last] = [this.toFramePixel(each), this.points.at(-1)];
      if (Math.hypot(point[0] - last[0], point[1] - last[1]) < Math.max(1, this.radius / 4)) continue;
      this.masks.drawLine(last, point, this.radius, this.paintId);
      this.points.push(point);
    }
  }

  up() {
    const { points } = this;
    this.points = null;
    if (points) this.on.stroke(points, this.radius, this.tool === "eraser");
  }

  // The circle under the pointer shows the size of the brush.
  moveBrush(event) {
    this.brush.hidden = !this.on.paints() || !this.isReady;
    if (this.brush.hidden) return;
    const { left, top } = this.picture.getBoundingClientRect();
    const diameter = `${(2 * this.radius * this.picture.offsetWidth) / this.width}px`;
    const [x, y] = [event.clientX - left, event.clientY - top].map((at) => `${at / this.scale}px`);
    Object.assign(this.brush.style, { left: x, top: y, width: diameter, height: diameter });
  }
}

// What the pointer does on the picture: clicks, brush and eraser.

export class Hand {
  // masks: are drawn on at once. act.click(x, y) and act.stroke(points, radius, erases) tell the server.
  constructor(picture, tip, masks, act) {
    Object.assign(this, { picture, tip, masks, act, tool: "point", radius: 20, line: null, paint: 1, isReady: false, scale: 1 });
    picture.addEventListener("pointerdown", (event) => this.down(event));
    picture.addEventListener("pointermove", (event) => this.move(event));
    picture.addEventListener("pointerup", (event) => this.up(event));
    picture.addEventListener("pointercancel", () => { this.line = null; });
    picture.addEventListener("pointerleave", () => { tip.hidden = true; this.at = null; });
    picture.parentElement.addEventListener("wheel", (event) => this.zoom(event), { passive: false });
  }

  open({ width, height }) {
    Object.assign(this, { width, height, line: null, scale: 1, isNear: false, at: null });
    this.picture.style.transform = "";
  }

  // The wheel enlarges what is under the pointer, up to single pixels.
  zoom(event) {
    event.preventDefault();
    const { style, offsetWidth } = this.picture;
    const before = this.picture.getBoundingClientRect();
    const scale = Math.max(1, Math.min((8 * this.width) / offsetWidth, this.scale * 1.002 ** -event.deltaY));
    const [x, y] = [(event.clientX - before.left) / this.scale, (event.clientY - before.top) / this.scale]; // as laid out
    const { e: left, f: top } = new DOMMatrix(getComputedStyle(this.picture).transform);
    const move = [left + x * (this.scale - scale), top + y * (this.scale - scale)];
    this.scale = scale;
    style.transform = scale === 1 ? "" : `translate(${move[0]}px, ${move[1]}px) scale(${scale})`;
  }

  place({ clientX, clientY }) {
    const { left, top, width, height } = this.picture.getBoundingClientRect();
    const inside = (at, length, pixels) => Math.max(0, Math.min(pixels - 1, Math.floor((at / length) * pixels)));
    return [inside(clientX - left, width, this.width), inside(clientY - top, height, this.height)];
  }

  down(event) {
    if (event.button !== 0) return;
    if (!this.isReady) { this.act.wait(); return; }
    event.preventDefault();
    if (this.tool === "point") { this.click(event); return; }
    this.paint = this.act.begin(this.tool === "eraser", this.place(event));
    this.picture.setPointerCapture(event.pointerId);
    this.line = [this.place(event)];
    this.masks.draw(this.line[0], this.line[0], this.radius, this.paint);
  }

  // A ring shows the click at once, until its mask is drawn.
  async click(event) {
    const [[x, y], ring] = [this.place(event), document.createElement("div")];
    ring.className = "clicked";
    Object.assign(ring.style, { left: `${(100 * x) / this.width}%`, top: `${(100 * y) / this.height}%`, scale: 1 / this.scale });
    this.picture.append(ring);
    await this.act.click(x, y);
    ring.remove();
  }

  get isClicking() { return this.picture.querySelector(".clicked") !== null; }

  move(event) {
    this.follow(event);
    if (this.isReady && !this.isNear) { this.isNear = true; this.act.near(); }
    this.at = this.place(event);
    this.act.aim();
    if (!this.line) return;
    for (const each of event.getCoalescedEvents?.() ?? [event]) {
      const [at, before] = [this.place(each), this.line.at(-1)];
      if (Math.hypot(at[0] - before[0], at[1] - before[1]) < Math.max(1, this.radius / 4)) continue;
      this.masks.draw(before, at, this.radius, this.paint);
      this.line.push(at);
    }
  }

  up() {
    if (!this.line) return;
    const points = this.line;
    this.line = null;
    this.act.stroke(points, this.radius, this.tool === "eraser");
  }

  // The circle under the pointer is as large as what it draws.
  follow(event) {
    const isRound = this.tool !== "point" && this.isReady;
    this.tip.hidden = !isRound;
    if (!isRound) return;
    const { left, top } = this.picture.getBoundingClientRect();
    const side = `${(2 * this.radius * this.picture.offsetWidth) / this.width}px`;
    const [x, y] = [event.clientX - left, event.clientY - top].map((at) => `${at / this.scale}px`);
    Object.assign(this.tip.style, { left: x, top: y, width: side, height: side });
  }
}

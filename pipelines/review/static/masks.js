// The masks of a clip: fetched run-length encoded, cached, and drawn on a canvas over the video.

import { getBytes } from "./server.js";

export const PENDING = 1 << 16; // above all ids: a new object is drawn under it until the server has assigned one
const MAX_CACHED_FRAMES = 1500;
const HALO = 0xb0000000; // a dark line outside the coloured outline keeps it visible on any background (ABGR)

export class Masks {
  constructor(canvas, onLoad) {
    Object.assign(this, { canvas, onLoad, context: canvas.getContext("2d") });
  }

  open(path, { width, height, step, times }) {
    const [w, h] = [Math.ceil(width / step), Math.ceil(height / step)];
    Object.assign(this.canvas, { width: w, height: h });
    Object.assign(this, { path, w, h, step, count: times.length, cache: new Map(), loading: new Set(), stale: new Set() });
    this.ids = new Uint32Array(w * h); // the id map on the canvas
    this.image = new ImageData(w, h);
    this.pixels = new Uint32Array(this.image.data.buffer);
    this.fill = new Uint32Array(PENDING + 1); // colour by id
    this.outline = new Uint32Array(PENDING + 1);
    this.rows = [0, h]; // the range of rows that has anything drawn in it
    this.clear();
  }

  setColours(objects, hidden, selected) {
    this.fill.fill(0);
    this.outline.fill(0);
    this.fill[PENDING] = this.outline[PENDING] = 0x99ffffff;
    for (const { id, colour: [red, green, blue] } of objects) {
      if (hidden.has(id)) continue;
      const bgr = (blue << 16) | (green << 8) | red;
      this.fill[id] = ((id === selected ? 135 : 100) << 24) | bgr;
      this.outline[id] = (255 << 24) | bgr;
    }
  }

  // Mark frames as changed on the server. Their old masks are drawn until the new ones arrive.
  invalidate(first, last) {
    for (const frame of [...this.cache.keys(), ...this.loading]) if (first <= frame && frame <= last) this.stale.add(frame);
  }

  has(frame) { return this.cache.has(frame) && !this.stale.has(frame); }

  // Fetch the first run of missing frames among `count` frames from `frame` on.
  async load(frame, count) {
    const { path, loading } = this;
    const isMissing = (at) => at < this.count && !this.has(at) && !loading.has(at);
    let first = frame;
    while (first < frame + count && !isMissing(first)) first++;
    let end = first;
    while (end < frame + count && isMissing(end)) end++;
    if (first === end) return;
    const frames = Array.from({ length: end - first }, (_, at) => first + at);
    frames.forEach((at) => { loading.add(at); this.stale.delete(at); });
    try {
      const bytes = await getBytes(`${path}/ids`, { first, count: frames.length });
      if (loading !== this.loading) return; // another clip was opened
      this.store(frames, bytes);
    } finally {
      frames.forEach((at) => loading.delete(at));
    }
    this.onLoad(frames);
  }

  store(frames, bytes) {
    let offset = 0;
    for (const frame of frames) {
      const [header] = new Uint32Array(bytes, offset, 1);
      const [length, IdArray] = [header & 0x7fffffff, header >>> 31 ? Uint16Array : Uint8Array];
      const starts = new Uint32Array(bytes, offset + 4, length);
      const ids = new IdArray(bytes, offset + 4 + 4 * length, length);
      offset += 4 + 4 * length + 4 * Math.ceil(ids.byteLength / 4);
      this.cache.delete(frame); // a Map keeps insertion order, so this makes it the newest entry
      this.cache.set(frame, { starts, ids });
    }
    for (const frame of this.cache.keys()) {
      if (this.cache.size <= MAX_CACHED_FRAMES) break;
      this.cache.delete(frame);
    }
  }

  // Draw a frame if it is cached, and return whether it is.
  show(frame) {
    const runs = this.cache.get(frame);
    if (!runs) return false;
    const { starts, ids } = runs;
    this.ids.fill(0);
    for (let at = 0; at < starts.length; at++) if (ids[at]) this.ids.fill(ids[at], starts[at], starts[at + 1]);
    const [first, last] = [ids.findIndex((id) => id), ids.findLastIndex((id) => id)];
    const end = starts[last + 1] ?? this.ids.length;
    this.paint(first < 0 ? [0, 0] : [Math.floor(starts[first] / this.w), Math.ceil(end / this.w)]);
    this.canvas.dataset.frame = frame;
    return true;
  }

  // Repaint only the rows that have objects now or had some before.
  paint(rows = [0, this.h]) {
    const { ids, pixels, fill, outline, w, h } = this;
    const dx = Math.max(1, Math.round(w / 600)); // the width of the outline
    const dy = dx * w;
    const [top, bottom] = [Math.max(0, Math.min(rows[0], this.rows[0]) - dx), Math.min(h, Math.max(rows[1], this.rows[1]) + dx)];
    this.rows = rows;
    pixels.fill(0, top * w, bottom * w);
    for (let at = rows[0] * w; at < rows[1] * w; at++) {
      const id = ids[at];
      if (id === 0 || fill[id] === 0) continue;
      if (ids[at - dx] === id && ids[at + dx] === id && ids[at - dy] === id && ids[at + dy] === id) { pixels[at] = fill[id]; continue; }
      pixels[at] = outline[id];
      if (ids[at - dx] === 0 && at % w >= dx) pixels[at - dx] = HALO;
      if (ids[at + dx] === 0 && at % w < w - dx) pixels[at + dx] = HALO;
      if (ids[at - dy] === 0) pixels[at - dy] = HALO;
      if (ids[at + dy] === 0) pixels[at + dy] = HALO;
    }
    if (bottom > top) this.context.putImageData(this.image, 0, 0, 0, top, w, bottom - top);
  }

  clear() {
    delete this.canvas.dataset.frame;
    this.ids.fill(0);
    this.context.clearRect(0, 0, this.w, this.h);
  }

  at(x, y) {
    return this.ids[Math.floor(y / this.step) * this.w + Math.floor(x / this.step)] ?? 0;
  }

  // Preview a stroke segment before the server has it.
  drawLine(from, to, radius, id) {
    const [r, steps] = [radius / this.step, Math.max(1, Math.ceil(Math.hypot(to[0] - from[0], to[1] - from[1]) / radius))];
    for (let index = 0; index <= steps; index++) {
      const [x, y] = [0, 1].map((axis) => (from[axis] + ((to[axis] - from[axis]) * index) / steps) / this.step);
      for (let row = Math.max(0, Math.ceil(y - r)); row <= Math.min(this.h - 1, y + r); row++) {
        const half = Math.sqrt(r * r - (row - y) ** 2);
        const [left, right] = [Math.max(0, Math.round(x - half)), Math.min(this.w, Math.round(x + half) + 1)];
        if (left < right) this.ids.fill(id, row * this.w + left, row * this.w + right);
      }
    }
    this.paint();
  }
}

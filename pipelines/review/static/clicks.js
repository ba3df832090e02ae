// Captures the image that goes with a click. While the pointer hovers, the server computes the embeddings that a click
// there would need, so that the click itself is fast.

import { post } from "./server.js";

const MAX_SIDE = 1280; // of the image that is sent
const PREFETCH_DELAY = 40; // milliseconds
const MIN_MOVE = 0.04; // fraction of the frame's width that the pointer must move before the next prefetch

export class Clicks {
  constructor(player, pointer, view) {
    Object.assign(this, { player, pointer, view, captured: {}, prefetched: {}, isScheduled: false });
  }

  // Call whenever the pointer or the frame may have changed.
  schedulePrefetch() {
    if (this.isScheduled) return;
    this.isScheduled = true;
    setTimeout(async () => {
      const wasSent = await this.prefetch().catch(() => false); // a real click would report the error
      this.isScheduled = false;
      if (wasSent) this.schedulePrefetch();
    }, PREFETCH_DELAY);
  }

  async prefetch() {
    const { player: { video, frame, current }, pointer, view, prefetched } = this;
    if (!pointer.position || !pointer.isReady || pointer.isClicking || pointer.tool !== "point") return false;
    if (!video.paused || video.seeking || video.readyState < 2 || frame !== current) return false;
    const [x, y] = pointer.position;
    const { path } = view;
    const key = `${path} ${frame} ${view.selected} ${pointer.masks.at(x, y)}`;
    if (key === prefetched.key && Math.hypot(x - prefetched.x, y - prefetched.y) < MIN_MOVE * pointer.width) return false;
    this.prefetched = { key, x, y };
    const request = { values: { frame, x, y, target: view.selected }, body: await this.image(frame) };
    if (!await post(`${path}/expect`, request)) this.prefetched = {}; // more embeddings are needed if the pointer stays
    return true;
  }

  // The JPEG of `frame`, which the video must be showing.
  image(frame) {
    const { path } = this.view;
    if (this.captured.path !== path || this.captured.frame !== frame) this.captured = { path, frame, image: this.capture() };
    return this.captured.image;
  }

  capture() {
    const { about } = this.view;
    const scale = Math.min(1, MAX_SIDE / Math.max(about.width, about.height));
    const [width, height] = [about.width, about.height].map((pixels) => Math.round(scale * pixels));
    const canvas = new OffscreenCanvas(width, height);
    canvas.getContext("2d").drawImage(this.player.video, 0, 0, width, height);
    return canvas.convertToBlob({ type: "image/jpeg", quality: 0.92 });
  }
}

// Clicks, and what comes before them: the server is told where the pointer is, so it has looked there when a click comes.

import { post } from "./server.js";

const MOST_PIXELS = 1280; // of the longer side of a picture that is sent
const PAUSE = 40; // milliseconds between two such messages
const MOVED = 0.04; // of the picture's width, from which the pointer is somewhere else

export class Aim {
  constructor(film, hand, clip) {
    Object.assign(this, { film, hand, clip, shown: {}, told: {}, isWaiting: false });
    film.video.addEventListener("pause", () => this.soon());
  }

  // The pointer or the picture may have changed.
  soon() {
    if (this.isWaiting) return;
    this.isWaiting = true;
    setTimeout(async () => {
      const hasTold = await this.tell().catch(() => false); // what is wrong is said when somebody clicks
      this.isWaiting = false;
      if (hasTold) this.soon();
    }, PAUSE);
  }

  async tell() {
    const { film: { video, frame, now }, hand, clip, told } = this;
    if (!hand.at || !hand.isReady || hand.isClicking || hand.tool !== "point") return false;
    if (!video.paused || video.seeking || video.readyState < 2 || frame !== now) return false;
    const [[x, y], what] = [hand.at, `${clip.path} ${frame} ${clip.chosen} ${hand.masks.at(...hand.at)}`];
    if (what === told.what && Math.hypot(x - told.x, y - told.y) < MOVED * hand.width) return false;
    this.told = { what, x, y };
    if (!await this.send("expect", frame, x, y)) this.told = {}; // it has more to look at, if the pointer stays
    return true;
  }

  async send(what, frame, x, y) {
    const { path, chosen } = this.clip;
    if (this.shown.path !== path || this.shown.frame !== frame) this.shown = { path, frame, picture: this.picture() };
    return post(`${path}/${what}`, { values: { frame, x, y, target: chosen }, body: await this.shown.picture });
  }

  picture() {
    const { about } = this.clip;
    const share = Math.min(1, MOST_PIXELS / Math.max(about.width, about.height));
    const [width, height] = [about.width, about.height].map((pixels) => Math.round(share * pixels));
    const canvas = new OffscreenCanvas(width, height);
    canvas.getContext("2d").drawImage(this.film.video, 0, 0, width, height);
    return canvas.convertToBlob({ type: "image/jpeg", quality: 0.92 });
  }
}

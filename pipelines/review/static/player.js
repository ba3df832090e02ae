// A frame-accurate video player. The server provides the timestamp of every frame and the browser reports the timestamp
// of every frame that it presents, so the video and the masks always refer to the same frame.

const TOLERANCE = 0.002; // seconds by which the two timestamps may differ
const MAX_MISMATCHES = 3; // after this many frames with unexpected timestamps, the video counts as unplayable

export class Player {
  // onFrame gets the index of each presented frame. onUnplayable is called if the video cannot be played accurately.
  constructor(video, onFrame, onUnplayable) {
    Object.assign(this, { video, onFrame, onUnplayable, times: [0], frame: 0, start: null, mismatches: 0, requested: null });
    video.addEventListener("error", () => video.hasAttribute("src") && onUnplayable());
    this.listen();
  }

  // Switch to a frame of another clip, whose video may not exist yet.
  reset(times, frame = 0) {
    Object.assign(this, { times, start: null, mismatches: 0 });
    this.video.removeAttribute("src");
    this.seek(frame);
    this.frame = this.requested;
  }

  open(url, frame) {
    Object.assign(this, { start: null, mismatches: 0, frame, requested: frame });
    this.video.src = url;
  }

  // The frame that user actions refer to: the requested one, even if it has not been presented yet.
  get current() { return this.video.paused && this.requested !== null ? this.requested : this.frame; }

  listen() {
    const { video } = this;
    const report = (seconds) => { this.listen(); this.presented(seconds); };
    if (video.requestVideoFrameCallback) video.requestVideoFrameCallback((now, { mediaTime }) => report(mediaTime));
    else requestAnimationFrame(() => (video.readyState < 2 ? this.listen() : report(video.currentTime)));
  }

  presented(seconds) {
    if (this.start === null) {
      this.start = seconds; // a newly opened video presents its first frame first
      if (this.requested) { this.seek(this.requested); return; }
    }
    const time = seconds - this.start;
    const frame = this.frameAt(time);
    const matches = !this.video.requestVideoFrameCallback || Math.abs(this.times[frame] - time) < this.duration(frame) / 4;
    if (!matches && ++this.mismatches === MAX_MISMATCHES) this.onUnplayable();
    if (!this.video.paused && !this.video.seeking) this.requested = null;
    this.frame = frame;
    this.onFrame(frame);
  }

  frameAt(seconds) {
    let [low, high] = [0, this.times.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.times[middle] <= seconds + TOLERANCE) low = middle; else high = middle - 1;
    }
    return low;
  }

  duration(frame) {
    const { times } = this;
    if (times.length < 2) return 0.04;
    return frame + 1 < times.length ? times[frame + 1] - times[frame] : times[frame] - times[frame - 1];
  }

  seek(frame) {
    this.requested = Math.max(0, Math.min(frame, this.times.length - 1));
    if (this.start === null) return; // presented() seeks once the video has loaded
    this.video.currentTime = this.start + this.times[this.requested] + this.duration(this.requested) / 2;
  }

  // Pause, wait until the current frame is decoded, and return its index.
  async settle() {
    const { video, current } = this;
    if (video.paused && !video.seeking) return current;
    video.pause();
    const seeked = new Promise((resume) => { video.addEventListener("seeked", resume, { once: true }); });
    this.seek(current);
    await seeked;
    return current;
  }

  togglePlay() {
    this.requested = null;
    if (!this.video.paused) this.video.pause();
    else this.video.play().catch(() => {}); // rejected if the video is paused or replaced before it starts
  }
}

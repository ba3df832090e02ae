// The page: which clip is shown, what a person does, and what the server says about it.

import { Aim } from "./aim.js";
import { Film } from "./film.js";
import { Hand } from "./hand.js";
import { listenToKeys } from "./keys.js";
import { Masks } from "./masks.js";
import { get, post } from "./server.js";
import { Tracks } from "./tracks.js";

const at = (id) => document.getElementById(id);
const [BUSY, IDLE] = [300, 1500]; // milliseconds between two questions to the server
const BLOCK = 24; // frames whose masks are fetched together
const HINT = "Click on what is missing, or on what is too much";
const NEW = 0; // what the next click or stroke marks is a new object

const clips = { list: [], number: 0 };
const clip = { path: "", state: null, hidden: new Set(), chosen: null, seen: new Set(), playing: "", isHidden: false };

const masks = new Masks(at("masks"), (frames) => { if (frames.includes(film.frame)) draw(film.frame); });
const film = new Film(at("film"), draw, playOther);
const tracks = new Tracks(at("tracks"), {
  choose, go: (frame) => { film.video.pause(); film.show(frame); }, hide,
  name: (object, name) => correct({ do: "name", object, name }),
  join: (object) => { clip.joining = object; tell("Now click on the object that it belongs to, or press Escape"); },
  part: (object) => correct({ do: "part", object, frame: film.now }),
  delete: remove,
});
const hand = new Hand(at("picture"), at("tip"), masks, {
  near: () => attempt(() => post(`${clip.path}/prepare`)), // whoever points at the picture may correct it soon
  aim: () => aim.soon(),
  wait: () => tell("This clip can be corrected as soon as there is a copy that this browser can play"),
  click: (x, y) => attempt(() => click(x, y)),
  begin: (erases, [x, y]) => { film.video.pause(); return erases ? 0 : clip.chosen || (clip.chosen === null && masks.at(x, y)) || 255; },
  stroke: (points, radius, erases) => stroke(points, radius, erases),
});
const aim = new Aim(film, hand, clip);

function tell(text, isError = false) {
  at("told").textContent = text.charAt(0).toUpperCase() + text.slice(1);
  at("told").classList.toggle("error", isError);
}

async function attempt(work) {
  try { return await work(); } catch (error) { tell(error.message, true); return undefined; }
}

// What is shown

function draw(frame) {
  if (!clip.state) return;
  const isThere = !clip.isHidden && clip.playing !== "overlay" && masks.show(frame);
  if (!isThere) masks.clear();
  const start = frame - (frame % BLOCK);
  if (!masks.has(frame)) attempt(() => masks.load(frame, 1)); // first what is looked at; once it is there, those around it
  else if (film.video.paused && (clip.state.undo || clip.state.redo)) attempt(() => masks.load(Math.max(0, frame - 1), 3)); // clicks go first
  else for (const ahead of film.video.paused ? [0] : [0, 1, 2]) attempt(() => masks.load(start + ahead * BLOCK, BLOCK));
  tracks.move(frame);
  aim.soon();
  at("time").textContent = `${film.times[frame].toFixed(2)} s · frame ${frame} of ${film.times.length}`;
}

function redraw() {
  masks.colour(clip.state.objects, clip.hidden, clip.chosen);
  tracks.update({ ...clip, count: film.times.length });
  draw(film.frame);
}

async function open(number, wantsDoubt = false) {
  const path = `clips/${number}`;
  const about = await get(path);
  clips.number = number;
  Object.assign(clip, { path, about, state: null, hidden: new Set(), chosen: null, seen: new Set(), joining: null, marked: "", wantsDoubt });
  document.title = `${about.name} · Review`;
  at("picture").style.setProperty("--aspect", about.width / about.height);
  film.clear(about.times);
  masks.open(path, about);
  hand.open(about);
  play(about.is_video ? "source" : "");
  if (!about.is_video) playOther();
  tell(HINT);
  await refresh();
}

// The footage itself is played where the browser can, at once; else what was found is, while a copy is made of it.
function play(what) {
  clip.playing = what;
  hand.isReady = what === "source" || what === "copy";
  const goesOn = !film.video.paused;
  if (what) film.open(`${clip.path}/${what}.mp4`, film.now);
  if (what && goesOn) film.video.play().catch(() => {});
}

function playOther() {
  if (clip.playing === "overlay" || clip.playing === "copy") { tell("This browser can not play H.264: try another one", true); return; }
  attempt(() => post(`${clip.path}/copy`));
  play(clip.about.has_overlay ? "overlay" : "");
}

function showState() {
  const { state } = clip;
  at("undo").disabled = !state.undo;
  at("redo").disabled = !state.redo;
  const isSaving = state.saving && !state.saving.is_done;
  at("save").disabled = (state.saved && state.reviewed) || isSaving;
  at("save").classList.toggle("main", !state.saved);
  at("save").textContent = isSaving ? `Saving ${Math.floor(100 * state.saving.share)} %`
    : !state.saved ? "Save" : state.reviewed ? "Saved" : "Clip is right";
  if (clip.marked) {
    const share = `${Math.floor(100 * state.share)} %${state.stage === "prepare" ? " of a first look at the clip" : ""}`;
    tell(state.busy ? `${clip.marked}; looking for it in all frames: ${share}` : `${clip.marked}, in all frames`);
    if (!state.busy) clip.marked = "";
  }
  if (state.download !== null) tell(`Downloading the network that reads clicks, once: ${Math.floor(100 * state.download)} %`);
  else if (at("told").textContent.startsWith("Downloading")) tell(HINT);
  const problem = state.problem || state.saving?.problem || state.copying?.problem;
  if (problem) tell(problem, true);
  if (state.copying && !state.copying.is_done) tell(`Making a copy that this browser can play: ${Math.floor(100 * state.copying.share)} %`);
  if (state.copying?.is_done && !problem && !hand.isReady) { play("copy"); tell(HINT); }
}

async function refresh() {
  const { path } = clip;
  const state = await get(`${path}/state`, { known: clip.state?.revision ?? 0 });
  if (path !== clip.path) return;
  if (clip.state) state.changed.forEach(([first, last]) => masks.forget(first, last));
  clip.state = state;
  showState();
  redraw();
  if (clip.wantsDoubt && state.measured === 1) { clip.wantsDoubt = false; attempt(nextDoubt); }
}

async function watch() {
  await attempt(refresh);
  const { state } = clip;
  const isBusy = state && (state.busy || state.measured < 1 || (state.saving && !state.saving.is_done) || !hand.isReady);
  setTimeout(watch, isBusy ? BUSY : IDLE);
}

// What a person does

// Stop, and return the number of the frame that is shown then.
async function settle() {
  const frame = film.now;
  if (film.video.paused && !film.video.seeking) return frame;
  film.video.pause();
  const seeked = new Promise((done) => film.video.addEventListener("seeked", done, { once: true }));
  film.show(frame);
  await seeked;
  return frame;
}

const called = (id) => clip.state.objects.find((each) => each.id === id)?.name || `object ${id}`;

async function click(x, y) {
  const there = masks.at(x, y);
  if (clip.joining) { if (there) choose(there); return; }
  const frame = await settle();
  const { object, adds } = await aim.send("click", frame, x, y);
  if (object === null) { tell("Nothing to change there"); return; }
  if (clip.chosen === NEW) clip.chosen = object;
  clip.marked = object && adds ? `Marked as ${called(object)}` : "Removed";
  await renew(frame);
}

async function renew(frame) {
  masks.forget(frame, frame);
  await Promise.all([masks.load(frame, 1), refresh()]);
}

function stroke(points, radius, erases) {
  const frame = film.now;
  const object = erases ? 0 : clip.chosen === NEW ? "new" : clip.chosen;
  return attempt(async () => {
    const done = await post(`${clip.path}/corrections`, { json: { do: "stroke", frame, points, radius, object } });
    if (clip.chosen === NEW && done.object) clip.chosen = done.object;
    if (done.object !== null) clip.marked = erases ? "Removed" : `Marked as ${called(done.object)}`;
    await renew(frame);
  });
}

function remove(object) {
  if (clip.chosen === object) clip.chosen = null;
  return correct({ do: "delete", object });
}

function correct(json) {
  return attempt(async () => {
    await post(`${clip.path}/corrections`, { json });
    await refresh();
  });
}

function choose(id) {
  const { joining } = clip;
  clip.joining = null;
  if (joining && id && id !== joining) {
    clip.chosen = id;
    correct({ do: "join", object: joining, into: id });
    tell(`${called(joining)} is part of ${called(id)}`);
    return;
  }
  if (id !== NEW && !clip.state.objects.some((each) => each.id === id)) return;
  clip.chosen = clip.chosen === id ? null : id;
  tell(clip.chosen === null ? HINT : clip.chosen === NEW ? "What you mark next is a new object" : `What you mark next becomes part of ${called(id)}`);
  redraw();
}

function hide(id) {
  if (!clip.hidden.delete(id)) clip.hidden.add(id);
  redraw();
}

async function nextDoubt() {
  const { state, seen } = clip;
  const next = state.doubts.find((each) => !seen.has(each.frame));
  if (next) {
    seen.add(next.frame);
    film.video.pause();
    film.show(next.frame);
    tell(`${called(next.object)} ${next.why}`);
    return;
  }
  await list();
  const others = clips.list.map((each, number) => ({ ...each, number }));
  const order = [...others.slice(clips.number + 1), ...others.slice(0, clips.number)];
  const other = order.find((each) => each.doubts !== 0 && !clips.done.has(each.number));
  clips.done.add(clips.number);
  if (other) await open(other.number, true);
  else tell(state.measured < 1 ? "Still looking for doubts" : "Nothing more looks doubtful");
}

async function list() {
  const { clips: found } = await get("clips");
  clips.list = found;
  const options = found.map((each, number) => {
    const facts = [each.doubts && `${each.doubts} doubtful`, each.corrected && (each.saved ? "corrected" : "not saved")].filter(Boolean);
    return new Option([each.name, ...facts].join(" · "), number, false, number === clips.number);
  });
  at("clips").replaceChildren(...options);
}

const go = (number) => attempt(async () => {
  if (number < 0 || number >= clips.list.length) return;
  await open(number);
  await list();
});
const ask = (what) => attempt(async () => { await post(`${clip.path}/${what}`); await refresh(); });

function setTool(tool) {
  hand.tool = tool;
  document.body.dataset.tool = tool;
  for (const each of document.querySelectorAll("[data-tool]")) each.setAttribute("aria-pressed", each.dataset.tool === tool);
}

function setThickness(value) {
  const slider = at("thickness").firstElementChild;
  slider.value = value;
  hand.radius = Math.max(1, (slider.value / 1000) * Math.max(hand.width, hand.height));
}

const acts = {
  play: () => film.play(), step: (by) => film.step(by),
  second: (by) => film.step(by * Math.max(1, Math.round(1 / film.length(film.frame)))),
  clip: (by) => go(clips.number + by), doubt: () => attempt(nextDoubt),
  confirm: () => correct({ do: "confirm", frame: film.now }), tool: setTool,
  thicker: (by) => setThickness(Math.max(1, Math.min(100, at("thickness").firstElementChild.value * by))),
  hideAll: () => { clip.isHidden = !clip.isHidden; redraw(); },
  delete: () => { if (clip.chosen) remove(clip.chosen); },
  help: () => at("keys").showModal(), undo: () => ask("undo"), redo: () => ask("redo"), save: () => ask("save"), choose,
  leave: () => { Object.assign(clip, { joining: null, chosen: null }); tell(HINT); redraw(); },
};

const buttons = {
  previous: () => acts.clip(-1), next: () => acts.clip(1), undo: acts.undo, redo: acts.redo, save: acts.save, play: acts.play,
  back: () => acts.step(-1), on: () => acts.step(1), doubt: acts.doubt, confirm: acts.confirm, help: acts.help,
};
for (const [id, act] of Object.entries(buttons)) at(id).addEventListener("click", act);
for (const each of document.querySelectorAll("[data-tool]")) each.addEventListener("click", () => setTool(each.dataset.tool));
at("clips").addEventListener("change", (event) => go(Number(event.target.value)));
at("thickness").addEventListener("input", (event) => setThickness(event.target.value));
for (const [event, sign] of [["play", "⏸"], ["pause", "▶"]]) film.video.addEventListener(event, () => { at("play").textContent = sign; });
film.video.addEventListener("loadedmetadata", ({ target }) => { // the pixels of some recordings are no squares
  at("picture").style.setProperty("--aspect", target.videoWidth / target.videoHeight);
});
listenToKeys(acts);
setTool("point");

clips.done = new Set();
await attempt(async () => { await list(); await open(0); setThickness(20); });
watch();

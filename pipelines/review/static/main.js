// The review page. The server's state of the clip and a few local choices live in `view`; render() derives the whole
// page and its URL from them. Actions change `view` or post to the server, and never write to the page themselves.

import { Clicks } from "./clicks.js";
import { listenToKeys } from "./keys.js";
import { renderLabels } from "./labels.js";
import { Masks, PENDING } from "./masks.js";
import { Player } from "./player.js";
import { Pointer } from "./pointer.js";
import { get, post } from "./server.js";
import { errorText, hintText, isUnsaved, menuText, nameOf, NEW, saveText, statusText, warningText } from "./texts.js";
import { Tracks } from "./tracks.js";

const byId = (id) => document.getElementById(id);
const [BUSY_POLL, IDLE_POLL] = [300, 1500]; // milliseconds
const BATCH = 24; // frames whose masks are fetched in one request

const forNewClip = () => ({
  state: null, // as the server last described the clip
  selected: null, merging: null, hidden: new Set(), // object ids
  visited: new Set(), // frames whose warnings "Next warning" has shown
  source: "", // the video that is playing: "source", "copy" (the proxy video) or "overlay"
  created: null, // the object that the latest choice of "New object" has made
  isTyping: false, // a name has been changed, but not sent
  notice: null, playError: "",
});
const view = { clips: [], index: 0, path: "", about: null, masksHidden: false, error: "", pollError: "", numPending: 0, ...forNewClip() };
const finishedClips = new Set(); // whose warnings have all been shown
const latest = { open: 0, refresh: 0, applied: 0, timer: 0, hash: "", edit: null }; // the counters identify outdated responses

const masks = new Masks(byId("masks"), (frames) => { if (frames.includes(player.frame)) renderFrame(); });
const player = new Player(byId("video"), renderFrame, playFallback);
const tracks = new Tracks(byId("tracks"), {
  select: (id) => act(() => select(id)),
  seek: (frame) => act(() => seek(frame)),
  find: (id) => act(() => find(id)),
  hide: (id) => act(() => view.hidden.delete(id) || view.hidden.add(id)),
  type: () => act(() => { view.isTyping = true; }),
  name: (object, name) => view.isTyping && act(() => {
    view.isTyping = false;
    return correct({ do: "name", object, name });
  }),
  merge: (object) => act(() => { view.merging = object; }),
  split: (object) => act(() => correct({ do: "part", object, frame: player.current })),
  delete: (object) => act(() => correct({ do: "delete", object })),
});
const pointer = new Pointer(byId("picture"), byId("brush"), masks, {
  enter: () => attempt(() => post(`${view.path}/prepare`)), // load the networks now: an edit may follow
  hover: () => clicks.schedulePrefetch(),
  paints: () => pointer.tool !== "point" && !view.merging && !view.masksHidden,
  click: (x, y) => act(() => click(x, y)),
  beginStroke: (erases, [x, y]) => {
    player.video.pause();
    return erases ? 0 : view.selected || (view.selected === null && masks.at(x, y)) || PENDING;
  },
  stroke: (points, radius, erases) => act(() => stroke(points, radius, erases)),
});
const clicks = new Clicks(player, pointer, view);

async function attempt(work) {
  try { await work(); } catch (error) { view.error = error.message; renderTexts(); }
}

// Run a user action, which also dismisses the message of the previous one.
async function act(work) {
  Object.assign(view, { error: "", notice: null });
  await attempt(work);
  render();
}

function notify(text) { view.notice = { text, frame: player.current, revision: view.state.revision }; }

// Rendering

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function render() {
  const { state } = view;
  renderMenu();
  for (const id of ["undo", "redo"]) byId(id).disabled = !state?.[id];
  byId("save").disabled = !state || !isUnsaved(view) || state.saving?.is_done === false;
  byId("reviewed").disabled = !state || state.undo || !state.saved; // with corrections, saving marks it
  if (!state) { renderTexts(); return; }
  setText(byId("save"), saveText(view));
  byId("save").classList.toggle("main", isUnsaved(view));
  const isPhoto = player.times.length === 1;
  document.body.classList.toggle("photo", isPhoto);
  setText(byId("reviewed"), state.reviewed ? "Reviewed" : `Mark ${isPhoto ? "frame" : "clip"} as reviewed`);
  byId("reviewed").setAttribute("aria-pressed", state.reviewed);
  byId("new-object").setAttribute("aria-pressed", view.selected === NEW);
  setText(byId("fallback"), state.fallback);
  byId("fallback").hidden = !state.fallback;
  masks.setColours(state.objects, view.hidden, view.selected);
  tracks.update(view, player.times.length, player.frame);
  renderFrame();
  renderUrl();
}

function renderMenu() {
  const menu = byId("clips");
  if (!menu.length) menu.replaceChildren(...view.clips.map((each, index) => new Option("", index)));
  view.clips.forEach((each, index) => setText(menu.options[index], menuText(each, index === view.index && view.state)));
  if (menu.selectedIndex !== view.index && !menu.matches(":focus")) menu.selectedIndex = view.index;
}

function renderTexts() {
  const { frame } = player;
  const error = errorText(view);
  const status = error || statusText(view, player.current);
  setText(byId("status"), status.charAt(0).toUpperCase() + status.slice(1));
  byId("status").classList.toggle("error", Boolean(error));
  setText(byId("hint"), hintText(view, pointer));
  setText(byId("warning"), warningText(view, frame));
  byId("warning").hidden = !byId("warning").textContent;
  byId("lock").disabled = Boolean(view.state?.confirmed.includes(frame));
  setText(byId("lock"), byId("lock").disabled ? "Frame locked" : "Lock frame");
}

function renderFrame() {
  const { state } = view;
  const { frame, times, video } = player;
  if (!state) return;
  if (pointer.points) return; // redrawing would erase the preview of the stroke
  const isShown = !view.masksHidden && view.source !== "overlay" && masks.show(frame);
  if (!isShown) masks.clear();
  renderLabels(byId("labels"), isShown && masks.cache.get(frame), masks, state.objects.filter((each) => !view.hidden.has(each.id)));
  const load = (first, count) => masks.load(first, count).catch((error) => { view.pollError = error.message; });
  if (!masks.has(frame)) load(frame, 1); // the visible frame first; its neighbours follow once it has arrived
  else if (video.paused && (state.undo || state.redo)) load(Math.max(0, frame - 1), 3); // leave the server free for clicks
  else for (const ahead of video.paused ? [0] : [0, 1, 2]) load(frame - (frame % BATCH) + ahead * BATCH, BATCH);
  tracks.movePlayhead(frame);
  clicks.schedulePrefetch();
  setText(byId("time"), `${times[frame].toFixed(2)} s · frame ${frame} (0 to ${times.length - 1})`);
  renderTexts();
}

function renderUrl() {
  const hash = `#${new URLSearchParams({ clip: view.about.name, frame: player.current })}`;
  if (hash === location.hash || location.hash !== latest.hash) return; // a URL that the user has just entered is read first
  try { history.replaceState(null, "", hash); } catch { /* browsers limit the rate; the next poll tries again */ }
  latest.hash = location.hash;
}

// Loading

async function openClip(index, frame = 0) {
  const request = ++latest.open;
  const path = `clips/${index}`;
  const [about, state] = await Promise.all([get(path), get(`${path}/state`)]);
  if (request !== latest.open) return;
  document.activeElement?.blur(); // commits a name that is being typed, to the clip that it belongs to
  tracks.reset();
  latest.applied = ++latest.refresh;
  Object.assign(view, forNewClip(), { index, path, about, state });
  document.title = `${about.name} · Review`;
  byId("clips").selectedIndex = index;
  byId("picture").style.setProperty("--aspect", about.width / about.height);
  player.reset(about.times, frame);
  masks.open(path, about);
  pointer.open(about);
  if (about.is_video) play("source"); else playFallback();
  await Promise.all([refresh(), refreshClips()]);
}

async function openUrl() {
  latest.hash = location.hash;
  const wanted = new URLSearchParams(location.hash.slice(1));
  const index = view.clips.findIndex((each) => each.name === wanted.get("clip"));
  const frame = Number.parseInt(wanted.get("frame"), 10) || 0;
  if (index === view.index && view.state) seek(frame);
  else await openClip(Math.max(0, index), index < 0 ? 0 : frame);
  if (index < 0 && wanted.has("clip")) view.error = `This folder has no clip named “${wanted.get("clip")}”; showing the first clip`;
}

function play(source) {
  const wasPlaying = !player.video.paused;
  view.source = source;
  pointer.isReady = source === "source" || source === "copy";
  if (source) player.open(`${view.path}/${source}.mp4`, player.current);
  if (source && wasPlaying) player.video.play().catch(() => {});
}

// The browser cannot play the footage: show the overlay video while the server makes a proxy video.
function playFallback() {
  if (view.source === "overlay" || view.source === "copy") view.playError = "This browser cannot play H.264 video: use another browser";
  else {
    attempt(() => post(`${view.path}/copy`));
    play(view.about.has_overlay ? "overlay" : "");
  }
  renderTexts();
}

async function refresh() {
  const request = ++latest.refresh;
  const state = await get(`${view.path}/state`, { known: view.state.revision });
  if (request < latest.applied) return;
  latest.applied = request;
  state.changed.forEach(([first, last]) => masks.invalidate(first, last));
  Object.assign(view, { state, pollError: "" });
  for (const key of ["selected", "merging"]) if (view[key] && !hasObject(view[key])) view[key] = null;
  if (state.copying?.is_done && !state.copying.problem && !pointer.isReady) play("copy");
  render();
  schedulePoll();
}

async function refreshClips() { view.clips = (await get("clips")).clips; }

function schedulePoll() {
  const { state } = view;
  const isBusy = state && (state.busy || state.measured < 1 || state.saving?.is_done === false || !pointer.isReady);
  clearTimeout(latest.timer);
  latest.timer = setTimeout(async () => {
    try {
      if (!isBusy && player.video.paused) await refreshClips();
      if (view.state) await refresh();
    } catch (error) { view.pollError = error.message; }
    renderTexts();
    schedulePoll();
  }, isBusy ? BUSY_POLL : IDLE_POLL);
}

// Actions

const hasObject = (id) => view.state.objects.some((each) => each.id === id);

function seek(frame) {
  player.video.pause();
  player.seek(frame);
}

async function find(id) {
  const found = view.state.objects.find((each) => each.id === id);
  if (!found) throw new Error(`This clip has no object ${id}`);
  if (found.spans.length) seek(found.spans[0][0]);
  if (view.selected !== id) await select(id);
}

// Edits reach the server one at a time, in the order in which they were made, and for the clip in which they were made.
function enqueue(edit) {
  const { path } = view;
  const done = Promise.resolve(latest.edit).then(() => edit(path)).finally(() => { view.numPending--; });
  latest.edit = done.catch(() => {}); // the caller reports it
  view.numPending++;
  render();
  return done;
}

const send = (route, json) => enqueue(async (path) => {
  await post(`${path}/${route}`, { json });
  await refresh();
});

const correct = (json) => send("corrections", json);

async function save() {
  if (isUnsaved(view)) await send("save");
  else notify("Nothing to save");
}

async function click(x, y) {
  const { state, selected: target, merging, masksHidden, hidden } = view;
  const clicked = masks.at(x, y);
  if (masksHidden) return;
  if (hidden.has(clicked)) notify(`${nameOf(state, clicked)} is hidden there: select it and press Show to edit it`);
  else if (merging && clicked && clicked !== merging) await select(clicked);
  else if (merging) notify("Nothing to merge with there");
  else if (clicked && clicked === target) notify(`That is already part of ${nameOf(state, target)}`);
  else {
    const shown = player.settle().then(async (frame) => [frame, await clicks.image(frame)]);
    await enqueue(async (path) => {
      const [frame, body] = await shown;
      const values = { frame, x, y, target, on_mask: clicked > 0 };
      await showEdit(path, frame, target, await post(`${path}/click`, { values, body }));
    });
  }
}

function stroke(points, radius, erases) {
  const frame = player.current;
  const target = erases ? null : view.selected;
  return enqueue(async (path) => {
    const created = path === view.path && view.created; // by a stroke that was still on its way
    const object = erases ? 0 : target === NEW ? created || "new" : target;
    const json = { do: "stroke", frame, points, radius, object };
    await showEdit(path, frame, target, await post(`${path}/corrections`, { json }));
  });
}

async function showEdit(path, frame, target, { object }) {
  if (path !== view.path) return;
  masks.invalidate(frame, frame);
  await Promise.all([masks.load(frame, 1), refresh()]);
  if (object === null) notify("Nothing to change there");
  else if (target === NEW && view.selected === NEW) Object.assign(view, { selected: object, created: object });
}

async function select(id) {
  const { merging } = view;
  view.merging = null;
  if (id !== NEW && !hasObject(id)) return;
  const merges = merging && id && id !== merging;
  view.selected = merges || view.selected === id ? null : id;
  view.created = null;
  if (merges) await correct({ do: "join", object: merging, into: id });
}

// Show the next warning of this clip; after the last one, the first of the next clip that has any.
async function nextWarning() {
  const { state, visited, index } = view;
  const next = state.doubts.find((each) => !visited.has(each.frame));
  if (next) { visited.add(next.frame); seek(next.frame); return; }
  if (state.measured < 1) { notify("Still checking this clip for warnings"); return; }
  finishedClips.add(index);
  await refreshClips();
  const order = view.clips.map((_, offset) => (index + offset) % view.clips.length);
  const other = order.find((each) => view.clips[each].doubts !== 0 && !finishedClips.has(each));
  if (other === undefined) { notify("No more warnings"); return; }
  await openClip(other);
  while (view.index === other && view.state.measured < 1) await new Promise((resume) => { setTimeout(resume, BUSY_POLL); });
  if (view.index === other) await nextWarning();
}

function setTool(tool) {
  pointer.tool = tool;
  document.body.dataset.tool = tool;
  for (const each of document.querySelectorAll("button[data-tool]")) each.setAttribute("aria-pressed", each.dataset.tool === tool);
}

function setBrushSize(value) {
  const slider = byId("thickness").firstElementChild;
  slider.value = value;
  pointer.size = slider.value / 1000;
}

const commands = {
  play: () => player.togglePlay(),
  step: (frames) => seek(player.current + frames),
  stepSeconds: (seconds) => seek(player.current + seconds * Math.max(1, Math.round(1 / player.duration(player.frame)))),
  open: (index) => index in view.clips && openClip(index),
  stepClip: (by) => commands.open(view.index + by),
  lock: () => view.state.confirmed.includes(player.current) || correct({ do: "confirm", frame: player.current }),
  scaleBrush: (factor) => setBrushSize(Math[factor > 1 ? "ceil" : "floor"](byId("thickness").firstElementChild.value * factor)),
  toggleMasks: () => { view.masksHidden = !view.masksHidden; },
  delete: () => view.selected && correct({ do: "delete", object: view.selected }),
  deselect: () => Object.assign(view, { selected: null, merging: null }),
  help: () => byId("keys").showModal(),
  undo: () => send("undo"), redo: () => send("redo"),
  toggleReviewed: () => send("reviewed", { is_reviewed: !view.state.reviewed }),
  nextWarning, save, select, setTool,
};
const run = (name, ...values) => act(() => commands[name](...values));

const buttons = {
  previous: ["stepClip", -1], next: ["stepClip", 1], back: ["step", -1], forward: ["step", 1], "next-warning": ["nextWarning"],
  undo: ["undo"], redo: ["redo"], save: ["save"], play: ["play"], lock: ["lock"], help: ["help"],
  reviewed: ["toggleReviewed"], "new-object": ["select", NEW],
};
const toggles = ["reviewed", "new-object"]; // the second half of a double click would switch them back
for (const [id, command] of Object.entries(buttons)) {
  byId(id).addEventListener("click", ({ detail }) => { if (detail < 2 || !toggles.includes(id)) run(...command); });
}
for (const each of document.querySelectorAll("button[data-tool]")) each.addEventListener("click", () => run("setTool", each.dataset.tool));
byId("clips").addEventListener("change", ({ target }) => run("open", target.selectedIndex));
byId("thickness").addEventListener("input", ({ target }) => setBrushSize(target.value));
for (const [event, sign] of [["play", "⏸"], ["pause", "▶"]]) {
  player.video.addEventListener(event, () => { setText(byId("play"), sign); render(); });
}
player.video.addEventListener("loadedmetadata", ({ target }) => { // some recordings have non-square pixels
  byId("picture").style.setProperty("--aspect", target.videoWidth / target.videoHeight);
});
addEventListener("hashchange", () => act(openUrl));
addEventListener("beforeunload", (event) => {
  if (view.numPending > 1 || (view.numPending && view.isTyping)) event.preventDefault(); // an edit is still waiting to be sent
  document.activeElement?.blur(); // commits a name that is being typed
});
listenToKeys(run);
setTool("point");
setBrushSize(20);

await act(async () => { await refreshClips(); await openUrl(); });
schedulePoll();

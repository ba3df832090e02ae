// Polls the watcher, and reloads the day's events when they or the filter have changed.

import { CameraCard } from "./camera.js";
import { $, element, request } from "./common.js";
import { label, showCounts, showEvents, showTimeline } from "./events.js";

const POLL_MS = 200;
const PAGE_SIZE = 48;
const MAX_EVENTS = 4800;
const cards = new Map();
const filter = { day: null, camera: null, kind: "event", name: "", hour: null, limit: PAGE_SIZE };
let shown = null; // the revision and the filter of the events on the page
let day = null;

const change = (values) => Object.assign(filter, { limit: PAGE_SIZE }, values);

function setOptions(select, options, chosen) {
  if (select.dataset.options !== JSON.stringify(options)) select.replaceChildren(...options.map(([value, text]) => element("option", { value }, text)));
  select.dataset.options = JSON.stringify(options);
  select.value = chosen;
}

async function loadDay(revision) {
  const wanted = { ...filter };
  if (shown === JSON.stringify([revision, wanted])) return;
  day = await request("day", wanted);
  shown = JSON.stringify([revision, wanted]);
  const key = ({ kind, name }) => JSON.stringify({ kind, name });
  const kinds = new Map([{ kind: "event", name: "" }, ...day.counts, wanted].map((each) => [key(each), label(each)]));
  setOptions($("#what"), [...kinds], key(wanted));
  if (document.activeElement !== $("#day")) $("#day").value = day.day;
  $("#earlier").disabled = !day.earlier_day;
  $("#latest").disabled = !wanted.day;
  $("#more").hidden = day.events.length < wanted.limit || wanted.limit >= MAX_EVENTS;
  showTimeline(day, wanted, (hour) => change({ hour, day: day.day }));
  showCounts(day);
  showEvents(day.events);
}

async function poll() {
  const { cameras, revision } = await request("state");
  for (const status of cameras) {
    if (!cards.has(status.camera)) $("#cameras").append(cards.set(status.camera, new CameraCard(status.camera)).get(status.camera).node);
    cards.get(status.camera).update(status);
  }
  setOptions($("#camera"), [["", "All cameras"], ...cameras.map(({ camera }) => [camera, camera])], filter.camera ?? "");
  await loadDay(revision);
}

$("#camera").onchange = ({ target }) => change({ camera: target.value || null });
$("#what").onchange = ({ target }) => change(JSON.parse(target.value));
$("#day").onchange = ({ target }) => { if (target.validity.valid) change({ day: target.value || null, hour: null }); };
$("#earlier").onclick = () => change({ day: day.earlier_day, hour: null });
$("#latest").onclick = () => change({ day: null, hour: null });
$("#more").onclick = () => change({ limit: filter.limit + PAGE_SIZE });

for (let failure = ""; ; ) {
  const previous = failure;
  if (!document.hidden) failure = await poll().then(() => "", (error) => error.message);
  if (failure !== previous) $("#status").textContent = failure;
  await new Promise((resolve) => { setTimeout(resolve, failure ? 10 * POLL_MS : POLL_MS); });
}

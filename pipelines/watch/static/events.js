// One day of events: the timeline, the counts, the list, and the player.

import { $, element, plural } from "./common.js";

const clock = (time) => time.slice(11, 19);
const seconds = (event) => `${((Date.parse(event.end) - Date.parse(event.start)) / 1000).toFixed(1)} s`;
const tags = (event) => [...new Set([...event.kind ? [event.kind] : [], ...event.zones, ...event.crossings.map((each) => `${each.line} ${each.direction}`)])].join(", ");
const guess = (event) => (event.time_source === "modified" ? "time guessed from the file's date" : "");
const total = (counts) => counts.reduce((sum, count) => sum + count.number, 0);
const inHour = (counts, hour) => counts.filter((count) => Date.parse(count.hour) === Date.parse(hour));

export const label = ({ kind, name }) => ({ event: "All events", zone: `In ${name}` })[kind] ?? `${name} ${kind}`;

export function showTimeline({ hours, counts, gaps }, filter, onHour) {
  const wanted = counts.filter(({ kind, name }) => kind === filter.kind && name === filter.name);
  const numbers = hours.map((hour) => total(inHour(wanted, hour)));
  $("#hours").replaceChildren(...numbers.map((number, at) => {
    const properties = { className: number ? "" : "empty", ariaPressed: at === filter.hour, onclick: () => onHour(at === filter.hour ? null : at) };
    const button = element("button", properties, element("b", {}, number || ""), element("i"), element("span", {}, hours[at].slice(11, 13)));
    button.style.setProperty("--part", number / Math.max(1, ...numbers));
    return button;
  }));
  const percent = (time) => Math.min(100, Math.max(0, (Date.parse(time) - Date.parse(hours[0])) / (36000 * hours.length)));
  $("#gaps").replaceChildren(...gaps.map((gap) => {
    const mark = element("i", { title: `${gap.camera}, ${clock(gap.start)} to ${clock(gap.end)}: ${gap.reason}` });
    Object.assign(mark.style, { left: `${percent(gap.start)}%`, width: `${percent(gap.end) - percent(gap.start)}%` });
    return mark;
  }));
  const found = plural(total(wanted), ["in", "out"].includes(filter.kind) ? "crossing" : "event");
  $("#summary").textContent = `${found} on this day${gaps.length ? `, and ${plural(gaps.length, "gap")} without analysis (orange)` : ""}`;
}

export function showCounts({ hours, counts }) {
  const key = ({ camera, kind, name }) => JSON.stringify([camera, name, kind]);
  const columns = [...new Map(counts.map((count) => [key(count), count]))].sort();
  const row = (tag, cells) => element("tr", {}, ...cells.map((cell) => element(tag, {}, cell)));
  const sums = (some) => columns.map(([column]) => total(some.filter((count) => key(count) === column)));
  $("#counts").replaceChildren(
    row("th", ["Hour", ...columns.map(([, count]) => `${count.camera}${count.name && `: ${label(count)}`}`)]),
    ...hours.filter((hour) => inHour(counts, hour).length).map((hour) => row("td", [hour.slice(11, 16), ...sums(inHour(counts, hour))])),
    row("th", ["Day", ...sums(counts)]),
  );
}

let cards = new Map(); // reused, so that a new event neither reloads the thumbnails nor moves the focus

export function showEvents(events) {
  cards = new Map(events.map((event) => [event.id, cards.get(event.id) ?? card(event)]));
  $("#events").replaceChildren(...cards.values());
}

function card(event) {
  const missing = element("div", { className: "missing" });
  const image = event.thumbnail ? element("img", { loading: "lazy", alt: "", src: event.thumbnail, onerror: () => image.replaceWith(missing) }) : missing;
  return element("button", { onclick: () => play(event) }, image,
    element("span", {}, element("b", {}, clock(event.start)), ` · ${seconds(event)}`),
    element("span", { className: "soft" }, guess(event)),
    element("span", { className: "tags" }, tags(event)),
    element("span", { className: "soft" }, ...event.camera.split(/(?=[/?&])/).flatMap((part) => [part, element("wbr")])));
}

function play(event) {
  const [dialog, video] = [$("#player"), $("#player video")];
  $("h3", dialog).textContent = `${event.camera}, ${event.start.slice(0, 10)} ${clock(event.start)}`;
  $(".path", dialog).setAttribute("points", event.path.map(([, x, y]) => [x, y]).join(" "));
  const facts = [seconds(event), `${(100 * event.size).toPrecision(2)} % of the frame`, `confidence ${event.confidence.toFixed(2)}`, tags(event), event.model, guess(event)];
  $("#facts").textContent = facts.filter(Boolean).join(" · ") + (event.file ? `\nAt ${event.offset_seconds.toFixed(1)} s in ${event.file}` : "");
  $(".view", dialog).hidden = $("#download").hidden = !event.clip;
  $("#problem").textContent = event.clip ? "" : "This event has no clip.";
  video.onerror = () => { $("#problem").textContent = "It was deleted to free space, or this browser cannot play its codec (H.265)."; };
  video.onloadedmetadata = () => dialog.style.setProperty("--aspect", video.videoWidth / video.videoHeight);
  dialog.onclose = () => video.pause();
  dialog.onclick = ({ target }) => { if (target === dialog) dialog.close(); };
  if (event.clip) video.src = $("#download").href = event.clip;
  dialog.showModal();
}

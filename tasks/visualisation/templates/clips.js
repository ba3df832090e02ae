"use strict";
const AT_ONCE = 120; // cards rendered per batch of the infinite scroll
const MAX_NAMES = 5; // of objects, on a card
const byId = (id) => document.getElementById(id);
const read = (id) => JSON.parse(byId(id).textContent);
const choice = byId("choice"), gallery = byId("gallery"), end = byId("end");

const clips = read("clips").map((clip) => ({ ...clip, doubt_size: clip.doubt ? 1 : Math.max(0, ...Object.values(clip.signs ?? {})) }));
const rejections = read("rejections");
const shown = {
  all: () => clips,
  doubtful: () => clips.filter((clip) => clip.doubt_size > 0),
  empty: () => clips.filter((clip) => (clip.num_empty_frames ?? 0) === clip.num_frames),
  rejected: () => rejections,
};
const orders = {
  name: () => 0, // already sorted by name
  doubt: (one, other) => (other.doubt_size ?? 0) - (one.doubt_size ?? 0),
  time: (one, other) => (other.written ?? 0) - (one.written ?? 0),
};
let waiting = [];

function add(parent, tag, text, kind) {
  const part = parent.appendChild(document.createElement(tag));
  part.textContent = text;
  part.className = kind;
}

function describe(clip) {
  const parts = [`${clip.num_frames} frame${clip.num_frames === 1 ? "" : "s"}`];
  if (clip.size) parts.push(`${clip.size[1]}×${clip.size[0]}`);
  if (clip.rule && clip.rule !== "method") parts.push(`${clip.rule} rule`);
  if (clip.mean_share) parts.push(`${(100 * clip.mean_share).toFixed(1)} % foreground`);
  if (clip.num_objects > 1) parts.push(`${clip.num_objects} objects`);
  if (clip.object_names) parts.push(clip.object_names.slice(0, MAX_NAMES).join(", ") + (clip.object_names.length > MAX_NAMES ? ", …" : ""));
  return parts.join(" · ");
}

function draw(item) {
  const card = byId("card").content.firstElementChild.cloneNode(true);
  const [picture, text] = card.children, [title, line] = text.children;
  card.title = item.source;
  if (item.reason) {
    picture.remove();
    title.textContent = item.source;
    line.textContent = item.detail;
    add(text, "span", item.reason.replaceAll("_", " "), "badge warn");
    return card;
  }
  const folder = encodeURIComponent(item.name);
  card.href = `${folder}/index.html`;
  picture.src = `${folder}/poster.jpg`;
  title.textContent = item.name;
  line.textContent = describe(item);
  if (item.review) add(text, "span", item.review, "badge good");
  if (item.num_empty_frames === item.num_frames && !item.doubt) add(text, "span", "nothing found", "badge plain");
  for (const sign of Object.keys(item.signs ?? {})) add(text, "span", sign, "badge warn");
  if (item.doubt) add(text, "div", item.doubt, "small doubt");
  return card;
}

const scrolling = new IntersectionObserver((seen) => seen[0].isIntersecting && drawMore(), { rootMargin: "1500px" });

function drawMore() {
  gallery.append(...waiting.splice(0, AT_ONCE).map(draw));
  scrolling.disconnect();
  if (waiting.length) scrolling.observe(end); // observe again, because the callback fires only on changes
}

function choose() {
  const { words, show, order } = Object.fromEntries(new FormData(choice));
  history.replaceState(null, "", `#${new URLSearchParams(new FormData(choice))}`); // keeps the filter for the back button and links
  const wanted = words.toLowerCase().split(/\s+/);
  const textOf = (item) => [item.name, item.source, ...item.object_names ?? []].join(" ").toLowerCase();
  const matches = (item) => wanted.every((word) => textOf(item).includes(word));
  waiting = shown[show]().filter(matches).sort(orders[order]);
  end.textContent = `${waiting.length} of ${shown[show]().length} shown`;
  gallery.replaceChildren();
  drawMore();
}

for (const input of choice.elements.show) {
  const count = shown[input.value]().length;
  add(input.nextElementSibling, "small", count, "");
  input.disabled = count === 0;
}
for (const [name, value] of new URLSearchParams(location.hash.slice(1))) {
  if (choice.elements[name]) choice.elements[name].value = value;
}
choice.addEventListener("input", choose);
choice.addEventListener("submit", (event) => event.preventDefault());
choose();

// The id and the name or kind of each object, on top of its mask.

const SMALL = 0.05; // fraction of the frame's width; a narrower object has its label above it, which would hide it

// Return a point inside each object: the middle of its longest run of pixels, preferring runs near its mean row.
function anchors({ starts, ids }, width, height) {
  const runsById = new Map();
  ids.forEach((id, at) => {
    if (!id) return;
    const end = starts[at + 1] ?? width * height;
    if (!runsById.has(id)) runsById.set(id, []);
    for (let y = Math.floor(starts[at] / width); y * width < end; y++) { // a run may continue in the next row
      const left = Math.max(0, starts[at] - y * width);
      const length = Math.min(width, end - y * width) - left;
      runsById.get(id).push({ x: left + length / 2, y, length });
    }
  });
  return [...runsById].map(([id, runs]) => {
    const area = runs.reduce((sum, { length }) => sum + length, 0);
    const meanRow = runs.reduce((sum, { y, length }) => sum + y * length, 0) / area;
    const score = ({ y, length }) => length - Math.abs(y - meanRow);
    const { x, y, length } = runs.reduce((best, run) => (score(run) > score(best) ? run : best));
    return { id, x, y, isSmall: length < SMALL * width };
  });
}

// `runs` are those of the frame that is shown, if any. Only `objects` get a label.
export function renderLabels(container, runs, { w, h }, objects) {
  const names = new Map(objects.map(({ id, name, kind }) => [id, name || kind || ""]));
  const shown = runs ? anchors(runs, w, h).filter(({ id }) => names.has(id)) : [];
  container.replaceChildren(...shown.map(({ id, x, y, isSmall }) => {
    const label = document.createElement("span");
    label.textContent = `${id} ${names.get(id)}`.trim();
    label.classList.toggle("above", isSmall && y > h / 10);
    Object.assign(label.style, { left: `${(100 * x) / w}%`, top: `${(100 * y) / h}%` });
    return label;
  }));
}

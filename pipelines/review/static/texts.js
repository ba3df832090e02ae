// Every text that depends on the state, as a pure function of it. Nothing here is remembered, so nothing can go stale.

export const NEW = 0; // as the selected object: the next click or stroke creates an object

export const percent = (fraction) => `${Math.floor(100 * fraction)}%`;

export const countWarnings = (count) => `${count || "no"} warning${count === 1 ? "" : "s"}`;

export const nameOf = (state, id) => state.objects.find((each) => each.id === id)?.name || `object ${id}`;

const isPixelEdit = (correction) => ["click", "outline", "stroke"].includes(correction.do);

function describe(state, correction) {
  const { object, into, frame, adds, name } = correction;
  if (isPixelEdit(correction)) return object && adds !== false ? `marked ${nameOf(state, object)}` : "removed a region";
  return {
    name: name ? `named object ${object} “${name}”` : `cleared the name of object ${object}`,
    join: `merged object ${object} into ${nameOf(state, into)}`,
    part: `split ${nameOf(state, object)} at frame ${frame}`,
    delete: `deleted ${nameOf(state, object)}`,
    confirm: `locked frame ${frame}`,
  }[correction.do];
}

export function errorText({ state, error, pollError, playError }) {
  return error || pollError || playError || state?.problem || (state?.saved === false && state.saving?.problem) || state?.copying?.problem || "";
}

// A notice applies only to the frame and the revision in which it was issued.
export function statusText({ state, notice }, frame) {
  if (!state) return "";
  if (notice?.frame === frame && notice.revision === state.revision) return notice.text;
  if (state.copying && !state.copying.is_done) return `Converting the video for this browser: ${percent(state.copying.share)}`;
  if (state.download !== null) return `Downloading SAM 2 (first use only): ${percent(state.download)}`;
  const last = state.undone ? `Undone: ${describe(state, state.undone)}` : state.last ? describe(state, state.last) : "";
  if (state.busy) return `${last}; ${state.stage === "prepare" ? "reading the clip" : "propagating to other frames"}: ${percent(state.share)}`;
  return !state.undone && state.last && isPixelEdit(state.last) ? `${last}; propagation finished` : last;
}

// What a click or a drag on the video does right now.
export function hintText({ state, selected, merging, masksHidden }, pointer) {
  if (!state) return "";
  if (!pointer.isReady) return "Editing starts when the video has been converted for this browser.";
  if (masksHidden) return "Masks are hidden. Press H to show and edit them.";
  if (merging) return `Click the object that ${nameOf(state, merging)} should be merged into, or press Escape.`;
  if (pointer.tool === "eraser") return "Drag over a mask to erase it.";
  const verb = pointer.tool === "brush" ? "Paint over" : "Click";
  if (selected === NEW) return `${verb} something to make it a new object, or press Escape.`;
  if (selected && verb !== "Click") return `${verb} something to add it to ${nameOf(state, selected)}. Press Escape to deselect.`;
  if (selected) return `${verb} something to add it to ${nameOf(state, selected)}. To remove something, press Escape first.`;
  if (pointer.tool === "brush") return "Paint over what is missing. It joins the object it touches, or becomes a new one.";
  return "Click something that is missing to add it, or click a wrong part of a mask to remove it.";
}

export function warningText({ state }, frame) {
  const warning = state?.doubts.find((each) => each.frame === frame);
  return warning ? `Warning: ${nameOf(state, warning.object)} ${warning.why}` : "";
}

// Whether anything is missing from the mask files: also a name that is being typed, and edits on their way to the server.
export const isUnsaved = ({ state, isTyping, numPending }) => !state.saved || isTyping || numPending > 0;

export function saveText(view) {
  const { saving } = view.state;
  if (saving && !saving.is_done) return `Saving ${percent(saving.share)}`;
  return isUnsaved(view) ? "Save" : "Saved";
}

// An entry of the clip menu. The current clip's entry comes from its live state, as its timeline does.
export function menuText(listed, state) {
  const { doubts: warnings, corrected, saved, reviewed } = state
    ? { ...state, doubts: state.measured === 1 && state.doubts.length, corrected: state.undo } : listed;
  const review = !saved ? "not saved" : corrected ? "corrected" : reviewed && "reviewed";
  return [listed.name, warnings && countWarnings(warnings), review].filter(Boolean).join(" · ");
}

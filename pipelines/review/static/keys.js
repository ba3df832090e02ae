// Keyboard shortcuts. Each maps to the name and the arguments of a command in main.js.

const KEYS = {
  " ": ["play"], ArrowLeft: ["step", -1], ArrowRight: ["step", 1], PageUp: ["stepClip", -1], PageDown: ["stepClip", 1],
  n: ["nextWarning"], Enter: ["lock"], p: ["setTool", "point"], b: ["setTool", "brush"], e: ["setTool", "eraser"],
  "[": ["scaleBrush", 1 / 1.25], "]": ["scaleBrush", 1.25],
  h: ["toggleMasks"], Delete: ["delete"], Backspace: ["delete"], "?": ["help"], Escape: ["deselect"],
};

// Whether the focused control has its own use for a key.
function isForControl(target, key) {
  if (target.matches("input[type=range]")) return key.startsWith("Arrow");
  if (target.matches("button, select")) return key === "Enter" || key === " ";
  return target.matches("input");
}

export function listenToKeys(run) {
  addEventListener("keydown", (event) => {
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
    let command = KEYS[key];
    if (event.ctrlKey || event.metaKey) command = { z: [event.shiftKey ? "redo" : "undo"], y: ["redo"], s: ["save"] }[key];
    else if (/^[0-9]$/.test(key)) command = ["select", Number(key)];
    else if (event.shiftKey && key.startsWith("Arrow")) command = ["stepSeconds", key === "ArrowLeft" ? -1 : 1];
    if (!command || event.altKey) return;
    if (command[0] !== "save" && (isForControl(event.target, key) || document.querySelector("dialog[open]"))) return;
    event.preventDefault();
    document.activeElement?.blur(); // commits a name that is being typed
    run(...command);
  });
}

// Keyboard shortcuts. Each maps to the name and the arguments of a command in main.js.

const KEYS = {
  " ": ["play"], ArrowLeft: ["step", -1], ArrowRight: ["step", 1], PageUp: ["stepClip", -1], PageDown: ["stepClip", 1],
  n: ["nextWarning"], Enter: ["lock"], p: ["setTool", "point"], b: ["setTool", "brush"], e: ["setTool", "eraser"],
  "[": ["scaleBrush", 1 / 1.25], "]": ["scaleBrush", 1.25],
  h: ["toggleMasks"], Delete: ["delete"], Backspace: ["delete"], "?": ["help"], Escape: ["deselect"],
};

export function listenToKeys(run) {
  addEventListener("keydown", (event) => {
    if (event.target.matches("input:not([type=range])") || document.querySelector("dialog[open]")) return;
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
    let command = KEYS[key];
    if (event.ctrlKey || event.metaKey) command = { z: [event.shiftKey ? "redo" : "undo"], y: ["redo"], s: ["save"] }[key];
    else if (/^[0-9]$/.test(key)) command = ["select", Number(key)];
    else if (event.shiftKey && key.startsWith("Arrow")) command = ["stepSeconds", key === "ArrowLeft" ? -1 : 1];
    if (!command || event.altKey) return;
    event.preventDefault();
    document.activeElement?.blur(); // otherwise Space would also press the focused button
    run(...command);
  });
}

// Requests to the watcher, and elements that are built from text. No string is ever parsed as HTML.

export const query = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value != null));

export async function request(path, values = {}, json = undefined) {
  const options = json ? { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(json) } : {};
  const response = await fetch(`${path}?${query(values)}`, options).catch(() => null);
  if (!response || response.status === 403) throw new Error("Cannot reach gwm watch. If it was restarted, open the new address that it printed.");
  if (!response.ok) throw new Error((await response.json().catch(() => ({}))).error ?? `The server responded with status ${response.status}.`);
  return response.json();
}

export const $ = (selector, parent = document) => parent.querySelector(selector);

export function element(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

export function shape(tag, attributes = {}, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

export const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

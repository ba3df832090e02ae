// Requests to the review server. An error response is thrown as an Error with the server's message.

async function checked(request) {
  const response = await request.catch(() => {
    throw new Error("Cannot reach gwm review. If it has stopped, start it again and open the new address; all corrections are kept");
  });
  if (response.ok) return response;
  const text = await response.text();
  let message = text;
  try { message = JSON.parse(text).error ?? text; } catch { /* plain text */ }
  throw new Error(message || `the server responded with status ${response.status}`);
}

const query = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value != null));

export const get = async (path, values = {}) => (await checked(fetch(`${path}?${query(values)}`))).json();

export const getBytes = async (path, values) => (await checked(fetch(`${path}?${query(values)}`))).arrayBuffer();

export async function post(path, { values = {}, json, body } = {}) {
  const headers = json ? { "content-type": "application/json" } : {};
  const keepalive = json?.do === "name"; // it is also sent while the page closes
  const request = { method: "POST", headers, keepalive, body: json ? JSON.stringify(json) : body };
  return (await checked(fetch(`${path}?${query(values)}`, request))).json();
}

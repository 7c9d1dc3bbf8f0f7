// Rendering and requests. A string only ever becomes a text node or an attribute value, never markup.

const present = (children) => children.flat(Infinity).filter((child) => child || child === 0);

/** Describes an element. `selector` is a tag with optional classes, such as "p.muted". */
export function h(selector, props, ...children) {
  const [tag, ...classes] = selector.split(".");
  return { tag, props: { class: classes.join(" ") || null, ...props }, children: present(children) };
}

/** The description from which each element was last rendered. */
const rendered = new WeakMap();

/** Updates the children of `parent` in place, so that focus, selected text and open sections survive. */
export function render(parent, ...children) {
  const identity = (view) => (view?.tag ? `${view.tag} ${view.props.key ?? view.props.id ?? ""}` : "text");
  const unused = [...parent.childNodes];
  const pairs = present(children).map((view) => {
    const index = unused.findIndex((node) => (rendered.has(node) || node instanceof Text) && identity(rendered.get(node)) === identity(view));
    if (index >= 0) return [unused.splice(index, 1)[0], view];
    return [view.tag ? document.createElement(view.tag) : new Text(), view];
  });
  for (const node of unused) node.remove();
  pairs.forEach(([node, view], index) => {
    if (view.tag) update(node, view);
    else if (node.data !== String(view)) node.data = view;
    if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index] ?? null);
  });
}

function update(element, view) {
  const before = rendered.get(element)?.props ?? {};
  for (const name of Object.keys({ ...before, ...view.props })) {
    const value = view.props[name];
    if (name === "key" || value === before[name]) continue;
    if (name.startsWith("on")) element[name] = value;
    // The content security policy forbids the style attribute.
    else if (name === "style") element.style.cssText = value ?? "";
    else if (value == null || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : value);
  }
  rendered.set(element, view);
  render(element, view.children);
}

/** A state as a shape and words. Each level has its own shape. */
export function badge({ level, label }, style = "pill") {
  const icon = level === "neutral" ? { "aria-hidden": "true" } : { role: "img", "aria-label": level };
  return h(`span.badge.${style}.${level}`, {}, h("i", icon), h("span", {}, label));
}

export const readiness = ({ level, label }) => badge({ level, label: `Failover: ${label.toLowerCase()}` }, "plain");

export function fields(rows) {
  const shown = rows.filter(([, value]) => value || value === 0);
  return shown.length > 0 && h("dl", {}, shown.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

export const card = (id, title, ...children) => h("section.card", { id }, h("h2", {}, title), children);

export const number = (value) => value.toLocaleString("en");

export const groupPath = ({ namespace, name }) => `groups/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;

/** Sends a GET, or a POST if there is a body. Throws an error with a message for the user. */
export async function request(path, body, signal) {
  const headers = { authorization: `Bearer ${localStorage.getItem("token")}`, "content-type": "application/json" };
  const options = { method: body ? "POST" : "GET", body: JSON.stringify(body), headers, signal };
  const response = await fetch(`/api/${path}`, options).catch(() => {
    throw new Error("the plugin does not respond; check that kubectl bloodraven ui is still running");
  });
  if (!response.ok) throw new Error((await response.text()) || response.statusText);
  return response.json();
}

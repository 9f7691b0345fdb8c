// Building and updating elements. Strings only ever become text nodes and attribute values.

export const byId = (id) => document.getElementById(id);

const nodes = (children) =>
  children
    .flat(Infinity)
    .filter((child) => child || child === 0)
    .map((child) => (child instanceof Node ? child : new Text(child)));

/** An element: h("a.soft", { href }, "text"). Attributes are optional; false and null are left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  const { onclick, style, ...attributes } = children[0]?.constructor === Object ? children.shift() : {};
  if (onclick) element.onclick = onclick;
  if (style) element.style.cssText = style; // the content security policy forbids the attribute
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value != null) element.setAttribute(name, value);
  }
  for (const node of nodes(children)) element.append(node);
  return element;
}

/** Gives `parent` these children, changing only what differs, so that focus, selection and scrolling stay. */
export function update(parent, ...children) {
  const before = [...parent.childNodes];
  const after = nodes(children);
  after.forEach((node, index) => (before[index] ? patch(before[index], node) : parent.append(node)));
  for (const node of before.slice(after.length)) node.remove();
}

function patch(old, fresh) {
  if (old.nodeName !== fresh.nodeName) {
    old.replaceWith(fresh);
  } else if (old instanceof Text) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else {
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) {
      if (old.getAttribute(name) === value) continue;
      if (name === "style") old.style.cssText = value;
      else old.setAttribute(name, value);
    }
    old.onclick = fresh.onclick;
    update(old, [...fresh.childNodes]);
  }
}

// Builds and updates elements. Every string becomes a text node, so cluster data is never markup.

const SVG_TAGS = new Set(["svg", "path", "rect"]);
const HANDLERS = ["onclick", "oninput", "onchange", "onsubmit", "onpointermove", "onpointerleave"];
// Control and format characters, except the joiners that emoji and some scripts need.
const HIDDEN = /((?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/u;
const NAMED = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const escaped = (character) => NAMED[character] ?? `\\u{${character.codePointAt(0).toString(16)}}`;

/** The text with escapes for hidden characters, for places that cannot hold elements. */
export const printable = (text) =>
  text.split(HIDDEN).map((part, index) => (index % 2 ? escaped(part) : part)).join("");

function appendText(parent, text) {
  const keepsLines = parent.localName === "pre";
  // Adjacent escapes share one element, because binary data has thousands of them.
  let escapes = null;
  text.split(HIDDEN).forEach((part, index) => {
    if (index % 2 && !(keepsLines && "\n\t".includes(part))) {
      escapes ??= parent.appendChild(h("span", { class: "escape" }));
      escapes.append(escaped(part));
    } else if (part) {
      escapes = null;
      parent.append(part);
    }
  });
  parent.normalize();
}

/** Creates an element. Attributes and children that are null, undefined or false are left out. */
export function h(tag, attributes, ...children) {
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (HANDLERS.includes(name)) element[name] = value;
    else if (value != null && value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child instanceof Node) element.append(child);
    else if (child != null && child !== false) appendText(element, String(child));
  }
  return element;
}

/** Changes the children of `parent` to match `children`, and so keeps focus and scroll positions. */
export function update(parent, children) {
  const wanted = children.flat(Infinity).filter((child) => child instanceof Node);
  wanted.forEach((next, index) => {
    const current = parent.childNodes[index];
    if (!current) parent.append(next);
    else if (current.nodeName !== next.nodeName || current.id !== next.id) current.replaceWith(next);
    else if (current instanceof Element) updateElement(current, next);
    else if (current.data !== next.data) current.data = next.data;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function updateElement(current, next) {
  for (const name of current.getAttributeNames()) {
    if (!next.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  // Several boxes can stand for one choice, and a click detaches a box from its attribute.
  if (current.type === "checkbox") current.checked = next.checked;
  for (const name of HANDLERS) current[name] = next[name];
  update(current, [...next.childNodes]);
}

// Builds and updates the DOM. Strings only ever become text or attribute values, so a key or a
// command cannot inject markup. The updates write only what differs, which preserves the focus
// and the selection, and costs no layout while nothing changes.

/** @typedef {Node | string | null | undefined | false} Child */
/**
 * A function under a name such as `onclick` is a listener. `true` sets an empty attribute, and
 * `false`, `null` and `undefined` remove it.
 * @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>}
 *   Attributes
 */

/**
 * Creates an HTML element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function el(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {SVGElementTagNameMap[Tag]}
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Creates a decorative icon from a path on a grid of 16 by 16.
 * @param {string} path
 */
export function icon(path) {
  const attributes = { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" };
  return svg("svg", attributes, svg("path", { d: path }));
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  setAttributes(element, attributes);
  for (const child of children) {
    if (child) element.append(child);
  }
  return element;
}

/**
 * @param {Element} element
 * @param {Attributes} attributes
 */
export function setAttributes(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      element.addEventListener(name.slice("on".length), value);
    } else if (value === false || value === null || value === undefined) {
      element.removeAttribute(name);
    } else {
      const text = value === true ? "" : String(value);
      if (element.getAttribute(name) !== text) element.setAttribute(name, text);
    }
  }
}

/**
 * @param {Element} element
 * @param {string} text
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Makes `children` the children of `parent`, and leaves those alone that are already in order.
 * @param {Element} parent
 * @param {Element[]} children
 */
function syncChildren(parent, children) {
  const wanted = new Set(children);
  for (const child of [...parent.children]) {
    if (!wanted.has(child)) child.remove();
  }
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next) next = child.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

/**
 * Returns a function that shows a list of items in `parent`. Each key keeps its element for as
 * long as it is in the list.
 * @template Item
 * @param {Element} parent
 * @param {(item: Item) => unknown} keyOf
 * @param {(item: Item) => {element: Element, update?: (item: Item) => void}} create
 * @param {Element[]} [leading] Elements that always precede the items, such as a header.
 * @returns {(items: Item[]) => void}
 */
export function keyedList(parent, keyOf, create, leading = []) {
  /** @type {Map<unknown, ReturnType<typeof create>>} */
  let views = new Map();
  return (items) => {
    const previous = views;
    views = new Map();
    for (const item of items) {
      const view = previous.get(keyOf(item)) ?? create(item);
      view.update?.(item);
      views.set(keyOf(item), view);
    }
    syncChildren(parent, [...leading, ...[...views.values()].map((view) => view.element)]);
  };
}

// Builds and updates elements. Strings only ever become text nodes, so a client's text is never parsed as HTML.

/** @typedef {Node | string} Child */

/** Control characters, and those that reverse the reading order. */
const UNPRINTABLE = /[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu;

/** @param {string} text */
const printable = (text) => text.replace(UNPRINTABLE, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} id */
export const control = (id) => /** @type {HTMLInputElement | HTMLSelectElement} */ (byId(id));

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} [className]
 * @param {Child[]} children
 */
export function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children.map((child) => (typeof child === "string" ? printable(child) : child)));
  return created;
}

/**
 * Replaces the children that differ, so that a refresh keeps selected text and the focused link.
 * @param {Element} parent
 * @param {Element[]} children
 */
export function update(parent, children) {
  const focused = parent.querySelector("a:focus")?.getAttribute("href");
  const old = [...parent.children];
  for (const [index, child] of children.entries()) {
    if (!old[index]) parent.append(child);
    else if (!old[index].isEqualNode(child)) old[index].replaceWith(child);
  }
  for (const child of old.slice(children.length)) child.remove();
  if (focused) [...parent.querySelectorAll("a")].find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
}

// Changes a part of the page in place, so the focus, the selection, unfolded rows and a screen
// reader's position all stay.

import { holdFocus } from "./focus.js";

/** @typedef {Map<string, Element>} Known the elements with an id that have not been used again yet */

/**
 * Makes the element "old" equal to "fresh". An element with an id is kept wherever it moves.
 * @param {Element} old
 * @param {Element} fresh
 */
export function patch(old, fresh) {
  const restoreFocus = holdFocus();
  patchNode(old, fresh, new Map([...old.querySelectorAll("[id]")].map((e) => [e.id, e])));
  restoreFocus();
}

/** @type {(old: Node, fresh: Node, known: Known) => void} */
function patchNode(old, fresh, known) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  // A search unfolds a row only once, so the user can fold it again.
  const unfolds = old.getAttribute("data-opened-for") !== fresh.getAttribute("data-opened-for");
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if ((name !== "open" || unfolds) && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const children = pair(old, fresh, known);
  arrange(old, children);
  children.forEach((child, i) => patchNode(child, fresh.childNodes[i], known));
}

/** @type {(node: Node) => string} */
const idOf = (node) => (node instanceof Element ? node.id : "");

/** @type {(node: Node) => string} */
const kindOf = (node) => node.nodeName + (node instanceof Element ? "." + node.classList.item(0) : "");

/**
 * Returns a node of the page for each child of "fresh": the one with its id, the next one of its
 * kind, or a new one.
 * @param {Element} old
 * @param {Element} fresh
 * @param {Known} known
 * @returns {Node[]}
 */
function pair(old, fresh, known) {
  const unnamed = [...old.childNodes].filter((node) => !idOf(node));
  return [...fresh.childNodes].map((child) => {
    const id = idOf(child);
    if (id) {
      const match = known.get(id);
      known.delete(id);
      if (match?.nodeName === child.nodeName) return match;
    } else {
      const i = unnamed.findIndex((node) => kindOf(node) === kindOf(child));
      if (i >= 0) return unnamed.splice(i, 1)[0];
    }
    return document.importNode(child, false);
  });
}

/**
 * Gives an element these children. Moving a node takes the focus from it, so the others move around
 * the one that has it.
 * @param {Element} parent
 * @param {Node[]} children
 */
function arrange(parent, children) {
  const kept = new Set(children);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  /** @type {Node | null} */
  let next = parent.firstChild;
  for (const child of children) {
    const stays = child === next || child.parentNode === parent && child.contains(document.activeElement);
    if (stays) next = child.nextSibling;
    else parent.insertBefore(child, next);
  }
}

// Changes a part of the page in place, so the focus, the selection, unfolded rows and a screen
// reader's position all stay.

/**
 * Makes the node "old" equal to "fresh".
 * @param {Node} old
 * @param {Node} fresh
 */
export function patch(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, fresh);
}

/** @type {(node: Node) => string} */
const idOf = (node) => (node instanceof Element ? node.id : "");

/** @type {(a: Node, b: Node) => boolean} */
const same = (a, b) => a.nodeName === b.nodeName && idOf(a) === idOf(b);

/**
 * Pairs children by their ids, and those without an id by their order.
 * @param {Element} old
 * @param {Element} fresh
 */
function patchChildren(old, fresh) {
  let next = old.firstChild;
  /** @param {Node | null} end */
  const dropUntil = (end) => {
    while (next && next !== end) {
      const gone = next;
      next = next.nextSibling;
      gone.remove();
    }
  };
  for (const child of [...fresh.childNodes]) {
    let match = next;
    while (idOf(child) && match && !same(match, child)) match = match.nextSibling;
    if (match && same(match, child)) {
      dropUntil(match);
      patch(match, child);
      next = match.nextSibling;
    } else {
      old.insertBefore(child, next);
    }
  }
  dropUntil(null);
}

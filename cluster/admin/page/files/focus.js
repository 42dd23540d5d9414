// Keeps the keyboard's place when the focused element moves or goes away.

const focusable = "a[href], summary, button:enabled, input:enabled, select:enabled";

/**
 * Notes where the focus is. The result returns it there if it has been lost since, or to the nearest
 * element that can take it.
 * @returns {() => void}
 */
export function holdFocus() {
  /** @type {(Element | null)[]} the nearest first */
  const places = [];
  for (let e = document.activeElement; e && e !== document.body; e = e.parentElement) {
    places.push(e);
    if (e.id) places.push(e.nextElementSibling, e.previousElementSibling);
  }
  return () => {
    const now = document.activeElement;
    const lost = now === document.body || now === places[0] && now?.matches("a:not([href]), :disabled");
    if (!lost) return;
    for (const place of places) {
      for (const e of place?.isConnected ? [place, ...place.querySelectorAll(focusable)] : []) {
        if (!(e instanceof HTMLElement && e.matches(focusable))) continue;
        e.focus({ preventScroll: true }); // has no effect on a hidden element
        if (document.activeElement === e) return;
      }
    }
  };
}

// Keeps the page up to date. It fetches the page again and changes only what differs, so the focus,
// the selection, unfolded rows and a screen reader's position all stay.

const period = 2000; // milliseconds between two updates
const patience = 10000; // for one answer

const pause = document.getElementById("pause");
const offline = document.getElementById("offline");
const search = document.getElementById("q");

let paused = false;
let timer;
let latest = 0; // number of the newest request; older answers are dropped
let updated = new Date();

// patch makes the node "old" equal to "fresh".
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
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

// patchChildren pairs children by their ids, and those without an id by their order.
function patchChildren(old, fresh) {
  const same = (a, b) => a?.nodeName === b.nodeName && a.id === b.id;
  let next = old.firstChild;
  const dropUntil = (end) => {
    while (next !== end) {
      const gone = next;
      next = next.nextSibling;
      gone.remove();
    }
  };
  for (const child of [...fresh.childNodes]) {
    let match = next;
    while (child.id && match && !same(match, child)) match = match.nextSibling;
    if (same(match, child)) {
      dropUntil(match);
      patch(match, child);
      next = match.nextSibling;
    } else {
      old.insertBefore(child, next);
    }
  }
  dropUntil(null);
}

// load returns the page as it is now, or null.
async function load() {
  try {
    // location.href may hold a proxy's password, which fetch refuses.
    const url = location.origin + location.pathname + location.search;
    const answer = await fetch(url, { signal: AbortSignal.timeout(patience) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    return page.getElementById("verdict") ? page : null;
  } catch {
    return null;
  }
}

async function update() {
  const number = ++latest;
  const page = await load();
  if (number !== latest) return;
  if (page) {
    for (const part of ["main", "footer"]) patch(document.querySelector(part), page.querySelector(part));
    updated = new Date();
    offline.textContent = "";
  } else {
    offline.textContent ||= `This node does not respond. The page shows the state of ${updated.toLocaleString()}. Try another node.`;
  }
  document.title = page?.title ?? "No answer · Sheepdog";
  document.body.classList.toggle("stale", !page || paused);
  schedule(period);
}

function schedule(delay) {
  clearTimeout(timer);
  if (!paused) timer = setTimeout(update, document.hidden ? 15 * period : delay);
}

pause.hidden = false;
pause.addEventListener("click", () => {
  paused = !paused;
  latest++;
  pause.textContent = paused ? "Resume updates" : "Pause updates";
  document.body.classList.add("stale");
  schedule(0);
});
search.form.addEventListener("submit", (event) => event.preventDefault());
search.addEventListener("input", () => {
  history.replaceState(null, "", search.value ? "?" + new URLSearchParams({ q: search.value }) : location.pathname);
  clearTimeout(timer);
  timer = setTimeout(update, 150);
});
document.addEventListener("visibilitychange", () => schedule(0));
schedule(period);

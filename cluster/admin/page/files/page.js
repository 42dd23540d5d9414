// Keeps the page up to date, signs users in and out, and runs the actions of its buttons.

import { authorization, base, call, fetchSoon, keepSession, patience, session } from "./api.js";
import { ask, byId, element, field, input, messageOf, notify, withCode } from "./dialog.js";
import { findingActions } from "./findings.js";
import { historyActions } from "./history.js";
import { nodeActions } from "./nodes.js";
import { patch } from "./patch.js";
import { vdiActions } from "./vdis.js";

const period = 2000; // milliseconds between two updates

let paused = false;
let timer = 0;
let latest = 0; // number of the newest request; older answers are dropped
let updated = new Date();
let answers = true; // the node has answered the last request

/** @type {() => boolean} */
const signedOut = () => document.getElementById("sign-in") !== null;

/** @returns {Promise<Document | null>} the page as it is now, or the form for signing in */
async function load() {
  const answer = await fetchSoon(base + location.search, { Accept: "text/html", ...authorization(session()) });
  const page = new DOMParser().parseFromString(answer?.text ?? "", "text/html");
  return page.querySelector("#verdict, #sign-in") ? page : null;
}

/** @returns {Promise<void>} */
async function update() {
  const number = ++latest;
  const key = session();
  const page = await load();
  if (number !== latest) return;
  const offline = byId("offline");
  answers = page !== null;
  if (page) {
    document.body.classList.remove("stale");
    for (const id of ["sections", "account", "main", "footer"]) {
      const fresh = page.getElementById(id);
      if (fresh) patch(byId(id), fresh);
    }
    showListing();
    updated = new Date();
    offline.textContent = "";
    document.title = page.title;
  } else {
    offline.textContent ||= `This node does not respond. The page shows the state of ${updated.toLocaleString()}. Try another node.`;
  }
  if (page && signedOut()) {
    document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
    if (key && key === session()) {
      keepSession("");
      notify("Your session has ended. Sign in again.", "bad");
    }
  }
  forgetIfStale();
  schedule(period);
}

/** @returns {string} why the page does not know the cluster's present state; "" if it does */
function whyStale() {
  if (paused) return "Updates are paused.";
  if (!answers) return "This node does not respond.";
  // After the computer has slept, or the tab was in the background.
  const old = !document.hidden && Date.now() - updated.getTime() > period + patience;
  return old ? "The page is waiting for an update." : "";
}

/** Withdraws what the page says about health, and its advice. The next update brings them back. */
function forgetIfStale() {
  const why = whyStale();
  const verdict = document.getElementById("verdict");
  if (!why || !verdict?.parentElement) return;
  const detail = `${why} The figures and lists are from ${updated.toLocaleString()}.`;
  document.body.classList.add("stale");
  document.title = "State unknown · Sheepdog";
  byId("health").className = "warn";
  document.querySelector("#health > .icon use")?.setAttribute("href", "#warn");
  const unknown = element("p", { id: "verdict" }, "The state of the cluster is not known.");
  unknown.setAttribute("role", "status");
  patch(verdict.parentElement, element("div", {}, unknown, element("p", { className: "detail" }, detail)));
}

/** Makes the search box and the menus agree with the address, which the Back button changes. */
function showListing() {
  const query = new URLSearchParams(location.search);
  for (const control of document.querySelectorAll("[role=search] [name]")) {
    if (control instanceof HTMLInputElement) {
      const text = query.get(control.name) ?? "";
      if (control.value !== text) control.value = text;
    } else if (control instanceof HTMLSelectElement) {
      const wanted = query.get(control.name) ?? (control.name === "order" ? query.get("oldest") : "");
      const index = Math.max(0, [...control.options].findIndex((option) => option.value === wanted));
      if (control.selectedIndex !== index) control.selectedIndex = index;
    }
  }
}

/** @param {number} delay in milliseconds */
function schedule(delay) {
  clearTimeout(timer);
  const idle = signedOut() && !session();
  document.body.classList.toggle("signed-out", idle);
  byId("pause").hidden = signedOut();
  if (!paused && !idle) timer = setTimeout(update, document.hidden ? 15 * period : delay);
}

/**
 * Changes which virtual disks are listed.
 * @param {string} name of the parameter
 * @param {string} value "" removes it
 */
function search(name, value) {
  const query = new URLSearchParams(location.search);
  query.delete("page");
  if (name === "order") query.delete("oldest"); // its earlier name
  if (value) query.set(name, value);
  else query.delete(name);
  history.replaceState(null, "", String(query) ? "?" + query : location.pathname);
  clearTimeout(timer);
  timer = setTimeout(update, 150);
}

/**
 * @param {string} token
 * @returns {Promise<string>} the notice
 */
async function signIn(token) {
  if (!/^[!-~]+$/.test(token.trim())) throw new Error("This is not a token: `sheep access token create` prints one.");
  const { key, user } = await call("POST", "session", { token: token.trim() });
  keepSession(key);
  byId("notices").replaceChildren();
  return `Signed in as ${user}.`;
}

/** @type {Record<string, import("./vdis.js").Action>} */
const actions = {
  ...vdiActions,
  ...historyActions,
  ...nodeActions,
  ...findingActions,
  signIn() {
    const token = input({ type: "password", required: true, autocomplete: "current-password" });
    ask({ title: "Sign in", fields: [field("Token", token)], submit: "Sign in", run: () => signIn(token.value) });
  },
  async signOut() {
    const token = session();
    keepSession("");
    await call("DELETE", "session", { token });
    notify("You have signed out.", "good");
  },
  find({ name }) {
    /** @type {HTMLInputElement} */ (byId("q")).value = name;
    search("q", name);
  },
};

/** @type {Set<string>} the actions that wait for the node; a second click must not start one again */
const acting = new Set();
document.addEventListener("click", async ({ target }) => {
  const button = target instanceof Element && target.closest("[data-action]");
  if (!(button instanceof HTMLElement)) return;
  const uid = button.closest("[data-uid]")?.getAttribute("data-uid") ?? "";
  const data = /** @type {Record<string, string>} */ ({ uid, ...button.parentElement?.dataset, ...button.dataset });
  const key = JSON.stringify(data);
  if (acting.has(key)) return;
  const subject = data.name ?? data.code;
  const title = button.textContent + (subject ? ` (${subject})` : "");
  acting.add(key);
  document.body.classList.add("waiting");
  try {
    await actions[data.action](data);
  } catch (error) {
    notify(`${title}: ${messageOf(error)}`, "bad");
  }
  acting.delete(key);
  document.body.classList.toggle("waiting", acting.size > 0);
  update();
});

document.addEventListener("submit", async (event) => {
  event.preventDefault();
  if (event.target !== document.getElementById("sign-in")) return;
  try {
    notify(await signIn(/** @type {HTMLInputElement} */ (byId("token")).value), "good");
    update();
  } catch (error) {
    byId("refused").replaceChildren(...withCode(messageOf(error).replace("access denied: ", "")));
  }
});

document.addEventListener("input", ({ target }) => {
  if (target instanceof HTMLInputElement && target.id === "q") search("q", target.value);
  if (target instanceof HTMLSelectElement && target.closest("[role=search]")) search(target.name, target.value);
});

document.addEventListener("click", (event) => {
  const page = event.target instanceof HTMLAnchorElement && event.target.dataset.page;
  if (!page || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  search("page", page);
  byId("vdis").scrollIntoView();
});

byId("pause").addEventListener("click", () => {
  paused = !paused;
  latest++;
  byId("pause").textContent = paused ? "Resume updates" : "Pause updates";
  forgetIfStale();
  schedule(0);
});

document.addEventListener("sheepdog:changed", update);
document.addEventListener("visibilitychange", () => (forgetIfStale(), schedule(0)));
window.addEventListener("popstate", update);
setInterval(forgetIfStale, period / 2);
window.addEventListener("storage", update); // another tab has signed in or out
document.body.classList.add("scripted");
schedule(session() ? 0 : period);

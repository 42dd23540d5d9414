// Keeps the page up to date, signs users in and out, and runs the actions of its buttons.

import { authorization, base, call, keepSession, session } from "./api.js";
import { ask, byId, field, input, messageOf, notify, withCode } from "./dialog.js";
import { findingActions } from "./findings.js";
import { historyActions } from "./history.js";
import { nodeActions } from "./nodes.js";
import { patch } from "./patch.js";
import { vdiActions } from "./vdis.js";

const period = 2000; // milliseconds between two updates
const patience = 10000; // for one answer

let paused = false;
let timer = 0;
let latest = 0; // number of the newest request; older answers are dropped
let updated = new Date();

/** @type {() => boolean} */
const signedOut = () => document.getElementById("sign-in") !== null;

/** @returns {Promise<Document | null>} the page as it is now, or the form for signing in */
async function load() {
  const abort = new AbortController();
  const deadline = setTimeout(() => abort.abort(), patience);
  try {
    const headers = { Accept: "text/html", ...authorization(session()) };
    const answer = await fetch(base + location.search, { headers, signal: abort.signal });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    return page.querySelector("#verdict, #sign-in") ? page : null;
  } catch {
    return null;
  } finally {
    clearTimeout(deadline);
  }
}

/** @returns {Promise<void>} */
async function update() {
  const number = ++latest;
  const key = session();
  const page = await load();
  if (number !== latest) return;
  const offline = byId("offline");
  if (page) {
    for (const id of ["sections", "account", "main", "footer"]) patch(byId(id), page.getElementById(id) ?? byId(id));
    updated = new Date();
    offline.textContent = "";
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
  document.title = page?.title ?? "No answer · Sheepdog";
  document.body.classList.toggle("stale", !page || paused);
  schedule(period);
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

let acting = false; // a second click must not start an action again
document.addEventListener("click", async ({ target }) => {
  const button = target instanceof Element && target.closest("[data-action]");
  if (!(button instanceof HTMLElement) || acting) return;
  const data = /** @type {Record<string, string>} */ ({ ...button.parentElement?.dataset, ...button.dataset });
  acting = true;
  document.body.classList.add("waiting");
  try {
    await actions[data.action](data);
  } catch (error) {
    notify(messageOf(error), "bad");
  }
  acting = false;
  document.body.classList.remove("waiting");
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
  document.body.classList.add("stale");
  schedule(0);
});

document.addEventListener("sheepdog:changed", update);
document.addEventListener("visibilitychange", () => schedule(0));
window.addEventListener("storage", update); // another tab has signed in or out
document.body.classList.add("scripted");
schedule(session() ? 0 : period);

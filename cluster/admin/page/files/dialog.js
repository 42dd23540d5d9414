// Dialogs and notices. All text is added as text nodes, so names cannot become markup.

import { call, preview, Refusal } from "./api.js";
import { holdFocus } from "./focus.js";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} [properties]
 * @param {...(Node | string)} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function element(tag, properties = {}, ...children) {
  const e = Object.assign(document.createElement(tag), properties);
  e.append(...children);
  return e;
}

/** @type {(id: string) => HTMLElement} for the elements that page.html always has */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(text: string) => (Node | string)[]} turns the parts in backquotes into code */
export const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? element("code", {}, part) : part));

/** @type {(error: unknown) => string} */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @type {(properties?: Partial<HTMLInputElement>) => HTMLInputElement} */
export const input = (properties) => element("input", { autocomplete: "off", autocapitalize: "off", spellcheck: false, ...properties });

let fields = 0; // makes ids unique

/**
 * A control with its label and hint.
 * @param {string} label
 * @param {HTMLInputElement | HTMLSelectElement} control
 * @param {string} [hint]
 * @returns {HTMLElement}
 */
export function field(label, control, hint = "") {
  control.id = `field-${++fields}`;
  const e = element("div", { className: "field" }, element("label", { htmlFor: control.id }, label), control);
  if (control.type === "checkbox") e.classList.add("check");
  if (hint) {
    control.setAttribute("aria-describedby", control.id + "-hint");
    e.append(element("p", { id: control.id + "-hint", className: "note detail" }, ...withCode(hint)));
  }
  return e;
}

const noticeTime = 8000; // milliseconds

/**
 * Shows the outcome of an action for a few seconds, and a warning or a failure until it is dismissed.
 * @param {string} text
 * @param {"good" | "warn" | "bad"} tone
 */
export function notify(text, tone) {
  const notice = element("p", { className: tone }, element("span", {}, ...withCode(text)));
  if (tone === "good") setTimeout(() => notice.remove(), noticeTime);
  else notice.append(element("button", { onclick: () => notice.remove() }, "Dismiss"));
  for (const other of [...byId("notices").children]) {
    if (other.className === "good" || other.textContent === notice.textContent) other.remove();
  }
  byId("notices").append(notice);
}

/**
 * Opens a modal dialog, which removes itself when it is closed.
 * @param {string} title
 * @param {...Node} content
 * @returns {HTMLDialogElement}
 */
export function show(title, ...content) {
  const heading = element("h2", { id: `title-${++fields}` }, title);
  const dialog = element("dialog", {}, heading, ...content);
  const restoreFocus = holdFocus(); // an update may remove the button that opens it
  dialog.addEventListener("close", () => (dialog.remove(), restoreFocus()));
  dialog.setAttribute("aria-labelledby", heading.id);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} [text] explains the action
 * @property {() => Promise<import("./api.js").Preview>} [preview] gets the consequences from the node
 * @property {Node[]} [fields]
 * @property {boolean} [wide]
 * @property {string} [confirm] the name that must be typed, for a step that destroys data
 * @property {string} submit the button's label
 * @property {(force: boolean, warn: (text: string) => void) => Promise<string>} run does it, and
 *   returns the notice or ""
 */

/** @type {(text: string, className: string) => HTMLElement} */
const sentence = (text, className) => element("p", { className: "detail " + className }, ...withCode(text));

/**
 * The part of a dialog that shows its preview.
 * @param {Question["preview"]} preview
 */
function consequencesOf(preview) {
  const box = element("div", { className: "consequences" });
  box.setAttribute("role", "status");
  let shown = ""; // the preview as JSON; "" while there is none
  let latest = 0; // number of the newest request; older answers are dropped
  return {
    box,
    known: () => !preview || shown !== "",
    /** @returns {Promise<boolean>} whether they are still the ones that the user has seen */
    async refresh() {
      if (!preview) return true;
      const number = ++latest;
      const before = shown;
      shown = "";
      if (!before) box.replaceChildren(sentence("Asking the node…", "note"));
      try {
        const now = await preview();
        if (number !== latest) return false;
        shown = JSON.stringify(now);
        if (shown !== before) box.replaceChildren(sentence(now.text, ""), ...(now.warnings ?? []).map((text) => sentence(text, "outcome warn")));
      } catch (error) {
        if (number === latest) box.replaceChildren(sentence(messageOf(error), "outcome bad"));
        return false;
      }
      return shown === before;
    },
  };
}

/**
 * Asks for an action, and stays open to show its error. If the API wants a confirmation, the dialog
 * shows the consequences, and repeats the request with force once the user has accepted them.
 * @param {Question} q
 */
export function ask(q) {
  const typed = input({ required: true });
  const accept = input({ type: "checkbox", required: true });
  const consequences = consequencesOf(q.preview);
  const outcome = element("div", { className: "outcome" });
  const submit = element("button", { className: q.confirm ? "primary bad" : "primary" }, q.submit);
  const cancel = element("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const form = element("form", {}, ...(q.text ? [element("p", {}, q.text)] : []), consequences.box, ...(q.fields ?? []));
  if (q.confirm) form.append(field(`Type ${q.confirm} to confirm`, typed));
  form.append(outcome, element("div", { className: "buttons" }, cancel, submit));
  outcome.setAttribute("role", "alert");

  /** @type {(text: string, tone: "warn" | "bad") => void} */
  function report(text, tone) {
    accept.checked = false;
    outcome.className = "outcome " + tone;
    outcome.replaceChildren(sentence(text, ""));
    outcome.scrollIntoView({ block: "nearest" });
    if (!dialog.open) notify(`${q.title}: ${text}`, "bad");
  }

  /** @type {(force: boolean) => Promise<void>} */
  async function run(force) {
    // A dialog may have been open for hours. If the preview fails now, it shows that itself.
    if (q.confirm && !(await consequences.refresh())) {
      return report(consequences.known() ? "Nothing was done, because the consequences have changed. Read them again." : "Nothing was done.", "warn");
    }
    if (!dialog.open) return; // cancelled during the preview
    /** @type {string[]} */
    const warnings = [];
    const notice = await q.run(force, (text) => warnings.push(text));
    dialog.close();
    if (warnings.length > 0) notify([notice, ...warnings].join(" "), "warn");
    else if (notice) notify(notice, "good");
  }

  let running = false;
  const enable = () => (submit.disabled = running || !consequences.known() || typed.value.trim() !== (q.confirm ?? ""));
  form.addEventListener("input", ({ target }) => {
    if (target !== accept) outcome.replaceChildren(); // what was accepted no longer applies
    const choice = target !== accept && target instanceof HTMLInputElement && target.type === "checkbox";
    if (choice) consequences.refresh().then(enable);
    enable();
  });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (submit.disabled) return;
    const restoreFocus = holdFocus();
    running = true;
    enable();
    submit.textContent = "Working…";
    try {
      await run(accept.isConnected && accept.checked);
    } catch (error) {
      const question = error instanceof Refusal && error.code === "unconfirmed";
      report(messageOf(error), question ? "warn" : "bad");
      if (question) outcome.append(field("Continue anyway", accept));
    }
    running = false;
    enable();
    submit.textContent = q.submit;
    if (dialog.open) restoreFocus();
    document.dispatchEvent(new Event("sheepdog:changed"));
  });
  consequences.refresh().then(enable);
  enable();
  const dialog = show(q.title, form);
  dialog.classList.toggle("wide", q.wide === true);
}

/**
 * Asks for one request, with the sentences that the command sheep has for it.
 * @param {Omit<Question, "preview" | "run">} q
 * @param {() => import("./api.js").Request} request follows the fields
 * @param {() => string} notice
 */
export function askWithPreview(q, request, notice) {
  ask({ ...q, preview: async () => preview(...request()), run: () => call(...request()).then(notice) });
}

// Dialogs and notices. All text is added as text nodes, so names cannot become markup.

import { Refusal } from "./api.js";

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
 * Shows the outcome of an action for a few seconds, and a failure until it is dismissed.
 * @param {string} text
 * @param {"good" | "bad"} tone
 */
export function notify(text, tone) {
  const notice = element("p", { className: tone }, element("span", {}, text));
  if (tone === "good") setTimeout(() => notice.remove(), noticeTime);
  else notice.append(element("button", { onclick: () => notice.remove() }, "Dismiss"));
  byId("notices").replaceChildren(notice);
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
  dialog.addEventListener("close", () => dialog.remove());
  dialog.setAttribute("aria-labelledby", heading.id);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} [text] what will happen
 * @property {Node[]} [fields]
 * @property {boolean} [wide]
 * @property {string} [confirm] the name that must be typed, for a step that destroys data
 * @property {string} submit the button's label
 * @property {(force: boolean) => Promise<string>} run does it, and returns the notice or ""
 */

/**
 * Asks for an action, and stays open to show its error. If the API wants a confirmation, the dialog
 * shows the consequences, and repeats the request with force once the user has accepted them.
 * @param {Question} q
 */
export function ask(q) {
  const typed = input({ required: true });
  const accept = input({ type: "checkbox", required: true });
  const outcome = element("div", { className: "outcome" });
  const submit = element("button", { className: q.confirm ? "primary bad" : "primary" }, q.submit);
  const cancel = element("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const form = element("form", {}, ...(q.text ? [element("p", {}, q.text)] : []), ...(q.fields ?? []));
  if (q.confirm) form.append(field(`Type ${q.confirm} to confirm`, typed));
  form.append(outcome, element("div", { className: "buttons" }, cancel, submit));
  outcome.setAttribute("role", "alert");

  let running = false;
  const enable = () => (submit.disabled = running || typed.value.trim() !== (q.confirm ?? ""));
  form.addEventListener("input", (event) => {
    if (event.target !== accept) outcome.replaceChildren(); // what was accepted no longer applies
    enable();
  });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (submit.disabled) return;
    const force = accept.isConnected && accept.checked;
    running = true;
    enable();
    submit.textContent = "Working…";
    try {
      const notice = await q.run(force);
      dialog.close();
      if (notice) notify(notice, "good");
    } catch (error) {
      const question = error instanceof Refusal && error.code === "unconfirmed";
      accept.checked = false;
      outcome.className = question ? "outcome warn" : "outcome bad";
      outcome.replaceChildren(element("p", { className: "detail" }, ...withCode(messageOf(error))));
      if (question) outcome.append(field("Continue anyway", accept));
      outcome.scrollIntoView({ block: "nearest" });
      if (!dialog.open) notify(`${q.title}: ${messageOf(error)}`, "bad");
    }
    running = false;
    enable();
    submit.textContent = q.submit;
    document.dispatchEvent(new Event("sheepdog:changed"));
  });
  enable();
  const dialog = show(q.title, form);
  dialog.classList.toggle("wide", q.wide === true);
}

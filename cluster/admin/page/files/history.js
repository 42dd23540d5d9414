// The history of a VDI: a bar for each snapshot, as high as the data that changed. A click on a bar
// chooses the snapshot for a clone or a rollback.

import { call, route } from "./api.js";
import { askWithPreview, element, field, input, show } from "./dialog.js";
import { formatSize, vdiActions } from "./vdis.js";

/**
 * @typedef {object} Step
 * @property {number} id
 * @property {string} tag
 * @property {string} export
 * @property {string} taken
 * @property {number} [changed]
 * @property {string[]} vdis this VDI first
 * @property {boolean} [quiesced]
 * @property {boolean} [left]
 */

/** @type {(step: Step) => string} in the browser's zone */
const timeOf = (step) => new Date(step.taken).toLocaleString("sv"); // 2027-01-04 14:02:00

/** @type {(bytes: number | undefined) => string} */
const changeOf = (bytes) => (bytes === undefined ? "an unknown amount" : bytes ? formatSize(bytes) : "nothing") + " changed";

/** @type {(step: Step) => string} */
const describe = (step) =>
  `${timeOf(step)}: ${changeOf(step.changed)}${step.quiesced ? ", quiesced" : ""}${step.left ? ", rolled back since" : ""}`;

/** @type {(name: string, step: Step, uids: Map<string, string>) => void} */
function rollBack(name, step, uids) {
  const others = step.tag ? step.vdis.slice(1) : []; // their snapshots have other numbers
  const together = input({ type: "checkbox", checked: others.length > 0 });
  const fields = others.length ? [field(`Also roll back ${others.join(", ")}`, together)] : [];
  const vdis = () => (together.checked ? step.vdis : [name]);
  askWithPreview({ title: `Roll ${name} back`, fields, confirm: name, submit: "Roll back" },
    () => ["POST", "rollback", { body: { vdis: vdis(), snapshot: together.checked ? step.tag : String(step.id) }, uids: vdis().map((vdi) => uids.get(vdi) ?? "") }],
    () => `Rolled ${vdis().join(", ")} back to ${timeOf(step)}.`);
}

/**
 * The bars are radio buttons, so the arrow keys step through the snapshots.
 * @param {Step[]} steps
 * @param {(step: Step) => void} choose
 * @returns {HTMLElement}
 */
function bars(steps, choose) {
  // The first snapshot holds all older data, and would dwarf the others.
  const top = Math.max(1, ...steps.slice(steps.length > 1 ? 1 : 0).map((step) => step.changed ?? 0));
  const chart = element("div", { className: "history" });
  chart.setAttribute("role", "radiogroup");
  chart.setAttribute("aria-label", "Snapshots, oldest first");
  for (const step of steps) {
    const radio = input({ type: "radio", name: "step", checked: step === steps.at(-1), onchange: () => choose(step) });
    radio.setAttribute("aria-label", describe(step));
    const bar = element("span", { className: step.left ? "left" : "" });
    bar.style.height = `${100 * Math.min(1, (step.changed ?? 0) / top)}%`;
    chart.append(element("label", { title: describe(step) }, radio, bar));
  }
  return chart;
}

/** @type {Record<string, import("./vdis.js").Action>} */
export const historyActions = {
  async history({ name, uid, acts, locked }) {
    /** @type {{steps: Step[], changed?: number, uids?: Record<string, string>}} */
    const { steps, changed, uids: byName = {} } = await call("GET", route`vdis/${name}/history`);
    if (steps.length === 0) throw new Error(`${name} has no snapshots any more.`);
    const uids = new Map(Object.entries(byName));
    if (uid && uids.get(name) !== uid) throw new Error(`Another VDI has the name ${name} now.`);
    let chosen = steps[steps.length - 1];
    const detail = element("p");
    detail.setAttribute("role", "status");
    /** @param {Step} step */
    const choose = (step) => {
      chosen = step;
      detail.replaceChildren(element("strong", {}, describe(step)), element("br"), element("span", { className: "note" }, step.export));
    };
    /** @type {(label: string, action?: () => void, disabled?: boolean) => HTMLButtonElement} */
    const button = (label, action, disabled = false) => element("button", { disabled, onclick: () => (dialog.close(), action?.()) }, label);
    const buttons = element("div", { className: "buttons" }, button("Close"));
    if (acts) {
      buttons.append(button("Clone", () => vdiActions.clone({ name, uid, snapshot: String(chosen.id), label: `${name} of ${timeOf(chosen)}` })),
        button("Roll back", () => rollBack(name, chosen, uids), locked !== ""));
    }
    choose(chosen);
    const chart = bars(steps, choose);
    const dialog = show(`History of ${name}`,
      element("p", { className: "note" }, `A bar shows how much changed up to its snapshot. Since the last one, ${changeOf(changed)}.`), chart,
      element("p", { className: "spread note" }, element("span", {}, timeOf(steps[0])), element("span", {}, timeOf(chosen))), detail,
      ...(acts && locked ? [element("p", { className: "note" }, `It cannot be rolled back while it is ${locked}.`)] : []), buttons);
    dialog.classList.add("wide", "of-history");
    chart.scrollLeft = chart.scrollWidth;
  },
};

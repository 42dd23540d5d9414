// The actions on nodes and the cluster. Each gets the data attributes of its button.

import { call, preview, route } from "./api.js";
import { ask, askWithPreview, element, field, messageOf, notify, show, withCode } from "./dialog.js";

/**
 * @typedef {{severity: string, text: string, next: string}} Finding
 * @typedef {{name: string, severity: string, summary?: string, findings?: Finding[]}} Check
 */

/** @type {Record<string, string>} */
const tones = { ok: "good", note: "busy", warning: "warn", problem: "bad" };

/** @type {(check: Check) => HTMLElement} */
function checkRow({ name, severity, summary, findings = [] }) {
  const lines = findings.flatMap((f, i) => [
    element("p", {}, f.text),
    ...(f.next === findings[i + 1]?.next ? [] : [element("p", { className: "note" }, "Next step: ", ...withCode(f.next))]),
  ]);
  const badge = element("span", { className: "badge " + tones[severity] }, severity);
  return element("li", {}, element("p", { className: "spread" }, element("strong", {}, name), badge), element("div", {}, summary ?? "", ...lines));
}

/** @type {Record<string, import("./vdis.js").Action>} */
export const nodeActions = {
  maintenance({ node, name }) {
    const hours = element("select", {}, ...[1, 4, 12, 24].map((n) => new Option(n === 1 ? "1 hour" : `${n} hours`, String(n))));
    ask({
      title: `Start maintenance of ${name}`,
      preview: () => preview("PUT", route`nodes/${node}/maintenance`),
      fields: [field("For at most", hours, "Its copies are not rebuilt elsewhere during this time.")],
      submit: "Start maintenance",
      async run(force, warn) {
        const check = await call("PUT", route`nodes/${node}/maintenance`, { body: { seconds: 3600 * Number(hours.value) }, warn, force });
        if (!check.ok) warn(`Guests will wait while it is stopped: ${check.reasons.join("; ")}.`);
        return `${name} is in maintenance.`;
      },
    });
  },

  async endMaintenance({ node, name }) {
    await call("DELETE", route`nodes/${node}/maintenance`);
    notify(`The maintenance of ${name} has ended.`, "good");
  },

  drain({ node, name }) {
    askWithPreview({ title: `Drain ${name}`, submit: "Drain" },
      () => ["POST", route`nodes/${node}/drain`],
      () => `${name} is draining.`);
  },

  async cancelDrain({ node, name }) {
    await call("DELETE", route`nodes/${node}/drain`);
    notify(`${name} is no longer draining.`, "good");
  },

  async doctor() {
    const status = element("p", {}, "Examining all nodes…");
    const list = element("ul", { className: "checks" });
    const close = element("button", { onclick: () => dialog.close() }, "Close");
    const dialog = show("Check the setup", status, list, element("div", { className: "buttons" }, close));
    dialog.classList.add("wide");
    status.setAttribute("role", "status");
    try {
      /** @type {{ok: boolean, checks: Check[]}} */
      const report = await call("POST", "doctor", { harmless: true });
      status.textContent = report.ok ? "Nothing needs your attention." : "Some things need your attention.";
      list.append(...report.checks.map(checkRow));
    } catch (error) {
      status.textContent = messageOf(error);
    }
  },
};

// The actions on findings. Each gets the data attributes of its button.

import { call, route } from "./api.js";
import { ask, element, field, input, notify } from "./dialog.js";

/** @type {[string, number][]} labels and hours */
const periods = [["1 hour", 1], ["4 hours", 4], ["1 day", 24], ["3 days", 72], ["1 week", 168], ["30 days", 720]];

/** @type {Record<string, import("./vdis.js").Action>} */
export const findingActions = {
  acknowledge({ code, about, label }) {
    const hours = element("select", {}, ...periods.map(([text, n]) => new Option(text, String(n), n === 24, n === 24)));
    const reason = input({ required: true, maxLength: 300 });
    ask({
      title: `Acknowledge ${code}` + (label ? ` (${label})` : ""),
      text: "It sends no mail and fires no alert until the time is up or it gets worse. It stays listed.",
      fields: [field("Reason", reason), field("For at most", hours)],
      submit: "Acknowledge",
      async run() {
        const body = { about, seconds: 3600 * Number(hours.value), reason: reason.value };
        await call("PUT", route`findings/${code}/acknowledgement`, { body });
        return `${code} is acknowledged.`;
      },
    });
  },

  async endAcknowledgement({ code, about }) {
    await call("DELETE", route`findings/${code}/acknowledgement` + (about ? "?" + new URLSearchParams({ about }) : ""));
    notify(`${code} is no longer acknowledged.`, "good");
  },
};

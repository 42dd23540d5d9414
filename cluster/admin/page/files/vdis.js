// The actions on VDIs, snapshots and the trash. Each gets the data attributes of its button and of
// the button's parent, and the uid of its VDI: another one may have that name when it is submitted.

import { call, Refusal, route } from "./api.js";
import { ask, askWithPreview, byId, element, field, input } from "./dialog.js";

/** @typedef {(data: Record<string, string>) => void | Promise<void>} Action */

const units = "KMGTP";

/** @type {(text: string) => number} bytes; the unit is required, and the node checks the range */
function parseSize(text) {
  const [, number, unit] = /^(\d+(?:\.\d+)?) *([KMGTP](?:i?B)?|B)?$/i.exec(text.trim()) ?? [];
  if (!number) throw new Error("Give the size as a number with a unit, such as 512M, 20G or 1.5T.");
  if (!unit) throw new Error(`Which unit does ${number} have? Write ${number}M for megabytes, or ${number}G for gigabytes.`);
  const bytes = Math.round(Number(number) * 1024 ** (units.indexOf(unit[0].toUpperCase()) + 1));
  if (bytes >= 2 ** 63) throw new Error("This size is too large.");
  return bytes;
}

/** @type {(bytes: number) => string} */
export function formatSize(bytes) {
  const power = Math.min(Math.floor(Math.log2(bytes) / 10), units.length);
  return `${Number((bytes / 1024 ** power).toFixed(2))} ${units[power - 1] ?? ""}B`;
}

const sizeHint = "Such as 512M, 20G or 1.5T. Space is used only as it is written.";
const nameHint = "Without spaces, / and :";

/** @type {(name: string, uid: string, size: number) => void} */
function shrink(name, uid, size) {
  /** @type {import("./api.js").Options} */
  const options = { body: { size }, uids: [uid] };
  ask({
    title: `Shrink ${name}`,
    async preview() {
      // Without force, this route stops at its question.
      const question = await call("POST", route`vdis/${name}/shrink`, { ...options, harmless: true }).catch((error) => error);
      if (question instanceof Refusal && question.code === "unconfirmed") return { text: question.message };
      throw question;
    },
    confirm: name,
    submit: "Shrink",
    async run(_, warn) {
      const vdi = await call("POST", route`vdis/${name}/shrink`, { ...options, force: true, warn });
      return `${name} now has ${formatSize(vdi.size)}.`;
    },
  });
}

/** @type {(key: string, value: string) => HTMLInputElement | HTMLSelectElement} */
function settingControl(key, value) {
  /** @type {Record<string, [string, string]>} the default and its opposite */
  const switches = { protected: ["false", "true"], backup: ["true", "false"] };
  if (!(key in switches)) return input({ value });
  const [standard, other] = switches[key];
  return element("select", {}, new Option(standard, ""), new Option(other, other, false, value === other));
}

/** @type {Record<string, Action>} */
export const vdiActions = {
  create() {
    const { copies: usual, classes } = byId("vdis").dataset;
    const name = input({ required: true });
    const size = input({ required: true });
    const copies = input({ pattern: "[1-9][0-9]*(:[0-9]+)?", placeholder: usual });
    const compress = element("select", {}, new Option("default", ""), new Option("on", "true"), new Option("off", "false"));
    const drives = element("select", {}, new Option("the cluster's default", ""));
    for (const name of classes?.split(" ") ?? []) drives.append(new Option(name));
    ask({
      title: "Create a VDI",
      fields: [field("Name", name, nameHint), field("Size", size, sizeHint), field("Copies", copies, "A number, or an erasure code such as 4:2."),
        field("Compression", compress), ...(classes ? [field("Drive class", drives)] : [])],
      submit: "Create",
      async run(_, warn) {
        const body = { name: name.value.trim(), size: parseSize(size.value), copies: Number(copies.value) || undefined, class: drives.value || undefined,
          code: copies.value.includes(":") ? copies.value : undefined, compress: compress.value ? compress.value === "true" : undefined };
        const vdi = await call("POST", "vdis", { body, warn });
        return `Created ${vdi.name} with ${formatSize(vdi.size)}.`;
      },
    });
  },

  resize({ name, uid, size: now }) {
    const size = input({ required: true });
    ask({
      title: `Resize ${name}`,
      text: `It has ${formatSize(Number(now))}. A running guest sees the new size once its client reconnects.`,
      fields: [field("New size", size, sizeHint)],
      submit: "Resize",
      async run() {
        const bytes = parseSize(size.value);
        if (bytes < Number(now)) {
          setTimeout(() => shrink(name, uid, bytes)); // after this dialog has closed
          return "";
        }
        const vdi = await call("POST", route`vdis/${name}/resize`, { body: { size: bytes }, uids: [uid] });
        return `${name} now has ${formatSize(vdi.size)}.`;
      },
    });
  },

  snapshot({ name, uid }) {
    const tag = input();
    ask({
      title: `Take a snapshot of ${name}`,
      text: "Its guest keeps running.",
      fields: [field("Tag", tag, "Optional. Without a tag, the snapshot is known by its number.")],
      submit: "Take snapshot",
      async run() {
        const snapshot = await call("POST", route`vdis/${name}/snapshots`, { body: { tag: tag.value.trim() }, uids: [uid] });
        return `Took the snapshot ${snapshot.export}.`;
      },
    });
  },

  settings({ name, uid, settings }) {
    /** @type {Record<string, string>} */
    const before = JSON.parse(settings) ?? {};
    /** @type {{key: string, help: string}[]} */
    const known = JSON.parse(byId("vdis").dataset.settings ?? "[]");
    const rows = known.map(({ key, help }) => ({ key, help, control: settingControl(key, before[key] ?? "") }));
    ask({
      title: `Settings of ${name}`,
      text: "Changes apply at once. An empty field has no limit or rule.",
      fields: [element("div", { className: "fields" }, ...rows.map((row) => field(row.key, row.control, row.help)))],
      wide: true,
      submit: "Save",
      async run(force) {
        // Only what was edited, so that another person's changes stay.
        const edited = rows.map((row) => [row.key, row.control.value.trim()]).filter(([key, value]) => value !== (before[key] ?? ""));
        if (edited.length === 0) return "";
        await call("POST", route`vdis/${name}/settings`, { body: { settings: Object.fromEntries(edited) }, uids: [uid], force });
        return `Saved the settings of ${name}.`;
      },
    });
  },

  delete({ name, uid, snapshots }) {
    const all = input({ type: "checkbox" });
    const fields = snapshots === "0" ? [] : [field("Also delete its snapshots", all)];
    askWithPreview({ title: `Delete ${name}`, fields, confirm: name, submit: "Delete" },
      () => ["DELETE", route`vdis/${name}` + (all.checked ? "?withSnapshots=1" : ""), { uids: [uid] }],
      () => `Deleted ${name}.`);
  },

  clone({ name, uid, snapshot, label }) {
    const to = input({ required: true });
    ask({
      title: `Clone ${label}`,
      text: "The clone is ready at once, and shares the snapshot's data until it is written.",
      fields: [field("Name of the clone", to, nameHint)],
      submit: "Clone",
      async run(_, warn) {
        const clone = await call("POST", "vdis", { body: { name: to.value.trim(), from: `${name}:${snapshot}` }, uids: [uid], warn });
        return `Created ${clone.name} from ${label}.`;
      },
    });
  },

  rollBack({ name, uid, snapshot, label }) {
    askWithPreview({ title: `Roll ${name} back to ${label}`, confirm: name, submit: "Roll back" },
      () => ["POST", route`vdis/${name}/snapshots/${snapshot}/rollback`, { uids: [uid] }],
      () => `Rolled ${name} back to ${label}.`);
  },

  deleteSnapshot({ name, uid, snapshot, label }) {
    askWithPreview({ title: `Delete the snapshot ${label}`, confirm: name, submit: "Delete snapshot" },
      () => ["DELETE", route`vdis/${name}/snapshots/${snapshot}`, { uids: [uid] }],
      () => `Deleted ${label}.`);
  },

  undelete({ name, item, kind, label }) {
    const as = input({ required: true, value: kind === "rollback" ? `${name}-before-rollback` : name });
    ask({
      title: `Undelete ${label}`,
      text: { snapshot: "The snapshots return to their VDI.", rollback: "What the rollback replaced becomes a VDI of its own." }[kind] ?? "It returns with its settings.",
      fields: kind === "snapshot" ? [] : [field("Name", as, nameHint)],
      submit: "Undelete",
      async run(force, warn) {
        const body = { id: Number(item), as: kind === "snapshot" || as.value.trim() === name ? undefined : as.value.trim() };
        const vdi = await call("POST", route`vdis/${name}/undelete`, { body, warn, force });
        return kind === "snapshot" ? `The snapshots of ${vdi.name} are back.` : `${vdi.name} is back.`;
      },
    });
  },

  purge({ name, item, label }) {
    askWithPreview({ title: `Destroy ${label} in the trash`, confirm: name, submit: "Destroy" },
      () => ["DELETE", route`trash/${item}?` + new URLSearchParams({ vdi: name })],
      () => `Destroyed ${label} in the trash.`);
  },
};

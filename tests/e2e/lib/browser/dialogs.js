// dialogs.js URL NBD: on three nodes with three copies, the dialogs say what the commands say, and
// the page keeps the user's place. NBD is the URI for a VDI named busy.
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { screens, browse, look, press, submit, confirmed } = require("./browser");
const [url, nbd] = process.argv.slice(2);

/** @type {(...args: string[]) => string} */
const sheep = (...args) => execFileSync("sheep", args, { encoding: "utf8", input: "" });

/** @type {(method: string, path: string, body?: object) => Promise<any>} */
async function api(method, path, body) {
  const answer = await fetch(url + "v1/" + path, { method, body: JSON.stringify(body) });
  assert.ok(answer.ok, await answer.clone().text());
  return answer.json();
}

/** @type {(page: any, selector: string, hasText: string | RegExp) => Promise<void>} */
const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();

/** @type {(page: any, selector: string) => Promise<void>} waits until the focus is in there */
const focusIn = (page, selector) => page.locator(`:is(${selector}):focus-within`).waitFor();

/** @type {(page: any) => Promise<void>} */
async function sizesAndNames(page) {
  console.log("a size needs a unit, and dots are no name");
  await page.getByRole("button", { name: "Create VDI" }).click();
  for (const [Name, Size, refusal] of [["new", "20", "Which unit does 20 have"], ["new", "900P", "at most"], ["new", "99999999P", "too large"],
    ["..", "1G", "part of a URL"], [".", "1G", "part of a URL"]]) {
    await submit(page, { Name, Size }, "Create");
    await shows(page, "dialog [role=alert]", refusal);
    await focusIn(page, "dialog");
  }
  await submit(page, { Name: "new", Size: "1G" }, "Create", "Created new with 1 GB");
  await press(page, "new", "Resize");
  await submit(page, { "New size": "300" }, "Resize");
  await shows(page, "dialog", "Which unit does 300 have");
  await submit(page, { "New size": "300M" }, "Resize");
  await shows(page, "dialog", "This shrinks VDI new from 1.0 GB to 300 MB");
  await submit(page, confirmed("new"), "Shrink", "new now has 300 MB");
}

/** @type {(page: any) => Promise<void>} */
async function sentences(page) {
  console.log("a drain that can move nothing says so, before and after");
  await press(page, "store3", "Drain");
  await shows(page, "dialog", "No other node can take all its copies");
  await look(page, "drain");
  assert.ok((await api("GET", "nodes")).every((n) => n.state === "up"));
  await submit(page, {}, "Drain", "store3 is draining");
  await shows(page, "#nodes li", /Draining: can be removed\. No other node can take all its copies.*16 groups will have 2 copies/);
  await look(page, "draining");
  await press(page, "store3", "Cancel drain");
  await shows(page, "#notices", "no longer draining");

  console.log("a rollback and a deletion have the commands' questions");
  await press(page, "base:golden", "Roll back");
  await shows(page, "dialog", /This rolls back VDI base .* Its size returns from 2\.0 GB to 1\.0 GB/);
  await submit(page, {}, "Cancel");
  await press(page, "base", "Delete");
  await shows(page, "dialog", /This deletes VDI base\. The trash keeps it .* 1 snapshot of base stays/);
  await page.getByLabel("Also delete").check();
  await shows(page, "dialog", "with 1 snapshot (base:golden). The trash");
  await shows(page, "dialog", "Clones keep all their data: web");

  console.log("consequences that have changed are shown again");
  await api("POST", "vdis/base/snapshots", { tag: "late" });
  await submit(page, confirmed("base"), "Delete");
  await shows(page, "dialog", /base:golden, base:late.*Nothing was done/);
  await look(page, "changed");
  await submit(page, {}, "Cancel");
  assert.ok(!(await api("GET", "vdis/base")).deleted);
}

/** @type {(page: any) => Promise<void>} */
async function figures(page) {
  console.log("usable space names its pool, a writer is described, and a restart is not called safe");
  await shows(page, "#totals", "With the default of 3 copies; other pools are not counted");
  await shows(page, "#nodes", "sheep node ok-to-stop store2 also tests the drives.");
  assert.match(sheep("node", "ok-to-stop", "store2"), /^Safe to stop/);
  assert.doesNotMatch(await page.innerText("main"), /safe/i);
  const guest = spawn("qemu-io", ["-f", "raw", nbd], { stdio: ["pipe", "ignore", "inherit"] });
  try {
    guest.stdin.write("write 0 4k\n");
    await page.locator("#vdi-busy summary").click();
    await shows(page, "#vdi-busy dd", /qemu-io .* through store1.*, since .*: writes/);
    assert.ok(sheep("vdi", "info", "busy").includes(await page.locator("#vdi-busy dd", { hasText: "since" }).innerText()));
    await press(page, "store1", "Maintenance");
    await shows(page, "dialog", "VDI busy is served by the node, and interrupted by a restart");
    await look(page, "maintenance-guests");
    await submit(page, {}, "Cancel");
    await look(page, "writer");
  } finally {
    guest.stdin.end();
  }
}

/** @type {(page: any) => Promise<void>} */
async function search(page) {
  console.log("the search finds snapshots, and agrees with the list after Back");
  await page.reload();
  await page.getByRole("link", { name: "Virtual disks" }).click();
  await page.getByRole("searchbox").fill("base:golden");
  await shows(page, "#found", "1 of 5");
  await shows(page, "#vdi-base dd", "base:golden");
  assert.doesNotMatch(await page.innerText("#vdis"), /base:late/);
  await page.getByLabel("Order of the virtual disks").selectOption("size");
  await page.goBack();
  await shows(page, "#found", "5 in total");
  assert.deepEqual([await page.inputValue("#q"), await page.inputValue("#order")], ["", ""]);
  await page.goForward();
  await shows(page, "#found", "1 of 5");
  assert.deepEqual([await page.inputValue("#q"), await page.inputValue("#order")], ["base:golden", "size"]);
}

/** @type {(page: any) => Promise<void>} */
async function focus(page) {
  console.log("a row stays open and keeps the focus while it overtakes and is overtaken");
  await page.goto(url);
  await page.locator("#vdi-web summary").click();
  await page.getByLabel("Order of the virtual disks").selectOption("size"); // takes the clone out of the tree
  await page.locator(".tree > #vdi-web").waitFor();
  await page.locator("#vdi-web [data-action=resize]").focus();
  for (const [i, name] of ["new", "web", "busy", "two"].entries()) {
    await api("POST", `vdis/${name}/resize`, { size: (i + 3) * 2 ** 30 });
    await page.locator(`#vdi-${name}:first-child`).waitFor();
    assert.equal(await page.locator("#vdi-web > details[open] [data-action=resize]:focus").count(), 1, name);
  }

  console.log("deleting, acknowledging and paging keep the focus nearby");
  await press(page, "web", "Delete");
  await submit(page, confirmed("web"), "Delete", "Deleted web");
  await focusIn(page, "#vdi-new");
  sheep("cluster", "set", "-f", "min-copies", "1");
  const risk = page.locator("#findings li", { hasText: "min-copies-low" });
  await risk.locator("summary").first().click();
  await risk.getByRole("button", { name: "Acknowledge" }).click();
  await submit(page, { Reason: "planned" }, "Acknowledge", "is acknowledged");
  await page.locator("[data-action=endAcknowledgement]:focus").waitFor();
  await page.keyboard.press("Enter");
  await page.locator("[data-action=acknowledge]:focus").waitFor();
  sheep("cluster", "set", "min-copies", "default");
  for (let i = 0; i < 50; i++) await api("POST", "vdis", { name: `vm${i}`, size: 512 });
  await shows(page, "#found", "1 to 50 of 54");
  await page.getByRole("link", { name: "Next" }).press("Enter");
  await shows(page, "#found", "51 to 54");
  await focusIn(page, "#pages a[href]");
}

/** @type {(page: any) => Promise<void>} */
async function namesakes(page) {
  console.log("no dialog acts on a VDI that has got the name since");
  const make = async (name) => {
    await api("POST", "vdis", { name, size: 2 ** 30 });
    await api("POST", "snapshots", { vdis: [name], tag: "s" });
  };
  const resize = async (size) => (await press(page, "x", "Resize"), page.getByLabel("New size").fill(size));
  const fromHistory = (label) => async () => {
    await page.locator("#vdi-x > details").evaluate((e) => e.setAttribute("open", ""));
    await page.locator("#vdi-x").getByRole("button", { name: "Show the changes" }).click();
    await submit(page, {}, label);
  };
  const cases = [
    [() => press(page, "x", "Take snapshot"), {}, "Take snapshot"],
    [() => resize("2G"), {}, "Resize"],
    [async () => (await resize("1M"), submit(page, {}, "Resize")), confirmed("x"), "Shrink"],
    [() => press(page, "x", "Settings"), { iops: "500" }, "Save"],
    [() => press(page, "x", "Delete"), confirmed("x"), "Delete"],
    [() => press(page, "x:s", "Clone"), { "Name of the clone": "y" }, "Clone"],
    [() => press(page, "x:s", "Roll back"), confirmed("x"), "Roll back"],
    [() => press(page, "x:s", "Delete"), confirmed("x"), "Delete snapshot"],
    [fromHistory("Clone"), { "Name of the clone": "y" }, "Clone"],
    [fromHistory("Roll back"), confirmed("x"), "Roll back"],
  ];
  await page.goto(url + "?q=x");
  await make("x");
  for (const [openDialog, fields, label] of cases) {
    await page.locator(`[data-uid="${(await api("GET", "vdis/x")).uid}"]`, { hasText: "x:s" }).waitFor();
    await openDialog();
    const dialog = page.locator("dialog[open]");
    for (const [field, value] of Object.entries(fields)) await dialog.getByLabel(field, { exact: true }).fill(value);
    await dialog.locator("button.primary:enabled").waitFor();
    await api("DELETE", "vdis/x?withSnapshots=1");
    await make("x");
    const { etag } = await api("GET", "vdis/x");
    await submit(page, {}, label);
    await shows(page, "dialog .bad", /another VDI/i);
    if (label === "Delete") await look(page, "namesake");
    await submit(page, {}, "Cancel");
    const now = await api("GET", "vdis/x");
    assert.deepEqual([now.etag, now.snapshots.length], [etag, 1], label);
  }
  assert.equal((await fetch(url + "v1/vdis/y")).status, 404);
}

browse(url, async (open) => {
  await api("POST", "vdis", { name: "base", size: 2 ** 30 });
  await api("POST", "vdis/base/snapshots", { tag: "golden" });
  await api("POST", "vdis/base/resize", { size: 2 ** 31 });
  await api("POST", "vdis", { name: "web", from: "base:golden" });
  await api("POST", "vdis", { name: "busy", size: 2 ** 20 });
  const page = await open(screens.desktop);
  await sizesAndNames(page);
  await sentences(page);
  await api("POST", "vdis", { name: "two", size: 2 ** 20, copies: 2 });
  await figures(page);
  await search(page);
  await focus(page);
  await namesakes(page);
  assert.deepEqual(page.complaints.filter((text) => !/status of 4(0[049]|12)/.test(text)), []);
});

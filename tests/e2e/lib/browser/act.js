// act.js URL DIR: signs in to a secure cluster with the tokens DIR/ada.token (an administrator) and
// DIR/rita.token (a reader), and clicks through every action. The command sheep, as root on the
// node, verifies each. With PICTURES set, it saves screenshots in that directory.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { screens, browse, look, press, submit, confirmed } = require("./browser");
const [url, dir] = process.argv.slice(2);

// Root is a reader at the node's own address. Under this name it is a stranger like any other.
const named = "https://node.test:7000/";
const name = `<img&"'onerror=alert(1)>%2F?#羊`;

/** @type {(...args: string[]) => string} */
const sheep = (...args) => execFileSync("sheep", args, { encoding: "utf8", input: "" });

/** @type {(name: string) => string} */
const firstBytes = (name) => sheep("vdi", "read", name, "0", "512").replaceAll("\0", "");

/** @type {(name: string, text: string) => void} */
const write = (name, text) => void execFileSync("sheep", ["vdi", "write", name], { input: text.padEnd(512, "\0") });

/** @type {(page: any, user: string) => Promise<void>} */
async function signIn(page, user) {
  await page.getByLabel("Token").fill(readFileSync(`${dir}/${user}.token`, "utf8").trim());
  await page.keyboard.press("Enter");
  await page.locator("#account", { hasText: user }).waitFor();
}

/** @type {(page: any, method: string, path: string, key?: string) => Promise<{status: number, body: any}>} */
const request = (page, method, path, key) => page.evaluate(async ([method, path, key]) => {
  const answer = await fetch(path, { method, headers: { Authorization: "Bearer " + (key ?? Object.values(localStorage)[0]) } });
  return { status: answer.status, body: await answer.json() };
}, [method, path, key]);

/** @type {(page: any) => Promise<void>} */
async function manageVDIs(page) {
  const vdi = async (name) => (await request(page, "GET", "v1/vdis/" + encodeURIComponent(name))).body;

  console.log("create, with errors that stay in the dialog");
  await page.getByRole("button", { name: "Create VDI" }).click();
  await submit(page, { Name: "a b", Size: "much" }, "Create");
  await page.getByRole("dialog").getByText("with a unit").waitFor();
  await submit(page, { Size: "8M" }, "Create");
  await page.getByRole("dialog").getByRole("alert").getByText("spaces").waitFor();
  await submit(page, { Name: name }, "Create", `Created ${name}`);
  assert.equal((await vdi(name)).size, 8 << 20);

  console.log("resize; shrinking needs the name");
  await press(page, name, "Resize");
  await submit(page, { "New size": "1.5 GiB" }, "Resize", "now has 1.5 GB");
  await page.locator("#vdis summary", { hasText: "1.5 GB" }).waitFor();
  await press(page, name, "Resize");
  await submit(page, { "New size": "1G" }, "Resize");
  await submit(page, confirmed(name), "Shrink", "now has 1 GB");
  assert.equal((await vdi(name)).size, 1 << 30);

  console.log("snapshot, clone, roll back");
  write(name, "old");
  await press(page, name, "Take snapshot");
  await submit(page, { Tag: "<b>" }, "Take snapshot", `${name}:<b>`);
  write(name, "new");
  await press(page, `${name}:<b>`, "Clone");
  await submit(page, { "Name of the clone": "copy" }, "Clone", "Created copy");
  assert.equal(firstBytes("copy"), "old");
  await press(page, `${name}:<b>`, "Roll back");
  await page.getByLabel("to confirm").fill("copy");
  await page.keyboard.press("Enter");
  assert.ok(await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).isDisabled());
  assert.equal(firstBytes(name), "new");
  await submit(page, confirmed(name), "Roll back", "Rolled");
  assert.equal(firstBytes(name), "old");
  await press(page, `${name} in the trash`, "Undelete");
  await submit(page, { Name: "replaced" }, "Undelete", "replaced is back");
  assert.equal(firstBytes("replaced"), "new");

  console.log("settings; a protected VDI cannot be deleted");
  await press(page, "copy", "Settings");
  await page.getByLabel("protected", { exact: true }).selectOption("true");
  await submit(page, { iops: "500" }, "Save", "Saved");
  assert.deepEqual((await vdi("copy")).settings, { iops: "500", protected: "true" });
  await page.locator("#vdi-copy [data-action=delete]:disabled").waitFor();
  await press(page, "copy", "Settings");
  await page.getByLabel("protected", { exact: true }).selectOption("false");
  await submit(page, {}, "Save");
  await page.locator("#vdi-copy [data-action=delete]:enabled").waitFor();
  assert.deepEqual((await vdi("copy")).settings, { iops: "500" });

  console.log("delete and undelete; the API's question is passed on");
  await press(page, "copy", "Delete");
  await submit(page, confirmed("copy"), "Delete", "Deleted copy");
  assert.equal((await vdi("copy")).code, "missing");
  sheep("access", "grant", "rita", "read", "copy");
  await press(page, "copy in the trash", "Undelete");
  await submit(page, {}, "Undelete");
  await page.getByLabel("Continue anyway").check();
  await submit(page, {}, "Undelete", "copy is back");
  assert.equal(firstBytes("copy"), "old");
  await press(page, `${name}:<b>`, "Delete");
  await submit(page, confirmed(name), "Delete snapshot", `Deleted ${name}:<b>`);
  await press(page, `${name}:<b> in the trash`, "Undelete");
  await submit(page, {}, "Undelete", "are back");
  assert.equal((await vdi(name)).snapshots.length, 1);
  sheep("vdi", "snapshot", "replaced");
  await page.locator("#vdi-replaced summary", { hasText: "1 snapshot" }).waitFor();
  await press(page, "replaced", "Delete");
  await page.getByLabel("Also delete its snapshot").check();
  await submit(page, confirmed("replaced"), "Delete", "Deleted replaced");
  await press(page, "replaced in the trash", "Destroy");
  await submit(page, confirmed("replaced"), "Destroy", "Destroyed");
  assert.equal((await vdi("replaced")).code, "missing");
  assert.deepEqual((await request(page, "GET", "v1/trash")).body, []);

  console.log("the list by the oldest backup");
  await page.getByLabel("Order of the virtual disks").selectOption("backup");
  await page.locator("#vdi-copy summary", { hasText: "no backup" }).waitFor();
  await page.getByLabel("Order of the virtual disks").selectOption("");
  await page.locator("#found", { hasText: "in total" }).waitFor();

  console.log("names and attributes stay text");
  sheep("vdi", "setattr", name, "<i>", "<script>alert(1)</script>");
  await page.locator("#vdis dd", { hasText: "<i> <script>alert(1)</script>" }).waitFor();
  assert.equal(await page.locator("body :is(b, i, script), main img").count(), 0);
}

/** @type {(page: any) => Promise<void>} */
async function manageNodes(page) {
  const node = (name) => JSON.parse(sheep("node", "list", "--json")).find((n) => n.name === name);

  console.log("maintenance; a second node must be confirmed");
  await press(page, "store2", "Maintenance");
  await submit(page, {}, "Start maintenance", "store2 is in maintenance");
  assert.ok(node("store2").maintenance);
  await press(page, "store3", "Maintenance");
  await page.getByRole("dialog").getByText("Not safe to stop: node store3").waitFor();
  await submit(page, {}, "Start maintenance");
  await page.getByLabel("Continue anyway").waitFor();
  await look(page, "maintenance");
  await submit(page, {}, "Cancel");
  assert.ok(!node("store3").maintenance);
  await press(page, "store2", "End maintenance");
  await page.locator("#notices", { hasText: "has ended" }).waitFor();
  assert.ok(!node("store2").maintenance);

  console.log("drain");
  await press(page, "store3", "Drain");
  await submit(page, {}, "Drain", "store3 is draining");
  assert.equal(node("store3").state, "draining");
  await press(page, "store3", "Cancel drain");
  await page.locator("#notices", { hasText: "no longer" }).waitFor();
  assert.equal(node("store3").state, "up");

  console.log("acknowledge a finding");
  sheep("cluster", "set", "-f", "min-copies", "1");
  const risk = page.locator("#findings li", { hasText: "min-copies-low" });
  const findings = () => JSON.parse(sheep("cluster", "info", "--json")).findings.filter((f) => f.acknowledged);
  await risk.locator("summary").first().click();
  await risk.getByRole("button", { name: "Acknowledge" }).click();
  await submit(page, { Reason: "<b>planned" }, "Acknowledge", "is acknowledged");
  await risk.getByText("<b>planned").waitFor();
  assert.deepEqual(findings().map((f) => f.acknowledged.reason), ["<b>planned"]);
  await look(page, "acknowledged");
  await risk.getByRole("button", { name: "End acknowledgement" }).click();
  await page.locator("#notices", { hasText: "no longer acknowledged" }).waitFor();
  assert.deepEqual(findings(), []);
  sheep("cluster", "set", "min-copies", "default");

  console.log("the doctor");
  await page.getByRole("button", { name: "Check the setup" }).click();
  await page.getByRole("dialog").getByText("have no backup").waitFor();
  await look(page, "doctor");
  await page.keyboard.press("Escape");
}

browse(url, async (open) => {
  console.log("a stranger sees only the form, and a wrong token is refused");
  const page = await open(screens.desktop, named);
  page.on("dialog", (alert) => assert.fail("a script ran: " + alert.message()));
  await page.getByLabel("Token").fill("guess");
  await page.keyboard.press("Enter");
  await page.locator("#refused", { hasText: "not a complete user token" }).waitFor();
  assert.doesNotMatch(await page.content(), /store1|Virtual disks/);
  await look(page, "sign-in");

  console.log("the session outlasts a reload, and the browser does not keep the token");
  await signIn(page, "ada");
  await page.reload();
  await page.locator("#account", { hasText: "administrator" }).waitFor();
  assert.doesNotMatch(JSON.stringify(await page.context().storageState()), /sheepuser/);

  await manageVDIs(page);
  await manageNodes(page);
  assert.deepEqual(page.complaints.filter((text) => !/status of 40[0149]/.test(text)), []);

  console.log("page and dialogs are readable on each screen");
  sheep("vdi", "create", "scratch", "1G");
  sheep("vdi", "delete", "-f", "scratch");
  for (const [screen, options] of Object.entries(screens)) {
    const other = await open(options, named);
    await signIn(other, "ada");
    await press(other, name, "Delete");
    await look(other, `delete-${screen}`);
    await submit(other, {}, "Cancel");
    await press(other, name, "Settings");
    await look(other, `settings-${screen}`);
    await submit(other, {}, "Cancel");
    await look(other, `page-${screen}`);
    await other.close();
  }

  console.log("signing out ends the session on the node");
  const key = await page.evaluate(() => Object.values(localStorage)[0]);
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("Token").waitFor();
  assert.equal((await request(page, "GET", "v1/status", key)).status, 401);

  console.log("a reader has no button but that for the history, sees no attributes, and the API refuses it");
  await signIn(page, "rita");
  assert.equal(await page.locator("main button:not([data-action=history])").count(), 0);
  assert.doesNotMatch(await page.content(), /&lt;script/);
  for (const [method, path] of [["POST", "vdis"], ["DELETE", "vdis/copy"], ["POST", "vdis/copy/resize"], ["POST", "vdis/copy/snapshots"],
    ["POST", "vdis/copy/settings"], ["POST", "vdis/copy/snapshots/1/rollback"], ["POST", "vdis/copy/undelete"], ["DELETE", "trash/1"],
    ["PUT", "nodes/1/maintenance"], ["POST", "nodes/1/drain"], ["POST", "doctor"]]) {
    assert.equal((await request(page, method, "v1/" + path)).status, 403, path);
  }

  console.log("a new role shows at once, and deleting the user signs it out");
  sheep("access", "role", "rita", "operator");
  await page.getByRole("button", { name: "Create VDI" }).click();
  sheep("access", "delete", "-f", "rita");
  await page.locator("#notices", { hasText: "session has ended" }).waitFor();
  assert.equal(await page.locator("dialog, #vdis").count(), 0);

  console.log("root on the node reads, and can sign in");
  const root = await open(screens.desktop, url.replace("http:", "https:"));
  await root.locator("#account", { hasText: "root reader" }).getByRole("button", { name: "Sign in" }).click();
  await signIn(root, "ada");
  await root.getByRole("button", { name: "Create VDI" }).waitFor();
});

// click.js URL: uses the page of a healthy cluster by mouse and keyboard while the cluster changes.
const assert = require("node:assert/strict");
const { screens, browse } = require("./browser");
const url = process.argv[2];

async function change(method, path, body) {
  const answer = await fetch(url + path, { method, body: JSON.stringify(body) });
  assert.ok(answer.ok, await answer.text());
}

browse(url, async (open) => {
  const page = await open(screens.desktop);
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const lacks = (selector) => page.locator(selector).waitFor({ state: "detached" });
  const focus = () => page.evaluate(() => document.activeElement.closest("li[id], input")?.id);

  console.log("clones stand beneath their source, and the traffic of both kinds of client shows");
  await shows("#vdi-debian-12 #vdi-web1 summary", /clone of debian-12:base[^]*Read [\d.]+ [KM]B\/s/);
  await shows("#vdi-db summary", /Write [\d.]+ [KM]B\/s[^]*Latency [\d.]+ m?s/);

  console.log("the keyboard reaches a disk and unfolds it");
  for (const key of ["Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  // The search, the two menus and the button for a new VDI come first.
  for (let i = 0; i < 5; i++) await page.keyboard.press("Tab");
  assert.equal(await focus(), "vdi-db");
  await page.keyboard.press("Enter");
  await shows("#vdi-db dd", "db:before-upgrade");

  console.log("disks come and go, and the focus and the unfolded row stay");
  await change("POST", "v1/vdis", { name: "a", size: 1 << 20 });
  await shows("#vdi-a", "1.0 MB");
  await shows("#events li", "VDI a was created");
  await change("DELETE", "v1/vdis/a");
  await lacks("#vdi-a");
  assert.equal(await focus(), "vdi-db");
  assert.ok(await page.isVisible("#vdi-db dl"));

  console.log("a name stays text");
  const name = `<i>"&'日本語🐑` + "x".repeat(200);
  await change("POST", "v1/vdis", { name, size: 1 << 20 });
  await shows("#vdis strong", name);
  assert.equal(await page.locator("i").count(), 0);

  console.log("the search narrows the list and outlasts a reload");
  await page.getByRole("searchbox").pressSequentially("WEB");
  await shows("#found", "2 of 5");
  assert.equal(await focus(), "q");
  await page.reload();
  await shows("#found", "2 of 5");
  await page.getByRole("searchbox").fill("");
  await shows("#found", "5 in total");

  console.log("updates pause and resume");
  await page.getByRole("button", { name: "Pause updates" }).click();
  await change("POST", "v1/vdis", { name: "later", size: 1 << 20 });
  await assert.rejects(page.waitForRequest(() => true, { timeout: 3000 }));
  await page.getByRole("button", { name: "Resume updates" }).click();
  await shows("#vdi-later", "later");
  assert.deepEqual(page.complaints, []);

  console.log("the page says when it has lost its node, and recovers");
  await page.context().setOffline(true);
  await shows("[role=alert]", "This node does not respond");
  await page.context().setOffline(false);
  await lacks("body.stale");

  console.log("the search works without scripts");
  const plain = await open({ javaScriptEnabled: false });
  await plain.fill("#q", "web1");
  await plain.press("#q", "Enter");
  await plain.getByText("1 of 6", { exact: true }).waitFor();
});

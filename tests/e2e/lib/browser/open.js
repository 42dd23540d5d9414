// open.js URL: the page of an open cluster acts for a browser on the node, and for no other site.
// Then it gets 10,000 VDIs.
const assert = require("node:assert/strict");
const { createServer } = require("node:http");
const { screens, browse } = require("./browser");
const url = process.argv[2];

/** @type {() => Promise<string[]>} */
const names = async () => (await (await fetch(url + "v1/vdis")).json()).map((vdi) => vdi.name);

/** @type {(page: any, address: string) => Promise<number>} the status; 0 if the browser hides it */
const createFrom = (page, address) =>
  page.evaluate(async (to) => (await fetch(to + "v1/vdis", { method: "POST", mode: "no-cors", body: '{"name":"forged","size":512}' })).status, address);

/** @type {(what: string, step: () => Promise<unknown>) => Promise<void>} */
async function timed(what, step) {
  const start = performance.now();
  await step();
  console.log(`  ${what}: ${Math.round(performance.now() - start)} ms`);
}

/** @type {(page: any, name: string) => Promise<void>} */
async function create(page, name) {
  await page.getByRole("button", { name: "Create VDI" }).click();
  await page.getByLabel("Name", { exact: true }).fill(name);
  await page.getByLabel("Size").fill("1G");
  await page.keyboard.press("Enter");
  await page.locator(`#vdi-${name}`).waitFor();
}

browse(url, async (open) => {
  console.log("a browser on the node acts without signing in");
  const page = await open(screens.desktop);
  await create(page, "own");

  console.log("a page from another origin changes nothing, and cannot frame this one");
  const site = createServer((_, answer) => answer.setHeader("Content-Type", "text/html").end(`<iframe src="${url}"></iframe>`));
  await new Promise((listening) => site.unref().listen(7001, new URL(url).hostname, listening));
  for (const origin of ["http://other.test:7001/", url.replace("7000", "7001")]) {
    const foreign = await open(screens.desktop, origin);
    await createFrom(foreign, url).catch(() => {}); // the browser may not even send it
    assert.equal(await foreign.frames()[1].locator("#vdis").count(), 0);
    await foreign.close();
  }

  console.log("a foreign name for the node is refused");
  const rebound = await open(screens.desktop, "http://other.test:7000/");
  await rebound.getByText("is not a name of this node").waitFor();
  assert.equal(await rebound.locator("main button").count(), 0);
  assert.equal(await createFrom(rebound, "/"), 403);
  assert.deepEqual(await names(), ["own"]);
  await rebound.close();

  console.log("with 10,000 VDIs the page stays small");
  await page.goto("about:blank");
  let next = 1;
  await Promise.all(Array.from({ length: 64 }, async () => {
    while (next < 10000) {
      const answer = await fetch(url + "v1/propose", { method: "POST", body: JSON.stringify({ createVDI: { Name: `vm${next++}`, Size: 1 << 30 } }) });
      assert.equal((await answer.json()).code, 0);
    }
  }));
  await timed("the node's answer", async () => assert.ok((await (await fetch(url)).text()).length < 300_000));
  await timed("loading", async () => (await page.goto(url), page.locator("#found", { hasText: "1 to 50 of 10000" }).waitFor()));
  await timed("paging", async () => (await page.getByRole("link", { name: "Next" }).click(), page.locator("#found", { hasText: "51 to 100 of" }).waitFor()));
  await timed("searching", async () => (await page.getByRole("searchbox").fill("vm9"), page.locator("#found", { hasText: "of 1111" }).waitFor()));
  assert.ok(await page.isVisible("#vdi-vm9"));
  await timed("creating, until it is listed", () => create(page, "vm9-more"));
  assert.deepEqual(page.complaints, []);
});

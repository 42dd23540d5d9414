// outages.js URL1 URL2 PID1 PID2 PID3: the page shows health and advice only while it knows them.
// It kills the three nodes. The cluster has a VDI named base, with snapshots.
const assert = require("node:assert/strict");
const { screens, browse, look, press, submit } = require("./browser");
const [first, second, ...pids] = process.argv.slice(2);

/** @type {(node: number, name: string) => void} */
const signal = (node, name) => void process.kill(Number(pids[node - 1]), name);

/** @type {(page: any, text: string) => Promise<void>} */
const verdict = (page, text) => page.locator("#verdict", { hasText: text }).waitFor({ timeout: 120000 });

/** @type {(page: any, why: string) => Promise<void>} */
async function knowsNothing(page, why) {
  await verdict(page, "is not known");
  assert.ok((await page.innerText("#health")).includes(why));
  assert.equal(await page.title(), "State unknown · Sheepdog");
  const text = await page.locator("main > :not(#events)").allInnerTexts();
  const filter = await page.innerText("#health-filter");
  assert.doesNotMatch(text.join("\n").replace(filter, ""), /healthy|degraded|\bup\b|in sync|survives|restart|do not stop|next step|\d respond|no bad blocks/i);
}

async function main() {
  await browse(first, async (open) => {
    console.log("paused updates");
    const page = await open(screens.desktop, first + "?q=base");
    await verdict(page, "is healthy");
    await page.getByRole("button", { name: "Pause updates" }).click();
    await knowsNothing(page, "Updates are paused");
    await look(page, "paused");
    await page.getByRole("button", { name: "Resume updates" }).click();
    await verdict(page, "is healthy");
    await page.locator("#nodes", { hasText: "3 of 3 respond" }).getByText("sheep node ok-to-stop store2").waitFor();

    console.log("a frozen node: each button ends with a message, and none blocks another");
    await page.locator("#vdi-base summary").click();
    signal(1, "SIGSTOP");
    try {
      await page.getByRole("button", { name: "Show the changes" }).click();
      await press(page, "base", "Take snapshot");
      await submit(page, {}, "Take snapshot");
      await page.locator("#notices", { hasText: "Show the changes (base): The node did not answer." }).waitFor({ timeout: 30000 });
      await page.locator("dialog", { hasText: "did not answer. Check whether the change was made" }).waitFor({ timeout: 30000 });
      await submit(page, {}, "Cancel");
      await knowsNothing(page, "");
      await page.locator("#offline", { hasText: "does not respond" }).waitFor();
      await look(page, "frozen");
    } finally {
      signal(1, "SIGKILL");
    }
  });

  await browse(second, async (open) => {
    console.log("without a quorum the VDIs are paused, and no node gets advice from the old map");
    const page = await open(screens.desktop, second + "?q=base");
    await page.locator("#vdi-base summary", { hasText: "degraded" }).waitFor();
    signal(3, "SIGKILL");
    await verdict(page, "no quorum");
    assert.match(await page.innerText("#vdi-base summary"), /paused/);
    assert.equal(await page.locator(".restart").count(), 0);
    await look(page, "no-quorum");

    console.log("a dead node");
    signal(2, "SIGKILL");
    await knowsNothing(page, "does not respond");
  });
}
main();

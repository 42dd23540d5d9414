// history.js URL: finds the damage in the history of db, clones the snapshot before it, and rolls
// db and db-log back to that. With PICTURES set, it saves screenshots in that directory.
const assert = require("node:assert/strict");
const { screens, browse, checkReadable } = require("./browser");
const url = process.argv[2];

/** @type {(page: any) => Promise<void>} opens the history, and chooses the bar before the highest */
async function chooseLastGood(page) {
  await page.locator("#vdi-db > details").evaluate((e) => e.setAttribute("open", ""));
  await page.locator("#vdi-db > details").getByRole("button", { name: "Show the changes" }).click();
  await page.locator(".history").waitFor();
  const heights = await page.locator(".history span").evaluateAll((bars) => bars.map((bar) => bar.offsetHeight));
  await page.getByRole("radio").nth(heights.lastIndexOf(Math.max(...heights))).click();
  await page.keyboard.press("ArrowLeft");
  await page.locator("dialog [role=status]", { hasText: "db:good" }).waitFor();
}

browse(url, async (open) => {
  let page;
  for (const name of ["phone-dark", "desktop"]) {
    await chooseLastGood((page = await open(screens[name])));
    if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/history-${name}.png` });
    await checkReadable(page, name);
  }
  const press = (name) => page.locator("dialog[open]").getByRole("button", { name, exact: true }).click();
  await press("Clone");
  await page.getByLabel("Name of the clone").fill("before");
  await press("Clone");
  await page.locator("#notices", { hasText: "Created before from db of" }).waitFor();

  await chooseLastGood(page);
  await press("Roll back");
  assert.ok(await page.getByLabel("Also roll back db-log").isChecked());
  await page.getByLabel("Type db to confirm").fill("db");
  await press("Roll back");
  await page.locator("#notices", { hasText: "Rolled db, db-log back" }).waitFor();
  await chooseLastGood(page);
  assert.ok(await page.locator(".history .left").count() > 0);
  assert.deepEqual(page.complaints, []);
});

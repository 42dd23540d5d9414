// readable.js URL: on each screen the page fits, passes axe's rules of accessibility, logs no error
// and loads nothing from elsewhere.
const assert = require("node:assert/strict");
const { source } = require("axe-core");
const { screens, browse } = require("./browser");

browse(process.argv[2], async (open) => {
  for (const [name, screen] of Object.entries(screens)) {
    const page = await open(screen);
    await page.locator("details").evaluateAll((all) => all.forEach((d) => (d.open = true)));
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), screen.viewport.width, `${name}: too wide`);
    assert.deepEqual(page.complaints, []);
    await page.evaluate(source);
    const { violations, passes } = await page.evaluate(() => axe.run());
    assert.deepEqual(violations.map((v) => `${name}: ${v.help}: ${v.nodes[0].html}`), []);
    assert.ok(passes.some((rule) => rule.id === "color-contrast"));
    await page.close();
  }
});

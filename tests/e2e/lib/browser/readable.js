// readable.js URL: on each screen the page fits, passes axe's rules of accessibility, logs no error
// and loads nothing from elsewhere.
const assert = require("node:assert/strict");
const { screens, browse, checkReadable } = require("./browser");

browse(process.argv[2], async (open) => {
  for (const [name, screen] of Object.entries(screens)) {
    const page = await open(screen);
    await page.locator("details").evaluateAll((all) => all.forEach((d) => (d.open = true)));
    assert.deepEqual(page.complaints, []);
    await checkReadable(page, name);
    await page.close();
  }
});

// shoot.js URL PREFIX: saves a picture of the page on each screen, as PREFIX-SCREEN.png.
const { screens, browse } = require("./browser");
const [url, prefix] = process.argv.slice(2);

browse(url, async (open) => {
  for (const [name, screen] of Object.entries(screens)) {
    const page = await open(screen);
    if (name !== "phone") await page.click("#vdi-db summary");
    await page.screenshot({ path: `${prefix}-${name}.png`, fullPage: true });
    await page.close();
  }
});

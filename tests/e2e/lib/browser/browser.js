// What the tests and the screenshots of the status page share.
const assert = require("node:assert/strict");
const { source } = require("axe-core");
const { chromium } = require("playwright-core");

const phone = { viewport: { width: 360, height: 740 }, deviceScaleFactor: 2, isMobile: true };
const screens = {
  desktop: { viewport: { width: 1200, height: 800 } },
  dark: { viewport: { width: 1200, height: 800 }, colorScheme: "dark" },
  phone,
  "phone-dark": { ...phone, colorScheme: "dark" },
};

// browse calls use with a function that opens url, or another address, on a screen. Names that end
// in .test lead to the node.
async function browse(url, use) {
  const node = new URL(url).hostname;
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM,
    // The browser reaches no host but the node.
    args: ["--disable-gpu", "--disable-background-networking", "--no-proxy-server", `--host-resolver-rules=MAP *.test ${node}, MAP * ~NOTFOUND, EXCLUDE ${node}`],
  });
  try {
    await use(async (screen, address = url) => {
      const page = await (await browser.newContext({ ignoreHTTPSErrors: true, ...screen })).newPage();
      page.setDefaultTimeout(60000);
      page.complaints = [];
      page.on("pageerror", (error) => page.complaints.push(error.message));
      page.on("console", (line) => line.type() === "error" && page.complaints.push(line.text()));
      page.on("request", (request) => new URL(request.url()).host === new URL(address).host || page.complaints.push(request.url()));
      await page.goto(address);
      return page;
    });
  } finally {
    await browser.close();
  }
}

// checkReadable requires that the page fits its screen, and passes axe's rules of accessibility.
async function checkReadable(page, name) {
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), page.viewportSize().width, `${name}: too wide`);
  await page.evaluate(source);
  const { violations, passes } = await page.evaluate(() => axe.run());
  assert.deepEqual(violations.map((v) => `${name}: ${v.help}: ${v.nodes[0].html}`), []);
  assert.ok(passes.some((rule) => rule.id === "color-contrast"));
}

/** @type {(page: any, what: string) => Promise<void>} with PICTURES set, it saves a screenshot there */
async function look(page, what) {
  await checkReadable(page, what);
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/${what}.png`, fullPage: await page.locator("dialog").count() === 0 });
}

/** @type {(page: any, group: string, label: string) => Promise<void>} clicks a button of a VDI, a snapshot or a node */
async function press(page, group, label) {
  const buttons = page.getByRole("group", { name: "Actions on " + group, exact: true, includeHidden: true });
  await buttons.evaluate((e) => e.closest("details")?.setAttribute("open", ""));
  await buttons.getByRole("button", { name: label, exact: true }).click();
}

/** @type {(page: any, fields: Record<string, string>, label: string, notice?: string) => Promise<void>} */
async function submit(page, fields, label, notice) {
  const dialog = page.getByRole("dialog");
  for (const [field, value] of Object.entries(fields)) await dialog.getByLabel(field, { exact: true }).fill(value);
  await dialog.getByRole("button", { name: label, exact: true }).click();
  if (notice) await page.locator("#notices", { hasText: notice }).waitFor();
}

/** @type {(name: string) => Record<string, string>} */
const confirmed = (name) => ({ [`Type ${name} to confirm`]: name });

module.exports = { screens, browse, checkReadable, look, press, submit, confirmed };

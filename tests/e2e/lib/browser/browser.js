// What the tests and the screenshots of the status page share.
const { chromium } = require("playwright-core");

const screens = {
  desktop: { viewport: { width: 1200, height: 800 } },
  dark: { viewport: { width: 1200, height: 800 }, colorScheme: "dark" },
  phone: { viewport: { width: 360, height: 740 }, deviceScaleFactor: 2, isMobile: true },
};

// browse calls use with a function that opens url on a screen.
async function browse(url, use) {
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM,
    // The browser reaches no host but the node.
    args: ["--disable-gpu", "--no-proxy-server", `--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${new URL(url).hostname}`],
  });
  try {
    await use(async (screen) => {
      const page = await browser.newPage(screen);
      page.setDefaultTimeout(60000);
      page.complaints = [];
      page.on("pageerror", (error) => page.complaints.push(error.message));
      page.on("console", (line) => line.type() === "error" && page.complaints.push(line.text()));
      page.on("request", (request) => request.url().startsWith(url) || page.complaints.push(request.url()));
      await page.goto(url);
      return page;
    });
  } finally {
    await browser.close();
  }
}

module.exports = { screens, browse };

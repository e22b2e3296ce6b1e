// Renews docs/images/console-overview.png. `node screenshot.js DIRECTORY PAGE...` instead saves the given pages, wide and narrow.
import { chromium } from "@playwright/test";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import config from "./playwright.config.js";
import { startShop } from "./shop.js";

const shop = await startShop({ secured: false });
const browser = await chromium.launch(config.use.launchOptions);
try {
  const nightly = { cron: { lines: ["30 2 * * *"], zone: "Europe/Berlin" } };
  await shop.call("JobService/CreateJob", { job: { id: "nightly-backup", schedule: nightly } });
  await shop.call("JobService/CreateJob", { job: { id: "sales-report", queue: "reports", schedule: { cron: { lines: ["45 * * * *"] } } } });
  await shop.run(42, { isDeployed: false });
  await shop.run(14, { isDeployed: true });

  const page = await browser.newPage({ viewport: { width: 1280, height: 850 }, timezoneId: "UTC" });
  do await page.goto(`${shop.url}/console/?window=1h`);
  while (!(await page.getByText("Slower").count()));
  const [directory, ...addresses] = process.argv.slice(2);
  if (!directory) await page.screenshot({ path: fileURLToPath(new URL("../../docs/images/console-overview.png", import.meta.url)) });
  for (const address of addresses) {
    await page.goto(`${shop.url}/console/${address}`);
    for (const width of [1280, 390]) {
      await page.setViewportSize({ width, height: 850 });
      await page.screenshot({ path: join(directory, `${address.replaceAll(/\W+/g, "-")}-${width}.png`), fullPage: true });
    }
  }
} finally {
  await browser.close();
  await shop.stop();
}

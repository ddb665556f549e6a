// screenshot IMAGE URL TOKEN_FILE: saves a site's overview page once it shows running VMs and no alert.

import { readFileSync } from "node:fs";
import { launch, visit } from "./browser.ts";

/** The browser's start can slow emulated hosts enough to raise an alert for a while. */
const HEALTHY_TIMEOUT_MS = 180_000;

const [path = "", url = "", tokenFile = ""] = process.argv.slice(2);
const secret = readFileSync(tokenFile, "utf8").trim();
const browser = await launch();
try {
  const { page, context } = await visit(browser);
  await page.setViewportSize({ width: 1280, height: 576 });
  await context.request.post(new URL("/v1/session", url).href, { data: { secret }, failOnStatusCode: true });
  await page.goto(url);
  await page.locator(".log li").first().waitFor();
  try {
    await page.getByRole("link", { name: /^VMs up\s*[1-9]/ }).waitFor();
    await page.getByText("No alerts", { exact: true }).waitFor({ timeout: HEALTHY_TIMEOUT_MS });
  } catch (cause) {
    throw new Error(`the site has an alert or no running VM; it shows:\n${await page.getByRole("main").innerText()}`, { cause });
  }
  await page.screenshot({ path });
} finally {
  await browser.close();
}

// screenshot IMAGE [URL TOKEN_FILE]: saves the overview of a site, by default a new one, once it is healthy.

import { readFileSync } from "node:fs";
import { button, launch, visit } from "./browser.ts";
import { withDemoSite } from "./demo-site.ts";

/** The load of the setup must pass, and the data warehouse must catch up. */
const HEALTHY_TIMEOUT_MS = 180_000;

const [path = "", existingUrl, tokenFile = ""] = process.argv.slice(2);

async function capture(url: string, token: string): Promise<void> {
  const browser = await launch();
  try {
    const { page, context } = await visit(browser);
    await context.request.post(new URL("/v1/session", url).href, { data: { secret: token.trim() }, failOnStatusCode: true });
    await page.goto(url);
    await page.locator(".log li").first().waitFor();
    try {
      await page.getByRole("link", { name: /^VMs up\s*[1-9]/ }).waitFor();
      await page.getByText("No alerts", { exact: true }).waitFor({ timeout: HEALTHY_TIMEOUT_MS });
    } catch (cause) {
      throw new Error(`the site is not healthy or runs no VM; it shows:\n${await page.getByRole("main").innerText()}`, { cause });
    }
    if (await button(page, "Hide").isVisible()) await button(page, "Hide").press("Enter");
    await page.screenshot({ path });
  } finally {
    await browser.close();
  }
}

await (existingUrl ? capture(existingUrl, readFileSync(tokenFile, "utf8")) : withDemoSite(capture));

// A contact sheet of screenshots for manual review. No test compares it.

import { mkdirSync } from "node:fs";
import { dirname } from "node:path";
import type { Browser, Page } from "playwright-core";

const DEFAULT_PATH = "../target/portal-sheet.png";

/** Screenshots are expensive, so they are taken only on request. */
export const TAKES_SCREENSHOTS = process.env.QUORATE_TEST_SCREENSHOTS === "1";

/** A table needs one frame to observe its new size, one to change its layout, and one to observe the result. */
async function waitForLayout(page: Page): Promise<void> {
  await page.evaluate(async () => {
    await document.fonts.ready;
    for (let frame = 0; frame < 3; frame++) await new Promise((done) => requestAnimationFrame(done));
  });
}

export class Sheet {
  private readonly screenshots: { name: string; png: string; width: number }[] = [];

  async take(page: Page, name: string): Promise<void> {
    // The checks that follow must see the same layout with and without screenshots.
    await waitForLayout(page);
    if (!TAKES_SCREENSHOTS) return;
    const png = (await page.screenshot()).toString("base64");
    this.screenshots.push({ name, png, width: page.viewportSize()?.width ?? 0 });
  }

  async print(browser: Browser, path = DEFAULT_PATH): Promise<void> {
    if (!TAKES_SCREENSHOTS) return;
    const page = await browser.newPage({ viewport: { width: 2000, height: 800 } });
    const figures = this.screenshots.map(
      ({ name, png, width }) =>
        `<figure><figcaption>${name}</figcaption><img src="data:image/png;base64,${png}" width="${width / 2}"></figure>`,
    );
    await page.setContent(
      `<style>body { display: flex; flex-wrap: wrap; gap: 16px; background: #777; font: 14px sans-serif } figure { margin: 0 }</style>${figures.join("")}`,
    );
    mkdirSync(dirname(path), { recursive: true });
    await page.screenshot({ path, fullPage: true });
    await page.close();
  }
}

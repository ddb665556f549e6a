// A contact sheet of screenshots for manual review. No test compares it.

import { mkdirSync } from "node:fs";
import { dirname } from "node:path";
import type { Browser, Page } from "playwright-core";

const DEFAULT_PATH = "../target/portal-sheet.png";

export class Sheet {
  private readonly screenshots: { name: string; png: string; width: number }[] = [];

  async take(page: Page, name: string): Promise<void> {
    const png = (await page.screenshot()).toString("base64");
    this.screenshots.push({ name, png, width: page.viewportSize()?.width ?? 0 });
  }

  async print(browser: Browser, path = DEFAULT_PATH): Promise<void> {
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

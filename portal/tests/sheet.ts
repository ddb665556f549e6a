// One picture of all pages, for eyes: no test compares it.

import { mkdirSync } from "node:fs";
import { dirname } from "node:path";
import type { Browser, Page } from "playwright-core";

const PLACE = "../target/portal-sheet.png";

export class Sheet {
  private readonly pictures: { name: string; png: string; width: number }[] = [];

  async take(page: Page, name: string): Promise<void> {
    const png = (await page.screenshot()).toString("base64");
    this.pictures.push({ name, png, width: page.viewportSize()?.width ?? 0 });
  }

  async print(browser: Browser, place = PLACE): Promise<void> {
    const page = await browser.newPage({ viewport: { width: 2000, height: 800 } });
    const figures = this.pictures.map(
      ({ name, png, width }) =>
        `<figure><figcaption>${name}</figcaption><img src="data:image/png;base64,${png}" width="${width / 2}"></figure>`,
    );
    await page.setContent(
      `<style>body { display: flex; flex-wrap: wrap; gap: 16px; background: #777; font: 14px sans-serif } figure { margin: 0 }</style>${figures.join("")}`,
    );
    mkdirSync(dirname(place), { recursive: true });
    await page.screenshot({ path: place, fullPage: true });
    await page.close();
  }
}

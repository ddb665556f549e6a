// Chromium as a person has it, and what no page may do: complain in the console, or reach for what its policy forbids.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { type Browser, type BrowserContext, chromium, type Page } from "playwright-core";
import type { Host } from "./site.ts";

const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];
const RULES = ["wcag2a", "wcag2aa", "wcag21aa", "wcag22aa"];

export function launch(): Promise<Browser> {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({ executablePath, args: FLAGS });
}

export interface Visitor {
  context: BrowserContext;
  page: Page;
  /** What the browser complained about since it was asked last. */
  complaints: () => string[];
}

export type Cookies = Awaited<ReturnType<BrowserContext["cookies"]>>;

interface Wishes {
  theme?: "light" | "dark";
  language?: "en" | "ko";
  width?: number;
  /** Cookies of somebody who signed in. */
  as?: Cookies;
}

export async function visit(browser: Browser, { theme = "light", language = "en", width = 1280, as = [] }: Wishes = {}): Promise<Visitor> {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: { width, height: width < 600 ? 640 : 800 },
    colorScheme: theme,
    locale: language,
    reducedMotion: "reduce",
  });
  await context.addCookies(as);
  const page = await context.newPage();
  const heard: string[] = [];
  page.on("console", (message) => {
    if (["error", "warning"].includes(message.type())) heard.push(message.text());
  });
  page.on("pageerror", (error) => heard.push(error.message));
  return { context, page, complaints: () => heard.splice(0) };
}

export const linkOf = (host: Host) => /https:\S+#signin=\S+/.exec(host.quorate("web"))?.[0] ?? "";

/** Of a browser that has opened the link of `quorate web`. */
export async function rootOn(browser: Browser, host: Host): Promise<Cookies> {
  const { page, context } = await visit(browser);
  await page.goto(linkOf(host));
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  const cookies = await context.cookies();
  await context.close();
  return cookies;
}

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** What hinders people with a screen reader, without a mouse, or with weak eyes; each with its place. */
export async function hindrances(page: Page): Promise<string[]> {
  await page.evaluate(axe);
  const found = await page.evaluate(
    (rules) =>
      (globalThis as unknown as { axe: typeof import("axe-core") }).axe.run(document, { runOnly: rules, resultTypes: ["violations"] }),
    RULES,
  );
  return found.violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html.slice(0, 160)} ${node.failureSummary ?? ""}`));
}

export function isSidewaysScrolled(page: Page): Promise<boolean> {
  return page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
}

/** The page's own words that do not fit where they stand. Names and the log's lines may be shortened. */
export function cutWords(page: Page): Promise<string[]> {
  return page.evaluate(() => {
    const own = document.querySelectorAll<HTMLElement>(
      "nav a, nav span, th, th span, dt, h1, h2, button, label, .state, .figures span, .aside",
    );
    // What is there for screen readers alone has no size.
    const isSeen = (element: HTMLElement | null): boolean => !element || (element.clientWidth !== 1 && isSeen(element.parentElement));
    const cut = [...own].filter((element) => {
      const { overflowX, overflowY } = getComputedStyle(element);
      const isWide = overflowX !== "visible" && element.scrollWidth > element.clientWidth + 1;
      const isHigh = overflowY !== "visible" && element.scrollHeight > element.clientHeight + 1;
      return (isWide || isHigh) && isSeen(element);
    });
    return cut.map((element) => element.innerText);
  });
}

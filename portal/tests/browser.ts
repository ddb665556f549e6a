// Launches Chromium, collects console errors (including content security policy violations), and checks layout and accessibility.

import { execFileSync } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { type Browser, type BrowserContext, chromium, type Page, type Response } from "playwright-core";
import { type Host, WAIT_SECONDS } from "./site.ts";

const DISABLED_FEATURES = [
  // Each context opens a window, which would render its toolbar and address bar as web pages even when headless.
  "InitialWebUI",
  "PreloadTopChromeWebUI",
  "WebUIOmniboxAimPopup",
  "WebUIOmniboxFullPopup",
  "WebUIOmniboxPopup",
  "WebUIReloadButton",
  // Chromium reads only the last --disable-features, so this repeats the list of Playwright.
  "AvoidUnnecessaryBeforeUnloadCheckSync",
  "BoundaryEventDispatchTracksNodeRemoval",
  "DestroyProfileOnBrowserClose",
  "DialMediaRouteProvider",
  "GlobalMediaControls",
  "HttpsUpgrades",
  "LensOverlay",
  "MediaRouter",
  "OptimizationHints",
  "PaintHolding",
  "RenderDocument",
  "ThirdPartyStoragePartitioning",
  "Translate",
];
const FLAGS = [
  `--disable-features=${DISABLED_FEATURES.join(",")}`,
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];
const RULES = ["wcag2a", "wcag2aa", "wcag21aa", "wcag22aa"];

const findChromium = () => execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();

/** Chromium caches no response with a certificate error, even an ignored one, so each page would download the bundle again. */
function trustFlag({ dir }: Host): string {
  const { publicKey } = new X509Certificate(readFileSync(`${dir}/data/identity/ca.pem`));
  const spki = publicKey.export({ type: "spki", format: "der" });
  return `--ignore-certificate-errors-spki-list=${createHash("sha256").update(spki).digest("base64")}`;
}

/** The browser trusts the CA of the site that `host` belongs to. */
export function launch(host?: Host, executablePath = findChromium()): Promise<Browser> {
  return chromium.launch({ executablePath, args: host ? [...FLAGS, trustFlag(host)] : FLAGS });
}

export interface Visitor {
  context: BrowserContext;
  page: Page;
  /** Returns the console errors and warnings since the previous call. */
  consoleErrors: () => string[];
}

export type Cookies = Awaited<ReturnType<BrowserContext["cookies"]>>;

interface VisitOptions {
  theme?: "light" | "dark";
  language?: "en" | "ko";
  width?: number;
  /** Cookies of a signed-in session. */
  as?: Cookies;
}

export async function visit(
  browser: Browser,
  { theme = "light", language = "en", width = 1280, as = [] }: VisitOptions = {},
): Promise<Visitor> {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: { width, height: width < 600 ? 640 : 800 },
    colorScheme: theme,
    locale: language,
    reducedMotion: "reduce",
  });
  context.setDefaultTimeout(WAIT_SECONDS * 1000);
  await context.addCookies(as);
  // A transition is painted in software, frame by frame, and a contrast check during it would be wrong.
  await context.addInitScript(() => {
    const styles = new CSSStyleSheet();
    styles.replaceSync("*, ::before, ::after { transition: none !important }");
    document.adoptedStyleSheets = [styles];
  });
  const page = await context.newPage();
  const messages: string[] = [];
  page.on("console", (message) => {
    // The overview requests the storage trend, and most test sites run no data warehouse.
    if (message.location().url.includes("/v1/reports/storage") && message.text().includes("status of 409")) return;
    if (["error", "warning"].includes(message.type())) messages.push(`${message.text()} at ${message.location().url}`);
  });
  // A form sends a dry run after a pause in typing, and on a slow machine that pause can come between two fields.
  const rejectedDryRuns: Response[] = [];
  page.on("response", (response) => {
    if (response.status() === 422 && response.request().postData()?.includes('"dry_run":true')) rejectedDryRuns.push(response);
  });
  const isUnexpected = (message: string): boolean => {
    const index = rejectedDryRuns.findIndex((it) => message.includes("status of 422") && message.endsWith(it.url()));
    if (index >= 0) rejectedDryRuns.splice(index, 1);
    return index < 0;
  };
  page.on("pageerror", (error) => messages.push(error.message));
  return { context, page, consoleErrors: () => messages.splice(0).filter(isUnexpected) };
}

export const linkOf = (host: Host) => /https:\S+#signin=\S+/.exec(host.quorate("web"))?.[0] ?? "";

/** Returns the cookies of a session that signed in with the link from `quorate web`. */
export async function rootOn(browser: Browser, host: Host): Promise<Cookies> {
  const { page, context, consoleErrors } = await visit(browser);
  await page.goto(linkOf(host));
  try {
    await page.getByRole("heading", { name: "Overview" }).waitFor();
  } catch (cause) {
    throw new Error(`cannot sign in; the browser's console has: ${consoleErrors().join("; ")}`, { cause });
  }
  const cookies = await context.cookies();
  await context.close();
  return cookies;
}

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

/** Selects a tab of an object's page. Its name may be followed by a count. */
export const openTab = (page: Page, name: string) => page.locator("nav.tabs").getByRole("link", { name }).click();

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** Returns the WCAG violations that axe finds, each with its element. */
export async function axeViolations(page: Page, within = "html"): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe);
  const found = await page.evaluate(
    ({ rules, within }) =>
      (globalThis as unknown as { axe: typeof import("axe-core") }).axe.run(within === "html" ? document : within, {
        runOnly: rules,
        resultTypes: ["violations"],
      }),
    { rules: RULES, within },
  );
  return found.violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html.slice(0, 160)} ${node.failureSummary ?? ""}`));
}

export function scrollsHorizontally(page: Page): Promise<boolean> {
  return page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
}

/** Returns the UI labels that are clipped. Names and log lines may be truncated, so they are not checked. */
export function clippedText(page: Page): Promise<string[]> {
  return page.evaluate(() => {
    const labels = document.querySelectorAll<HTMLElement>(
      "nav a, nav span, th, th span, dt, h1, h2, button, label, .state, .figures span, .aside",
    );
    // Elements that exist only for screen readers are 1 px wide.
    const isVisible = (element: HTMLElement | null): boolean => !element || (element.clientWidth !== 1 && isVisible(element.parentElement));
    const clipped = [...labels].filter((element) => {
      const { overflowX, overflowY } = getComputedStyle(element);
      const isWide = overflowX !== "visible" && element.scrollWidth > element.clientWidth + 1;
      const isHigh = overflowY !== "visible" && element.scrollHeight > element.clientHeight + 1;
      return (isWide || isHigh) && isVisible(element);
    });
    return clipped.map((element) => element.innerText);
  });
}

// The serial and graphical consoles in a browser, against real hosts and guests.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { ReplayDetector } from "../src/console/replay.ts";
import { textToKeysyms } from "../src/console/keymap.ts";
import type { VmView } from "../src/views.ts";
import { clippedText, axeViolations, scrollsHorizontally, launch, visit, type Visitor, button } from "./browser.ts";
import { noKvm, powerOffAndClose, serialEcho, start, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { type Host, Site, until } from "./site.ts";

/** Escape sequences that must have no effect: set the page title, create a link, write the clipboard. */
const HOSTILE = "\x1b]2;Your bank\x07\r\n\x1b]8;;https://evil.example\x07here\x1b]8;;\x07\x1b]52;c;ZXZpbA==\x07";
const GREETING = "안녕하세요, 가상 머신입니다";

const skip = noKvm();
const sheet = new Sheet();
let site: Site;
let browser: Browser;
let admin: SignedIn;

type SignedIn = Awaited<ReturnType<Visitor["context"]["cookies"]>>;

before(async () => {
  if (skip) return;
  site = await Site.create();
  browser = await launch(site.first);
  const { first } = site;
  start(site, first, "말하는-서버", serialEcho(`${HOSTILE}\r\n${GREETING}\r\n$ `));
  start(site, first, "typewriter", typewriter());
  admin = await signIn(first, "admin");
});

after(async () => {
  if (skip) return;
  await sheet.print(browser, "../target/portal-console-sheet.png");
  await browser.close();
  await powerOffAndClose(site);
});

function tokenOf(purpose: "admin" | "viewer"): string {
  return site.first.quorate("token", "create", "--purpose", purpose).trim();
}

async function signIn(host: Host, purpose: "admin" | "viewer", secret = tokenOf(purpose)): Promise<SignedIn> {
  const { context } = await visit(browser);
  const response = await context.request.post(`${host.url}/v1/session`, { data: { secret } });
  assert.equal(response.status(), 200, await response.text());
  const cookies = await context.cookies();
  await context.close();
  return cookies;
}

const consoleOf = (name: string, host = site.first) => `${host.url}/console/${encodeURIComponent(name)}`;

const showVm = (name: string) => (JSON.parse(site.first.quorate("vm", "show", name, "-o", "json")) as { item: VmView }).item;

/** The rendered rows of the terminal. */
const shown = (page: Page) => page.locator(".xterm-rows");

test("text is typed only if a US keyboard has all of its characters", () => {
  assert.deepEqual(textToKeysyms("a~\r\n\t"), { keys: [0x61, 0x7e, 0xff0d, 0xff09] });
  assert.deepEqual(textToKeysyms("암호: 암€"), { unknown: "암 호 €" });
  assert.deepEqual(textToKeysyms(""), { keys: [] });
});

test("responses to replayed terminal queries are not sent to the guest", () => {
  const [cursor, kind, color] = ["\x1b[24;80R", "\x1b[?1;2c", "\x1b]10;rgb:0000/0000/0000\x1b\\"] as const;
  const replay = new ReplayDetector();
  replay.record(3_000, 0);
  replay.record(3_000, 20);
  for (const response of [cursor, kind, color]) assert.ok(replay.isResponseToReplay(response), JSON.stringify(response));
  for (const key of ["a", "한글", "\x1b", "\x1b[A", "\x1bOP", "\r"]) assert.ok(!replay.isResponseToReplay(key), JSON.stringify(key));
  replay.record(4, 5_000);
  assert.ok(!replay.isResponseToReplay(cursor), "the query is live");
  const busy = new ReplayDetector();
  for (let kept = 0; kept < 70; kept += 1) busy.record(1_024, kept);
  assert.ok(!busy.isResponseToReplay(cursor), "the output exceeds the host's replay buffer");
});

test("guest output is shown, including Korean, and input reaches the guest", { skip }, async () => {
  const { page, context, consoleErrors } = await visit(browser, { as: admin });
  await page.goto(consoleOf("말하는-서버"));
  await shown(page).getByText(GREETING).waitFor();
  await page.getByText("Connected", { exact: true }).waitFor();
  await page.keyboard.type("ls /tmp ");
  // Compose a syllable from its letters, as an input method does.
  const keyboard = await context.newCDPSession(page);
  for (const text of ["ㅎ", "하", "한"]) await keyboard.send("Input.imeSetComposition", { text, selectionStart: 1, selectionEnd: 1 });
  await keyboard.send("Input.insertText", { text: "한" });
  await shown(page).getByText("$ ls /tmp 한").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("guest escape sequences cannot change the title, open links or write the clipboard", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(consoleOf("말하는-서버"));
  await page.evaluate(() => navigator.clipboard.writeText("mine"));
  await shown(page).getByText(GREETING).waitFor();
  assert.equal(await page.title(), "Serial console of 말하는-서버");
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "mine");
  const opened: string[] = [];
  page.on("dialog", (dialog) => {
    opened.push(dialog.message());
    void dialog.dismiss();
  });
  context.on("page", (other) => opened.push(other.url()));
  await shown(page).getByText("here", { exact: true }).click({ force: true });
  await page.getByRole("button", { name: "Copy" }).click();
  await page.getByText("No text selected").waitFor();
  assert.deepEqual([opened, page.url()], [[], consoleOf("말하는-서버")]);
  await context.close();
});

test("the graphical console shows the framebuffer and sends text as keystrokes", { skip }, async () => {
  const { page, context, consoleErrors } = await visit(browser, { as: admin });
  await page.goto(`${site.first.url}/screen/typewriter`);
  await page.getByText("Connected", { exact: true }).waitFor();
  const colors = () =>
    page.evaluate(() => {
      const canvas = document.querySelector("canvas");
      if (!canvas) return 0;
      // Read a copy, because the browser warns about repeated reads of the page's canvas.
      const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext("2d", { willReadFrequently: true });
      copy?.drawImage(canvas, 0, 0);
      const pixels = copy?.getImageData(0, 0, canvas.width, canvas.height).data ?? [];
      return new Set(new Uint32Array(new Uint8ClampedArray(pixels).buffer)).size;
    });
  await until("the canvas is not blank", async () => assert.ok((await colors()) > 1));
  await page.keyboard.type("by hand ");
  await page.getByRole("button", { name: "Type text" }).click();
  await page.getByRole("textbox").fill("Pass_W0rd: 한");
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await page.getByText(/no key for 한/).waitFor();
  await page.getByRole("textbox").fill("Pass_W0rd!");
  await page.getByRole("button", { name: "Send", exact: true }).click();
  // The BIOS mirrors the display to the serial port.
  const other = await context.newPage();
  await other.goto(consoleOf("typewriter"));
  await shown(other).getByText("by hand Pass_W0rd!").waitFor();
  await page.bringToFront();
  await sheet.take(page, "screen");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

for (const theme of ["light", "dark"] as const) {
  test(`both consoles are accessible, ${theme}`, { skip }, async () => {
    const { page, context, consoleErrors } = await visit(browser, { theme, as: admin });
    for (const path of ["console/말하는-서버", "screen/typewriter"]) {
      await page.goto(`${site.first.url}/${path}`);
      await page.getByText("Connected", { exact: true }).waitFor();
      await sheet.take(page, `${path} ${theme}`);
      assert.deepEqual(await axeViolations(page), [], path);
      assert.deepEqual(consoleErrors(), [], path);
    }
    await context.close();
  });
}

test("both consoles fit phone and desktop widths in Korean", { skip }, async () => {
  for (const width of [320, 1280]) {
    const { page, context, consoleErrors } = await visit(browser, { language: "ko", width, as: admin });
    for (const path of ["console/말하는-서버", "screen/typewriter"]) {
      await page.goto(`${site.first.url}/${path}`);
      await page.getByText("연결됨", { exact: true }).waitFor();
      await sheet.take(page, `${path} ko ${width}`);
      assert.equal(await scrollsHorizontally(page), false, `${path} scrolls sideways at ${width} px`);
      assert.deepEqual(await clippedText(page), [], `${path} at ${width} px`);
      assert.deepEqual(consoleErrors(), [], path);
    }
    await context.close();
  }
});

test("a console without output shows a hint and fits phone width", { skip }, async () => {
  const { page, context } = await visit(browser, { language: "ko", width: 320, as: admin });
  // Mock the socket: some kernels print nothing, but every firmware does.
  await page.routeWebSocket(/\/console$/, (socket) => socket.send(Buffer.alloc(0)));
  await page.goto(consoleOf("typewriter"));
  await page.getByText("아무것도 보이지 않으면 Enter 키를 누르십시오").waitFor();
  await sheet.take(page, "silent ko 320");
  assert.deepEqual([await scrollsHorizontally(page), await clippedText(page), await axeViolations(page)], [false, [], []]);
  await context.close();
});

test("cross-origin pages and viewers cannot open a console", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  const address = `${site.first.url.replace("https", "wss")}/v1/vms/typewriter/console`;
  const opens = () =>
    page.evaluate(
      (address) =>
        new Promise((done) => {
          const socket = new WebSocket(address);
          socket.onmessage = () => done(true);
          socket.onclose = () => done(false);
        }),
      address,
    );
  await page.goto(`${site.first.url}/`);
  assert.equal(await opens(), true, "a same-origin page can connect");
  // Cookies treat another port on the same host as the same site, so the browser sends them.
  const elsewhere = "https://127.0.0.1:1/";
  await page.route(elsewhere, (route) => route.fulfill({ contentType: "text/html", body: "<p>another service" }));
  await page.goto(elsewhere);
  assert.equal(await opens(), false);
  await context.close();

  const viewer = await visit(browser, { as: await signIn(site.first, "viewer") });
  await viewer.page.goto(consoleOf("typewriter"));
  await viewer.page.getByText(/requires the operator role/).waitFor();
  await button(viewer.page, "Power").click();
  for (const name of ["Shut down", "Reset", "Power off"]) assert.ok(await button(viewer.page, name).isDisabled(), name);
  await sheet.take(viewer.page, "power, viewer");
  await viewer.page.keyboard.press("Escape");
  await button(viewer.page, "Change CD").click();
  await viewer.page
    .getByRole("dialog")
    .getByText(/denied|may not|not allowed|role/i)
    .waitFor();
  assert.equal(await button(viewer.page, "Save").count(), 0);
  await viewer.context.close();
});

test("an open console closes within 5 s after its token is revoked", { skip }, async () => {
  const secret = tokenOf("admin");
  const { page, context } = await visit(browser, { as: await signIn(site.first, "admin", secret) });
  await page.goto(consoleOf("typewriter"));
  await page.getByText("Connected", { exact: true }).waitFor();
  const tokens = JSON.parse(site.first.quorate("token", "list", "-o", "json")) as { items: { id: number; session?: unknown }[] };
  const newest = Math.max(...tokens.items.map(({ id }) => id));
  site.first.quorate("token", "delete", String(newest));
  await page.getByText(/You are not signed in/).waitFor({ timeout: 5_000 });
  await context.close();
});

test("a console powers its VM off after a confirmation, and starts it", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  await page.goto(consoleOf("typewriter"));
  await page.getByText("Connected", { exact: true }).waitFor();
  await button(page, "Power").click();
  await button(page, "Power off").click();
  await page.getByText("The VM stops without a guest shutdown").waitFor();
  assert.equal(showVm("typewriter").status, "Up");
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "power off");
  await button(page, "Power off").click();
  await page.getByText("The VM is not running.").waitFor();
  await page.getByRole("button", { name: "Start", exact: true }).click();
  await shown(page)
    .getByText(/Booting/)
    .waitFor();
  await context.close();
});

test("a console inserts and ejects a CD, and keeps the other drives", { skip }, async () => {
  const iso = Buffer.alloc(1 << 20);
  iso.write("\x01CD001", 0x8000, "latin1");
  writeFileSync(site.image("drivers.iso"), iso);
  site.first.quorate("disk", "upload", site.image("drivers.iso"));
  site.first.quorate("vm", "create", "setup", "--firmware", "bios", "--cdrom", "/srv/os.iso", "--cdrom", "none");
  const { page, context } = await visit(browser, { as: admin, theme: "dark" });
  await page.goto(`${site.first.url}/screen/setup`);
  for (const [label, expected] of [
    ["drivers.iso", /^\/srv\/os.iso,disk:/],
    ["None (eject)", /^\/srv\/os.iso,$/],
  ] as const) {
    await button(page, "Change CD").click();
    await page.getByLabel("CD-ROM 2").selectOption({ label });
    assert.deepEqual(await axeViolations(page), []);
    await sheet.take(page, "change CD");
    await button(page, "Save").click();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.match(String(showVm("setup").spec.cdroms), expected);
  }
  await context.close();
});

test("both consoles send special keys, and release a combination in reverse order", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  let sent = "";
  page.on("websocket", (socket) => socket.on("framesent", ({ payload }) => (sent += Buffer.from(payload).toString("hex"))));
  // A KeyEvent of RFC 6143, 7.5.4 has the type 4, the down flag, padding and the keysym.
  const altTab = ["040100000000ffe9", "040100000000ff09", "040000000000ff09", "040000000000ffe9"].join("");
  for (const [kind, ready, key, bytes] of [
    ["console", ".xterm-rows :text('Booting')", "Ctrl+W", "17"],
    ["screen", "canvas:focus", "Alt+Tab", altTab],
  ] as const) {
    await page.goto(`${site.first.url}/${kind}/typewriter`);
    await page.locator(ready).first().waitFor();
    await button(page, "Send key").click();
    await sheet.take(page, `${kind} keys`);
    sent = "";
    await button(page, key).click();
    await until(`${key} is sent`, () => assert.ok(sent.includes(bytes), sent));
  }
  await context.close();
});

test("any host serves the console, and the page reconnects after that host restarts", { skip }, async () => {
  const second = site.hosts[1];
  assert.ok(second);
  const { page, context } = await visit(browser, { as: await signIn(second, "admin") });
  // The page requests the other hosts after it has connected, so the greeting can arrive before that list does.
  const hostList = page.waitForResponse(`${second.url}/v1/hosts`);
  await page.goto(consoleOf("말하는-서버", second));
  await shown(page).getByText(GREETING).waitFor();
  await (await hostList).finished();
  await second.stop();
  await page.getByText("Connection lost. Reconnecting").waitFor();
  assert.equal(await page.getByRole("link", { name: "n1" }).getAttribute("href"), consoleOf("말하는-서버"));
  await second.start();
  await page.getByText("Connected", { exact: true }).waitFor();
  await shown(page).getByText(GREETING).waitFor();
  await context.close();
});

test("the console works through `quorate web` on a workstation", { skip }, async () => {
  const url = await site.web();
  const { page, context, consoleErrors } = await visit(browser);
  await page.goto(`${url}console/${encodeURIComponent("말하는-서버")}`);
  await shown(page).getByText(GREETING).waitFor();
  await page.keyboard.type("by the way");
  await shown(page).getByText("by the way").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

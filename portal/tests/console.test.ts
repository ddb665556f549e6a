// A guest's console and screen in a browser: real hosts, real guests.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { Replay } from "../src/console/replay.ts";
import { keysOf } from "../src/console/typing.ts";
import { cutWords, hindrances, isSidewaysScrolled, launch, visit, type Visitor } from "./browser.ts";
import { end, noKvm, speaking, start, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { type Host, Site, until } from "./site.ts";

/** What a guest may not do to the browser: rename the page, make links, write the clipboard. */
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
  site = await Site.make();
  browser = await launch();
  const { first } = site;
  start(site, first, "말하는-서버", speaking(`${HOSTILE}\r\n${GREETING}\r\n$ `));
  start(site, first, "typewriter", typewriter());
  admin = await signIn(first, "admin");
});

after(async () => {
  if (skip) return;
  await sheet.print(browser, "../target/portal-console-sheet.png");
  await browser.close();
  end(site.first);
  await site.close();
});

function tokenOf(purpose: "admin" | "viewer"): string {
  return site.first.quorate("token", "create", "--purpose", purpose).trim();
}

async function signIn(host: Host, purpose: "admin" | "viewer", secret = tokenOf(purpose)): Promise<SignedIn> {
  const { context } = await visit(browser);
  const answer = await context.request.post(`${host.url}/v1/session`, { data: { secret } });
  assert.equal(answer.status(), 200, await answer.text());
  const cookies = await context.cookies();
  await context.close();
  return cookies;
}

const consoleOf = (name: string, host: Host = site.first) => `${host.url}/console/${encodeURIComponent(name)}`;

/** What the terminal shows, as people read it. */
const shown = (page: Page) => page.locator(".xterm-rows");

test("a text is typed by the keys that a US keyboard has, or not at all", () => {
  assert.deepEqual(keysOf("a~\r\n\t"), { keys: [0x61, 0x7e, 0xff0d, 0xff09] });
  assert.deepEqual(keysOf("암호: 암€"), { unknown: "암 호 €" });
  assert.deepEqual(keysOf(""), { keys: [] });
});

test("questions of before are not answered into what reads the line today", () => {
  const [cursor, kind, colour] = ["\x1b[24;80R", "\x1b[?1;2c", "\x1b]10;rgb:0000/0000/0000\x1b\\"] as const;
  const replay = new Replay();
  replay.hear(3_000, 0);
  replay.hear(3_000, 20);
  for (const answer of [cursor, kind, colour]) assert.ok(replay.isLateAnswer(answer), JSON.stringify(answer));
  for (const key of ["a", "한글", "\x1b", "\x1b[A", "\x1bOP", "\r"]) assert.ok(!replay.isLateAnswer(key), JSON.stringify(key));
  replay.hear(4, 5_000);
  assert.ok(!replay.isLateAnswer(cursor), "it was asked now");
  const busy = new Replay();
  for (let kept = 0; kept < 70; kept += 1) busy.hear(1_024, kept);
  assert.ok(!busy.isLateAnswer(cursor), "no host keeps so much");
});

test("a guest's words arrive, in Korean too, and what is typed reaches it", { skip }, async () => {
  const { page, context, complaints } = await visit(browser, { as: admin });
  await page.goto(consoleOf("말하는-서버"));
  await shown(page).getByText(GREETING).waitFor();
  await page.getByText("Connected", { exact: true }).waitFor();
  await page.keyboard.type("ls /tmp ");
  // As an input method makes a syllable of its letters.
  const keyboard = await context.newCDPSession(page);
  for (const text of ["ㅎ", "하", "한"]) await keyboard.send("Input.imeSetComposition", { text, selectionStart: 1, selectionEnd: 1 });
  await keyboard.send("Input.insertText", { text: "한" });
  await shown(page).getByText("$ ls /tmp 한").waitFor();
  assert.deepEqual(complaints(), []);
  await context.close();
});

test("a guest writes nothing but text", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(consoleOf("말하는-서버"));
  await page.evaluate(() => navigator.clipboard.writeText("mine"));
  await shown(page).getByText(GREETING).waitFor();
  assert.equal(await page.title(), "Console of 말하는-서버");
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "mine");
  const opened: string[] = [];
  page.on("dialog", (dialog) => {
    opened.push(dialog.message());
    void dialog.dismiss();
  });
  context.on("page", (other) => opened.push(other.url()));
  await shown(page).getByText("here", { exact: true }).click({ force: true });
  await page.getByRole("button", { name: "Copy" }).click();
  await page.getByText("Select some text first").waitFor();
  assert.deepEqual([opened, page.url()], [[], consoleOf("말하는-서버")]);
  await context.close();
});

test("a screen shows the guest's picture, and takes a text as keys", { skip }, async () => {
  const { page, context, complaints } = await visit(browser, { as: admin });
  await page.goto(`${site.first.url}/screen/typewriter`);
  await page.getByText("Connected", { exact: true }).waitFor();
  const colours = () =>
    page.evaluate(() => {
      const canvas = document.querySelector("canvas");
      if (!canvas) return 0;
      // Of a copy: the browser complains when the page's own picture is read again and again.
      const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext("2d", { willReadFrequently: true });
      copy?.drawImage(canvas, 0, 0);
      const pixels = copy?.getImageData(0, 0, canvas.width, canvas.height).data ?? [];
      return new Set(new Uint32Array(new Uint8ClampedArray(pixels).buffer)).size;
    });
  await until("the picture is not blank", async () => assert.ok((await colours()) > 1));
  await page.keyboard.type("by hand ");
  await page.getByRole("button", { name: "Type text" }).click();
  await page.getByRole("textbox").fill("Pass_W0rd: 한");
  await page.getByRole("button", { name: "Type it" }).click();
  await page.getByText(/no key for 한/).waitFor();
  await page.getByRole("textbox").fill("Pass_W0rd!");
  await page.getByRole("button", { name: "Type it" }).click();
  // Its BIOS says on the serial port what it shows.
  const other = await context.newPage();
  await other.goto(consoleOf("typewriter"));
  await shown(other).getByText("by hand Pass_W0rd!").waitFor();
  await page.bringToFront();
  await sheet.take(page, "screen");
  assert.deepEqual(complaints(), []);
  await context.close();
});

for (const theme of ["light", "dark"] as const) {
  test(`both are for everybody, ${theme}`, { skip }, async () => {
    const { page, context, complaints } = await visit(browser, { theme, as: admin });
    for (const path of ["console/말하는-서버", "screen/typewriter"]) {
      await page.goto(`${site.first.url}/${path}`);
      await page.getByText("Connected", { exact: true }).waitFor();
      await sheet.take(page, `${path} ${theme}`);
      assert.deepEqual(await hindrances(page), [], path);
      assert.deepEqual(complaints(), [], path);
    }
    await context.close();
  });
}

test("both fit a phone and a desk, in Korean", { skip }, async () => {
  for (const width of [320, 1280]) {
    const { page, context, complaints } = await visit(browser, { language: "ko", width, as: admin });
    for (const path of ["console/말하는-서버", "screen/typewriter"]) {
      await page.goto(`${site.first.url}/${path}`);
      await page.getByText("연결됨", { exact: true }).waitFor();
      await sheet.take(page, `${path} ko ${width}`);
      assert.equal(await isSidewaysScrolled(page), false, `${path} scrolls sideways at ${width} px`);
      assert.deepEqual(await cutWords(page), [], `${path} at ${width} px`);
      assert.deepEqual(complaints(), [], path);
    }
    await context.close();
  }
});

test("a console that is silent says how to wake it, and fits a phone", { skip }, async () => {
  const { page, context } = await visit(browser, { language: "ko", width: 320, as: admin });
  // No firmware is silent, as some kernels are.
  await page.routeWebSocket(/\/console$/, (socket) => socket.send(Buffer.alloc(0)));
  await page.goto(consoleOf("typewriter"));
  await page.getByText("아무것도 보이지 않으면 Enter 키를 누르십시오").waitFor();
  await sheet.take(page, "silent ko 320");
  assert.deepEqual([await isSidewaysScrolled(page), await cutWords(page), await hindrances(page)], [false, [], []]);
  await context.close();
});

test("no other page opens a guest's console, and no viewer", { skip }, async () => {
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
  assert.equal(await opens(), true, "the portal's own page does");
  // Another port of the same machine is the same site to cookies: they are sent along.
  const elsewhere = "https://127.0.0.1:1/";
  await page.route(elsewhere, (route) => route.fulfill({ contentType: "text/html", body: "<p>another service" }));
  await page.goto(elsewhere);
  assert.equal(await opens(), false);
  await context.close();

  const viewer = await visit(browser, { as: await signIn(site.first, "viewer") });
  await viewer.page.goto(consoleOf("typewriter"));
  await viewer.page.getByText(/You may only look/).waitFor();
  await viewer.context.close();
});

test("an open console ends with its token, within 5 s", { skip }, async () => {
  const secret = tokenOf("admin");
  const { page, context } = await visit(browser, { as: await signIn(site.first, "admin", secret) });
  await page.goto(consoleOf("typewriter"));
  await page.getByText("Connected", { exact: true }).waitFor();
  const tokens = JSON.parse(site.first.quorate("token", "list", "-o", "json")) as { items: { id: number; session?: unknown }[] };
  const newest = Math.max(...tokens.items.map(({ id }) => id));
  site.first.quorate("token", "revoke", String(newest));
  await page.getByText(/Nobody is signed in here/).waitFor({ timeout: 5_000 });
  await context.close();
});

test("a guest that has ended is started from its console", { skip }, async () => {
  const { page, context } = await visit(browser, { as: admin });
  await page.goto(consoleOf("typewriter"));
  await page.getByText("Connected", { exact: true }).waitFor();
  site.first.quorate("vm", "stop", "typewriter", "--power-off", "--wait");
  await page.getByText("The guest has ended.").waitFor();
  await page.getByRole("button", { name: "Start it" }).click();
  await shown(page)
    .getByText(/Booting/)
    .waitFor();
  await context.close();
});

test("any host shows it, and the page goes on when that host is back", { skip }, async () => {
  const second = site.hosts[1];
  assert.ok(second);
  const { page, context } = await visit(browser, { as: await signIn(second, "admin") });
  await page.goto(consoleOf("말하는-서버", second));
  await shown(page).getByText(GREETING).waitFor();
  await second.stop();
  await page.getByText("Connection lost, trying again").waitFor();
  assert.equal(await page.getByRole("link", { name: "n1" }).getAttribute("href"), consoleOf("말하는-서버"));
  await second.start();
  await page.getByText("Connected", { exact: true }).waitFor();
  await shown(page).getByText(GREETING).waitFor();
  await context.close();
});

test("`quorate web` on a workstation has it too", { skip }, async () => {
  const url = await site.web();
  const { page, context, complaints } = await visit(browser);
  await page.goto(`${url}console/${encodeURIComponent("말하는-서버")}`);
  await shown(page).getByText(GREETING).waitFor();
  await page.keyboard.type("by the way");
  await shown(page).getByText("by the way").waitFor();
  assert.deepEqual(complaints(), []);
  await context.close();
});

// Two-factor authentication with `zbarimg` as the camera and `oathtool` as the app, and the portal under its own DNS name.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { axeViolations, button, clippedText, launch, rootOn, scrollsHorizontally, visit } from "./browser.ts";
import { certify, CLIENT, Provider } from "./directories.ts";
import { noKvm, powerOffAndClose, serialEcho, start } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";

const PASSWORD = "correct horse battery";

let site: Site;
let browser: Browser;
const sheet = new Sheet();

const file = (name: string) => join(site.dir, name);
const quorate = (line: string) => site.first.quorate(...line.split(" "));
const sh = (line: string) => execFileSync("sh", ["-ec", line], { cwd: site.dir, encoding: "utf8", stdio: "pipe" }).trim();
const overview = (page: Page) => page.getByRole("heading", { name: "Overview" }).waitFor();

before(async () => {
  [site, browser] = [await Site.create([], { single: true }), await launch()];
  writeFileSync(file("password"), PASSWORD);
  quorate(`user create ann --password-file ${file("password")}`);
  quorate("role grant viewer --user ann");
});

after(async () => {
  await sheet.print(browser, "../target/portal-auth-sheet.png");
  await browser.close();
  await powerOffAndClose(site);
});

/** Leaves the page in the dark theme. */
async function checkPage(page: Page, name: string): Promise<void> {
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.waitForFunction((isDark) => document.documentElement.className.includes("dark") === isDark, colorScheme === "dark");
    await sheet.take(page, `${name}, ${colorScheme}`);
  }
  assert.deepEqual([await axeViolations(page), await clippedText(page), await scrollsHorizontally(page)], [[], [], false], name);
}

async function enterPassword(page: Page, password: string): Promise<void> {
  await page.getByLabel("User name").fill("ann");
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
}

async function selectInMenu(page: Page, name: string): Promise<void> {
  await page.getByRole("banner").getByRole("button").last().click();
  await page.getByRole("menuitem", { name }).click();
}

test("a user enables two-factor authentication, needs a code with the password, and an admin resets it", async () => {
  const { page, context } = await visit(browser);
  const code = page.getByLabel("Authentication code");
  await page.goto(site.first.url);
  await enterPassword(page, PASSWORD);
  await overview(page);
  await selectInMenu(page, "Two-factor authentication");
  const qrCode = page.getByRole("img", { name: "QR code" });
  await qrCode.waitFor();
  await checkPage(page, "enrollment");
  await qrCode.screenshot({ path: file("qr.png") });
  const secret = (await page.locator(".totp-secret code").innerText()).replaceAll(" ", "");
  assert.equal(sh("zbarimg --quiet --raw --nodbus qr.png"), `otpauth://totp/Quorate%20berlin:ann?secret=${secret}&issuer=Quorate%20berlin`);
  await page.getByLabel("Current password").fill(PASSWORD);
  await code.fill("12345");
  await button(page, "Enable").click();
  await page.getByRole("alert").getByText("The code is wrong").waitFor();
  await code.fill(sh(`oathtool --totp -b ${secret}`));
  await button(page, "Enable").click();
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
  const codes = await page.locator(".recovery-codes li").allInnerTexts();
  assert.deepEqual([codes.length, readFileSync(await download.path(), "utf8")], [10, `${codes.join("\n")}\n`]);
  await checkPage(page, "recovery codes");
  await button(page, "Done").click();

  await selectInMenu(page, "Change password");
  await page.getByLabel("Current password").fill(PASSWORD);
  for (const label of ["New password", "Confirm password"]) await page.getByLabel(label).fill(`${PASSWORD} staple`);
  await code.fill(codes[0] ?? "");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });

  const announcement = page.getByText(/password: accepted/i);
  await announcement.waitFor();
  await selectInMenu(page, "Sign out");
  await enterPassword(page, `${PASSWORD} staple`);
  await code.waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
  await checkPage(page, "sign-in");
  await page.keyboard.type(codes[0] ?? "");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("already used").waitFor();
  await code.fill(sh(`oathtool --totp -b ${secret} --now '30 seconds'`));
  await page.keyboard.press("Enter");
  await overview(page);
  assert.equal(await announcement.count(), 0, "the last action survived the sign-out");

  await selectInMenu(page, "Two-factor authentication");
  await page.getByText("Unused recovery codes: 9").waitFor();
  await page.getByLabel("Current password").fill(`${PASSWORD} staple`);
  await code.fill(codes[1] ?? "");
  await checkPage(page, "enabled");
  await button(page, "Replace recovery codes").click();
  await button(page, "Done").click();

  const admin = await visit(browser, { as: await rootOn(browser, site.first) });
  await admin.page.goto(`${site.first.url}/people`);
  const reset = button(admin.page, "Reset two-factor authentication of ann@local");
  await reset.waitFor();
  await checkPage(admin.page, "users");
  await reset.click();
  await button(admin.page, "Reset").click();
  await reset.waitFor({ state: "detached" });
  await enterPassword(page, `${PASSWORD} staple`);
  await overview(page);
  assert.deepEqual(admin.consoleErrors(), []);
  await Promise.all([context.close(), admin.context.close()]);
});

test("an admin uploads a certificate, and OpenID Connect, writes and consoles work under its name", async (t) => {
  const request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -addext basicConstraints=critical,CA:FALSE";
  for (const name of ["portal", "other"])
    sh(`${request} -subj /CN=${name} -addext subjectAltName=DNS:localhost -keyout ${name}.key -out ${name}.crt`);
  const admin = await visit(browser, { as: await rootOn(browser, site.first) });
  await admin.page.goto(`${site.first.url}/site`);
  await button(admin.page, "Upload certificate").click();
  await admin.page.getByLabel("Certificate file").setInputFiles(file("portal.crt"));
  await admin.page.getByLabel("Private key file").setInputFiles(file("other.key"));
  await admin.page.getByRole("alert").getByText("does not match the certificate").waitFor();
  await checkPage(admin.page, "wrong key");
  await admin.page.getByLabel("Private key file").setInputFiles(file("portal.key"));
  await admin.page.getByText("Portal certificate set, issued by CN=portal").waitFor();
  await button(admin.page, "Save").click();
  const fingerprint = admin.page.getByText(sh("openssl x509 -in portal.crt -noout -fingerprint -sha256 | cut -d= -f2"));
  await fingerprint.scrollIntoViewIfNeeded();
  await checkPage(admin.page, "certificate");
  await admin.context.close();

  certify(site.dir);
  const provider = await Provider.start(site.dir);
  t.after(() => provider.stop());
  writeFileSync(file("client"), CLIENT.secret);
  const options = `--issuer ${provider.issuer}/ --client-id ${CLIENT.id} --secret-file ${file("client")} --ca-file ${file("ca.pem")}`;
  await site.first.quorateAsync(...`directory set-oidc sso ${options}`.split(" "));
  quorate("role grant admin --group Auditors@sso");
  const url = `https://localhost:${site.first.port}`;
  await until("the host presents the certificate", () => sh(`curl -sSf --noproxy '*' --cacert portal.crt ${url}/healthz`));
  const { page, context } = await visit(browser);
  assert.equal((await (await page.goto(url))?.securityDetails())?.subjectName, "portal");
  await button(page, "Sign in with sso").click();
  await overview(page);
  if (!noKvm()) {
    start(site, site.first, "web", serialEcho("hello by name"));
    await page.goto(`${url}/vms/web`);
    const link = page.getByRole("link", { name: "Serial console", exact: true });
    await page.goto(url + ((await link.getAttribute("href")) ?? ""));
    await page.locator(".xterm-rows").getByText("hello by name").waitFor();
  }
  await page.goto(`${url}/site`);
  await button(page, "Delete certificate").click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await button(page, "Upload certificate").waitFor();
  await context.close();
});

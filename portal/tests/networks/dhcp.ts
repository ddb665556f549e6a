// The DHCP options and the connectivity check of an overlay network.

import assert from "node:assert/strict";
import { test } from "node:test";
import { axeViolations, button } from "../browser.ts";
import { tableOf } from "../table.ts";
import { open, quorate, select, sheet, textbox } from "./fixture.ts";

test("DHCP options are edited, and the check of an overlay network lists its paths", async () => {
  quorate("network create booted --encrypt off");
  const { page, context, dialog } = await open("/networks/booted");
  await button(page, "Edit DHCP options").click();
  await textbox(dialog, "Boot file or URL").fill("pxelinux.0");
  await dialog.getByText("needs a TFTP server").waitFor();
  await textbox(dialog, "TFTP server").fill("192.0.2.30");
  await textbox(dialog, "DNS servers").fill("192.0.2.53, 192.0.2.54");
  await select(dialog, "Default route").selectOption("off");
  await dialog.getByText("needs a TFTP server").waitFor({ state: "detached" });
  await sheet.take(page, "dhcp");
  await dialog.locator("[type=submit]").click();
  await page.locator("main").getByText("pxelinux.0", { exact: true }).waitFor();
  assert.match(quorate("network dhcp show booted"), /192\.0\.2\.53, 192\.0\.2\.54[^]*default route: +no[^]*192\.0\.2\.30/);

  await button(page, "Check").click();
  const paths = tableOf(page, "Results of each path");
  await paths.waitFor();
  assert.match(await paths.innerText(), /Guests of another host\s+Not tested[^]*DNS server\s+[\d.]+\s+OK/);
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "paths");
  await context.close();
  quorate("network delete booted");
});

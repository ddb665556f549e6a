// The required security group of a network.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button } from "../browser.ts";
import { open, quorate, select } from "./fixture.ts";

test("the required security group of a network is set and removed", async () => {
  quorate("network create filtered --encrypt off");
  const { page, context, dialog } = await open("/networks/filtered");
  for (const group of ["db", ""]) {
    await button(page, "Select group").click();
    await select(dialog, "Required security group").selectOption(group);
    await dialog.locator("[type=submit]").click();
    await dialog.waitFor({ state: "detached" });
    await page
      .locator("main")
      .getByText("db", { exact: true })
      .waitFor({ state: group ? "visible" : "detached" });
    assert.equal(/ db$/m.test(quorate("network show filtered")), group !== "");
  }
  await context.close();
  quorate("network delete filtered");
});

// Finds the rows and cells of the portal's tables.

import type { Locator, Page } from "playwright-core";

type Scope = Page | Locator;

export const tableOf = (scope: Scope, label: string) => scope.getByRole("table", { name: label, exact: true });

/** The row with exactly this name, or whose text matches the pattern. It includes the row's notice and details. */
export function rowOf(scope: Scope, name: string | RegExp): Locator {
  return typeof name === "string" ? scope.locator(`[data-row=${JSON.stringify(name)}]`) : scope.locator("[data-row]", { hasText: name });
}

export function cellOf(scope: Scope, name: string | RegExp, column: string): Locator {
  return rowOf(scope, name).locator(`td[data-label=${JSON.stringify(column)}]`);
}

/** Does not wait for rows. */
export function rowNames(scope: Scope): Promise<string[]> {
  return scope.locator("[data-row]").evaluateAll((rows) => rows.map((row) => row.getAttribute("data-row") ?? ""));
}

/** Chooses an item of the row's menu. */
export async function rowAction(scope: Scope, name: string | RegExp, item: string): Promise<void> {
  const row = rowOf(scope, name);
  await row.getByRole("button", { name: /^Actions for/ }).click();
  await row.page().getByRole("menuitem", { name: item, exact: true }).click();
}

/** Returns the items of the row's menu that are not blocked. */
export async function enabledActions(scope: Scope, name: string | RegExp): Promise<string[]> {
  const toggle = rowOf(scope, name).getByRole("button", { name: /^Actions for/ });
  await toggle.click();
  await toggle.page().getByRole("menuitem").first().waitFor();
  const enabled = await toggle.page().getByRole("menuitem", { disabled: false }).allInnerTexts();
  await toggle.click();
  await toggle.page().getByRole("menu").waitFor({ state: "detached" });
  return enabled;
}

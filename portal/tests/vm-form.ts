// Steps that several test files need in the form for a new VM.

import type { Page } from "playwright-core";

export const nameField = (page: Page) => page.getByRole("textbox", { name: "Name", exact: true });

/** Selects a file on the hosts as the boot disk. */
export async function bootFromFile(page: Page, path: string): Promise<void> {
  await page.getByLabel("Source").selectOption("Existing disk");
  await page.getByLabel("Boot disk").selectOption("File on the hosts…");
  await page.getByLabel("Path on the hosts").fill(path);
}

export async function fillMemory(page: Page, size: string, unit: "MiB" | "GiB"): Promise<void> {
  await page.getByRole("spinbutton", { name: "Memory", exact: true }).fill(size);
  await page.getByLabel("Memory unit", { exact: true }).selectOption(unit);
}

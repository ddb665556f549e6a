// The source of a site import, and the requests that run the importer on this host.

import { postJson } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { Signal } from "../signal.ts";

export const SITE_IMPORT_PAGE = "/site-import";
export const RUNS_PATH = "/v1/site-import-runs";

export type Run = Schema<"SiteImportRunView">;
export type Plan = Schema<"SiteImportPlan">;
export type Step = Run["step"];

export interface Source {
  url: string;
  user: string;
  password: string;
  ca: string;
}

export interface StepOptions {
  plan?: Plan | undefined;
  vms?: string[];
  bandwidth_mib?: number | undefined;
  overwrite?: boolean;
  discard_changes?: boolean;
  split_groups?: boolean;
  power_off?: boolean;
}

const STORAGE_KEY = "quorate-site-import";

function storedSource(): Source {
  const empty = { url: "", user: "admin@internal", password: "", ca: "" };
  try {
    return { ...empty, ...(JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "{}") as Partial<Source>) };
  } catch {
    return empty;
  }
}

export const source = new Signal(storedSource());

/** The password is never stored, so a reload prompts for it again. */
export function changeSource(changes: Partial<Source>): void {
  source.set({ ...source.value, ...changes });
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ ...source.value, password: "" }));
  } catch {
    // Without browser storage, the input lasts until a reload.
  }
}

export const isComplete = ({ url, user, password }: Source) => url.trim() !== "" && user.trim() !== "" && password !== "";

export const isActive = ({ state }: Run) => state === "running" || state === "canceling";

export function startRun(step: Step, options: StepOptions = {}): Promise<Run> {
  const { url, user, password, ca } = source.value;
  const connection = { url: url.trim(), user: user.trim(), password, ca_certificate: ca.trim() || undefined };
  return postJson<Run>(RUNS_PATH, { product: "ovirt", ...connection, step, ...options });
}

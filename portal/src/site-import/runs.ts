// The source of a site import, and the requests that run the importer on this host.

import { postJson } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { Signal } from "../signal.ts";

export const SITE_IMPORT_PAGE = "/site-import";
export const RUNS_PATH = "/v1/site-import-runs";

export type ImportRun = Schema<"SiteImportRunView">;
export type Plan = Schema<"SiteImportPlan">;
export type Step = ImportRun["step"];

export interface EngineConnection {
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

function loadEngineConnection(): EngineConnection {
  const empty = { url: "", user: "admin@internal", password: "", ca: "" };
  try {
    return { ...empty, ...(JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "{}") as Partial<EngineConnection>) };
  } catch {
    return empty;
  }
}

export const engineConnection = new Signal(loadEngineConnection());

/** The password is never stored, so a reload prompts for it again. */
export function updateEngineConnection(changes: Partial<EngineConnection>): void {
  engineConnection.set({ ...engineConnection.value, ...changes });
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ ...engineConnection.value, password: "" }));
  } catch {
    // Without browser storage, the input lasts until a reload.
  }
}

export const isConnectionComplete = ({ url, user, password }: EngineConnection) =>
  url.trim() !== "" && user.trim() !== "" && password !== "";

export const isActive = ({ state }: ImportRun) => state === "running" || state === "canceling";

export function startRun(step: Step, options: StepOptions = {}): Promise<ImportRun> {
  const { url, user, password, ca } = engineConnection.value;
  const connection = { url: url.trim(), user: user.trim(), password, ca_certificate: ca.trim() || undefined };
  return postJson<ImportRun>(RUNS_PATH, { product: "ovirt", ...connection, step, ...options });
}

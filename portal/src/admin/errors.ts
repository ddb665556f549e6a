// Rewrites API errors for forms. Hosts word their errors for the CLI, so commands and flags become the portal's controls.

import { ApiError, type Problem } from "../api.ts";
import type { Catalog } from "../i18n/index.ts";
import { type ReasonParams, reasonCodes, rewriteReason } from "../i18n/reason.ts";

type AdminCatalog = Catalog["admin"];
type Remedy = keyof AdminCatalog["remedies"];

/** The portal's step that replaces the last clause of a reason. */
export const REMEDY_BY_CODE: Partial<Record<string, Remedy>> = {
  "cluster-change-vm-in-group": "leaveGroup",
  "cluster-change-vm-running": "stopVm",
  "disk-attached": "detachDisk",
  "disk-shared-with-running-vm": "stopVm",
  "disk-used-by-run-once": "stopVm",
  "domain-attached": "detachOrForce",
  "domain-used-by-vm": "stopVm",
  "evacuation-nested": "stopVm",
  "host-upgrade-queued": "stopUpgrade",
  "ldap-bind-rejected": "correctCredentials",
  "pool-exhausted": "enlargePool",
  "power-off-host-has-guests": "maintenance",
  "recovery-key-unconfirmed": "saveRecoveryKey",
  "restore-disk-not-in-vm": "chooseDisks",
  "run-once-vm-not-stopped": "stopVm",
  "vm-not-stopped": "stopVm",
};

/** Advice that has no code, or that is only a part of a clause. */
const REMEDY_PATTERNS: Partial<Record<Remedy, RegExp>> = {
  deleteDevice: /run `quorate fence-device delete [^`]*` first/,
  useOptions: /use --option/,
  createUser: /see `quorate user list`/,
  moveDisk: /run `quorate disk move [^`]*`/,
  deleteDomain: /run `quorate storage delete [^`]*`/,
  refreshLuns: /run `quorate storage grow [^`]*`/,
  discover: /`quorate storage discover PORTAL` lists the targets/,
  scanListsAll: /--dry-run lists all/,
  force: /add --force/,
  // A leader of release 0.4 omits `backup`.
  addExisting: /use `quorate(?: backup)? repository import` with its recovery key/,
  createRepository: /use `quorate(?: backup)? repository create`/,
  nameDisks: /name the devices to overwrite with --disk/,
};

/** The remedies that name no control of one particular form. */
const GENERAL_REMEDIES = ["stopVm", "detachDisk", "leaveGroup", "createUser"] as const;

function withRemedies(text: string, params: ReasonParams, names: readonly Remedy[], remedies: AdminCatalog["remedies"]): string {
  let result = text;
  // A form may have removed the last clause from `why` already.
  for (const [key, reason] of Object.entries({ ...params, why: params.original ?? params.why ?? "" })) {
    const name = REMEDY_BY_CODE[params[`${key}.code`] ?? ""];
    const advice = reason.split("; ").slice(1).at(-1);
    if (name && advice && names.includes(name)) result = result.replace(advice, remedies[name]);
  }
  for (const name of names) {
    const pattern = REMEDY_PATTERNS[name];
    if (pattern) result = result.replace(pattern, remedies[name]);
  }
  return result;
}

/** Replaces the commands for which the portal has a step, and keeps the others. */
export function withPortalRemedies(error: Error, { remedies }: AdminCatalog): Error {
  if (!(error instanceof ApiError)) return error;
  const rewrite = (text: string) => withRemedies(text, error.problem.params ?? {}, GENERAL_REMEDIES, remedies);
  return new ApiError(rewriteProblem(error.problem, rewrite));
}

/** A command with the words that introduce it, up to the end of its clause. */
const CLI_HINT_PATTERN = /[;,:]? *(?:\b(?:add one |or |then )?(?:run|see|use|try|with) )?`quorate [^`]*`[^;]*/g;

export function replaceCliHints(text: string, { remedies, flags }: AdminCatalog, params: ReasonParams = {}): string {
  const labels: Partial<Record<string, string>> = flags;
  return withRemedies(text, params, Object.keys(remedies) as Remedy[], remedies)
    .replace(CLI_HINT_PATTERN, "")
    .replaceAll("`", "")
    .replace(/(?<=^|[ (])--([a-z-]+)/g, (flag, name: string) => (labels[name] ? `“${labels[name]}”` : flag));
}

export const replaceProblemCliHints = (problem: Problem, texts: AdminCatalog) =>
  rewriteProblem(problem, (text) => replaceCliHints(text, texts, problem.params));

function rewriteProblem({ detail, action, params = {}, ...problem }: Problem, rewrite: (text: string) => string): Problem {
  return {
    ...problem,
    detail: rewrite(detail),
    ...(action !== undefined && { action: rewrite(action) }),
    params: rewriteReason(params, rewrite),
  };
}

/**
 * For each form field, the keys of the errors about it. The first match wins. An error has the API's name of its field
 * or else its problem code, `CODE:NOUN` if it names a kind of entity, and `why:CODE` for each of its reasons.
 */
export type FieldErrorKeys<F extends string> = Readonly<Record<F, readonly string[]>>;

export function fieldOfError<F extends string>(error: Error, fields: FieldErrorKeys<F>): F | undefined {
  if (!(error instanceof ApiError)) return undefined;
  const { field, noun } = error.problem.params ?? {};
  const keys = [field ?? error.code, ...reasonCodes(error).map((code) => `why:${code}`)];
  if (noun !== undefined) keys.push(`${error.code}:${noun}`);
  return (Object.keys(fields) as F[]).find((name) => fields[name].some((key) => keys.includes(key)));
}

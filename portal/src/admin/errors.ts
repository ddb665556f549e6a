// Rewrites API errors for forms. Hosts word their errors for the CLI, so commands and flags become the portal's controls.

import { ApiError, type Problem } from "../api.ts";
import type { Catalog } from "../i18n/index.ts";
import { reasonCodes, rewriteReason } from "../i18n/reason.ts";

type AdminCatalog = Catalog["admin"];

/** Advice whose meaning would be lost without its command or flag. */
const REMEDIES: Record<keyof AdminCatalog["remedies"], RegExp> = {
  deleteDevice: /run `quorate fence-device delete [^`]*` first/,
  useOptions: /use --option/,
  maintenance: /evacuate it first with `quorate host maintenance [^`]*`/,
  stopUpgrade: /to cancel that, run `quorate site upgrade --stop`/,
  stopVm: /run `quorate vm stop [^`]*`/,
  detachDisk: /run `quorate disk detach [^`]*`/,
  leaveGroup: /remove it with `quorate affinity set [^`]*`/,
  createUser: /see `quorate user list`/,
  moveDisk: /run `quorate disk move [^`]*`/,
  detachOrForce: /run `quorate storage detach [^`]*`, or add --force if it is permanently lost/,
  deleteDomain: /run `quorate storage delete [^`]*`/,
  refreshLuns: /run `quorate storage grow [^`]*`/,
  discover: /`quorate storage discover PORTAL` lists the targets/,
  scanListsAll: /--dry-run lists all/,
  force: /add --force/,
  enlargePool: /enlarge it with `quorate pool set [^`]*`/,
  saveRecoveryKey: /save the key \(`quorate repository key [^`]*`\) and confirm it/,
  addExisting: /use `quorate repository import` with its recovery key/,
  createRepository: /use `quorate repository create`/,
  nameDisks: /name the devices to overwrite with --disk/,
  chooseDisks: /choose disks with --disk, or restore a copy with --as NAME/,
  correctCredentials: /set the directory with the correct credentials/,
};

/** The remedies that name no control of one particular form. */
const GENERAL_REMEDIES = ["stopVm", "detachDisk", "leaveGroup", "createUser"] as const;

/** Replaces the commands for which the portal has a step, and keeps the others. */
export function withPortalSteps(error: Error, { remedies }: AdminCatalog): Error {
  if (!(error instanceof ApiError)) return error;
  const rewrite = (text: string) => GENERAL_REMEDIES.reduce((rest, name) => rest.replace(REMEDIES[name], remedies[name]), text);
  return new ApiError(rewriteProblem(error.problem, rewrite));
}

/** A command with the words that introduce it, up to the end of its clause. */
const COMMAND = /[;,:]? *(?:\b(?:add one |or |then )?(?:run|see|use|try|with) )?`quorate [^`]*`[^;]*/g;

export function withoutCli(text: string, { remedies, flags }: AdminCatalog): string {
  const names = Object.keys(REMEDIES) as (keyof typeof REMEDIES)[];
  const labels: Partial<Record<string, string>> = flags;
  return names
    .reduce((rest, name) => rest.replace(REMEDIES[name], remedies[name]), text)
    .replace(COMMAND, "")
    .replaceAll("`", "")
    .replace(/(?<=^|[ (])--([a-z-]+)/g, (flag, name: string) => (labels[name] ? `“${labels[name]}”` : flag));
}

export const problemWithoutCli = (problem: Problem, texts: AdminCatalog) => rewriteProblem(problem, (text) => withoutCli(text, texts));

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

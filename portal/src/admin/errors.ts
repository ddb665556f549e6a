// Rewrites API errors for forms. Hosts word their errors for the CLI, so commands and flags become the portal's controls.

import { ApiError, type Problem } from "../api.ts";
import type { Catalog } from "../i18n/index.ts";

type AdminCatalog = Catalog["admin"];

/** Advice whose meaning would be lost without its command or flag. */
const REMEDIES: Record<keyof AdminCatalog["remedies"], RegExp> = {
  deleteDevice: /run `quorate fence-device delete [^`]*` first/,
  useOptions: /use --option/,
  maintenance: /evacuate it first with `quorate host maintenance [^`]*`/,
  stopUpgrade: /to cancel that, run `quorate site upgrade --stop`/,
  stopVm: /run `quorate vm stop [^`]*`/,
  moveDisk: /run `quorate disk move [^`]*`/,
  detachOrForce: /run `quorate storage detach [^`]*`, or add --force if it is permanently lost/,
  deleteDomain: /run `quorate storage delete [^`]*`/,
  refreshLuns: /run `quorate storage grow [^`]*`/,
  discover: /`quorate storage discover PORTAL` lists the targets/,
  scanListsAll: /--dry-run lists all/,
  force: /add --force/,
  enlargePool: /enlarge it with `quorate pool set [^`]*`/,
  correctCredentials: /set the directory with the correct credentials/,
};

/** A command with the words that introduce it, up to the end of its clause. */
const COMMAND = /[;,:]? *(?:\b(?:or |then )?(?:run|see|use|try|with) )?`quorate [^`]*`[^;]*/g;

export function withoutCli(text: string, { remedies, flags }: AdminCatalog): string {
  const names = Object.keys(REMEDIES) as (keyof typeof REMEDIES)[];
  const labels: Partial<Record<string, string>> = flags;
  return names
    .reduce((rest, name) => rest.replace(REMEDIES[name], remedies[name]), text)
    .replace(COMMAND, "")
    .replaceAll("`", "")
    .replace(/(?<=^|[ (])--([a-z-]+)/g, (flag, name: string) => (labels[name] ? `“${labels[name]}”` : flag));
}

export function problemWithoutCli({ detail, action, params = {}, ...problem }: Problem, texts: AdminCatalog): Problem {
  return {
    ...problem,
    detail: withoutCli(detail, texts),
    ...(action !== undefined && { action: withoutCli(action, texts) }),
    params: { ...params, ...(params.why !== undefined && { why: withoutCli(params.why, texts) }) },
  };
}

/** For each form field, a pattern for the errors about it. The first match wins. */
export type FieldPatterns<F extends string> = Readonly<Record<F, RegExp>>;

/** The patterns see `FIELD: REASON` for a validation error, and `CODE: DETAIL` for any other. */
export function fieldOfError<F extends string>(error: Error, patterns: FieldPatterns<F>): F | undefined {
  if (!(error instanceof ApiError)) return undefined;
  const { detail, params = {} } = error.problem;
  const text = `${params.field ?? error.code}: ${params.field === undefined ? detail : (params.why ?? detail)}`;
  return (Object.keys(patterns) as F[]).find((field) => patterns[field].test(text));
}

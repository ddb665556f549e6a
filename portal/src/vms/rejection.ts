// Adapts the server's rejections for forms. Their advice is written for the CLI, so it is removed from the text, and
// the options that it suggests become buttons.

import { ApiError } from "../api.ts";
import { reasonCodes, rewriteReason } from "../i18n/reason.ts";

const CLI_SYNTAX = /`|(?:^| )--[a-z]/;

/** Removes the clauses that name a command or an option. The first clause states the cause, so it always stays. */
export function withoutCliAdvice(text: string): string {
  const [cause = "", ...advice] = text
    .replace(/ with --(?:hostname|storage)\b/g, "")
    .replace("requires `--firmware uefi` or `--firmware bios`", "requires UEFI or BIOS firmware")
    .split("; ");
  const beforeCli = (clause: string) => {
    const parts = clause.split(", ");
    const end = parts.findIndex((part) => CLI_SYNTAX.test(part));
    return end < 0 ? clause : parts.slice(0, end).join(", ");
  };
  return [beforeCli(cause) || cause, ...advice.map(beforeCli)].filter(Boolean).join("; ");
}

export function toFormError(error: Error): Error {
  if (!(error instanceof ApiError)) return error;
  const { detail, action, params, ...problem } = error.problem;
  return new ApiError({
    ...problem,
    detail: withoutCliAdvice(detail),
    ...(action !== undefined && !CLI_SYNTAX.test(action) && { action }),
    params: rewriteReason(params ?? {}, withoutCliAdvice),
  });
}

/** The cloud-init settings are one field in the API, so the message identifies the form's field. */
const CLOUD_INIT_SUBJECTS = [
  [/user.data/i, "user data"],
  [/search domain/i, "dns search"],
  [/host ?name/i, "hostname"],
  [/\bkeys?\b/i, "ssh keys"],
  [/DNS|name server/i, "dns"],
  [/\buser\b/i, "user"],
] as const;

/** Returns what was rejected: the API's name of a field, `Vm name`, `memory quota`, or a kind of entity such as `Disk`. */
export function errorSubject(error: Error): string {
  if (!(error instanceof ApiError)) return "";
  const { field, noun = "", resource = "", why = "" } = error.problem.params ?? {};
  if (error.code === "name-taken") return `${noun} name`;
  if (error.code === "quota-exceeded") return `${resource} quota`;
  if (field === "cloud-init settings") return CLOUD_INIT_SUBJECTS.find(([pattern]) => pattern.test(why))?.[1] ?? field;
  return field ?? noun;
}

/** The changes to a form that resolve the reasons with these codes. */
export const SUGGESTIONS = [
  ["useUefi", ["variables-need-uefi", "feature-needs-uefi", "boot-order-needs-firmware"], { firmware: "uefi" }],
  ["useBios", ["uefi-needs-disk", "transitional-needs-bios"], { firmware: "bios" }],
  ["disableSecureBoot", ["secure-boot-vcpu-limit"], { secureBoot: false }],
  ["disableTransitional", ["transitional-device-limit"], { transitional: false }],
  ["withoutMemory", ["snapshot-memory-incompatible"], { withMemory: false }],
] as const;

export type Suggestion = (typeof SUGGESTIONS)[number];

export function suggestionsOf(error: Error): Suggestion[] {
  const reasons = reasonCodes(error);
  return SUGGESTIONS.filter(([, codes]) => [...codes].some((code) => reasons.includes(code)));
}

/** Returns `web-2` for `web`, and `web3` for `web2`. */
export function incrementName(name: string): string {
  const [, stem, digits] = /^(.*?)(\d{1,9})$/.exec(name) ?? [];
  return stem === undefined || digits === undefined ? `${name}-2` : stem + String(Number(digits) + 1).padStart(digits.length, "0");
}

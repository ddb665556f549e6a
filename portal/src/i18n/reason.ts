// Translates the server's reasons by code (ADR 60).

import { ApiError, isRejection, read } from "../api.ts";
import { Signal } from "../signal.ts";

/** The text in `why`, its code in `why.code`, and each parameter in `why.NAME`, which may have a code in turn. */
export type ReasonParams = Readonly<Record<string, string>>;

/** The `params` of a problem, or a text from a resource or an event. */
export type Reason = string | ReasonParams;

/** Reasons in the log that also affect the English pages. A test compares them with the server's table. */
export const STORED_REASONS = {
  "job-canceled": "it was cancelled",
  "host-is-source": "the guest already runs there",
  "abort-failed": "a host reported a failure",
  "abort-guest-exited": "the guest exited",
  "abort-target-lost": "the target host was lost",
  "abort-source-lost": "the source host was lost",
};

export const englishOf = (reason: Reason) => (typeof reason === "string" ? reason : (reason.why ?? ""));

/** The reason of a validation error, without the API's name of the field. */
export function validationReason(error: unknown): ReasonParams | undefined {
  const params = error instanceof ApiError && ["invalid", "not-found"].includes(error.code) ? error.problem.params : undefined;
  return params?.why === undefined ? undefined : params;
}

/** The codes of an error's reason and of the reasons nested in it. */
export function reasonCodes(error: Error): string[] {
  return error instanceof ApiError ? codesOf(error.problem.params ?? {}) : [];
}

/** A plain text has no codes until the host has responded. */
export function codesOf(reason: Reason): string[] {
  const params = typeof reason === "string" ? cachedReasonParams(reason) : reason;
  return Object.entries(params).flatMap(([key, code]) => (key.endsWith(".code") ? [code] : []));
}

/** Removes CLI advice from the English text with `rewrite`. `original` keeps the server's text for the translation. */
export function rewriteReason(reason: Reason, rewrite: (text: string) => string): ReasonParams {
  const params: ReasonParams = typeof reason === "string" ? { why: reason } : reason;
  return params.why === undefined ? params : { original: params.why, ...params, why: rewrite(params.why) };
}

const REASON_CACHE_MAX_ENTRIES = 10_000;
const TEXT_LENGTH_MAX = 4096;
const RETRY_DELAY_MS = 10_000;
const reasonCache = new Map<string, ReasonParams>();

/** Counts the lookups that found a code, so that components render the translation. */
export const resolvedReasonCount = new Signal(0);

/** Returns no code until the host has responded. */
function cachedReasonParams(text: string): ReasonParams {
  const cached = reasonCache.get(text);
  if (cached || text === "" || text.length > TEXT_LENGTH_MAX) return cached ?? {};
  if (reasonCache.size >= REASON_CACHE_MAX_ENTRIES) reasonCache.clear();
  reasonCache.set(text, {});
  read<{ params: ReasonParams }>(`/v1/reason?${new URLSearchParams({ why: text })}`).then(
    ({ params }) => {
      reasonCache.set(text, params);
      if ("why.code" in params) resolvedReasonCount.set(resolvedReasonCount.value + 1);
    },
    (error: unknown) => {
      if (!isRejection(error)) setTimeout(() => reasonCache.delete(text), RETRY_DELAY_MS);
    },
  );
  return {};
}

export const PLACEHOLDER = /\{(-?)(\w+)\}/g;

/** Returns nothing if the reason has no code. A part stays in English if its translation or a parameter is missing. */
export function translateReason(reason: Reason, templates: Readonly<Record<string, string>>): string | undefined {
  const params =
    typeof reason === "string" ? cachedReasonParams(reason) : "why.code" in reason ? reason : cachedReasonParams(reason.original ?? "");
  const textOf = (key: string): string => translate(key) ?? params[key] ?? "";
  function translate(key: string): string | undefined {
    const code = params[`${key}.code`] ?? "";
    if (code === "list") {
      const clauses: string[] = [];
      while (`${key}.${clauses.length}` in params) clauses.push(textOf(`${key}.${clauses.length}`));
      return clauses.join("; ");
    }
    const template = templates[code];
    if (template === undefined || [...template.matchAll(PLACEHOLDER)].some(([, , name = ""]) => !(`${key}.${name}` in params)))
      return undefined;
    return template.replace(PLACEHOLDER, (_, omitted: string, name: string) => (omitted ? "" : textOf(`${key}.${name}`)));
  }
  return translate("why");
}

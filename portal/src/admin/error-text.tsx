// The text of a failed request on the administration pages.

import { ApiError } from "../api.ts";
import { capitalize } from "../components/command.tsx";
import { localizeProblem } from "../components/message.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { type Reason, rewriteReason, validationReason } from "../i18n/reason.ts";
import { replaceProblemCliHints, replaceCliHints } from "./errors.ts";

/** Capitalizes the reason only if it starts with a plain word, and not with a name such as `fence_apc` or a URL. */
export function reasonText(why: Reason, catalog: Catalog): string {
  const text = catalog.reason(rewriteReason(why, (english) => replaceCliHints(english, catalog.admin, typeof why === "string" ? {} : why)));
  return /^[a-z]+ /.test(text) ? capitalize(text) : text;
}

export function errorText(error: Error, catalog: Catalog): string {
  if (!(error instanceof ApiError)) return catalog.noResponse;
  const problem = replaceProblemCliHints(error.problem, catalog.admin);
  // A validation error also has the API's name of the field, which differs from the label.
  const why = validationReason(error);
  return why === undefined ? localizeProblem(problem, error.code, catalog) : reasonText(why, catalog);
}

export function ErrorText({ error }: { error: Error }) {
  const catalog = useCatalog();
  return (
    <p className="refused" role="alert">
      {errorText(error, catalog)}
    </p>
  );
}

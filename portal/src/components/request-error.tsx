// An inline error for a rejected request.

import { createContext, useContext } from "react";
import { withPortalRemedies } from "../admin/errors.ts";
import { ApiError } from "../api.ts";
import { useCatalog } from "../i18n/index.ts";
import { TextWithCommands } from "./command.tsx";
import { localizeProblem } from "./message.tsx";

/** The error that a dialog shows below its form, and that the dry run in the form must not repeat. */
export const SubmitErrorContext = createContext<Error | null>(null);

export function RequestError({ error, retry }: { error: Error; retry?: () => void }) {
  const catalog = useCatalog();
  if (useContext(SubmitErrorContext)?.message === error.message) return null;
  const displayError = withPortalRemedies(error, catalog.admin);
  return (
    <p className="refused" role="alert">
      {displayError instanceof ApiError ? (
        <TextWithCommands text={localizeProblem(displayError.problem, displayError.code, catalog)} />
      ) : (
        catalog.noResponse
      )}{" "}
      {retry && (
        <button type="button" className="plain-link" onClick={retry}>
          {catalog.tryAgain}
        </button>
      )}
    </p>
  );
}

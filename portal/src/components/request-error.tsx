// An inline error for a rejected request.

import { ApiError } from "../api.ts";
import { useCatalog } from "../i18n/index.ts";
import { Sentence } from "./command.tsx";
import { localizeProblem } from "./message.tsx";

export function RequestError({ error, again }: { error: Error; again?: () => void }) {
  const catalog = useCatalog();
  return (
    <p className="refused" role="alert">
      {error instanceof ApiError ? <Sentence text={localizeProblem(error.problem, error.code, catalog)} /> : catalog.noResponse}{" "}
      {again && (
        <button type="button" className="plain-link" onClick={again}>
          {catalog.tryAgain}
        </button>
      )}
    </p>
  );
}

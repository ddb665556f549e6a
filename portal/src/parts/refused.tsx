// An inline error for a rejected request.

import { Refusal } from "../api.ts";
import { useWords } from "../words/index.ts";
import { Sentence } from "./command.tsx";
import { localizeProblem } from "./message.tsx";

export function Refused({ error, again }: { error: Error; again?: () => void }) {
  const words = useWords();
  return (
    <p className="refused" role="alert">
      {error instanceof Refusal ? <Sentence text={localizeProblem(error.problem, error.code, words)} /> : words.noAnswer}{" "}
      {again && (
        <button type="button" className="plain-link" onClick={again}>
          {words.tryAgain}
        </button>
      )}
    </p>
  );
}

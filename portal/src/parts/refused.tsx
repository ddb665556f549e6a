// What a host refused, where it was asked for.

import { Refusal } from "../api.ts";
import { useWords } from "../words/index.ts";
import { Sentence } from "./command.tsx";
import { refusalInWords } from "./message.tsx";

export function Refused({ error, again }: { error: Error; again?: () => void }) {
  const words = useWords();
  return (
    <p className="refused" role="alert">
      {error instanceof Refusal ? <Sentence text={refusalInWords(error.problem, error.code, words)} /> : words.noAnswer}{" "}
      {again && (
        <button type="button" className="plain-link" onClick={again}>
          {words.tryAgain}
        </button>
      )}
    </p>
  );
}

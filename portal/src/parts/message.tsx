// What a host says of itself or of a VM, in the reader's language where the catalogue has the sentence, else in English.

import type { Problem } from "../api.ts";
import type { Message } from "../rows.ts";
import type { MessageWords } from "../words/telling.ts";
import { useWords, type Words } from "../words/index.ts";
import { capital, Sentence } from "./command.tsx";

export function Said({ message }: { message: Message }) {
  const words = useWords();
  return <Sentence text={inWords(message, words)} />;
}

export function inWords(message: Message, words: Words): string {
  return translated(words.messages[message.code], message.params) ?? inEnglish(message);
}

/** What was refused, why, and what would help. */
export function refusalInWords({ detail, action, params = {} }: Problem, code: string, words: Words): string {
  // What storage itself said comes as the detail alone.
  const named = code === "storage-failed" ? { why: detail, ...params } : params;
  return translated(words.problems[code], named) ?? capital([detail, action].filter(Boolean).join("; "));
}

/** None where the catalogue does not have it, or an older host left out what the sentence names. */
function translated(sentence: MessageWords[string], params: Message["params"]): string | null {
  if (!sentence) return null;
  const missing: string[] = [];
  const given = new Proxy(params, {
    get: (known, name: string) => known[name] ?? (missing.push(name), ""),
  });
  const text = sentence(given);
  return missing.length === 0 ? text : null;
}

/** Hosts write sentences to stand behind others; a name at the beginning stays as it is. */
function inEnglish({ text, params }: Message): string {
  const beginsWithName = Object.values(params).some((name) => name !== "" && text.startsWith(name) && !name.includes(" "));
  return beginsWithName ? text : capital(text);
}

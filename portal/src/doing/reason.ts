// Why something cannot be done, without the command that would help: for hints, where nothing can be copied.

import { Refusal, type Problem } from "../api.ts";

export function reasonOf(error: Problem | Error): string {
  if (error instanceof Error) return error instanceof Refusal ? reasonOf(error.problem) : error.message;
  return (error.params?.why ?? error.detail).replace(/[;,:]? *`[^`]*`.*$/, "").replaceAll("`", "");
}

// The Korean text of a reason. Errors from guests, storage and the OS have no code, and stay in English.

import { adminInKorean } from "./admin-ko.ts";
import { englishOf, type Reason, translateReason } from "./reason.ts";
import { reasonsInKorean } from "./reasons-ko.ts";

/** Removes the sentences that need a command or an option. The first states the cause, so it always stays. */
function withoutCommands(text: string): string {
  const sentences = text.replace(/(?<!실행하십시오)(?<=십시오): `[^`]*`/g, "").split(/(?=; )|(?<=[다오])(?=\. )/);
  return sentences
    .filter((sentence, index) => index === 0 || !/`| --[a-z]/.test(sentence))
    .join("")
    .replaceAll("`", "");
}

export function reasonInKorean(reason: Reason): string {
  const english = englishOf(reason);
  const korean = translateReason(reason, reasonsInKorean);
  if (korean === undefined) return english;
  if (typeof reason === "string" || (reason.original ?? english) === english) return korean;
  // A form has removed the CLI advice from the English text, and may have put one of its own steps there.
  const steps = Object.values(adminInKorean.remedies).filter((step) => english.includes(step));
  return [withoutCommands(korean), ...steps].join(". ");
}

// Typed message catalogs: a missing translation is a compile error.

import { type Language, settings } from "../settings.ts";
import { useSignal } from "../signal.ts";
import { en, type Words } from "./en.tsx";
import { ko } from "./ko.tsx";

const catalogues: Record<Language, Words> = { en, ko };

export function useWords(): Words {
  return catalogues[useSignal(settings, ({ language }) => language)];
}

export type { Words };

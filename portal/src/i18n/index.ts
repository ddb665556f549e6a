// Typed message catalogs: a missing translation is a compile error.

import { type Language, settings } from "../settings.ts";
import { useSignal } from "../signal.ts";
import { en, type Catalog } from "./en.tsx";
import { ko } from "./ko.tsx";
import { resolvedReasonCount } from "./reason.ts";

const catalogs: Record<Language, Catalog> = { en, ko };

export function useCatalog(): Catalog {
  useSignal(resolvedReasonCount);
  return catalogs[useSignal(settings, ({ language }) => language)];
}

export type { Catalog };

// The warnings in the response to a write.

import { reasonText } from "../admin/error-text.tsx";
import { useCatalog } from "../i18n/index.ts";

export function Warnings({ of }: { of: readonly string[] }) {
  const catalog = useCatalog();
  return of.map((warning, index) => (
    <p key={index} className="banner">
      {reasonText(warning, catalog)}
    </p>
  ));
}

// The warnings in the response to a write.

import { reasonText } from "../admin/error-text.tsx";
import { useCatalog } from "../i18n/index.ts";

export function Warnings({ warnings }: { warnings: readonly string[] }) {
  const catalog = useCatalog();
  return warnings.map((warning, index) => (
    <p key={index} className="banner">
      {reasonText(warning, catalog)}
    </p>
  ));
}

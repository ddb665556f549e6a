// The host's reason for rejecting a search, shown below the search box.

import { useCatalog } from "../i18n/index.ts";
import { validationReason } from "../i18n/reason.ts";
import { capitalize } from "./command.tsx";
import { RequestError } from "./request-error.tsx";

export function SearchError({ error }: { error: Error }) {
  const catalog = useCatalog();
  const why = validationReason(error);
  if (why === undefined) return <RequestError error={error} />;
  // Here backticks enclose parts of a search, not commands to copy.
  const parts = capitalize(catalog.reason(why)).split("`");
  return (
    <p className="refused" role="alert">
      {parts.map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part))}
    </p>
  );
}

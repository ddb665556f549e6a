// The optional features of a host's kernel, with the consequence and the fix of each missing one.

import { capitalize, TextWithCommands } from "../components/command.tsx";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { HostRow } from "../rows.ts";
import type { Schema } from "../schemas.ts";

type HostCapabilities = Schema<"HostCapabilitiesView">;

export function Capabilities({ host }: { host: HostRow }) {
  const texts = useCatalog().hostAdmin;
  const { value, error } = useLiveResource<HostCapabilities>(`/v1/hosts/${host.id}/capabilities`);
  if (!value) return error && <RequestError error={error} />;
  return (
    <Section title={texts.capabilities}>
      {value.capabilities.length === 0 ? (
        <p className="aside">{texts.noCapabilities}</p>
      ) : (
        <Facts entries={value.capabilities.map((it) => [it.name, <Capability key={it.name} {...it} />] as const)} />
      )}
    </Section>
  );
}

function Capability({ name, status, detail, consequence, fix }: HostCapabilities["capabilities"][number]) {
  const texts = useCatalog().hostAdmin;
  return (
    <>
      <div>{`${texts.capabilityStatus[status]} (${detail})`}</div>
      {consequence && fix && (
        <div className="aside">
          <TextWithCommands text={texts.fallback(name, `${capitalize(consequence)}. ${capitalize(fix)}.`)} />
        </div>
      )}
    </>
  );
}

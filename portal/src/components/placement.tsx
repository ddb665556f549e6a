// Explains a VM's placement or why it is waiting: the reasons first, then the host ranking.

import { ExpandableSection } from "@patternfly/react-core/dist/esm/components/ExpandableSection";
import { linkColumn } from "../admin/columns.tsx";
import { hostPage } from "../page-paths.ts";
import { useCanViewSite } from "../session.ts";
import type { Explanation } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { STORED_REASONS } from "../i18n/reason.ts";
import type { Column } from "./table/columns.ts";
import { DataTable } from "./table/data-table.tsx";

/** The scheduler's reason for excluding the source of a migration. It reads as false once the VM has left that host. */
const MIGRATION_SOURCE_REASON = STORED_REASONS["host-is-source"];

export function Placement({ explanation, isWaiting }: { explanation: Explanation; isWaiting: boolean }) {
  const catalog = useCatalog();
  const chosenHost = explanation.best.find(({ host }) => host === explanation.chosen);
  const reasons = explanation.filtered.flatMap(({ reasons }) => reasons);
  return (
    <div className="why">
      <p>
        {isWaiting || !chosenHost ? catalog.fitsNowhere(explanation.considered) : catalog.chosen(chosenHost.name, explanation.considered)}
      </p>
      {reasons.length > 0 && (
        <ul>
          {reasons.map((reason) => (
            <li key={reason}>
              {reason.endsWith(MIGRATION_SOURCE_REASON)
                ? reason.replace(MIGRATION_SOURCE_REASON, catalog.migrationSource)
                : catalog.reason(reason)}
            </li>
          ))}
        </ul>
      )}
      {explanation.best.length > 1 && (
        <ExpandableSection toggleText={catalog.ranks}>
          <HostRanking explanation={explanation} />
        </ExpandableSection>
      )}
    </div>
  );
}

type RankedHost = Explanation["best"][number];

function HostRanking({ explanation: { best } }: { explanation: Explanation }) {
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  const unitColumns = (best[0]?.units ?? []).map(({ unit }, index): Column<RankedHost> => ({
    // These names are long, so allow line breaks between their parts.
    title: unit.replace(/(?<=[a-z])(?=[A-Z])/g, "\u200B"),
    value: ({ units: { [index]: it } }) => it && `${it.score} → ${it.rank} × ${it.factor}`,
    noWrap: true,
  }));
  return (
    <DataTable<RankedHost>
      id="host-ranking"
      label={catalog.ranks}
      rows={best}
      sort="none"
      columns={[
        linkColumn(catalog.host, (it) => it.name, canViewSite && hostPage),
        { title: catalog.sum, value: (it) => it.total },
        ...unitColumns,
      ]}
    />
  );
}

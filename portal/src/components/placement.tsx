// Explains a VM's placement or why it is waiting: the reasons first, then the host ranking.

import { ExpandableSection } from "@patternfly/react-core/dist/esm/components/ExpandableSection";
import { Fragment } from "react";
import type { Explanation } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { STORED_REASONS } from "../i18n/reason.ts";

/** The scheduler's reason for excluding the source of a migration. It reads as false once the VM has left that host. */
const SOURCE_REASON = STORED_REASONS["host-is-source"];

export function Placement({ explanation, isWaiting }: { explanation: Explanation; isWaiting: boolean }) {
  const catalog = useCatalog();
  const chosen = explanation.best.find(({ host }) => host === explanation.chosen);
  const reasons = explanation.filtered.flatMap(({ reasons }) => reasons);
  return (
    <div className="why">
      <p>{isWaiting || !chosen ? catalog.fitsNowhere(explanation.considered) : catalog.chosen(chosen.name, explanation.considered)}</p>
      {reasons.length > 0 && (
        <ul>
          {reasons.map((reason) => (
            <li key={reason}>
              {reason.endsWith(SOURCE_REASON) ? reason.replace(SOURCE_REASON, catalog.migrationSource) : catalog.reason(reason)}
            </li>
          ))}
        </ul>
      )}
      {explanation.best.length > 1 && (
        <ExpandableSection toggleText={catalog.ranks}>
          <Ranks explanation={explanation} />
        </ExpandableSection>
      )}
    </div>
  );
}

function Ranks({ explanation: { best, chosen } }: { explanation: Explanation }) {
  const catalog = useCatalog();
  const units = best[0]?.units ?? [];
  return (
    <div className="sideways" tabIndex={0} role="region" aria-label={catalog.ranks}>
      <table>
        <thead>
          <tr>
            <th scope="col">{catalog.host}</th>
            <th scope="col">{catalog.sum}</th>
            {units.map(({ unit }) => (
              <th key={unit} scope="col">
                {/* These names are long, so allow line breaks between their parts. */}
                {unit.split(/(?=[A-Z])/).map((part, index) => (
                  <Fragment key={index}>
                    {part}
                    <wbr />
                  </Fragment>
                ))}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {best.map((ranked) => (
            <tr key={ranked.host} aria-current={ranked.host === chosen || undefined}>
              <th scope="row">{ranked.name}</th>
              <td>{ranked.total}</td>
              {ranked.units.map(({ unit, score, rank, factor }) => (
                <td key={unit}>{`${score} → ${rank} × ${factor}`}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

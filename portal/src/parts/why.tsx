// Explains a VM's placement or why it is waiting: the reasons first, then the host ranking.

import { ExpandableSection } from "@patternfly/react-core/dist/esm/components/ExpandableSection";
import { Fragment } from "react";
import type { Explanation } from "../views.ts";
import { useWords } from "../words/index.ts";

export function Why({ explanation, isWaiting }: { explanation: Explanation; isWaiting: boolean }) {
  const words = useWords();
  const chosen = explanation.best.find(({ host }) => host === explanation.chosen);
  const reasons = explanation.filtered.flatMap(({ reasons }) => reasons);
  return (
    <div className="why">
      <p>{isWaiting || !chosen ? words.fitsNowhere(explanation.considered) : words.chosen(chosen.name, explanation.considered)}</p>
      {reasons.length > 0 && (
        <ul>
          {reasons.map((reason) => (
            <li key={reason}>{words.reason(reason)}</li>
          ))}
        </ul>
      )}
      {explanation.best.length > 1 && (
        <ExpandableSection toggleText={words.ranks}>
          <Ranks explanation={explanation} />
        </ExpandableSection>
      )}
    </div>
  );
}

function Ranks({ explanation: { best, chosen } }: { explanation: Explanation }) {
  const words = useWords();
  const units = best[0]?.units ?? [];
  return (
    <div className="sideways" tabIndex={0} role="region" aria-label={words.ranks}>
      <table>
        <thead>
          <tr>
            <th scope="col">{words.host}</th>
            <th scope="col">{words.sum}</th>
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

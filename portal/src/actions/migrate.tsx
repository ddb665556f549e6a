// The migration dialog. A dry run ranks the hosts, and the best one is preselected.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellQuote } from "../sanitize.ts";
import { Dialog } from "../components/dialog.tsx";
import type { HostRow, VmRow } from "../rows.ts";
import { compareNames } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { useDryRun } from "./dry-run.tsx";
import { capitalize } from "../components/command.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useFormat } from "../format.ts";
import type { Explanation } from "../views.ts";
import { toFormError } from "../vms/rejection.ts";

export function MigrateDialog({ row, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const format = useFormat();
  const hosts = useSignal(site, (it) => it.hosts);
  const [selected, select] = useState<string | null>(null);
  const requestTo = (host?: string): WriteRequest => ({ method: "POST", path: `/v1/vms/${row.id}/migrate`, body: { host } });
  const automaticDryRun = useDryRun(requestTo());
  const explanation = automaticDryRun.events?.find(({ data }) => "explanation" in data)?.data.explanation as Explanation | undefined;
  const otherHosts = [...hosts.values()].filter(({ id, cluster }) => id !== row.host && cluster === row.cluster);
  const targets = migrationTargets(otherHosts, explanation);
  const recommendedHost = targets.find(({ id }) => id === explanation?.chosen)?.name;
  const targetHost = selected ?? recommendedHost;
  const manualDryRun = useDryRun(targetHost === recommendedHost ? null : requestTo(targetHost));
  const { error } = targetHost === recommendedHost ? automaticDryRun : manualDryRun;
  const isExplained = targets.some(({ name, reason }) => name === targetHost && reason !== undefined);
  const isRanked = automaticDryRun.events !== null || automaticDryRun.error !== null;
  return (
    <Dialog
      title={catalog.actions.migrateTitle(row.name)}
      submitLabel={catalog.actions.vm.migrate}
      command={`quorate vm migrate ${shellQuote(row.name)}${targetHost === undefined ? "" : ` --to ${shellQuote(targetHost)}`}`}
      isReady={isRanked && error === null}
      submit={() =>
        write(requestTo(targetHost)).then(() => lastCompletedAction.set(catalog.actions.did(catalog.actions.vm.migrate, row.name)))
      }
      close={close}
    >
      {isRanked ? (
        <fieldset className="migration-targets">
          <legend>{catalog.actions.targetHost}</legend>
          {targets.map(({ id, name, reason, memory_mib, used_memory_mib }) => (
            <label key={id}>
              <input type="radio" name="target" checked={name === targetHost} onChange={() => select(name)} />
              <strong>{name === recommendedHost ? catalog.actions.recommended(name) : name}</strong>
              <span className={reason === undefined ? "aside" : "refused"}>
                {reason === undefined
                  ? `${catalog.columns.memory}: ${catalog.usedOf(...format.mibOfTotal(used_memory_mib, memory_mib))}`
                  : capitalize(catalog.reason(reason))}
              </span>
            </label>
          ))}
        </fieldset>
      ) : (
        <p>{catalog.actions.loadingText}</p>
      )}
      {error && !isExplained && <RequestError error={toFormError(error)} />}
    </Dialog>
  );
}

/** Lists the best hosts first and the excluded ones last. In a large cluster, the explanation names only some of each. */
function migrationTargets(hosts: readonly HostRow[], explanation: Explanation | undefined) {
  const ranked = explanation?.best.map(({ host }) => host) ?? [];
  const reasons = explanation?.filtered.flatMap(({ reasons }) => reasons) ?? [];
  const targets = hosts.map((host) => {
    const prefix = `${host.name}: `;
    const reason = reasons.find((it) => it.startsWith(prefix))?.slice(prefix.length);
    const rank = ranked.includes(host.id) ? ranked.indexOf(host.id) : ranked.length + Number(reason !== undefined);
    return { ...host, reason, rank };
  });
  return targets.sort((a, b) => a.rank - b.rank || compareNames(a.name, b.name));
}

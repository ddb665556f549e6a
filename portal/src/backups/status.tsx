// The backup coverage of each VM, least protected first, and what is in no backup.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, linkColumn, statusColumn } from "../admin/columns.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import type { Schema } from "../schemas.ts";
import { CreateBackupDialog } from "./create-dialog.tsx";
import { restoreActions, RestoreNotes } from "./drills.tsx";
import { SiteBackup } from "./site-backup.tsx";

type Status = Schema<"BackupStatus">;
type VmStatus = Schema<"VmBackupStatus">;
type Coverage = Schema<"BackupCoverage">;

const TONES = { overdue: "bad", unscheduled: "idle", pending: "busy", protected: "good" } as const;
const NAMES_SHOWN = 20;

const countVms = ({ vms }: Status) => vms.length;

/** Joins the first names, and counts the others. */
export function someNames(names: readonly string[], catalog: Catalog): string {
  const rest = names.length > NAMES_SHOWN ? [catalog.more(names.length - NAMES_SHOWN)] : [];
  return [...names.slice(0, NAMES_SHOWN), ...rest].join(", ");
}

export function BackupStatus({ repositories }: { repositories: string[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { value, error } = useItem<Status>("/v1/backup-status", countVms);
  const [filter, setFilter] = useState<Coverage | null>(null);
  const vmsWith = (coverage: Coverage | null) => value?.vms.filter((vm) => coverage === null || vm.coverage === coverage) ?? null;
  return (
    <>
      {value && repositories.length > 0 && <SiteBackup {...value.site} />}
      <TableSection<VmStatus>
        id="backup-coverage"
        label={texts.coverage}
        rows={{ value: vmsWith(filter), error }}
        sort="none"
        searchLabel={texts.searchStatus}
        searchText={(it) => it.error ?? ""}
        toolbar={
          <ToggleGroup aria-label={texts.coverage} isCompact className="coverage-filter">
            {[null, ...(Object.keys(TONES) as Coverage[])].map((it) => (
              <ToggleGroupItem
                key={it ?? ""}
                text={`${it ? texts.coverages[it] : catalog.tasks.filters.all} ${format.number(vmsWith(it)?.length ?? 0)}`}
                isSelected={filter === it}
                onChange={() => setFilter(it)}
              />
            ))}
          </ToggleGroup>
        }
        columns={[
          linkColumn(catalog.vm, (it) => it.name, vmPage),
          { ...statusColumn(catalog.columns.status, (it: VmStatus) => [TONES[it.coverage], texts.coverages[it.coverage]]), filter: false },
          { title: texts.schedules, value: (it) => it.schedules.join(", ") },
          { title: texts.lastBackup, value: (it) => it.last?.at, format: "time" },
          { title: texts.repository, value: (it) => it.last?.repository },
          { title: texts.consistency, value: (it) => it.last && texts.consistencies[it.last.consistency] },
        ]}
        notice={(vm) => <Notes vm={vm} />}
        actions={(vm) => [
          {
            text: texts.backUpNow,
            refused: repositories.length === 0 && texts.needsRepository,
            dialog: (props) => <CreateBackupDialog {...props} vm={vm.id} repositories={repositories} />,
          },
          ...restoreActions(vm, catalog),
        ]}
      />
      {value && value.templates.length + value.other_disks.length > 0 && (
        <Section title={texts.notBackedUp}>
          <p className="aside">{texts.notBackedUpHelp}</p>
          <Facts
            of={[
              [catalog.storage.templates, someNames(value.templates, catalog) || catalog.none],
              [texts.otherDisks, someNames(value.other_disks, catalog) || catalog.none],
            ]}
          />
        </Section>
      )}
    </>
  );
}

function Notes({ vm }: { vm: VmStatus }) {
  const texts = useCatalog().backups;
  return (
    <>
      {vm.error !== null && <ErrorNotice reason={vm.error} />}
      <RestoreNotes vm={vm} />
      {vm.excluded_disks.length > 0 && <p>{texts.excludedDisks(vm.excluded_disks.join(", "))}</p>}
    </>
  );
}

// The backup coverage of each VM, least protected first, and what is in no backup.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, statusColumn } from "../admin/columns.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { readItem } from "../api.ts";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useServerList } from "../components/table/server-list.ts";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { useSchedules } from "./backups.ts";
import { CreateBackupDialog } from "./create-dialog.tsx";
import { restoreActions, RestoreNotes } from "./drills.tsx";
import { CreateScheduleButton } from "./schedule-dialog.tsx";
import { SiteBackup } from "./site-backup.tsx";

type Status = Schema<"BackupStatus">;
type VmStatus = Schema<"VmBackupStatus">;
type Coverage = Schema<"BackupCoverage">;

const TONES = { overdue: "bad", unscheduled: "idle", pending: "busy", protected: "good" } as const;
const MAX_NAMES = 20;

const countVms = ({ coverage }: Schema<"BackupSummary">, filter: Coverage | "" = "") =>
  coverage.reduce((sum, it) => sum + (filter === "" || it.coverage === filter ? it.vms : 0), 0);

/** Joins the first names, and counts the others. */
export function truncatedNameList(names: readonly string[], catalog: Catalog): string {
  const moreLabel = names.length > MAX_NAMES ? [catalog.more(names.length - MAX_NAMES)] : [];
  return [...names.slice(0, MAX_NAMES), ...moreLabel].join(", ");
}

export function BackupStatus({ repositories }: { repositories: string[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { value, error } = useLiveResource<Schema<"BackupSummary">>("/v1/backup-summary", countVms);
  const vms = useServerList<VmStatus>("/v1/backup-coverage", "none");
  const countOf = (coverage: Coverage | "") => (value ? countVms(value, coverage) : 0);
  return (
    <>
      {error && !vms.error && <RequestError error={error} />}
      {value && repositories.length > 0 && <SiteBackup {...value.site} />}
      <TableSection<VmStatus>
        id="backup-coverage"
        label={texts.coverage}
        headerActions={<CreateScheduleButton repositories={repositories} schedules={useSchedules().value} />}
        rows={vms}
        searchLabel={texts.searchStatus}
        toolbar={
          <ToggleGroup aria-label={texts.coverage} isCompact className="coverage-filter">
            {["" as const, ...(Object.keys(TONES) as Coverage[])].map((it) => (
              <ToggleGroupItem
                key={it}
                text={`${it ? texts.coverages[it] : catalog.tasks.filters.all} ${format.number(countOf(it))}`}
                isSelected={(vms.query.filters.coverage ?? "") === it}
                onChange={() => vms.change({ filters: { coverage: it } })}
              />
            ))}
          </ToggleGroup>
        }
        columns={[
          { title: catalog.vm, key: "name", value: (it) => it.name, href: (it) => vmPage(it.name) },
          {
            ...statusColumn(catalog.columns.status, (it: VmStatus) => [TONES[it.coverage], texts.coverages[it.coverage]]),
            key: "coverage",
            filter: false,
          },
          { title: texts.schedules, key: "schedules", value: (it) => it.schedules.join(", ") },
          { title: texts.lastBackup, key: "last", value: (it) => it.last?.at, format: "time" },
          { title: texts.repository, value: (it) => it.last?.repository },
          { title: texts.consistency, value: (it) => it.last && texts.consistencies[it.last.consistency] },
        ]}
        notice={(vm) => <Notes vm={vm} />}
        actions={(vm) => [
          {
            text: texts.backUpNow,
            disabledReason: repositories.length === 0 && texts.needsRepository,
            dialog: (props) => <CreateBackupDialog {...props} vm={vm.id} repositories={repositories} />,
          },
          ...restoreActions(vm, catalog),
        ]}
      />
      {value && value.templates + value.other_disks > 0 && (
        <Section
          title={texts.notBackedUp}
          headerActions={
            <DialogButton availability="possible" text={texts.showDetails} dialog={(props) => <NotBackedUpDialog {...props} />} />
          }
        >
          <p className="aside">{texts.notBackedUpHelp}</p>
          <Facts
            entries={[
              [catalog.storage.templates, format.number(value.templates)],
              [texts.otherDisks, format.number(value.other_disks)],
            ]}
          />
        </Section>
      )}
    </>
  );
}

/** The names come with the status of every VM, so they are read only on request. */
function NotBackedUpDialog({ close }: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const rowsOf = (kind: string, names: string[]) => names.map((name, index) => ({ id: `${kind} ${index}`, kind, name }));
  return (
    <QueryDialog title={texts.notBackedUp} close={close} query={() => readItem<Status>("/v1/backup-status")}>
      {({ templates, other_disks }) => (
        <DataTable
          id="not-backed-up"
          label={texts.notBackedUp}
          rows={[...rowsOf(catalog.pools.template, templates), ...rowsOf(catalog.disk, other_disks)]}
          columns={[
            { title: catalog.columns.name, value: (it) => it.name },
            { title: catalog.networks.kind, value: (it) => it.kind, filter: true },
          ]}
        />
      )}
    </QueryDialog>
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

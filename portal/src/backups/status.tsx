// The backup coverage of each VM, least protected first, and what is in no backup.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link } from "wouter";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import { Entries } from "../components/entries.tsx";
import { Facts, Section } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { Schema } from "../schemas.ts";
import type { RowAction } from "../storage/dialogs.tsx";
import { CreateBackupDialog } from "./create-dialog.tsx";
import { restoreActions, RestoreNotes } from "./drills.tsx";
import { SiteBackup } from "./site-backup.tsx";

type Status = Schema<"BackupStatus">;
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
  const [query, setQuery] = useState("");
  const [filter, setFilter] = useState<Coverage | null>(null);
  const vmsWith = (coverage: Coverage | null) => value?.vms.filter((vm) => coverage === null || vm.coverage === coverage) ?? null;
  return (
    <>
      {value && repositories.length > 0 && <SiteBackup {...value.site} />}
      <div className="filters">
        <SearchBox label={texts.searchStatus} query={query} change={setQuery} />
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
      </div>
      <Section title={texts.coverage}>
        <Entries
          of={{ value: vmsWith(filter), error }}
          query={query}
          none={catalog.none}
          text={({ name, schedules, error }) => [name, ...schedules, error].join(" ")}
          isExpandable
        >
          {(vm) => <Row key={vm.id} vm={vm} repositories={repositories} />}
        </Entries>
      </Section>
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

function Row({ vm, repositories }: { vm: Status["vms"][number]; repositories: string[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { id, name, coverage, schedules, last, error, excluded_disks } = vm;
  const backUp: RowAction = {
    text: texts.backUpNow,
    dialog: (props) => <CreateBackupDialog {...props} vm={id} repositories={repositories} />,
  };
  const lastBackup = last && [
    texts.lastBackup(format.moment(Date.parse(last.at)), last.repository),
    ...(last.consistency === "crash" ? [catalog.vmSnapshots.crashConsistent] : []),
  ];
  return (
    <li>
      <Link href={`/vms/${encodeURIComponent(name)}`}>{name}</Link>
      <span className="backup-subject">
        <span className="state">
          <StatusIcon tone={TONES[coverage]} />
          {texts.coverages[coverage]}
        </span>
        <span className="aside">{schedules.join(", ")}</span>
      </span>
      <span className="aside">{lastBackup?.join(" · ") ?? texts.noBackup}</span>
      {repositories.length > 0 && <AdminMenu name={name} rowActions={[backUp, ...restoreActions(vm, catalog)]} />}
      {error !== null && (
        <small className="full-row">
          <strong>{catalog.severity.error}: </strong>
          <Sentence text={capitalize(catalog.reason(error))} />
        </small>
      )}
      <RestoreNotes vm={vm} />
      {excluded_disks.length > 0 && <small className="full-row">{texts.excludedDisks(excluded_disks.join(", "))}</small>}
    </li>
  );
}

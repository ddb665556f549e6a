// The details of a backup: its ledger entry, its VM and disks, and the gaps of a salvaged one.

import { ErrorNotice } from "../admin/columns.tsx";
import { ErrorText } from "../admin/error-text.tsx";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { Facts } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { type Backup, type BackupDetails, backupPath, isPresentBackup, shortId, useReadOnce } from "./backups.ts";
import { retentionText } from "./retention.tsx";

/** Explains why a backup cannot be restored completely, and shows its note. */
export function BackupNotes({ backup: { removed, missing, damaged, salvaged_from, note } }: { backup: Backup }) {
  const texts = useCatalog().backups;
  const format = useFormat();
  return (
    <>
      {removed && <p>{texts.removedBy(removed.by, format.fullDateTime(Date.parse(removed.at)))}</p>}
      {!removed && damaged && <ErrorNotice reason={missing ? texts.missingHelp : texts.damagedHelp} />}
      {salvaged_from !== null && <p>{texts.salvagedHelp(shortId(salvaged_from))}</p>}
      {note !== "" && <p>{`${texts.note}: ${note}`}</p>}
    </>
  );
}

export function DetailsDialog({ backup, title, close }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const consistencies: Partial<Record<string, string>> = texts.consistencies;
  const { provenance, original, held_by } = backup;
  const path = isPresentBackup(backup) ? backupPath(backup) : null;
  const details = useReadOnce<BackupDetails>(path);
  const gaps = useReadOnce<Schema<"BackupGap">[]>(path && backup.salvaged_from !== null ? `${path}/gaps` : null);
  const [vm, error] = [details.value, details.error ?? gaps.error];
  const claim = provenance?.standby ? texts.noClaimAsStandby : provenance?.claim;
  const disks = vm?.disks.map(({ device, name, size_bytes, path }) => (
    <p key={path}>
      {`${device}: ${name}, ${format.bytes(size_bytes)}`}
      <br />
      <span className="aside">{path}</span>
    </p>
  ));
  return (
    <ResultDialog title={title} close={close}>
      <BackupNotes backup={backup} />
      <Facts
        entries={[
          [texts.id, backup.id],
          [texts.repository, backup.repository],
          original === null ? null : [texts.copyOf, original],
          [texts.time, format.fullDateTime(Date.parse(backup.at))],
          [texts.schedule, backup.schedule ?? texts.manual],
          backup.group ? [texts.group, texts.groupOf(backup.group.id, backup.group.size)] : null,
          backup.schedule !== null && provenance?.keep ? [texts.retention, retentionText(provenance.keep, texts)] : null,
          backup.protected ? [texts.protection, texts.protectHelp] : null,
          held_by.length > 0 ? [texts.heldBy, held_by.join(", ")] : null,
          provenance && [texts.position, texts.positionOf(provenance.seq, provenance.generation)],
          provenance && [texts.history, provenance.history],
          claim ? [texts.claim, claim] : null,
          [texts.consistency, consistencies[backup.consistency] ?? backup.consistency],
          [catalog.storage.size, texts.sizes(format.bytes(backup.size_bytes), format.bytes(backup.added_bytes))],
          ...(vm && backup.kind === "vm"
            ? ([
                [catalog.cluster, vm.cluster],
                [catalog.columns.vcpus, vm.vcpus],
                [catalog.columns.memory, format.mib(vm.memory_mib)],
                [catalog.networks.title, vm.networks.join(", ") || catalog.none],
              ] as const)
            : []),
          disks ? [catalog.storage.disks, disks] : null,
        ]}
      />
      {error && <ErrorText error={error} />}
      {path && !vm && !error && <p role="status">{texts.reading}</p>}
      {gaps.value && (
        <DataTable
          id="backup-gaps"
          label={texts.gaps}
          rows={gaps.value}
          sort="none"
          keyOf={(it) => `${it.disk} ${it.offset_bytes}`}
          columns={[
            { title: texts.diskWithGap, value: (it) => it.disk },
            { title: texts.offset, value: (it) => it.offset_bytes, format: "number" },
            { title: texts.length, value: (it) => it.length_bytes, format: "number" },
          ]}
        />
      )}
    </ResultDialog>
  );
}

// A VM's snapshots, newest first, with their schedule and a preview that is in progress.

import type { Availability } from "../actions/actions.ts";
import { useFormat } from "../format.ts";
import { useLiveResource } from "../item.ts";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction, RowMenu } from "./dialogs.tsx";
import { Jobs } from "./jobs.tsx";
import {
  CloneSnapshot,
  CreateSnapshot,
  CreateTemplate,
  DeleteSnapshot,
  RestoreSnapshot,
  ScheduleSnapshots,
  type SnapshotView,
  type VmSnapshots,
} from "./snapshot-dialogs.tsx";
import { useManageAvailability } from "../projects/membership.ts";
import { DataTable } from "../components/table/data-table.tsx";

interface Props {
  vm: string;
  isRunning: boolean;
  hasStoredDisk: boolean;
  availability: Availability | undefined;
}

export function Snapshots({ vm, isRunning, hasStoredDisk, availability }: Props) {
  const catalog = useCatalog();
  const mayManage = useManageAvailability();
  const format = useFormat();
  const texts = catalog.vmSnapshots;
  const { value, error } = useLiveResource<VmSnapshots>(`/v1/vms/${vm}/snapshots`);
  const preview = value?.snapshots.find(({ kind }) => kind === "before_preview");
  const visibleSnapshots = value?.snapshots.filter((snapshot) => snapshot !== preview).reverse() ?? null;
  return (
    <>
      <Section
        title={catalog.storage.snapshots}
        headerActions={
          <span className="beside">
            <DialogButton
              availability={availability}
              text={catalog.storage.take}
              dialog={(props) => <CreateSnapshot {...props} vm={vm} isRunning={isRunning} />}
            />
            <DialogButton
              availability={availability}
              text={texts.schedule}
              dialog={(props) => value && <ScheduleSnapshots {...props} vm={vm} schedule={value.schedule} />}
            />
            <DialogButton
              availability={mayManage}
              text={catalog.storage.makeTemplate}
              dialog={(props) => <CreateTemplate {...props} from={{ vm }} />}
            />
          </span>
        }
      >
        {preview && (
          <div className="banner preview">
            <span>{texts.previewing(format.shortDateTime(Date.parse(preview.at)))}</span>
            <span className="beside">
              <DialogButton
                availability={availability}
                text={texts.commit}
                dialog={(props) => <DeleteSnapshot {...props} vm={vm} snapshot={preview} />}
              />
              <DialogButton
                availability={availability}
                text={texts.undo}
                dialog={(props) => <RestoreSnapshot {...props} vm={vm} snapshot={preview} />}
              />
            </span>
          </div>
        )}
        <DataTable
          id="snapshots"
          label={catalog.storage.snapshots}
          rows={{ value: visibleSnapshots, error }}
          sort="none"
          empty={hasStoredDisk ? catalog.none : catalog.vmPage.needsStoredDisk}
          columns={[
            { title: catalog.columns.name, value: ({ name }) => name },
            { title: catalog.created, value: ({ at }) => at, format: "time" },
            { title: catalog.metadata.description, value: ({ kind, note }) => (kind === "checkpoint" ? catalog.backups.checkpoint : note) },
            {
              title: catalog.vmPage.state,
              value: ({ memory, consistency }) =>
                [catalog.storage.disks, memory ? texts.withMemory : consistency === "crash" && texts.crashConsistent]
                  .filter(Boolean)
                  .join(", "),
            },
          ]}
          controls={(snapshot) => <SnapshotActions vm={vm} snapshot={snapshot} />}
        />
        {value?.schedule && <p className="aside">{texts.scheduled(texts.every(value.schedule.every_minutes), value.schedule.keep)}</p>}
      </Section>
      <Jobs vm={vm} />
    </>
  );
}

function SnapshotActions({ vm, snapshot }: { vm: string; snapshot: SnapshotView }) {
  const catalog = useCatalog();
  const texts = catalog.vmSnapshots;
  const mayManage = useManageAvailability();
  const { id, name } = snapshot;
  const from = { snapshot: { vm, snapshot: id } };
  const disabledReason = mayManage ? undefined : catalog.actions.forbidden.user;
  const template: RowAction = {
    text: catalog.storage.makeTemplate,
    disabledReason,
    dialog: (props) => <CreateTemplate {...props} from={from} />,
  };
  const rowActions: RowAction[] = [
    { text: texts.preview, dialog: (props) => <RestoreSnapshot {...props} vm={vm} snapshot={snapshot} isPreview /> },
    { text: catalog.actions.clone.submit, dialog: (props) => <CloneSnapshot {...props} from={from} /> },
    template,
    { text: catalog.actions.vm.delete, dialog: (props) => <DeleteSnapshot {...props} vm={vm} snapshot={snapshot} /> },
  ];
  // A custom role may permit only snapshots, so the dry run of each dialog checks the permission.
  return (
    <>
      <DialogButton
        availability="possible"
        text={catalog.storage.restore}
        dialog={(props) => <RestoreSnapshot {...props} title={`${props.title}: ${name}`} vm={vm} snapshot={snapshot} />}
      />
      <RowMenu name={name} rowActions={rowActions} />
    </>
  );
}

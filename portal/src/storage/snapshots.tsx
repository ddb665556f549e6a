// A VM's snapshots, newest first, with their schedule and a preview that is in progress.

import type { Availability } from "../actions/actions.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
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
import { useMayManage } from "../projects/membership.ts";

export function Snapshots({ vm, isRunning, may }: { vm: string; isRunning: boolean; may: Availability | undefined }) {
  const catalog = useCatalog();
  const mayManage = useMayManage();
  const format = useFormat();
  const texts = catalog.vmSnapshots;
  const { value, error } = useItem<VmSnapshots>(`/v1/vms/${vm}/snapshots`);
  const preview = value?.snapshots.find(({ kind }) => kind === "before_preview");
  const listed = value?.snapshots.filter((snapshot) => snapshot !== preview).reverse() ?? null;
  return (
    <>
      <Section
        title={catalog.storage.snapshots}
        beside={
          <span className="beside">
            <DialogButton
              may={may}
              text={catalog.storage.take}
              dialog={(props) => <CreateSnapshot {...props} vm={vm} isRunning={isRunning} />}
            />
            <DialogButton
              may={may}
              text={texts.schedule}
              dialog={(props) => value && <ScheduleSnapshots {...props} vm={vm} schedule={value.schedule} />}
            />
            <DialogButton
              may={mayManage}
              text={catalog.storage.makeTemplate}
              dialog={(props) => <CreateTemplate {...props} from={{ vm }} />}
            />
          </span>
        }
      >
        {preview && (
          <div className="banner preview">
            <span>{texts.previewing(format.moment(Date.parse(preview.at)))}</span>
            <span className="beside">
              <DialogButton may={may} text={texts.commit} dialog={(props) => <DeleteSnapshot {...props} vm={vm} snapshot={preview} />} />
              <DialogButton may={may} text={texts.undo} dialog={(props) => <RestoreSnapshot {...props} vm={vm} snapshot={preview} />} />
            </span>
          </div>
        )}
        <Entries of={{ value: listed, error }} none={catalog.none} text={(it) => it.name}>
          {(snapshot) => <Row key={snapshot.id} vm={vm} snapshot={snapshot} />}
        </Entries>
        {value?.schedule && <p className="aside">{texts.scheduled(texts.every(value.schedule.every_minutes), value.schedule.keep)}</p>}
      </Section>
      <Jobs vm={vm} />
    </>
  );
}

function Row({ vm, snapshot }: { vm: string; snapshot: SnapshotView }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmSnapshots;
  const mayManage = useMayManage();
  const { id, name, note, at, memory, consistency } = snapshot;
  const from = { snapshot: { vm, snapshot: id } };
  const template: RowAction = { text: catalog.storage.makeTemplate, dialog: (props) => <CreateTemplate {...props} from={from} /> };
  const rowActions: RowAction[] = [
    { text: texts.preview, dialog: (props) => <RestoreSnapshot {...props} vm={vm} snapshot={snapshot} isPreview /> },
    { text: catalog.storage.restore, dialog: (props) => <RestoreSnapshot {...props} vm={vm} snapshot={snapshot} /> },
    { text: catalog.actions.clone.submit, dialog: (props) => <CloneSnapshot {...props} from={from} /> },
    ...(mayManage ? [template] : []),
    { text: catalog.actions.vm.delete, dialog: (props) => <DeleteSnapshot {...props} vm={vm} snapshot={snapshot} /> },
  ];
  const state = memory ? texts.withMemory : consistency === "crash" && texts.crashConsistent;
  return (
    <li>
      <strong>{name}</strong>
      <span>{format.moment(Date.parse(at))}</span>
      <span className="aside">
        {[snapshot.kind === "checkpoint" ? catalog.backups.checkpoint : note, state].filter(Boolean).join(" · ")}
      </span>
      <RowMenu name={name} rowActions={rowActions} />
    </li>
  );
}

// A VM's snapshots, newest first, and template creation.

import type { Availability } from "../actions/actions.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { NameDialog, DialogButton, RowMenu, RequestDialog } from "./dialogs.tsx";
import { Jobs } from "./jobs.tsx";

interface SnapshotView {
  id: number | string;
  name: string;
  note: string;
  at: string;
}

export function Snapshots({ vm, may }: { vm: string; may: Availability | undefined }) {
  const catalog = useCatalog();
  const format = useFormat();
  const path = `/v1/vms/${vm}/snapshots`;
  const { value, error } = useItem<{ snapshots: SnapshotView[] }>(path);
  return (
    <>
      <Section
        title={catalog.storage.snapshots}
        beside={
          <span className="beside">
            <DialogButton may={may} text={catalog.storage.take} dialog={(dialogProps) => <NameDialog {...dialogProps} path={path} />} />
            <DialogButton
              text={catalog.storage.makeTemplate}
              dialog={(dialogProps) => <NameDialog {...dialogProps} path="/v1/templates" from={{ vm }} />}
            />
          </span>
        }
      >
        <Entries of={{ value: value && [...value.snapshots].reverse(), error }} none={catalog.none} text={(it) => it.name}>
          {({ id, name, note, at }) => (
            <li key={id}>
              <strong>{name}</strong>
              <span>{format.moment(Date.parse(at))}</span>
              <span className="aside">{note}</span>
              <RowMenu
                name={name}
                rowActions={[
                  {
                    text: catalog.storage.restore,
                    dialog: (dialogProps) => (
                      <RequestDialog
                        {...dialogProps}
                        loses={catalog.storage.restoreMeans}
                        writeRequest={{ method: "POST", path: `${path}/${id}/restore` }}
                      />
                    ),
                  },
                  {
                    text: catalog.actions.vm.delete,
                    dialog: (dialogProps) => (
                      <RequestDialog
                        {...dialogProps}
                        loses={catalog.storage.lost}
                        writeRequest={{ method: "DELETE", path: `${path}/${id}` }}
                      />
                    ),
                  },
                ]}
              />
            </li>
          )}
        </Entries>
      </Section>
      <Jobs vm={vm} />
    </>
  );
}

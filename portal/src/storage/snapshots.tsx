// A VM's snapshots, newest first, and template creation.

import type { Possibility } from "../doing/actions.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Section } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";
import { NameDialog, Opener, RowMenu, RequestDialog } from "./dialogs.tsx";
import { Jobs } from "./jobs.tsx";

interface SnapshotView {
  id: number | string;
  name: string;
  note: string;
  at: string;
}

export function Snapshots({ vm, may }: { vm: string; may: Possibility | undefined }) {
  const words = useWords();
  const format = useFormat();
  const path = `/v1/vms/${vm}/snapshots`;
  const { value, error } = useItem<{ snapshots: SnapshotView[] }>(path);
  return (
    <>
      <Section
        title={words.storage.snapshots}
        beside={
          <span className="beside">
            <Opener may={may} text={words.storage.take} dialog={(dialogProps) => <NameDialog {...dialogProps} path={path} />} />
            <Opener
              text={words.storage.makeTemplate}
              dialog={(dialogProps) => <NameDialog {...dialogProps} path="/v1/templates" from={{ vm }} />}
            />
          </span>
        }
      >
        <Entries of={{ value: value && [...value.snapshots].reverse(), error }} none={words.none} text={(it) => it.name}>
          {({ id, name, note, at }) => (
            <li key={id}>
              <strong>{name}</strong>
              <span>{format.moment(Date.parse(at))}</span>
              <span className="aside">{note}</span>
              <RowMenu
                name={name}
                rowActions={[
                  {
                    text: words.storage.restore,
                    dialog: (dialogProps) => (
                      <RequestDialog
                        {...dialogProps}
                        loses={words.storage.restoreMeans}
                        writeRequest={{ method: "POST", path: `${path}/${id}/restore` }}
                      />
                    ),
                  },
                  {
                    text: words.doing.vm.delete,
                    dialog: (dialogProps) => (
                      <RequestDialog
                        {...dialogProps}
                        loses={words.storage.lost}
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

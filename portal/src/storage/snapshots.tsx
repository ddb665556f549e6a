// The snapshots of a VM, newest first, and a template of it.

import type { Possibility } from "../doing/actions.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Section } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";
import { NameDialog, Opener, RowMenu, WishDialog } from "./asking.tsx";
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
            <Opener may={may} text={words.storage.take} dialog={(asked) => <NameDialog {...asked} path={path} />} />
            <Opener text={words.storage.makeTemplate} dialog={(asked) => <NameDialog {...asked} path="/v1/templates" from={{ vm }} />} />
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
                deeds={[
                  {
                    text: words.storage.restore,
                    dialog: (asked) => (
                      <WishDialog {...asked} loses={words.storage.restoreMeans} wish={{ method: "POST", path: `${path}/${id}/restore` }} />
                    ),
                  },
                  {
                    text: words.doing.vm.delete,
                    dialog: (asked) => (
                      <WishDialog {...asked} loses={words.storage.lost} wish={{ method: "DELETE", path: `${path}/${id}` }} />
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

// The VM portal for users without a site role: one card per VM, or the table if there are many.

import { Link } from "wouter";
import { RefusedHere } from "../doing/refused-here.tsx";
import { VmButtons } from "../doing/vm-actions.tsx";
import { useFormat } from "../format.ts";
import { Empty } from "../parts/empty.tsx";
import { HostMessage } from "../parts/message.tsx";
import { Page } from "../parts/page.tsx";
import { VmState } from "../parts/status.tsx";
import type { VmRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { CreateButton, VmsPage } from "./vms.tsx";

const CARDS_MAX = 12;

export function MinePage() {
  const texts = useWords().people;
  const session = useSession();
  const vms = useSignal(site, (it) => it.vms);
  if (vms.size > CARDS_MAX) return <VmsPage />;
  return (
    <Page title={texts.myVms} actions={session.can_create_vms && <CreateButton />}>
      {vms.size === 0 && <Empty title={texts.noneOfYours} text={texts.noVmsHint(session.name)} />}
      <div className="cards">
        {[...vms.values()]
          .sort((a, b) => byName(a.name, b.name))
          .map((row) => (
            <Card key={row.id} row={row} />
          ))}
      </div>
    </Page>
  );
}

function Card({ row }: { row: VmRow }) {
  const words = useWords();
  const format = useFormat();
  const size = [`${row.vcpus} ${words.units.vcpus(row.vcpus)}`, format.mib(row.memory_mib)];
  return (
    <section className="panel" aria-label={row.name}>
      <header>
        <h2>
          <Link href={`/vms/${encodeURIComponent(row.name)}`}>{row.name}</Link>
        </h2>
        <VmState status={row.status} />
      </header>
      <p className="aside">{[...size, row.guest_os, row.addresses[0]].filter(Boolean).join(" · ")}</p>
      {row.notice && (
        <p>
          <HostMessage message={row.notice} />
        </p>
      )}
      <RefusedHere about={`vm/${row.id}`} />
      <div className="actions">
        <VmButtons row={row} />
      </div>
    </section>
  );
}

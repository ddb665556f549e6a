// The VM page: status summary, placement reasons, configuration and history.

import { useState } from "react";
import { Link } from "wouter";
import { shellWord } from "../clean.ts";
import { isStored } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import type { Possibilities, Possibility } from "../doing/actions.ts";
import { ChangeDialog } from "../doing/change.tsx";
import { DoButton } from "../doing/do-button.tsx";
import { RefusedHere } from "../doing/refused-here.tsx";
import { VmButtons } from "../doing/vm-actions.tsx";
import { moment } from "../moment.ts";
import { BootDoubts } from "../parts/boot-doubts.tsx";
import { Charts } from "../parts/charts.tsx";
import { Commands } from "../parts/commands.tsx";
import { History } from "../parts/log.tsx";
import { HostMessage } from "../parts/message.tsx";
import { Page, Section } from "../parts/page.tsx";
import { Refused } from "../parts/refused.tsx";
import { Roles } from "../parts/roles.tsx";
import { Shape, toneOf } from "../parts/status.tsx";
import { Devices } from "../parts/vm-devices.tsx";
import { Guest, Machine } from "../parts/vm-details.tsx";
import { Why } from "../parts/why.tsx";
import type { VmRow } from "../rows.ts";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { Snapshots } from "../storage/snapshots.tsx";
import { site } from "../stream.ts";
import type { VmView, WhyView } from "../views.ts";
import { useWords, type Words } from "../words/index.ts";

export function VmPage({ vm }: { vm: string }) {
  const words = useWords();
  const vms = useSignal(site, (it) => it.vms);
  const named = () => [...vms.values()].find(({ name, id }) => name === vm || id === vm);
  // Track the VM by ID so that the page survives a rename.
  const [id] = useState(() => named()?.id);
  const row = id === undefined ? named() : vms.get(id);
  if (row) return <Known row={row} />;
  return (
    <Page title={vm} lead={id === undefined ? words.noSuchVm : words.deleted}>
      <Link href="/vms">{words.vms}</Link>
    </Page>
  );
}

function Known({ row }: { row: VmRow }) {
  const words = useWords();
  const { value: view, error } = useItem<VmView>(`/v1/vms/${row.id}`);
  const { value: why } = useItem<WhyView>(`/v1/vms/${row.id}/why`);
  const { value: may } = useItem<Possibilities<"change" | "plug">>(moment === null ? `/v1/vms/${row.id}/actions` : null);
  const seesSite = useSeesSite();
  return (
    <Page title={row.name} lead={<Lead row={row} />} actions={moment === null && <Actions row={row} view={view} may={may?.change} />}>
      <RefusedHere about={`vm/${row.id}`} />
      {row.notice && (
        <p className="banner">
          <Shape tone={toneOf(row.status)} />
          <span>
            <HostMessage message={row.notice} />
          </span>
        </p>
      )}
      {view && moment === null && <BootDoubts row={row} view={view} />}
      {error && <Refused error={error} />}
      <div className="columns">
        <div>
          <Machine row={row} view={view} />
          {view && <Devices view={view} may={may?.plug} />}
          {view?.spec.disks.some(({ path }) => isStored(path)) && <Snapshots vm={row.id} may={may?.change} />}
          {seesSite && <Roles vm={row} />}
          {seesSite && <History entity={`vm/${row.id}`} />}
        </div>
        <div>
          {moment === null && <Charts of={`/v1/vms/${row.id}`} />}
          {why?.waiting && (
            <Section title={words.whyWaits}>
              <Why explanation={why.waiting} isWaiting />
            </Section>
          )}
          {seesSite && !why?.waiting && why?.placement && row.host !== null && (
            <Section title={words.whyHere}>
              {why.placement.chosen !== row.host && <p>{words.notThere}</p>}
              <Why explanation={why.placement} isWaiting={false} />
            </Section>
          )}
          {view?.guest && <Guest guest={view.guest} />}
        </div>
      </div>
    </Page>
  );
}

function Actions({ row, view, may }: { row: VmRow; view: VmView | null; may: Possibility | undefined }) {
  const words = useWords();
  const [isChanging, setChanging] = useState(false);
  return (
    <>
      <VmButtons row={row}>
        <DoButton may={may} variant="secondary" isDisabled={!view} onClick={() => setChanging(true)}>
          {words.doing.change}
        </DoButton>
        <Commands of={commandsOf(row.name, words)} />
      </VmButtons>
      {isChanging && view && <ChangeDialog view={view} close={() => setChanging(false)} />}
    </>
  );
}

/** The status summary, such as *Up on n2 since 10:04*. */
function Lead({ row }: { row: VmRow }) {
  const words = useWords();
  const format = useFormat();
  const hosts = useSignal(site, (it) => it.hosts);
  const link = (id: number | null | undefined) => {
    const host = id == null ? undefined : hosts.get(id);
    return host && <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>;
  };
  return (
    <span className="state">
      <Shape tone={toneOf(row.status)} />
      <span>
        {words.vmNow(words.vmStatus[row.status], link(row.host), row.since_ms === undefined ? null : format.moment(row.since_ms))}
        {row.progress && <> {words.moving(link(row.progress.to), row.progress.percent)}</>}
      </span>
    </span>
  );
}

function commandsOf(name: string, words: Words) {
  const vm = shellWord(name);
  return [
    [words.does.start, `quorate vm start ${vm} --wait`],
    [words.does.stop, `quorate vm stop ${vm} --wait`],
    [words.does.console, `quorate vm console ${vm}`],
    [words.does.screen, `quorate vm vnc ${vm}`],
    [words.does.move, `quorate vm migrate ${vm} --wait`],
    [words.does.change, `quorate vm set ${vm} --memory 2GiB`],
    [words.does.delete, `quorate vm delete ${vm}`],
  ] as const;
}

// The VM portal for users without a site role: one card per VM, or the table if there are many or the URL has a
// search. The quotas of the user's clusters follow.

import { useState } from "react";
import { Link, useSearchParams } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import type { Availabilities, Availability } from "../actions/actions.ts";
import { ActionError } from "../actions/action-error.tsx";
import { VmButtons } from "../actions/vm-actions.tsx";
import { MyQuotas } from "../clusters/quotas.tsx";
import { useFormat } from "../format.ts";
import { Empty } from "../components/empty.tsx";
import { HostMessage } from "../components/message.tsx";
import { Page } from "../components/page.tsx";
import { VmState } from "../components/status.tsx";
import { MyPools } from "../pools/cards.tsx";
import { useItem } from "../item.ts";
import type { VmRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { diskLabel, type VmDetails } from "../vms/details.ts";
import { ChangeCdDialog } from "../vms/disk-device.tsx";
import { useCatalog } from "../i18n/index.ts";
import { CreateButton, TasksLink, VmsPage } from "./vms.tsx";
import { NoVms } from "../components/no-vms.tsx";
import { ImportVmButton } from "../transfer/import-dialog.tsx";
import { useMayManage } from "../projects/membership.ts";
import { selectedProject } from "../projects/selection.ts";
import { BlockedStart } from "../actions/blocked-start.tsx";

const CARDS_MAX = 12;

export function MyVmsPage() {
  const texts = useCatalog().users;
  const session = useSession();
  const mayManage = useMayManage();
  const vms = useSignal(site, (it) => it.vms);
  const [address] = useSearchParams();
  if (vms.size > CARDS_MAX || address.has("q") || selectedProject() !== null)
    return (
      <VmsPage>
        <MyPools />
        <MyQuotas />
      </VmsPage>
    );
  return (
    <Page
      title={texts.myVms}
      actions={
        <>
          <TasksLink />
          {session.can_create_vms && <CreateButton />}
          {mayManage && <ImportVmButton />}
        </>
      }
    >
      {vms.size === 0 && (mayManage ? <NoVms /> : <Empty title={texts.noneOfYours} text={texts.noVmsHint(session.name)} />)}
      <div className="cards">
        {[...vms.values()]
          .sort((a, b) => byName(a.name, b.name))
          .map((row) => (
            <Card key={row.id} row={row} />
          ))}
      </div>
      <MyPools />
      <MyQuotas />
    </Page>
  );
}

function Card({ row }: { row: VmRow }) {
  const catalog = useCatalog();
  const format = useFormat();
  const may = useItem<Availabilities<"start" | "resume" | "plug">>(`/v1/vms/${row.id}/actions`).value;
  const size = [`${row.vcpus} ${catalog.units.vcpus(row.vcpus)}`, format.mib(row.memory_mib)];
  return (
    <section className="panel" aria-label={row.name}>
      <header>
        <h2>
          <Link href={`/vms/${encodeURIComponent(row.name)}`}>{row.name}</Link>
        </h2>
        <VmState status={row.status} />
      </header>
      <p className="aside">{[...size, row.guest_os, row.addresses[0]].filter(Boolean).join(" · ")}</p>
      <Disks vm={row.id} may={may?.plug} />
      <BlockedStart row={row} may={may} />
      {row.notice && (
        <p>
          <HostMessage message={row.notice} />
        </p>
      )}
      <ActionError about={`vm/${row.id}`} />
      <div className="actions">
        <VmButtons row={row} />
      </div>
    </section>
  );
}

function Disks({ vm, may }: { vm: string; may: Availability | undefined }) {
  const catalog = useCatalog();
  const format = useFormat();
  const view = useItem<VmDetails>(`/v1/vms/${vm}`).value;
  const [changedDrive, setChangedDrive] = useState<number | null>(null);
  if (!view) return null;
  const { disks, cdroms = [] } = view.spec;
  return (
    <ul className="card-disks">
      {disks.map(({ id, path }) => (
        <li key={id}>
          {catalog.disk}: {diskLabel(view, path, format)}
        </li>
      ))}
      {cdroms.map((path, drive) => (
        <li key={drive}>
          {catalog.cdrom}: {path ? diskLabel(view, path, format) : catalog.noMedium}{" "}
          <ActionButton may={may} variant="link" isInline onClick={() => setChangedDrive(drive)}>
            {catalog.actions.devices.changeMedium}
          </ActionButton>
          {changedDrive === drive && <ChangeCdDialog vm={view} drive={drive} close={() => setChangedDrive(null)} />}
        </li>
      ))}
    </ul>
  );
}

// The VM portal for users without a site role. A few VMs are listed with their disks and buttons, which need requests
// for each VM; more VMs, or a search, get the usual VM list. The pools and quotas of the user follow.

import { useState } from "react";
import { useSearchParams } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import type { Availabilities } from "../actions/actions.ts";
import { ActionError } from "../actions/action-error.tsx";
import { VmButtons } from "../actions/vm-actions.tsx";
import { MyQuotas } from "../clusters/quotas.tsx";
import { useFormat } from "../format.ts";
import { Empty } from "../components/empty.tsx";
import { ServerMessage } from "../components/message.tsx";
import { Page } from "../components/page.tsx";
import { VmState } from "../components/status.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { MyPools } from "../pools/table.tsx";
import { useLiveResource } from "../item.ts";
import type { VmRow } from "../rows.ts";
import { vmPage } from "../page-paths.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { diskLabel, type VmDetails } from "../vms/details.ts";
import { ChangeCdDialog } from "../vms/disk-device.tsx";
import { useCatalog } from "../i18n/index.ts";
import { CreateVmButton, TasksLink, VmsPage } from "./vms.tsx";
import { NoVms } from "../components/no-vms.tsx";
import { ImportVmButton } from "../transfer/import-dialog.tsx";
import { useManageAvailability } from "../projects/membership.ts";
import { selectedProject } from "../projects/selection.ts";
import { BlockedStart } from "../actions/blocked-start.tsx";

const MAX_DETAILED_VMS = 12;

export function MyVmsPage() {
  const catalog = useCatalog();
  const { users: texts, columns: titles } = catalog;
  const session = useSession();
  const mayManage = useManageAvailability();
  const vms = useSignal(site, (it) => it.vms);
  const [searchParams] = useSearchParams();
  if (vms.size > MAX_DETAILED_VMS || searchParams.has("q") || selectedProject() !== null)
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
          {mayManage && <ImportVmButton />}
          {session.can_create_vms && <CreateVmButton />}
        </>
      }
    >
      <DataTable
        id="my-vms"
        label={texts.myVms}
        rows={[...vms.values()]}
        empty={mayManage ? <NoVms /> : <Empty title={texts.noneOfYours} text={texts.noVmsHint(session.name)} />}
        columns={[
          { title: titles.name, value: (vm) => vm.name, href: (vm) => vmPage(vm.name) },
          { title: titles.status, value: (vm) => catalog.vmStatus[vm.status], cell: (vm) => <VmState status={vm.status} /> },
          { title: titles.address, value: (vm) => vm.addresses[0] },
          { title: titles.vcpus, value: (vm) => vm.vcpus, format: "number" },
          { title: titles.memory, value: (vm) => vm.memory_mib, format: "mib" },
          { title: catalog.storage.disks, cell: (vm) => <Disks vm={vm.id} /> },
        ]}
        controls={(vm) => <VmButtons row={vm} />}
        notice={(vm) => <Notices row={vm} />}
      />
      <MyPools />
      <MyQuotas />
    </Page>
  );
}

function Notices({ row }: { row: VmRow }) {
  const availabilities = useLiveResource<Availabilities<"start" | "resume">>(`/v1/vms/${row.id}/actions`).value;
  return (
    <>
      <BlockedStart row={row} availabilities={availabilities} />
      {row.notice && <ServerMessage message={row.notice} />}
      <ActionError objectKey={`vm/${row.id}`} />
    </>
  );
}

function Disks({ vm }: { vm: string }) {
  const catalog = useCatalog();
  const format = useFormat();
  const view = useLiveResource<VmDetails>(`/v1/vms/${vm}`).value;
  const availability = useLiveResource<Availabilities<"plug">>(view?.spec.cdroms ? `/v1/vms/${vm}/actions` : null).value?.plug;
  const [changedDrive, setChangedDrive] = useState<number | null>(null);
  if (!view) return null;
  const { disks, cdroms = [] } = view.spec;
  if (disks.length + cdroms.length === 0) return null;
  return (
    <ul>
      {disks.map(({ id, path }) => (
        <li key={id}>
          {catalog.disk}: {diskLabel(view, path, format)}
        </li>
      ))}
      {cdroms.map((path, drive) => (
        <li key={drive}>
          {catalog.cdrom}: {path ? diskLabel(view, path, format) : catalog.noMedium}{" "}
          <ActionButton availability={availability} variant="link" isInline onClick={() => setChangedDrive(drive)}>
            {catalog.actions.devices.changeMedium}
          </ActionButton>
          {changedDrive === drive && <ChangeCdDialog vm={view} drive={drive} close={() => setChangedDrive(null)} />}
        </li>
      ))}
    </ul>
  );
}

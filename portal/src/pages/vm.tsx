// The VM page: its status, actions and warnings above the tabs.

import { useState } from "react";
import { Link } from "wouter";
import { DIRECT_BOOT_MACHINE } from "../machine-type.ts";
import { shellQuote } from "../sanitize.ts";
import { isStoredDiskPath } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useLiveResource } from "../item.ts";
import type { Availabilities, Availability } from "../actions/actions.ts";
import { EditVmDialog } from "../actions/edit-vm.tsx";
import { ActionButton } from "../actions/action-button.tsx";
import { ActionError } from "../actions/action-error.tsx";
import { runVmAction, VmButtons } from "../actions/vm-actions.tsx";
import { VmBackups } from "../backups/vm-backups.tsx";
import { pointInTime } from "../point-in-time.ts";
import { BootWarnings } from "../components/boot-warnings.tsx";
import { Charts } from "../components/charts.tsx";
import { Commands } from "../components/commands.tsx";
import { EventHistory } from "../components/log.tsx";
import { ServerMessage } from "../components/message.tsx";
import { Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { Roles } from "../components/roles.tsx";
import { Simulation } from "../components/simulation.tsx";
import { StatusIcon, toneOf } from "../components/status.tsx";
import { GuestSection, VmDetailsSection } from "../components/vm-details.tsx";
import { Metadata } from "../components/vm-metadata.tsx";
import { Placement } from "../components/placement.tsx";
import { VmInboundAccess } from "../networks/vm-inbound.tsx";
import type { VmRow } from "../rows.ts";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { Snapshots } from "../storage/snapshots.tsx";
import { site } from "../stream.ts";
import type { WhyView } from "../views.ts";
import type { VmDetails } from "../vms/details.ts";
import { GuestMenu } from "../vms/guest.tsx";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { useCanViewInventory } from "../projects/membership.ts";
import { BlockedStart } from "../actions/blocked-start.tsx";
import { TabbedContent } from "../components/tabbed-content.tsx";
import { vmPage } from "../page-paths.ts";
import { Jobs } from "../storage/jobs.tsx";
import { VmDisks } from "../vms/disk-table.tsx";
import { VmHostDevices } from "../host-devices/vm-devices.tsx";
import { VmNics } from "../vms/nic-table.tsx";

export function VmPage({ vm, tab }: { vm: string; tab: string | undefined }) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const findVm = () => [...vms.values()].find(({ name, id }) => name === vm || id === vm);
  // Track the VM by ID so that the page survives a rename.
  const [id] = useState(() => findVm()?.id);
  const row = id === undefined ? findVm() : vms.get(id);
  if (row) return <VmContent row={row} tab={tab} />;
  return (
    <Page title={vm} subtitle={id === undefined ? catalog.noSuchVm : catalog.deleted}>
      <Link href="/vms">{catalog.vms}</Link>
    </Page>
  );
}

function VmContent({ row, tab }: { row: VmRow; tab: string | undefined }) {
  const catalog = useCatalog();
  const { value: view, error } = useLiveResource<VmDetails>(`/v1/vms/${row.id}`);
  const { value: availabilities } = useLiveResource<Availabilities<"change" | "plug" | "reboot" | "start" | "resume">>(
    pointInTime === null ? `/v1/vms/${row.id}/actions` : null,
  );
  const canViewSite = useCanViewSite();
  const canViewInventory = useCanViewInventory();
  const hasStoredDisk = view?.spec.disks.some(({ path }) => isStoredDiskPath(path));
  return (
    <Page
      title={row.name}
      subtitle={<StatusLine row={row} view={view} />}
      actions={pointInTime === null && <Actions row={row} availability={availabilities?.change} />}
    >
      <ActionError objectKey={`vm/${row.id}`} />
      <BlockedStart row={row} availabilities={availabilities} />
      {row.notice && (
        <p className="banner">
          <StatusIcon tone={toneOf(row.status)} />
          <span>
            <ServerMessage message={row.notice} />
          </span>
        </p>
      )}
      {view && !view.import_hold && pointInTime === null && <BootWarnings row={row} view={view} availability={availabilities?.plug} />}
      {error && <RequestError error={error} />}
      {view?.spec_pending && <PendingChanges row={row} availability={availabilities?.reboot} />}
      <TabbedContent
        label={row.name}
        base={vmPage(row.name)}
        current={tab}
        tabs={[
          { text: catalog.vmPage.summary, content: <Summary row={row} view={view} /> },
          {
            id: "hardware",
            text: catalog.vmPage.hardware,
            content: view && <Hardware row={row} view={view} availability={availabilities?.plug} />,
          },
          {
            id: "snapshots",
            text: catalog.storage.snapshots,
            content: view && (
              <Snapshots
                vm={row.id}
                isRunning={row.host !== null}
                hasStoredDisk={hasStoredDisk === true}
                availability={availabilities?.change}
              />
            ),
          },
          canViewInventory && pointInTime === null && { id: "backups", text: catalog.backups.title, content: <VmBackups vm={row} /> },
          canViewInventory && { id: "events", text: catalog.events, content: <EventHistory entity={`vm/${row.id}`} /> },
          canViewSite && { id: "permissions", text: catalog.users.roles, content: <Roles vm={row} /> },
        ]}
      />
    </Page>
  );
}

function PendingChanges({ row, availability }: { row: VmRow; availability: Availability | undefined }) {
  const catalog = useCatalog();
  return (
    <p className="banner">
      <span>{catalog.pending}</span>
      {availability !== undefined && availability !== "pointless" && (
        <ActionButton
          availability={availability}
          variant="secondary"
          className="banner-fix"
          onClick={() => runVmAction("reboot", row, catalog)}
        >
          {catalog.actions.rebootNow}
        </ActionButton>
      )}
    </p>
  );
}

function Summary({ row, view }: { row: VmRow; view: VmDetails | null }) {
  const catalog = useCatalog();
  const { value: scheduling } = useLiveResource<WhyView>(`/v1/vms/${row.id}/why`);
  const canViewSite = useCanViewSite();
  const isUp = row.status === "Up";
  return (
    <div className="columns">
      <div>
        {view?.stored_disks && <Jobs vm={row.id} />}
        <VmDetailsSection row={row} view={view} />
        {view && <Metadata view={view} />}
        {view && <GuestSection guest={view.guest} isUp={isUp} menu={<GuestMenu vm={view} row={row} />} />}
      </div>
      <div>
        {" "}
        {pointInTime === null && <Charts resourcePath={`/v1/vms/${row.id}`} />}
        {scheduling?.waiting && (
          <Section title={catalog.whyWaits}>
            <Placement explanation={scheduling.waiting} isWaiting />
          </Section>
        )}
        {canViewSite && pointInTime === null && row.status === "Down" && !scheduling?.waiting && (
          <Section title={catalog.whyHere}>
            <Simulation vm={row.id} />
          </Section>
        )}
        {canViewSite && !scheduling?.waiting && scheduling?.placement && row.host !== null && (
          <Section title={catalog.whyHere}>
            {scheduling.placement.chosen !== row.host && <p>{catalog.notThere}</p>}
            <Placement explanation={scheduling.placement} isWaiting={false} />
          </Section>
        )}
      </div>
    </div>
  );
}

function Hardware({ row, view, availability }: { row: VmRow; view: VmDetails; availability: Availability | undefined }) {
  const canViewInventory = useCanViewInventory();
  return (
    <>
      <VmDetailsSection row={row} view={view} isHardwareOnly />
      <VmDisks view={view} availability={availability} />
      {view.stored_disks && <Jobs vm={row.id} />}
      <VmNics view={view} availability={availability} />
      {view.spec.machine !== DIRECT_BOOT_MACHINE && <VmHostDevices view={view} availability={availability} />}
      {canViewInventory && <VmInboundAccess view={view} />}
    </>
  );
}

function Actions({ row, availability }: { row: VmRow; availability: Availability | undefined }) {
  const catalog = useCatalog();
  const [isChanging, setChanging] = useState(false);
  return (
    <>
      <VmButtons row={row}>
        <ActionButton availability={availability} variant="secondary" onClick={() => setChanging(true)}>
          {catalog.actions.change}
        </ActionButton>
        <Commands commands={commandsOf(row.name, catalog)} />
      </VmButtons>
      {isChanging && <EditVmDialog vm={row} close={() => setChanging(false)} />}
    </>
  );
}

/** The status summary, such as *Up on n2 since 10:04*. */
function StatusLine({ row, view }: { row: VmRow; view: VmDetails | null }) {
  const catalog = useCatalog();
  const format = useFormat();
  const hosts = useSignal(site, (it) => it.hosts);
  const exitReason = row.status === "Down" ? view?.last_exit?.reason : undefined;
  const failure = exitReason && exitReason !== "powered_off" && exitReason !== "guest_powered_off" && catalog.exits[exitReason];
  const status = view?.rebooting && row.status === "PoweringDown" ? catalog.rebooting : catalog.vmStatus[row.status];
  const hostLink = (id: number | null | undefined) => {
    const host = id == null ? undefined : hosts.get(id);
    return host && <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>;
  };
  return (
    <span className="state">
      <StatusIcon tone={toneOf(row.status)} />
      <span>
        {row.progress && row.status.startsWith("Migrating")
          ? catalog.moving(row.host !== row.progress.to && hostLink(row.host), hostLink(row.progress.to), row.progress.percent)
          : catalog.vmNow(status, hostLink(row.host), row.since_ms === undefined ? null : format.shortDateTime(row.since_ms))}
        {failure && ` (${failure})`}
      </span>
    </span>
  );
}

function commandsOf(name: string, catalog: Catalog) {
  const vm = shellQuote(name);
  return [
    [catalog.does.start, `quorate vm start ${vm}`],
    [catalog.does.stop, `quorate vm stop ${vm}`],
    [catalog.actions.vm.reboot, `quorate vm reboot ${vm}`],
    [catalog.does.console, `quorate vm console ${vm}`],
    [catalog.does.screen, `quorate vm vnc ${vm}`],
    [catalog.does.move, `quorate vm migrate ${vm}`],
    [catalog.does.change, `quorate vm set ${vm} --memory 2GiB`],
    [catalog.metadata.title, `quorate vm set ${vm} --description TEXT --add-tag prod --delete-protection true`],
    [catalog.does.delete, `quorate vm delete ${vm}`],
  ] as const;
}

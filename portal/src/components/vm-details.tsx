// A VM's configuration and the information that its guest reports.

import type { ComponentProps, ReactNode } from "react";
import { useFormat } from "../format.ts";
import type { VmRow } from "../rows.ts";
import type { VmView } from "../views.ts";
import { diskLabel, incompleteResize, type VmDetails } from "../vms/details.ts";
import { useCatalog } from "../i18n/index.ts";
import { capitalize } from "./command.tsx";
import { Facts, Section } from "./page.tsx";
import { useProjectOfVm } from "../projects/membership.ts";

type FactList = ComponentProps<typeof Facts>["entries"];

const MIB = 1024 * 1024;
/** The default VM priority. */
const DEFAULT_PRIORITY = 50;
const SMBIOS_FIELDS = ["uuid", "manufacturer", "product", "version", "serial", "sku", "family"] as const;

export function VmDetailsSection({ row, view, isHardwareOnly = false }: { row: VmRow; view: VmDetails | null; isHardwareOnly?: boolean }) {
  const catalog = useCatalog();
  const format = useFormat();
  const project = useProjectOfVm(row.id);
  const spec = view?.spec;
  const fieldNames: Partial<Record<string, string>> = catalog.vmForm.specFields;
  const pending = view?.pending_changes?.map((field) => fieldNames[field] ?? field);
  /** Shows the current value and the value that applies at the next start. */
  const withNextValue = (currentText: string, nextText: string | undefined) =>
    !view?.spec_pending || nextText === undefined || nextText === currentText ? (
      currentText
    ) : (
      <>
        {currentText} <small>({catalog.atNextStart(nextText)})</small>
      </>
    );
  /** Marks a configured value if one of its fields differs in the running guest, whose own value the API does not report. */
  const withPendingMark = (value: string, ...fields: string[]) =>
    fields.some((field) => view?.pending_changes?.includes(field)) ? (
      <>
        {value} <small>({catalog.fromNextStart})</small>
      </>
    ) : (
      value
    );
  const pendingReasons = view?.pending_reasons;
  const resize = view && incompleteResize(view);
  const hardwareFacts: FactList = [
    pending ? [catalog.vmForm.pendingChanges, <strong key="pending">{pending.join(", ")}</strong>] : null,
    [catalog.columns.vcpus, withNextValue(format.number(row.vcpus), spec && format.number(spec.vcpus))],
    [catalog.columns.memory, withNextValue(format.mib(row.memory_mib), spec && format.mib(spec.memory_mib))],
    pendingReasons?.vcpus ? [catalog.vmForm.vcpuChangePending, capitalize(catalog.reason(pendingReasons.vcpus))] : null,
    pendingReasons?.memory_mib ? [catalog.vmForm.memoryChangePending, capitalize(catalog.reason(pendingReasons.memory_mib))] : null,
    pendingReasons?.usb_devices ? [catalog.vmForm.usbChangePending, capitalize(catalog.reason(pendingReasons.usb_devices))] : null,
    resize
      ? [
          catalog.vmForm.hotPlug,
          <strong key="resize">{resize.why === null ? catalog.vmForm.resizing : catalog.vmForm.resizeFailed(resize.why)}</strong>,
        ]
      : null,
    spec?.max_vcpus ? [catalog.vmForm.specFields.max_vcpus, withPendingMark(format.number(spec.max_vcpus), "max_vcpus")] : null,
    spec?.max_memory_mib
      ? [catalog.vmForm.specFields.max_memory_mib, withPendingMark(format.mib(spec.max_memory_mib), "max_memory_mib")]
      : null,
    spec?.guaranteed_memory_mib === undefined
      ? null
      : [catalog.vmForm.guaranteedMemory, withPendingMark(format.mib(spec.guaranteed_memory_mib), "guaranteed_memory_mib")],
    spec
      ? [
          catalog.boots,
          withPendingMark(
            [catalog.firmware(spec.machine), spec.secure_boot && catalog.vmForm.secureBoot, spec.tpm && catalog.vmForm.tpm]
              .filter(Boolean)
              .join(", "),
            "machine",
            "secure_boot",
            "tpm",
          ),
        ]
      : null,
    spec ? [catalog.machineType, withPendingMark(spec.machine, "machine")] : null,
    spec?.clipboard ? [catalog.vmForm.clipboard, withPendingMark(catalog.yes, "clipboard")] : null,
    spec?.boot_order ? [catalog.bootOrder, withPendingMark(spec.boot_order.join(", "), "boot_order")] : null,
    spec ? [catalog.cpuModel, withPendingMark(spec.cpu.model === "cluster" ? catalog.vmForm.asInCluster : spec.cpu.model, "cpu")] : null,
    spec?.cpu_policy ? [catalog.vmForm.cpuPolicy, withPendingMark(catalog.vmForm.cpuPolicies[spec.cpu_policy], "cpu_policy")] : null,
    view?.pinning?.cpus.length ? [catalog.vmForm.hostCpus, view.pinning.cpus.join(", ")] : null,
    spec?.numa_nodes ? [catalog.vmForm.numaNodes, withPendingMark(format.number(spec.numa_nodes), "numa_nodes")] : null,
    view?.pinning?.host_nodes.length ? [catalog.vmForm.hostNodes, view.pinning.host_nodes.join(", ")] : null,
  ];
  const addresses = [...new Set([...(view?.addresses ?? []).map(({ ip }) => ip), ...row.addresses])];
  const generalFacts: FactList = [
    view?.spec.disks.length
      ? [catalog.storage.disks, view.spec.disks.map(({ id, path }) => <div key={id}>{diskLabel(view, path, format)}</div>)]
      : null,
    view?.bound_hosts?.length ? [catalog.diskPaths, catalog.boundToHosts(view.bound_hosts.join(", "))] : null,
    addresses.length > 0 ? [catalog.columns.address, addresses.join(", ")] : null,
    project === undefined ? null : [catalog.projects.project, project],
    view ? [catalog.runStrategy, catalog.runStrategies[view.run_strategy] ?? view.run_strategy] : null,
    spec ? [catalog.highlyAvailable, withPendingMark(spec.highly_available ? catalog.yes : catalog.no, "highly_available")] : null,
    view ? [catalog.cluster, view.cluster_name] : null,
    view && view.scheduling.priority !== DEFAULT_PRIORITY ? [catalog.priority, view.scheduling.priority] : null,
    view?.suspension
      ? [
          catalog.vmStatus.Suspended,
          [view.suspension.host_name, view.suspension.bytes !== null && format.mib(view.suspension.bytes / MIB)].filter(Boolean).join(", "),
        ]
      : null,
    view && view.scheduling.labels.length > 0 ? [catalog.labels, view.scheduling.labels.join(", ")] : null,
    view?.shutdown_timeout_s ? [catalog.shutdownTimeout, catalog.shutdownFailsAfter(format.number(view.shutdown_timeout_s))] : null,
    view?.last_exit ? [catalog.lastExit, <LastExit key="exit" {...view.last_exit} />] : null,
    view?.created ? [catalog.created, format.fullDateTime(Date.parse(view.created))] : null,
    view?.started ? [catalog.lastStart, format.fullDateTime(Date.parse(view.started))] : null,
    [catalog.id, <code key="id">{row.id}</code>],
    ...SMBIOS_FIELDS.map((field) =>
      spec?.smbios?.[field] ? ([catalog.smbios[field], withPendingMark(spec.smbios[field], "smbios")] as const) : null,
    ),
  ];
  return (
    <Section title={catalog.machine}>
      <Facts entries={isHardwareOnly ? hardwareFacts : [...hardwareFacts, ...generalFacts]} />
      {view?.run_once && <p className="aside">{catalog.runOnce}</p>}
    </Section>
  );
}

/** The lines after the first one are diagnostics, such as the registers of a vCPU. */
function LastExit({ reason, detail }: NonNullable<VmView["last_exit"]>) {
  const catalog = useCatalog();
  const [cause, ...diagnostics] = detail.trim().split("\n");
  return (
    <>
      {capitalize([catalog.exits[reason] ?? reason, cause].filter(Boolean).join(": "))}
      {diagnostics.length > 0 && (
        <details className="diagnostics">
          <summary>{catalog.vmDisks.details}</summary>
          <pre>{diagnostics.join("\n")}</pre>
        </details>
      )}
    </>
  );
}

export function GuestSection({ guest, isUp, menu }: { guest: VmView["guest"]; isUp: boolean; menu: ReactNode }) {
  const catalog = useCatalog();
  if (!guest)
    return (
      <Section title={catalog.guest} headerActions={menu}>
        <p className="aside">{isUp ? catalog.vmGuest.noAgent : catalog.vmGuest.notUp}</p>
      </Section>
    );
  return (
    <Section title={catalog.guest} headerActions={menu}>
      <Facts
        entries={[
          guest.hostname ? [catalog.hostName, guest.hostname] : null,
          guest.os?.pretty_name ? [catalog.system, guest.os.pretty_name] : null,
          guest.os?.kernel ? [catalog.kernel, guest.os.kernel] : null,
          ...guest.interfaces.map(({ name, addresses }) => [name, addresses.map((address) => <div key={address}>{address}</div>)] as const),
        ]}
      />
      <p className="aside">{catalog.reportedByAgent}</p>
    </Section>
  );
}

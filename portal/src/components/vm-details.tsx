// A VM's configuration and the information that its guest reports.

import type { ReactNode } from "react";
import { useFormat } from "../format.ts";
import type { VmRow } from "../rows.ts";
import type { VmView } from "../views.ts";
import type { VmDetails } from "../vms/details.ts";
import { useCatalog } from "../i18n/index.ts";
import { Facts, Section } from "./page.tsx";

const MIB = 1024 * 1024;
/** The default VM priority. */
const MEDIUM = 50;
const SMBIOS_FIELDS = ["uuid", "manufacturer", "product", "version", "serial", "sku", "family"] as const;

/** `applyPending` is a button that applies the pending changes. */
export function Machine({ row, view, applyPending }: { row: VmRow; view: VmDetails | null; applyPending: ReactNode }) {
  const catalog = useCatalog();
  const format = useFormat();
  const spec = view?.spec;
  const fieldNames: Partial<Record<string, string>> = catalog.vmForm.specFields;
  const pending = view?.pending_changes?.map((field) => fieldNames[field] ?? field);
  /** Shows the current value and the value that applies at the next start. */
  const next = (now: string, then: string | undefined) =>
    !view?.spec_pending || then === undefined || then === now ? (
      now
    ) : (
      <>
        {now} <small>({catalog.atNextStart(then)})</small>
      </>
    );
  return (
    <Section title={catalog.machine}>
      <Facts
        of={[
          [catalog.columns.vcpus, next(format.number(row.vcpus), spec && format.number(spec.vcpus))],
          [catalog.columns.memory, next(format.mib(row.memory_mib), spec && format.mib(spec.memory_mib))],
          spec?.guaranteed_memory_mib === undefined ? null : [catalog.vmForm.guaranteedMemory, format.mib(spec.guaranteed_memory_mib)],
          spec
            ? [
                catalog.boots,
                [catalog.firmware(spec.machine), spec.secure_boot && catalog.vmForm.secureBoot, spec.tpm && catalog.vmForm.tpm]
                  .filter(Boolean)
                  .join(", "),
              ]
            : null,
          spec ? [catalog.machineType, spec.machine] : null,
          spec?.boot_order ? [catalog.bootOrder, spec.boot_order.join(", ")] : null,
          spec ? [catalog.cpuModel, spec.cpu.model] : null,
          view ? [catalog.runStrategy, catalog.runStrategies[view.run_strategy] ?? view.run_strategy] : null,
          spec ? [catalog.highlyAvailable, spec.highly_available ? catalog.yes : catalog.no] : null,
          view ? [catalog.cluster, view.cluster_name] : null,
          view && view.scheduling.priority !== MEDIUM ? [catalog.priority, view.scheduling.priority] : null,
          view?.suspension
            ? [
                catalog.vmStatus.Suspended,
                [view.suspension.host_name, view.suspension.bytes !== null && format.mib(view.suspension.bytes / MIB)]
                  .filter(Boolean)
                  .join(", "),
              ]
            : null,
          view && view.scheduling.labels.length > 0 ? [catalog.labels, view.scheduling.labels.join(", ")] : null,
          view?.last_exit
            ? [
                catalog.lastExit,
                [catalog.exits[view.last_exit.reason] ?? view.last_exit.reason, view.last_exit.detail].filter(Boolean).join(": "),
              ]
            : null,
          view?.created ? [catalog.created, format.exact(Date.parse(view.created))] : null,
          view?.started ? [catalog.lastStart, format.exact(Date.parse(view.started))] : null,
          [catalog.id, <code key="id">{row.id}</code>],
          ...SMBIOS_FIELDS.map((field) => (spec?.smbios?.[field] ? ([catalog.smbios[field], spec.smbios[field]] as const) : null)),
          pending ? [catalog.vmForm.pendingChanges, pending.join(", ")] : null,
        ]}
      />
      {view?.run_once && <p className="aside">{catalog.runOnce}</p>}
      {view?.spec_pending && (
        <p className="aside">
          {catalog.pending} {applyPending}
        </p>
      )}
    </Section>
  );
}

export function Guest({ guest, menu }: { guest: VmView["guest"]; menu: ReactNode }) {
  const catalog = useCatalog();
  if (!guest)
    return (
      <Section title={catalog.guest} beside={menu}>
        <p className="aside">{catalog.vmGuest.noAgent}</p>
      </Section>
    );
  return (
    <Section title={catalog.guest} beside={menu}>
      <Facts
        of={[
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

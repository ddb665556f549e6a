// The form fields that select the target of a port forward or a floating IP address: a VM and one of its overlay NICs.

import { useMemo, useState } from "react";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { compareNames, firstSorted } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { VmView } from "../views.ts";

/** A site can have 20,000 VMs. A filter finds those that are not listed. */
const MAX_VM_OPTIONS = 100;

interface Target {
  vm: string;
  vmName: string;
  nic: string;
}

/** Returns the CLI's `VM/NIC`. */
export const targetArgument = (target: Target | null) => (target ? shellQuote(`${target.vmName}/${target.nic}`) : "VM");

/** `target` is `null` until a VM with an overlay NIC is selected. */
export function useTargetSelection(initialVm: string | null = null, initialNic: string | null = null) {
  const [selected, select] = useState({ vm: initialVm ?? "", nic: initialNic ?? "" });
  const { value: view, error } = useLiveResource<VmView>(selected.vm === "" ? null : `/v1/vms/${selected.vm}`);
  // Only NICs on overlay networks have addresses. A NIC that changes its network at the next start has two.
  const nics = view && (view.addresses ?? []).filter(({ nic }, index, all) => all.findIndex((it) => it.nic === nic) === index);
  const nic = (nics?.find((it) => it.nic === selected.nic) ?? nics?.[0])?.nic;
  const target: Target | null = view && nic !== undefined ? { vm: view.id, vmName: view.name, nic } : null;
  return { vm: selected.vm, nics, target, error, select };
}

interface Props {
  selection: ReturnType<typeof useTargetSelection>;
  /** The text of the option that selects no VM. */
  emptyLabel?: string;
  /** Omits the choice of the VM, for a dialog on the VM's own page. */
  isVmFixed?: boolean;
}

export function TargetFields({ selection: { vm, nics, target, error, select }, emptyLabel, isVmFixed = false }: Props) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  return (
    <>
      {!isVmFixed && <VmChoice value={vm} change={(vm) => select({ vm, nic: "" })} emptyLabel={emptyLabel ?? texts.selectVm} />}
      {nics && target && (
        <Choice
          label={catalog.nic}
          value={target.nic}
          change={(nic) => select({ vm, nic })}
          options={nics.map(({ nic, network, ip }) => [nic, `${nic} (${network}, ${ip})`])}
        />
      )}
      {nics?.length === 0 && (
        <p className="refused" role="alert">
          {texts.noOverlayNic}
        </p>
      )}
      {error && <RequestError error={error} />}
    </>
  );
}

function VmChoice({ value, change, emptyLabel }: { value: string; change: (vm: string) => void; emptyLabel: string }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const vms = useSignal(site, (it) => it.vms);
  const [filter, setFilter] = useState("");
  const { rows, count } = useMemo(() => {
    const text = filter.trim().normalize("NFC").toLowerCase();
    const matching = [...vms.values()].filter(({ name }) => name.normalize("NFC").toLowerCase().includes(text));
    return firstSorted(matching, (a, b) => compareNames(a.name, b.name), MAX_VM_OPTIONS);
  }, [vms, filter]);
  const selected = vms.get(value);
  const selectableVms = selected && !rows.includes(selected) ? [selected, ...rows] : rows;
  return (
    <>
      {(vms.size > MAX_VM_OPTIONS || filter !== "") && (
        <Field label={texts.filterVms} value={filter} change={setFilter} help={texts.vmsListed(rows.length, count)} />
      )}
      <Choice
        label={catalog.vm}
        value={value}
        change={change}
        options={[["", emptyLabel], ...selectableVms.map(({ id, name }) => [id, name] as const)]}
      />
    </>
  );
}

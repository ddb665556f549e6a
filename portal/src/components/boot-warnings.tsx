// Warnings that a VM's firmware will find nothing to boot, or that a NIC will not pass all traffic. The check reads the
// disks, so it runs when the VM changes, not on every event.

import { useEffect, useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import type { Availability } from "../actions/actions.ts";
import { runAction } from "../actions/run-action.ts";
import { readItem } from "../api.ts";
import { useCatalog } from "../i18n/index.ts";
import { useAdditionalAddresses } from "../networks/further-addresses.tsx";
import type { Message, VmRow } from "../rows.ts";
import type { VmView } from "../views.ts";
import { ServerMessage } from "./message.tsx";
import { StatusIcon } from "./status.tsx";

export function BootWarnings({
  row: { id, status },
  view,
  availability,
}: {
  row: VmRow;
  view: VmView;
  availability: Availability | undefined;
}) {
  const [warnings, setWarnings] = useState<Message[]>([]);
  const spec = JSON.stringify(view.spec);
  const addresses = JSON.stringify(useAdditionalAddresses(view) ?? []);
  useEffect(() => {
    const controller = new AbortController();
    readItem<Message[]>(`/v1/vms/${id}/boot`, controller.signal).then(setWarnings, () => controller.signal.aborted || setWarnings([]));
    return () => controller.abort();
  }, [id, status, spec, addresses]);
  return warnings.map((bootWarning) => (
    <p key={bootWarning.text} className="banner">
      <StatusIcon tone="bad" />
      <span>
        <ServerMessage message={bootWarning} />
      </span>
      <FirmwareFix warning={bootWarning} view={view} availability={availability} />
    </p>
  ));
}

/** Applies the change of firmware that a warning suggests, and keeps the version of the machine type. */
function FirmwareFix({ warning, view, availability }: { warning: Message; view: VmView; availability: Availability | undefined }) {
  const { fixes } = useCatalog().vmForm;
  const firmware = warning.code === "other-firmware" ? warning.params.name : undefined;
  if (firmware === undefined) return null;
  const text = firmware === "uefi" ? fixes.useUefi : fixes.useBios;
  const body = { spec: { machine: view.spec.machine.replace(/uefi|bios/, firmware) } };
  const apply = () => void runAction(`vm/${view.id}`, text, { method: "PATCH", path: `/v1/vms/${view.id}`, body });
  return (
    <ActionButton availability={availability} variant="secondary" className="banner-fix" onClick={apply}>
      {text}
    </ActionButton>
  );
}

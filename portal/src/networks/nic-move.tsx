// The dialog that moves a NIC to another network or profile, also while its guest runs.

import { useState } from "react";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { DEFAULT_PROFILE, nicApiPath, useNetworkChoices } from "./networks.ts";
import { EMPTY_NIC, type NicDraft, nicFields, networkSource, withDefaultSource } from "./nic-draft.ts";
import { AttachmentFields } from "./nic-form.tsx";
import type { NicDialogProps } from "./nic-policy.tsx";

export function MoveNicDialog({ vm, nic, close }: NicDialogProps) {
  const texts = useCatalog().networks;
  const networks = useNetworkChoices();
  const [draft, setDraft] = useState<NicDraft | null>(null);
  const currentNetwork = networks?.find(({ name }) => name === nic.network);
  const initial = currentNetwork
    ? { ...EMPTY_NIC, source: networkSource(currentNetwork.name), ip: nic.ip ?? "", profile: nic.profile ?? DEFAULT_PROFILE }
    : EMPTY_NIC;
  const selected = withDefaultSource(draft ?? initial, networks ?? [], false);
  const { network, profile, ip } = nicFields(selected) ?? {};
  const isChanged = network !== nic.network || profile !== nic.profile || (ip ?? null) !== (nic.ip ?? null);
  // With pending changes, the running guest may be on another network than its definition.
  const isComplete = network !== undefined && (isChanged || vm.spec_pending);
  const body = { network, profile, ip };
  const writeRequest: WriteRequest = { method: "PUT", path: `${nicApiPath(vm.id, nic.id)}/network`, body };
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const options = Object.entries({ ...body, network: network ?? "NETWORK" }).flatMap(([name, value]) =>
    value ? `--${name} ${shellQuote(value)}` : [],
  );
  const title = texts.moveNicTitle(nic.id);
  return (
    <Dialog
      title={title}
      submitLabel={texts.moveNic}
      isReady={isComplete && !dryRun.error}
      command={["quorate vm nic", shellQuote(vm.name), shellQuote(nic.id), ...options].join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${title}: ${vm.name}`))}
      close={close}
    >
      <p className="aside">{texts.moveNicHelp}</p>
      {networks?.length === 0 && <p>{texts.noNetworks}</p>}
      {networks?.[0] && <AttachmentFields networks={networks} nic={selected} change={setDraft} isNetworkRequired />}
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

// The dialogs that create, edit and delete a network. Each dry-runs its request while it is open.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { parseInteger } from "../actions/draft.ts";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { networkApiPath, type NetworkView } from "./networks.ts";

type Settings = Partial<Pick<NetworkView, "subnet" | "mtu" | "nat" | "encrypted" | "allow">>;

/** The API's defaults. The host selects the subnet and the MTU. */
const DEFAULTS: Settings = { nat: true, encrypted: true, allow: [] };

const onOff = (isOn: boolean | undefined) => (isOn ? "on" : "off");

function cliOptions({ subnet, mtu, nat, encrypted, allow }: Settings): string[] {
  return [
    ...(subnet === undefined ? [] : [`--subnet ${shellQuote(subnet)}`]),
    ...(mtu === undefined ? [] : [`--mtu ${mtu}`]),
    ...(nat === undefined ? [] : [`--nat ${onOff(nat)}`]),
    ...(encrypted === undefined ? [] : [`--encrypt ${onOff(encrypted)}`]),
    ...(allow?.length === 0 ? ["--no-allow"] : (allow ?? []).map((cidr) => `--allow ${shellQuote(cidr)}`)),
  ];
}

/** Creates a network if `network` is `null`. */
export function NetworkDialog({ network, close }: { network: NetworkView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  // Compare with the values at opening, so that saving does not revert another user's concurrent change.
  const [initial] = useState<Settings>(network ?? DEFAULTS);
  const [typedName, setName] = useState("");
  const [subnet, setSubnet] = useState(initial.subnet ?? "");
  const [mtu, setMtu] = useState(String(initial.mtu ?? ""));
  const [nat, setNat] = useState(onOff(initial.nat));
  const [encryption, setEncryption] = useState(onOff(initial.encrypted));
  const [allowText, setAllowText] = useState((initial.allow ?? []).join(", "));
  const name = network?.name ?? typedName.trim();
  const allow = allowText.split(/[\s,]+/).filter(Boolean);
  const changes: Settings = {
    ...(subnet.trim() !== "" && subnet.trim() !== initial.subnet && { subnet: subnet.trim() }),
    ...(mtu !== "" && parseInteger(mtu) !== initial.mtu && { mtu: parseInteger(mtu) }),
    ...(nat !== onOff(initial.nat) && { nat: nat === "on" }),
    ...(encryption !== onOff(initial.encrypted) && { encrypted: encryption === "on" }),
    ...(allow.join() !== initial.allow?.join() && { allow }),
  };
  const writeRequest: WriteRequest = network
    ? { method: "PATCH", path: networkApiPath(name), body: changes }
    : { method: "POST", path: "/v1/networks", body: { name, ...changes } };
  const isComplete = network ? Object.keys(changes).length > 0 : name !== "";
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const does = network ? catalog.actions.save : catalog.actions.create;
  const switchStates = [
    ["on", texts.on],
    ["off", texts.off],
  ] as const;
  return (
    <Dialog
      title={network ? catalog.actions.changeOf(name) : texts.create}
      does={does}
      isReady={isComplete && !dryRun.error}
      command={["quorate network", network ? "set" : "create", shellQuote(name || "NAME"), ...cliOptions(changes)].join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(does, name)))}
      close={close}
    >
      {network ? (
        <p className="aside">{texts.editLimits}</p>
      ) : (
        <Field label={catalog.columns.name} value={typedName} change={setName} autoFocus />
      )}
      <div className="side-by-side">
        <Field label={texts.subnet} value={subnet} change={setSubnet} placeholder={initial.subnet ?? texts.automatic} />
        <Field label={texts.mtu} type="number" value={mtu} change={setMtu} placeholder={String(initial.mtu ?? texts.automatic)} />
      </div>
      <div className="side-by-side">
        <Choice label={texts.nat} value={nat} change={setNat} of={switchStates} />
        <Choice label={texts.encryption} value={encryption} change={setEncryption} of={switchStates} />
      </div>
      <Field label={texts.allow} value={allowText} change={setAllowText} means={texts.allowHelp} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

export function DeleteNetworkDialog({ name, onDeleted, close }: { name: string; onDeleted?: () => void; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const writeRequest: WriteRequest = { method: "DELETE", path: networkApiPath(name) };
  const { error } = useDryRun(writeRequest);
  const submit = async () => {
    await write(writeRequest);
    lastCompletedAction.set(catalog.actions.did(texts.delete, name));
    onDeleted?.();
  };
  return (
    <Dialog
      title={catalog.actions.confirm(texts.delete, name)}
      does={texts.delete}
      isLossy
      isReady={!error}
      command={`quorate network delete ${shellQuote(name)}`}
      submit={submit}
      close={close}
    >
      <p>{texts.deleteWarning}</p>
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

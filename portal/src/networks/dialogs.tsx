// The dialogs that create, edit and delete a network, and adopt a bridge. Each dry-runs its request while it is open.

import { type ReactNode, useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { changesOf, cliOptions, draftOf, type NetworkDraft, parseMtu } from "./network-draft.ts";
import { NETWORK_KINDS, networkApiPath, type NetworkView, useNetworkChoices } from "./networks.ts";
import { parseHostUplinks, parseIpv4Range, parseVlan } from "./syntax.ts";

/** Creates a network if `network` is `null`. */
export function NetworkDialog({ network, close }: { network: NetworkView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  // Compare with the values at opening, so that saving does not revert another user's concurrent change.
  const [initial] = useState(draftOf(network));
  const [draft, setDraft] = useState(initial);
  const [typedName, setName] = useState("");
  const bind: Bind = (field) => ({ value: draft[field], change: (value) => setDraft({ ...draft, [field]: value }) });
  const name = network?.name ?? typedName.trim();
  const changes = changesOf(draft, initial);
  const writeRequest: WriteRequest = network
    ? { method: "PATCH", path: networkApiPath(name), body: { ...changes } }
    : { method: "POST", path: "/v1/networks", body: { name, ...changes } };
  const isComplete = changes !== null && (network ? Object.keys(changes).length > 0 : name !== "");
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const submitLabel = network ? catalog.actions.save : catalog.actions.create;
  const Fields = { overlay: OverlayFields, layer2: Layer2Fields, physical: PhysicalFields }[draft.kind];
  return (
    <Dialog
      title={network ? catalog.actions.changeOf(name) : texts.create}
      submitLabel={submitLabel}
      isReady={isComplete && !dryRun.error}
      {...(changes && {
        command: ["quorate network", network ? "set" : "create", shellQuote(name || "NAME"), ...cliOptions(changes)].join(" "),
      })}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(submitLabel, name)))}
      close={close}
    >
      {network ? (
        <p className="aside">{texts.editLimits[initial.kind]}</p>
      ) : (
        <div className="side-by-side">
          <Field label={catalog.columns.name} value={typedName} change={setName} autoFocus />
          <Choice label={texts.kind} {...bind("kind")} options={NETWORK_KINDS.map((it) => [it, texts.kinds[it]] as const)} />
        </div>
      )}
      <Fields bind={bind} initial={initial} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

/** Returns the props that connect an input to a field of the draft. */
type Bind = <F extends keyof NetworkDraft>(field: F) => { value: NetworkDraft[F]; change: (value: NetworkDraft[F]) => void };

export function useOnOffOptions() {
  const { on, off } = useCatalog().networks;
  return [
    ["on", on],
    ["off", off],
  ] as const;
}

/** A text input, because a number input reports a typing mistake as an empty text, which would be ignored. */
function MtuField(props: { value: string; change: (value: string) => void; placeholder: string }) {
  const catalog = useCatalog();
  return <Field label={catalog.networks.mtu} {...props} errorMessage={parseMtu(props.value) === null && catalog.inventory.wholeNumber} />;
}

function OverlayFields({ bind, initial }: { bind: Bind; initial: NetworkDraft }) {
  const texts = useCatalog().networks;
  const onOffOptions = useOnOffOptions();
  const routers = useNetworkChoices()?.flatMap(({ options }) => options?.router ?? []) ?? [];
  const outbound = bind("outboundAddresses");
  return (
    <>
      <div className="side-by-side">
        <Field label={texts.subnet} {...bind("subnet")} placeholder={initial.subnet || texts.automatic} />
        <MtuField {...bind("mtu")} placeholder={initial.mtu || texts.automatic} />
        <Choice label={texts.encryption} {...bind("encryption")} options={onOffOptions} />
      </div>
      <div className="side-by-side">
        <Choice label={texts.nat} {...bind("nat")} options={onOffOptions} />
        <Choice label="IPv6" {...bind("ipv6")} options={onOffOptions} />
        <Choice label={texts.outboundIpv6} {...bind("outboundIpv6")} options={onOffOptions} />
      </div>
      <p className="aside">{texts.ipv6Help}</p>
      <Field label={texts.allow} {...bind("allow")} help={texts.allowHelp} />
      <div className="side-by-side">
        <Field label={texts.router} {...bind("router")} suggestions={routers} help={texts.routerHelp} />
        <Field
          label={texts.outboundAddresses}
          {...outbound}
          placeholder={texts.hostAddresses}
          help={texts.outboundAddressesHelp}
          errorMessage={parseIpv4Range(outbound.value) === null && texts.outboundAddressesSyntax}
        />
      </div>
    </>
  );
}

function Layer2Fields({ bind, initial }: { bind: Bind; initial: NetworkDraft }) {
  const texts = useCatalog().networks;
  const onOffOptions = useOnOffOptions();
  const isNew = initial.kind !== "layer2";
  return (
    <>
      {isNew && <p className="aside">{texts.layer2Help}</p>}
      <div className="side-by-side">
        <MtuField {...bind("mtu")} placeholder={initial.mtu || texts.automatic} />
        <Choice label={texts.encryption} {...bind("encryption")} options={onOffOptions} />
      </div>
      {!isNew && (
        <>
          <Choice label={texts.required} {...bind("required")} options={onOffOptions} />
          <p className="aside">{texts.requiredHelp}</p>
        </>
      )}
    </>
  );
}

function PhysicalFields({ bind, initial }: { bind: Bind; initial: NetworkDraft }) {
  const texts = useCatalog().networks;
  const onOffOptions = useOnOffOptions();
  const [vlan, hostUplinks] = [bind("vlan"), bind("hostUplinks")];
  return (
    <>
      <div className="side-by-side">
        <Field
          label={texts.vlan}
          {...vlan}
          placeholder={texts.untagged}
          errorMessage={parseVlan(vlan.value) === null && texts.vlanSyntax}
        />
        <MtuField {...bind("mtu")} placeholder={initial.mtu || "1500"} />
      </div>
      <Field label={texts.uplink} {...bind("uplink")} placeholder={texts.clusterInterface} help={texts.uplinkHelp} />
      <Field
        label={texts.hostUplinks}
        {...hostUplinks}
        help={texts.hostUplinksHelp}
        errorMessage={parseHostUplinks(hostUplinks.value) === null && texts.hostUplinksSyntax}
      />
      <Choice label={texts.required} {...bind("required")} options={onOffOptions} />
      <p className="aside">{texts.requiredHelp}</p>
    </>
  );
}

export function AdoptBridgeDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [typedBridge, setBridge] = useState("");
  const [typedName, setName] = useState("");
  const bridge = typedBridge.trim();
  const name = typedName.trim() || bridge;
  const writeRequest: WriteRequest = { method: "POST", path: `${networkApiPath(name)}/adopt`, body: { bridge } };
  const dryRun = useDryRun(bridge ? writeRequest : null);
  return (
    <Dialog
      title={texts.adoptBridge}
      submitLabel={texts.adopt}
      isReady={bridge !== "" && !dryRun.error}
      command={`quorate network adopt ${shellQuote(bridge || "BRIDGE")}${name === bridge ? "" : ` --name ${shellQuote(name)}`}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(texts.adopt, bridge)))}
      close={close}
    >
      <p className="aside">{texts.adoptHelp}</p>
      <div className="side-by-side">
        <Field label={texts.hostBridge} value={typedBridge} change={setBridge} placeholder="br0" autoFocus />
        <Field label={texts.networkName} value={typedName} change={setName} placeholder={bridge} />
      </div>
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

interface DeleteProps {
  name: string;
  writeRequest: WriteRequest;
  command: string;
  warning: string;
  onDeleted?: () => void;
  close: () => void;
  /** Shown below the warning. */
  children?: ReactNode;
}

export function DeleteNetworkDialog(props: Pick<DeleteProps, "name" | "onDeleted" | "close">) {
  const warning = useCatalog().networks.deleteWarning;
  return (
    <DeleteDialog
      {...props}
      writeRequest={{ method: "DELETE", path: networkApiPath(props.name) }}
      command={`quorate network delete ${shellQuote(props.name)}`}
      warning={warning}
    />
  );
}

/** Confirms a deletion. A dry run shows in advance why it would be rejected. */
export function DeleteDialog({ name, writeRequest, command, warning, onDeleted, close, children }: DeleteProps) {
  const catalog = useCatalog();
  const action = catalog.networks.delete;
  const { error } = useDryRun(writeRequest);
  const submit = async () => {
    await write(writeRequest);
    lastCompletedAction.set(catalog.actions.did(action, name));
    onDeleted?.();
  };
  return (
    <Dialog
      title={catalog.actions.confirm(action, name)}
      submitLabel={action}
      isDestructive
      isReady={!error}
      command={command}
      submit={submit}
      close={close}
    >
      <p>{warning}</p>
      {children}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

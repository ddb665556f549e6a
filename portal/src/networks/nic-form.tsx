// The form fields that connect a NIC to a network or a host bridge. A site without networks gets only the bridge field.

import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { DEFAULT_PROFILE, type NetworkView, segmentOf } from "./networks.ts";
import { type NicDraft, networkOf, networkSource, type SelectedNic } from "./nic-draft.ts";
import { GroupChoice, PolicySummary } from "./nic-policy.tsx";
import { useCanUseHostResources } from "../projects/membership.ts";

interface Props {
  networks: readonly NetworkView[];
  nic: SelectedNic;
  change: (nic: NicDraft) => void;
  /** Offers to create no NIC. */
  isOptional?: boolean;
  /** Offers no host bridge. */
  isNetworkRequired?: boolean;
  bridgeError?: Error | null;
  autoFocus?: boolean;
}

export function NicForm(props: Props) {
  const texts = useCatalog().traffic;
  const { nic, change } = props;
  const hasPolicy = nic.groups.length > 0 || Object.keys(nic.rates).length > 0;
  return (
    <>
      <AttachmentFields {...props} />
      {networkOf(nic.source) !== null && (
        <>
          <GroupChoice selected={nic.groups} change={(groups) => change({ ...nic, groups })} />
          <PolicySummary {...nic.rates} />
        </>
      )}
      {nic.source === "bridge" && hasPolicy && (
        <p className="banner" role="alert">
          {texts.bridgeWarning}
        </p>
      )}
    </>
  );
}

export function AttachmentFields(props: Props) {
  const { networks, nic, change, isOptional = false, isNetworkRequired = false, bridgeError = null, autoFocus = false } = props;
  const catalog = useCatalog();
  const texts = catalog.networks;
  // The bridge of a copied NIC stays visible, because the request includes it.
  const hasBridge = (useCanUseHostResources() || nic.bridge !== "") && !isNetworkRequired;
  if (networks.length === 0 && !hasBridge) return <p className="aside">{catalog.vmForm.noProjectNetwork}</p>;
  const selected = networks.find(({ name }) => name === networkOf(nic.source));
  return (
    <div className="side-by-side">
      {networks.length > 0 && (
        <Choice
          label={texts.network}
          value={nic.source}
          // A pinned address and a profile are valid only on the network that they were chosen for.
          change={(source) => change({ ...nic, source, ip: "", profile: DEFAULT_PROFILE })}
          options={[
            ...networks.map((network) => [networkSource(network.name), `${network.name} (${segmentOf(network, texts)})`] as const),
            ...(hasBridge ? [["bridge", texts.hostBridge] as const] : []),
            ...(isOptional ? [["none", catalog.none] as const] : []),
          ]}
        />
      )}
      {selected && selected.kind !== "overlay" && (
        <Choice
          label={texts.profile}
          value={nic.profile}
          change={(profile) => change({ ...nic, profile })}
          options={Object.keys(selected.profiles).map((name) => [name, name] as const)}
        />
      )}
      {selected?.kind === "overlay" && (
        <Field label={texts.ip} value={nic.ip} change={(ip) => change({ ...nic, ip })} placeholder={texts.automatic} />
      )}
      {nic.source === "bridge" && (
        <Field
          label={catalog.actions.form.bridge}
          value={nic.bridge}
          change={(bridge) => change({ ...nic, bridge })}
          error={bridgeError}
          help={catalog.vmForm.bridgeHelp}
          autoFocus={autoFocus && networks.length === 0}
        />
      )}
      {nic.link !== null && nic.source !== "none" && (
        <Choice
          label={texts.link}
          value={nic.link}
          change={(link) => change({ ...nic, link })}
          options={[
            ["up", texts.linkUp],
            ["down", texts.linkDown],
          ]}
        />
      )}
    </div>
  );
}

// The form fields that connect a NIC to a network or a host bridge. A site without networks gets only the bridge field.

import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { NetworkView } from "./networks.ts";
import { type NicDraft, networkOf, networkSource, type SelectedNic } from "./nic-draft.ts";

interface Props {
  networks: readonly NetworkView[];
  nic: SelectedNic;
  change: (nic: NicDraft) => void;
  /** Offers to create no NIC. */
  isOptional?: boolean;
  bridgeError?: Error | null;
  autoFocus?: boolean;
}

export function NicForm({ networks, nic, change, isOptional = false, bridgeError = null, autoFocus = false }: Props) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <div className="side-by-side">
      {networks.length > 0 && (
        <Choice
          label={texts.network}
          value={nic.source}
          // A pinned address is valid only in the subnet that it was entered for.
          change={(source) => change({ ...nic, source, ip: "" })}
          of={[
            ...networks.map(({ name, subnet }) => [networkSource(name), `${name} (${subnet})`] as const),
            ["bridge", texts.hostBridge],
            ...(isOptional ? [["none", catalog.none] as const] : []),
          ]}
        />
      )}
      {networkOf(nic.source) !== null && (
        <Field label={texts.ip} value={nic.ip} change={(ip) => change({ ...nic, ip })} placeholder={texts.automatic} />
      )}
      {nic.source === "bridge" && (
        <Field
          label={catalog.actions.form.bridge}
          value={nic.bridge}
          change={(bridge) => change({ ...nic, bridge })}
          error={bridgeError}
          placeholder="br0"
          autoFocus={autoFocus && networks.length === 0}
        />
      )}
    </div>
  );
}

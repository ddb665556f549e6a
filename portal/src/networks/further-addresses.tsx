// The addresses that a VM's NICs may use besides their assigned ones, and the dialog that edits them.

import { useState } from "react";
import { Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { VmView } from "../views.ts";
import { type AdditionalAddresses, nicApiPath } from "./networks.ts";
import type { NicDialogProps } from "./nic-policy.tsx";
import { formatIpv4Cidrs, parseIpv4Cidrs } from "./syntax.ts";

/** The request reads one VM, so its cost does not grow with the site. */
const countEntries = () => null;

/** Returns `null` while loading, and for a VM that has no NIC on a network. */
export function useAdditionalAddresses({ id, spec }: VmView): readonly AdditionalAddresses[] | null {
  return useLiveResource<AdditionalAddresses[]>(spec.nics.some((it) => it.network) ? `/v1/vms/${id}/further-addresses` : null, countEntries)
    .value;
}

export function AdditionalAddressesDialog({ vm, nic, addresses, close }: NicDialogProps & { addresses: readonly string[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [initial] = useState(formatIpv4Cidrs(addresses));
  const [text, setText] = useState(initial);
  const cidrs = parseIpv4Cidrs(text);
  const isChanged = cidrs !== null && formatIpv4Cidrs(cidrs) !== initial;
  const command = `quorate vm nic ${shellQuote(vm.name)} ${shellQuote(nic.id)} --addresses`;
  return (
    <FormDialog
      title={texts.furtherAddressesOf(nic.id)}
      submitLabel={catalog.actions.save}
      request={isChanged ? { method: "PUT", path: `${nicApiPath(vm.id, nic.id)}/addresses`, body: { addresses: cidrs } } : null}
      {...(cidrs && { command: `${command} ${formatIpv4Cidrs(cidrs, ",") || "none"}` })}
      close={close}
    >
      <p className="aside">{texts.furtherAddressesHelp}</p>
      <Field
        label={texts.furtherAddresses}
        value={text}
        change={setText}
        help={texts.furtherAddressesSyntax}
        errorMessage={cidrs === null && texts.furtherAddressesSyntax}
        autoFocus
      />
    </FormDialog>
  );
}

// The table of address sets, and the dialogs that create and change one.

import { useState } from "react";
import { TableSection } from "../admin/admin-table.tsx";
import { Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { type AddressSetView, SETS_API_PATH } from "./security-groups.ts";
import { parseCidrs } from "./syntax.ts";

const COMMAND = "quorate security-group address-set";
const MAX_SUMMARY_ENTRIES = 5;
const apiPath = (name: string) => `${SETS_API_PATH}/${encodeURIComponent(name)}`;

export function AddressSets() {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const summary = ({ addresses }: AddressSetView) =>
    [...addresses.slice(0, MAX_SUMMARY_ENTRIES), ...(addresses.length > MAX_SUMMARY_ENTRIES ? ["…"] : [])].join(", ");
  return (
    <TableSection<AddressSetView>
      id="address-sets"
      label={texts.sets}
      headerActions={<DialogButton text={texts.createSet} dialog={(props) => <CreateSetDialog {...props} />} />}
      rows={useLiveResource<AddressSetView[]>(SETS_API_PATH)}
      empty={texts.noSets}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.cidrs, value: (it) => it.addresses.join(", "), cell: summary },
        { title: texts.usedBy, value: (it) => it.groups.join(", ") },
      ]}
      edit={(set, props) => <ChangeSetDialog {...props} set={set} />}
      deletion={{
        warning: texts.deleteSetWarning,
        request: (it) => ({ method: "DELETE", path: apiPath(it.name) }),
        command: (it) => `${COMMAND} delete ${shellQuote(it.name)}`,
      }}
    />
  );
}

function EntriesField({ text, change }: { text: string; change: (text: string) => void }) {
  const texts = useCatalog().traffic;
  return (
    <Field
      label={texts.cidrs}
      value={text}
      change={change}
      rows={6}
      help={texts.setHelp}
      errorMessage={parseCidrs(text) === null && texts.cidrsSyntax}
    />
  );
}

function CreateSetDialog(props: DialogBaseProps) {
  const catalog = useCatalog();
  const [typedName, setName] = useState("");
  const [text, setText] = useState("");
  const [name, addresses] = [typedName.trim(), parseCidrs(text)];
  return (
    <FormDialog
      {...props}
      submitLabel={catalog.actions.create}
      request={name && addresses ? { method: "POST", path: SETS_API_PATH, body: { name, addresses } } : null}
      command={[COMMAND, "create", shellQuote(name || "NAME"), ...(addresses ?? [])].join(" ")}
    >
      <Field label={catalog.columns.name} value={typedName} change={setName} autoFocus />
      <EntriesField text={text} change={setText} />
    </FormDialog>
  );
}

function ChangeSetDialog({ set, ...props }: DialogBaseProps & { set: AddressSetView }) {
  // The entries that another user adds meanwhile are not removed.
  const [before] = useState(set.addresses);
  const [text, setText] = useState(before.join("\n"));
  const after = parseCidrs(text) ?? before;
  const body = { add: after.filter((it) => !before.includes(it)), remove: before.filter((it) => !after.includes(it)) };
  const options = Object.entries(body).flatMap(([option, entries]) => (entries.length > 0 ? [`--${option} ${entries.join(",")}`] : []));
  return (
    <FormDialog
      {...props}
      request={options.length > 0 ? { method: "PATCH", path: apiPath(set.name), body } : null}
      command={[COMMAND, "set", shellQuote(set.name), ...options].join(" ")}
    >
      <EntriesField text={text} change={setText} />
    </FormDialog>
  );
}

// The dialog that adds or edits one interface of a host. It changes only the draft, and sends no request.

import { useState } from "react";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { BOND_MODES, type BondOption, choicesOf, optionsOfMode, parseBondOption } from "./bond-options.ts";
import { type HostConfig, interfaceOf, KIND_NAMES, type ReportedNic } from "./host-config.ts";
import {
  defaultName,
  type HostDraft,
  initialSettings,
  isValidMetric,
  isValidMtu,
  type InterfaceKindForm,
  kindFormOf,
  lowerInterfaceChoices,
  parseInterface,
  parseVlanId,
  type SettingsForm,
  withInterface,
} from "./host-draft.ts";
import { parseHostAddresses, parseIps, parseRoutes } from "./syntax.ts";

/** The kernel allows 15 bytes. */
const INTERFACE_NAME = /^[\w.-]{1,15}$/;

interface Props {
  draft: HostDraft;
  nics: readonly ReportedNic[];
  /** `null` adds an interface. */
  editedName: string | null;
  change: (config: HostConfig) => void;
  close: () => void;
}

export function InterfaceDialog({ draft, nics, editedName, change, close }: Props) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const [kindInput, setKindInput] = useState(kindFormOf(draft, nics, editedName));
  const [typedName, setName] = useState("");
  // The other fields follow the selected members or port until the user types in them.
  const [editedSettings, setEditedSettings] = useState<Partial<SettingsForm>>({});
  const { kind } = kindInput;
  const choices = lowerInterfaceChoices(draft, nics, kind, editedName);
  const lower = kindInput.lower.filter((it) => choices.includes(it));
  const form = { ...kindInput, lower: kind === "bond" ? lower : lower.slice(0, 1) };
  const suggestedName = defaultName(draft.config, form);
  const name = editedName ?? ((kind !== "nic" && typedName.trim()) || suggestedName);
  const hasNameField = editedName === null && kind !== "nic";
  const isTaken = interfaceOf(draft.config, name) !== undefined || form.lower.includes(name);
  const nameError = hasNameField && name !== "" && (isTaken ? texts.nameTaken : !INTERFACE_NAME.test(name) && texts.nameSyntax);
  const initial = initialSettings(draft, nics, name, form);
  const settings = { ...initial.settings, ...editedSettings };
  const definition = parseInterface(form, settings);
  const bind = <F extends keyof SettingsForm>(field: F) => ({
    value: settings[field],
    change: (value: SettingsForm[F]) => setEditedSettings({ ...editedSettings, [field]: value }),
  });
  const submit = () => {
    if (definition) change(withInterface(draft.config, name, definition));
    return Promise.resolve();
  };
  return (
    <Dialog
      title={editedName === null ? texts.add : catalog.actions.changeOf(editedName)}
      submitLabel={texts.saveToDraft}
      isReady={definition !== null && nameError === false}
      submit={submit}
      close={close}
    >
      {editedName === null && (
        <div className="side-by-side">
          <Choice
            label={catalog.networks.kind}
            value={kind}
            change={(kind) => setKindInput({ ...form, kind })}
            options={KIND_NAMES.map((it) => [it, texts.kinds[it]])}
          />
          {hasNameField && (
            <Field label={catalog.columns.name} value={typedName} change={setName} placeholder={suggestedName} errorMessage={nameError} />
          )}
        </div>
      )}
      {(editedName === null || kind !== "nic") && <KindFields form={form} choices={choices} change={setKindInput} />}
      {kind === "bond" && <BondFields form={form} change={setKindInput} />}
      <Field
        label={catalog.networks.addresses}
        {...bind("addresses")}
        help={initial.addressesMovedFrom.length > 0 ? texts.movedFrom(initial.addressesMovedFrom.join(", ")) : texts.addressesHelp}
        errorMessage={parseHostAddresses(settings.addresses) === null && texts.addressesHelp}
      />
      {initial.usesReportedAddresses && <p className="aside">{texts.copiedHelp}</p>}
      <div className="beside">
        <Checkbox label="DHCP" {...bind("dhcp")} />
        <Checkbox label="IPv6 SLAAC" {...bind("autoconf")} />
      </div>
      <div className="side-by-side">
        <Field label={texts.gateways} {...bind("gateways")} errorMessage={parseIps(settings.gateways) === null && texts.ipsSyntax} />
        <Field label={texts.dns} {...bind("dns")} errorMessage={parseIps(settings.dns) === null && texts.ipsSyntax} />
        <Field
          label={catalog.networks.mtu}
          {...bind("mtu")}
          placeholder={catalog.networks.automatic}
          errorMessage={!isValidMtu(settings.mtu) && texts.mtuSyntax}
        />
      </div>
      <div className="side-by-side">
        <Field
          label={texts.metric}
          {...bind("metric")}
          placeholder={catalog.networks.automatic}
          help={texts.metricHelp}
          errorMessage={!isValidMetric(settings.metric) && texts.metricSyntax}
        />
        <Checkbox label={texts.onlink} help={texts.onlinkHelp} {...bind("onlink")} />
      </div>
      <Field
        label={texts.routes}
        {...bind("routes")}
        help={texts.routesHelp}
        errorMessage={parseRoutes(settings.routes) === null && texts.routesHelp}
      />
    </Dialog>
  );
}

function BondFields({ form, change }: { form: InterfaceKindForm; change: (form: InterfaceKindForm) => void }) {
  const texts = useCatalog().hostNetwork;
  const [isInitiallyOpen] = useState(Object.keys(form.bond).length > 0);
  const field = (option: BondOption) => {
    const value = form.bond[option] ?? "";
    const props = {
      label: texts.bondOptionNames[option],
      value,
      change: (text: string) => change({ ...form, bond: { ...form.bond, [option]: text } }),
    };
    const choices = choicesOf(option, form.lower);
    // A primary that is no longer a member stays visible, because the server rejects it.
    if (choices)
      return <Choice key={option} {...props} options={[...new Set(["", ...choices, value])].map((it) => [it, it || texts.byDefault])} />;
    const isMalformed = value.trim() !== "" && parseBondOption(option, value) === null;
    const syntax = option === "arp_ip_target" ? texts.arpTargetsSyntax : texts.numberSyntax;
    return <Field key={option} {...props} placeholder={texts.byDefault} errorMessage={isMalformed && syntax} />;
  };
  return (
    <details className="field-group" open={isInitiallyOpen}>
      <summary>{texts.bondOptions}</summary>
      <div>{optionsOfMode(form.mode).map(field)}</div>
    </details>
  );
}

function KindFields({
  form,
  choices,
  change,
}: {
  form: InterfaceKindForm;
  choices: readonly string[];
  change: (form: InterfaceKindForm) => void;
}) {
  const texts = useCatalog().hostNetwork;
  const { kind, lower, mode, vlan } = form;
  if (kind === "bond") {
    // The members keep the order of selection, because the bond takes the MAC address of the first.
    const select = (name: string, isMember: boolean) =>
      change({ ...form, lower: isMember ? [...lower, name] : lower.filter((it) => it !== name) });
    return (
      <div className="side-by-side">
        <fieldset className="group-choice">
          <legend>{texts.lower.bond}</legend>
          <div>
            {choices.map((name) => (
              <Checkbox key={name} label={name} value={lower.includes(name)} change={(isMember) => select(name, isMember)} />
            ))}
            {choices.length === 0 && <p className="aside">{texts.noFreeNic}</p>}
          </div>
        </fieldset>
        <Choice label={texts.mode} value={mode} change={(mode) => change({ ...form, mode })} options={BOND_MODES.map((it) => [it, it])} />
      </div>
    );
  }
  return (
    <div className="side-by-side">
      <Choice
        label={texts.lower[kind]}
        value={lower[0] ?? ""}
        change={(name) => change({ ...form, lower: [name] })}
        options={[["", texts.select], ...choices.map((it) => [it, it] as const)]}
      />
      {kind === "vlan" && (
        <Field
          label="VLAN ID"
          value={vlan}
          change={(vlan) => change({ ...form, vlan })}
          errorMessage={vlan !== "" && parseVlanId(vlan) === null && texts.vlanSyntax}
        />
      )}
    </div>
  );
}

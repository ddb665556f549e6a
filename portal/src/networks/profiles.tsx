// The NIC profiles of a physical network or a layer 2 overlay, and the dialog that creates and edits them.

import { useState } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { type DeviceMapping, MAPPINGS_PATH } from "../host-devices/mappings.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { onOff } from "./network-draft.ts";
import { DEFAULT_PROFILE, networkApiPath, NIC_FILTERS, type NicProfile, type PhysicalNetwork, type ProfileOptions } from "./networks.ts";
import { formatRanges, parseTrunk } from "./syntax.ts";

/** The API's defaults. */
const NEW_PROFILE: NicProfile & ProfileOptions = { filter: "mac", trunk: [], address_filter: false, isolated: false };

function profilesOf({ profiles, profile_options = {} }: PhysicalNetwork) {
  const options = new Map(Object.entries(profile_options));
  return Object.entries(profiles).map(([name, profile]) => ({ name, ...NEW_PROFILE, ...profile, ...options.get(name) }));
}

const profileApiPath = (network: string, profile: string) => `${networkApiPath(network)}/profiles/${encodeURIComponent(profile)}`;

const vfMappingOf = (mappings: DeviceMapping[], network: PhysicalNetwork, profile: string | null) =>
  mappings.find(({ profiles }) => profiles.includes(`${network.name}/${profile ?? ""}`))?.name ?? "";

export function Profiles({ network }: { network: PhysicalNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  // A virtual function is on the LAN of its device, not on an overlay.
  const mappings = useLiveResource<DeviceMapping[]>(network.layer2 ? null : MAPPINGS_PATH).value?.filter(({ bus }) => bus === "pci") ?? [];
  return (
    <TableSection
      id="nic-profiles"
      label={texts.profiles}
      headerActions={
        <DialogButton
          text={texts.createProfile}
          dialog={({ close }) => <ProfileDialog network={network} mappings={mappings} profile={null} close={close} />}
        />
      }
      rows={profilesOf(network)}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.filter, value: (it) => texts.filters[it.filter] },
        { title: texts.trunk, value: (it) => formatRanges(it.trunk) },
        {
          title: texts.options,
          value: (it) => [it.address_filter && texts.addressFilter, it.isolated && texts.isolation].filter(Boolean).join(", "),
        },
        mappings.length > 0 && { title: catalog.hostDevices.vfMapping, value: (it) => vfMappingOf(mappings, network, it.name) },
      ]}
      edit={(it, { close }) => <ProfileDialog network={network} mappings={mappings} profile={it.name} close={close} />}
      deletion={{
        warning: texts.deleteProfileWarning,
        disabledReason: (it) => it.name === DEFAULT_PROFILE && texts.defaultProfileStays,
        request: (it) => ({ method: "DELETE", path: profileApiPath(network.name, it.name) }),
        command: (it) => `quorate network profile delete ${shellQuote(network.name)} ${shellQuote(it.name)}`,
      }}
    />
  );
}

interface DialogProps {
  network: PhysicalNetwork;
  mappings: DeviceMapping[];
  /** `null` creates a profile. */
  profile: string | null;
  close: () => void;
}

function ProfileDialog({ network, mappings, profile, close }: DialogProps) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [profiles] = useState(profilesOf(network));
  const initial = profiles.find(({ name }) => name === profile) ?? NEW_PROFILE;
  const [typedName, setName] = useState("");
  const [filter, setFilter] = useState(initial.filter);
  const [trunkText, setTrunkText] = useState(formatRanges(initial.trunk));
  const [addressFilter, setAddressFilter] = useState(initial.address_filter);
  const [isolated, setIsolated] = useState(initial.isolated);
  const currentMapping = vfMappingOf(mappings, network, profile);
  const [chosenMapping, setMapping] = useState("");
  const mapping = chosenMapping || currentMapping;
  const name = profile ?? typedName.trim();
  // The request also edits, so creating a profile with an existing name would change the filter of running guests.
  const isNameTaken = profile === null && profiles.some((it) => it.name === name);
  const trunk = parseTrunk(trunkText);
  const body = {
    ...(filter !== initial.filter && { filter }),
    ...(trunk && formatRanges(trunk) !== formatRanges(initial.trunk) && { trunk }),
    ...(addressFilter !== initial.address_filter && { address_filter: addressFilter }),
    ...(isolated !== initial.isolated && { isolated }),
  };
  const path = profileApiPath(network.name, name);
  const writeRequest: WriteRequest = { method: "PUT", ...(mapping ? { path: `${path}/vf-mapping`, body: { mapping } } : { path, body }) };
  const isChanged = mapping ? mapping !== currentMapping : Object.keys(body).length > 0;
  const isComplete = trunk !== null && (profile === null ? name !== "" && !isNameTaken : isChanged);
  const { error } = useDryRun(isComplete ? writeRequest : null);
  const submitLabel = profile === null ? catalog.actions.create : catalog.actions.save;
  const command = `quorate network profile set ${shellQuote(network.name)} ${shellQuote(name || "NAME")}`;
  const options = [
    ...(body.filter ? [`--filter ${body.filter}`] : []),
    ...(body.trunk ? [`--trunk ${formatRanges(body.trunk, ",") || "none"}`] : []),
    ...(body.address_filter === undefined ? [] : [`--address-filter ${onOff(body.address_filter)}`]),
    ...(body.isolated === undefined ? [] : [`--isolated ${onOff(body.isolated)}`]),
  ];
  return (
    <Dialog
      title={profile === null ? texts.createProfile : catalog.actions.changeOf(name)}
      submitLabel={submitLabel}
      isReady={isComplete && !error}
      command={[command, ...(mapping ? [`--vf-mapping ${shellQuote(mapping)}`] : options)].join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(submitLabel, name)))}
      close={close}
    >
      {profile === null ? (
        <Field
          label={catalog.columns.name}
          value={typedName}
          change={setName}
          errorMessage={isNameTaken && texts.profileExists}
          autoFocus
        />
      ) : (
        <p className="aside">{texts.appliesImmediately}</p>
      )}
      {mappings.length > 0 && (
        <Choice
          label={catalog.hostDevices.vfMapping}
          value={mapping}
          change={setMapping}
          options={[...(currentMapping ? [] : [""]), ...mappings.map((it) => it.name)].map((it) => [it, it || catalog.none] as const)}
        />
      )}
      {!mapping && (
        <>
          <Choice
            label={texts.filter}
            value={filter}
            change={setFilter}
            options={NIC_FILTERS.map((it) => [it, texts.filters[it]] as const)}
          />
          <p className="aside">{network.layer2 && filter === "none" ? texts.layer2FilterHelp : texts.filterHelp[filter]}</p>
        </>
      )}
      {!mapping && network.vlan === null && (
        <Field
          label={texts.trunk}
          value={trunkText}
          change={setTrunkText}
          help={texts.trunkHelp}
          errorMessage={trunk === null && texts.trunkSyntax}
        />
      )}
      {!mapping && (
        <>
          <Checkbox label={texts.addressFilter} value={addressFilter} change={setAddressFilter} help={texts.addressFilterHelp} />
          <Checkbox label={texts.isolation} value={isolated} change={setIsolated} help={texts.isolationHelp} />
        </>
      )}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

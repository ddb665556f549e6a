// Creates or edits a device mapping. It sends only what the user added and removed, so concurrent edits are kept.

import { useState } from "react";
import { splitList, useDraft } from "../admin/draft.ts";
import { Picker } from "../admin/picker.tsx";
import { Choice, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { compareNames } from "../search.ts";
import { useSignal } from "../signal.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { type DeviceMapping, type HostDevices, mappingPath, mappableDevices, type Selector, selectorText } from "./mappings.ts";

interface Entry {
  host: string;
  selector: Selector;
}

const FIELDS = { name: ["name-taken"], description: ["description"] };

const entryText = ({ host, selector }: Entry) => `${host},${selectorText(selector)}`;

function difference<T>(items: T[], removed: T[], keyOf: (item: T) => string): T[] {
  const keys = new Set(removed.map(keyOf));
  return items.filter((it) => !keys.has(keyOf(it)));
}

export function MappingDialog({ mapping, ...dialogProps }: DialogBaseProps & { mapping: DeviceMapping | null }) {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  const hosts = [...useSignal(site, (it) => it.hosts).values()].map(({ name }) => name).sort(compareNames);
  const [initial] = useState({
    name: mapping?.name ?? "",
    description: mapping?.description ?? "",
    projects: mapping?.projects.join(", ") ?? "",
    entries: mapping?.devices.map(({ host_name, selector }): Entry => ({ host: host_name, selector })) ?? [],
    host: mapping?.devices[0]?.host_name ?? hosts[0] ?? "",
  });
  const [draft, bind] = useDraft(initial);
  const listChanges = {
    add_devices: difference(draft.entries, initial.entries, entryText),
    remove_devices: difference(initial.entries, draft.entries, entryText),
    grant: difference(splitList(draft.projects), splitList(initial.projects), String),
    revoke: difference(splitList(initial.projects), splitList(draft.projects), String),
  };
  const body = { ...listChanges, ...(draft.description !== initial.description && { description: draft.description }) };
  const isChanged = "description" in body || Object.values(listChanges).some(({ length }) => length > 0);
  const isReady = mapping ? isChanged : draft.name.trim() !== "" && draft.entries.length > 0;
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={mapping ? catalog.actions.save : catalog.actions.create}
      request={isReady ? { method: mapping ? "PATCH" : "POST", path: mappingPath(draft.name.trim()), body } : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {!mapping && <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />}
          <Field label={catalog.metadata.description} {...bind("description")} errorMessage={errorOf("description")} />
          <Choice
            label={catalog.columns.host}
            {...bind("host")}
            options={hosts.map((host) => {
              const count = draft.entries.filter((it) => it.host === host).length;
              return [host, count > 0 ? `${host} (${catalog.actions.chosen(count)})` : host] as const;
            })}
          />
          <DevicePicker key={draft.host} host={draft.host} initial={initial.entries} {...bind("entries")} />
          <Field label={texts.projects} {...bind("projects")} help={texts.projectsHelp} />
        </>
      )}
    </FormDialog>
  );
}

interface PickerProps {
  host: string;
  /** Listed even if the host does not offer them at the moment. */
  initial: Entry[];
  value: Entry[];
  change: (entries: Entry[]) => void;
}

function DevicePicker({ host, initial, value, change }: PickerProps) {
  const texts = useCatalog().hostDevices;
  const { value: devices, error } = useLiveResource<HostDevices>(`/v1/hosts/${encodeURIComponent(host)}/devices`);
  if (!devices) return error && <RequestError error={error} />;
  const candidates = mappableDevices(devices);
  const descriptions = new Map(candidates.map((it) => [selectorText(it.selector), it.description]));
  const labelOf = ({ selector }: Pick<Entry, "selector">) =>
    [selectorText(selector), descriptions.get(selectorText(selector))].join(" ").trim();
  const isOnHost = (entry: Entry) => entry.host === host;
  const choices = new Map([...candidates, ...initial.filter(isOnHost), ...value.filter(isOnHost)].map((it) => [labelOf(it), it.selector]));
  const select = (labels: string[]) => {
    const selected = [...choices].filter(([label]) => labels.includes(label)).map(([, selector]) => ({ host, selector }));
    change([...value.filter((it) => !isOnHost(it)), ...selected]);
  };
  return (
    <Picker
      label={texts.devicesOf(host)}
      options={[...choices.keys()]}
      value={value.filter(isOnHost).map(labelOf)}
      change={select}
      help={texts.devicesHelp}
    />
  );
}

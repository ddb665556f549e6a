// The PCI and USB devices that a VM requests from its host.

import { useState } from "react";
import type { Availability } from "../actions/actions.ts";
import { freeDeviceId } from "../actions/devices.tsx";
import { TableSection } from "../admin/admin-table.tsx";
import type { WriteRequest } from "../api.ts";
import { Choice } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import type { VmView } from "../views.ts";
import { type DeviceMapping, MAPPINGS_PATH } from "./mappings.ts";

type Bus = DeviceMapping["bus"];

const BUSES = ["pci", "usb"] as const;

const devicesOn = ({ spec }: VmView, bus: Bus) => spec[`${bus}_devices`] ?? [];

function replaceRequest(view: VmView, bus: Bus, devices: { id: string; mapping: string }[]): WriteRequest {
  return { method: "PATCH", path: `/v1/vms/${view.id}`, body: { spec: { [`${bus}_devices`]: devices } } };
}

export function VmHostDevices({ view, availability }: { view: VmView; availability: Availability | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  return (
    <TableSection
      id="vm-host-devices"
      label={texts.hostDevices}
      availability={availability}
      headerActions={<DialogButton availability={availability} text={texts.add} dialog={(props) => <AddDialog {...props} view={view} />} />}
      rows={BUSES.flatMap((bus) => devicesOn(view, bus).map((device) => ({ ...device, bus })))}
      columns={[
        { title: catalog.vmPage.device, value: (it) => it.id },
        { title: texts.bus, value: (it) => it.bus.toUpperCase() },
        { title: texts.mapping, value: (it) => it.mapping },
      ]}
      deletion={{
        text: catalog.actions.devices.remove,
        // No bulk action, because each request replaces the whole list.
        warning: () => texts.removeWarning,
        request: ({ id, bus }) =>
          replaceRequest(
            view,
            bus,
            devicesOn(view, bus).filter((it) => it.id !== id),
          ),
      }}
    />
  );
}

function AddDialog({ view, ...dialogProps }: DialogBaseProps & { view: VmView }) {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  const { value: mappings, error } = useLiveResource<DeviceMapping[]>(MAPPINGS_PATH);
  const [selectedName, setSelectedName] = useState("");
  const mapping = mappings?.find(({ name }) => name === selectedName) ?? mappings?.[0];
  const requestFor = ({ bus, name }: DeviceMapping) =>
    replaceRequest(view, bus, [...devicesOn(view, bus), { id: freeDeviceId(bus, view.spec), mapping: name }]);
  return (
    <FormDialog {...dialogProps} submitLabel={catalog.actions.devices.add} request={mapping ? requestFor(mapping) : null}>
      {error && <RequestError error={error} />}
      {mappings && mapping && (
        <Choice
          label={texts.mapping}
          value={mapping.name}
          change={setSelectedName}
          options={mappings.map(({ name }) => [name, name] as const)}
        />
      )}
      {mappings && <p className="aside">{mapping ? texts.help[mapping.bus] : texts.noMappings}</p>}
    </FormDialog>
  );
}

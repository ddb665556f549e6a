// The PCI, mediated and USB devices of a host, with their users.

import { useState } from "react";
import { TableSection } from "../admin/admin-table.tsx";
import { parseIntegerInRange } from "../admin/draft.ts";
import { NameLinks } from "../admin/name-links.tsx";
import { Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { HostRow } from "../rows.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { hardwareIdText, type HostDevices } from "./mappings.ts";

type PciDevice = HostDevices["pci"][number];

/** The largest number that the request can carry. The host enforces the real limit. */
const U16_MAX = 2 ** 16 - 1;

export function HostDevicesTab({ host }: { host: HostRow }) {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  const { value: devices, error } = useLiveResource<HostDevices>(`/v1/hosts/${host.id}/devices`);
  if (!devices) return error && <RequestError error={error} />;
  const usersOf = ({ vms, unavailable }: { vms: string[]; unavailable?: string | null }) => {
    if (vms.length > 0) return <NameLinks page="/vms" names={vms} />;
    return unavailable ? <span className="aside">{catalog.reason(unavailable)}</span> : texts.free;
  };
  const sriovOf = ({ device: { pf, vf } }: PciDevice) => (pf ? texts.vfsOf(pf.enabled_vfs, pf.total_vfs) : vf && texts.vfOf(vf.pf));
  return (
    <>
      <TableSection
        id="host-pci-devices"
        label={texts.pci}
        rows={devices.pci}
        sort="none"
        columns={[
          { title: catalog.columns.address, value: (it) => it.device.address, noWrap: true },
          { title: catalog.metadata.description, value: (it) => it.device.description },
          { title: texts.hardwareId, value: (it) => hardwareIdText(it.device.hardware_id), isSecondary: true },
          { title: texts.group, value: (it) => it.device.iommu_group },
          { title: "SR-IOV", value: sriovOf },
          { title: texts.use, cell: usersOf },
        ]}
        notice={({ desired_vfs, device }) =>
          desired_vfs !== null && desired_vfs !== device.pf?.enabled_vfs && texts.vfsPending(desired_vfs)
        }
        actions={(it) => [it.device.pf && { text: texts.setVfs, dialog: (props) => <VfCountDialog {...props} host={host} pf={it} /> }]}
      />
      {devices.mdev_types.length > 0 && (
        <TableSection
          id="host-mdev-types"
          label={texts.mdev}
          rows={devices.mdev_types}
          columns={[
            { title: catalog.columns.name, value: ({ device }) => `${device.parent}/${device.name}` },
            { title: catalog.metadata.description, value: (it) => it.device.description },
            { title: texts.instances, value: (it) => it.device.capacity, format: "number" },
            { title: catalog.vms, cell: (it) => <NameLinks page="/vms" names={it.vms} /> },
          ]}
        />
      )}
      <TableSection
        id="host-usb-devices"
        label={texts.usb}
        rows={devices.usb}
        columns={[
          { title: texts.port, value: (it) => it.device.port, noWrap: true },
          { title: catalog.metadata.description, value: (it) => it.device.description },
          { title: texts.hardwareId, value: (it) => hardwareIdText(it.device.hardware_id) },
          { title: texts.use, cell: usersOf },
        ]}
      />
    </>
  );
}

function VfCountDialog({ host, pf, ...dialogProps }: DialogBaseProps & { host: HostRow; pf: PciDevice }) {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  const [text, setText] = useState(String(pf.desired_vfs ?? pf.device.pf?.enabled_vfs ?? 0));
  const count = parseIntegerInRange(text, 0, U16_MAX);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={count === null ? null : { method: "PUT", path: `/v1/hosts/${host.id}/vfs`, body: { address: pf.device.address, count } }}
    >
      <Field
        label={texts.vfCount}
        value={text}
        change={setText}
        help={texts.vfCountHelp}
        errorMessage={count === null && catalog.inventory.wholeNumber}
        autoFocus
      />
    </FormDialog>
  );
}

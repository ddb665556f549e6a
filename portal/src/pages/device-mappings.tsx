// The device mappings: site-wide names for PCI and USB devices of hosts.

import { AdminTable } from "../admin/admin-table.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { Page } from "../components/page.tsx";
import { MappingDialog } from "../host-devices/mapping-dialog.tsx";
import { type DeviceMapping, MAPPINGS_PATH, mappingPath, selectorText } from "../host-devices/mappings.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { DialogButton } from "../storage/dialogs.tsx";

export function DeviceMappingsPage() {
  const catalog = useCatalog();
  const texts = catalog.hostDevices;
  const createButton = (
    <DialogButton variant="primary" text={texts.create} dialog={(props) => <MappingDialog {...props} mapping={null} />} />
  );
  const devicesCell = ({ devices }: DeviceMapping) => (
    <div>
      {devices.map(({ host_name, selector, free, total, unavailable }, index) => (
        <div key={index}>
          {host_name}: {selectorText(selector)}{" "}
          <span className="aside">
            {[total > 0 && texts.freeOf(free, total), unavailable && catalog.reason(unavailable)].filter(Boolean).join(" · ")}
          </span>
        </div>
      ))}
    </div>
  );
  return (
    <Page title={texts.mappings} subtitle={texts.lead} actions={createButton}>
      <AdminTable
        id="device-mappings"
        label={texts.mappings}
        rows={useLiveResource<DeviceMapping[]>(MAPPINGS_PATH)}
        columns={[
          { title: catalog.columns.name, value: (it) => it.name },
          { title: texts.bus, value: (it) => it.bus.toUpperCase(), filter: true },
          { title: catalog.metadata.description, value: (it) => it.description, isSecondary: true },
          { title: texts.devices, cell: devicesCell },
          { title: texts.free, value: (it) => it.free, format: "number" },
          { title: catalog.vms, cell: (it) => <NameLinks page="/vms" names={[...new Set(it.devices.flatMap(({ vms }) => vms))]} /> },
          { title: texts.projects, value: (it) => it.projects.join(", "), isSecondary: true },
        ]}
        edit={(it, props) => <MappingDialog {...props} mapping={it} />}
        deletion={{ warning: texts.deleteWarning, request: (it) => ({ method: "DELETE", path: mappingPath(it.name) }) }}
      />
    </Page>
  );
}

//! `/v1/hosts/{host}/devices` and `/v1/device-mappings`.

use super::route::routes;
use crate::operations::host_devices;

routes! {
    tag: "hosts";

    /// A host's PCI functions, mediated device types and USB devices, with the VMs that have them.
    [Read]
    hosts_devices_show(reader, host: Path, query: Query)
        => host_devices::list_host_devices(&reader, &host, &query).await?;

    /// Sets the number of VFs of a physical function, while no VM has one of them.
    [Administer]
    hosts_vfs_set(writer, host: Path, body: Body)
        => host_devices::set_vf_count(&writer, &host, body).await?;

    /// Lists the device mappings that the caller's VMs may use.
    [FilteredRead, VmCreate, VmEdit]
    device_mappings_list(reader, query: Query)
        => host_devices::mappings(&reader, &query).await?;

    /// Creates a device mapping.
    [Administer]
    device_mappings_create(writer, name: Path("Name"), body: Body)
        => host_devices::create_mapping(&writer, name, body).await?;

    /// Changes a device mapping. Running guests keep their devices.
    [Administer]
    device_mappings_change(writer, name: Path("Name"), body: Body)
        => host_devices::change_mapping(&writer, name, body).await?;

    /// Deletes a device mapping that no VM, snapshot, template or NIC profile uses.
    [Administer]
    device_mappings_remove(writer, name: Path("Name"))
        => host_devices::delete_mapping(&writer, name).await?;

    /// Makes the NICs of a new or unused profile VFs from a device mapping.
    [Administer] { tag: "networks" }
    networks_profiles_vf_mapping_set(writer, network: Path("Name"), profile: Path("Name"), body: Body)
        => host_devices::set_vf_profile(&writer, network, profile, body).await?;
}

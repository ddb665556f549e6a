//! `/v1/hosts/{host}/devices` and `/v1/device-mappings`.

use hostd_api::host_device::{DeviceMappingBody, DeviceMappingView, HostDevicesView, VfCountBody, VfProfileBody};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::host_devices;

routes! {
    tag: "hosts";

    /// A host's PCI functions, mediated device types and USB devices, with the VMs that have them.
    GET "/v1/hosts/{host}/devices" [Read]
    show(reader, host: Path, query: Query<ReadQuery>) -> Item<HostDevicesView>
        => host_devices::of_host(&reader, &host, &query).await?;

    /// Sets the number of VFs of a physical function, while no VM has one of them.
    PUT "/v1/hosts/{host}/vfs" [Administer]
    set(writer, host: Path, body: Body<VfCountBody>) -> WriteResponse
        => host_devices::set_vf_count(&writer, &host, body).await?;

    /// Lists the device mappings that the caller's VMs may use.
    GET "/v1/device-mappings" [FilteredRead, VmCreate, VmEdit]
    list(reader, query: Query<ReadQuery>) -> List<DeviceMappingView>
        => host_devices::mappings(&reader, &query).await?;

    /// Creates a device mapping.
    POST "/v1/device-mappings/{name}" [Administer]
    create(writer, name: Path("Name"), body: Body<DeviceMappingBody>) -> WriteResponse
        => host_devices::create_mapping(&writer, name, body).await?;

    /// Changes a device mapping. Running guests keep their devices.
    PATCH "/v1/device-mappings/{name}" [Administer]
    change(writer, name: Path("Name"), body: Body<DeviceMappingBody>) -> WriteResponse
        => host_devices::change_mapping(&writer, name, body).await?;

    /// Deletes a device mapping that no VM, snapshot, template or NIC profile uses.
    DELETE "/v1/device-mappings/{name}" [Administer]
    remove(writer, name: Path("Name")) -> WriteResponse
        => host_devices::delete_mapping(&writer, name).await?;

    /// Makes the NICs of a new or unused profile VFs from a device mapping.
    PUT "/v1/networks/{network}/profiles/{profile}/vf-mapping" [Administer] { tag: "networks" }
    set(writer, network: Path("Name"), profile: Path("Name"), body: Body<VfProfileBody>) -> WriteResponse
        => host_devices::set_vf_profile(&writer, network, profile, body).await?;
}

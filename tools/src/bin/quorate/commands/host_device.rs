//! `quorate device-mapping ...`, `quorate host devices` and `quorate host set-vfs`.

use hostd_api::host_device::{DeviceMappingBody, DeviceMappingView, HostDevicesView, VfCountBody};
use hostd_api::read::{Item, List};

use super::job::confirm;
use super::{Context, listed};
use crate::args::{DeviceMappingCommand, full_pci_address};
use crate::exit::Failure;
use crate::output;

pub(crate) async fn list(context: &Context, host: &str) -> Result<(), Failure> {
    let devices: Item<HostDevicesView> = context.client.get(&["v1", "hosts", host, "devices"], &()).await?;
    output::show(context.format, &devices)
}

pub(crate) async fn set_vfs(context: &Context, host: &str, address: &str, count: u16) -> Result<(), Failure> {
    let body = VfCountBody { address: full_pci_address(address), count };
    let response = context.client.put(&["v1", "hosts", host, "vfs"], &body).await?;
    confirm(context, &response, &format!("number of VFs of {address} on host {host} set to {count}"))?;
    output::advise(context.format, &format!("`quorate host devices {host}` shows when the host has applied it"));
    Ok(())
}

pub(crate) async fn mapping(context: &Context, command: DeviceMappingCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        DeviceMappingCommand::List => {
            let mappings: List<DeviceMappingView> = client.get(&["v1", "device-mappings"], &()).await?;
            output::show(context.format, &mappings)
        }
        DeviceMappingCommand::Show { name } => {
            output::show(context.format, &listed::find::<DeviceMappingView>(context, &name).await?)
        }
        DeviceMappingCommand::Create { name, device, grant, description } => {
            let body = DeviceMappingBody { description, add_devices: device, grant, ..Default::default() };
            let response = client.post(&["v1", "device-mappings", &name], &body).await?;
            confirm(context, &response, &format!("device mapping {name} created"))
        }
        DeviceMappingCommand::Set { name, add_device, remove_device, grant, revoke, description } => {
            let body = DeviceMappingBody {
                description,
                add_devices: add_device,
                remove_devices: remove_device,
                grant,
                revoke,
            };
            let response = client.patch(&["v1", "device-mappings", &name], &body).await?;
            confirm(context, &response, &format!("device mapping {name} updated"))
        }
        DeviceMappingCommand::Delete { name } => {
            let response = client.delete(&["v1", "device-mappings", &name]).await?;
            confirm(context, &response, &format!("device mapping {name} deleted"))
        }
    }
}

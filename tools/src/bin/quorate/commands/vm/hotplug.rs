//! `vm hotplug`, `vm hotunplug`, `vm link` and `vm memory`: changes to a running guest.

use hostd_api::network::NicLink;
use hostd_api::routes;
use hostd_api::spec::VmSpecBody;
use hostd_api::vm::{PlugBody, VmMemory, VmPatch, VmView};
use hostd_client::client::ClientError;
use statemachine::state::VmSpec;

use super::{device_changes, device_notes, start_blockers, wait_for};
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;
use crate::wait::PollResult;

pub(crate) async fn plug(context: &Context, vm: &str, plug: PlugBody) -> Result<(), Failure> {
    let ids: Vec<String> =
        plug.disks.iter().map(|disk| disk.id.clone()).chain(plug.nics.iter().map(|nic| nic.id.clone())).collect();
    let added = VmSpecBody { disks: Some(plug.disks.clone()), nics: Some(plug.nics.clone()), ..VmSpecBody::default() };
    let patch = VmPatch { plug: Some(plug), ..VmPatch::default() };
    let result = context.client.call(routes::vms_change(vm, &patch)).await;
    let response = device_notes::add_device_notes(context, &added, result.map_err(Failure::from)).await?;
    start_blockers::warn_of_paths(context, vm, &added).await;
    let names = ids.join(", ");
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("adding {names} to VM {vm} (seq {})", response.seq),
        );
    }
    wait_for(context, vm, &response, context.wait_options.timeout, |vm, _| poll_all_plugged(vm, &ids)).await?;
    output::print_result(context.format, &response, &format!("added {names} to VM {vm} (seq {})", response.seq))
}

pub(crate) async fn unplug(context: &Context, vm: &str, devices: Vec<String>) -> Result<(), Failure> {
    let patch = VmPatch { unplug: devices.clone(), ..VmPatch::default() };
    // If the VM cannot be read, the write reports why.
    let old_spec = context.client.call(routes::vms_show(vm)).await.map(|current| current.item.spec);
    let result = context.client.call(routes::vms_change(vm, &patch)).await;
    // A dry run ends with `DryRunResult`.
    if matches!(result, Ok(_) | Err(ClientError::DryRunResult(_)))
        && let Ok(old_spec) = old_spec
    {
        let new_spec = devices.iter().fold(VmSpec::clone(&old_spec), |spec, id| spec.without_device(id));
        device_changes::dropped_option_notes(vm, &old_spec, &new_spec, result.is_err())
            .iter()
            .for_each(|note| output::warn(note));
    }
    let response = result?;
    let names = devices.join(", ");
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("removing {names} from VM {vm} (seq {})", response.seq),
        );
    }
    wait_for(context, vm, &response, context.wait_options.timeout, |vm, _| poll_all_unplugged(vm, &devices)).await?;
    output::print_result(context.format, &response, &format!("removed {names} from VM {vm} (seq {})", response.seq))
}

pub(crate) async fn set_link(context: &Context, vm: &str, nic: &str, state: &str) -> Result<(), Failure> {
    let response = context.client.call(routes::vms_nics_link_set_link(vm, nic, &NicLink { up: state == "up" })).await?;
    output::print_result(
        context.format,
        &response,
        &format!("link of NIC {nic} of VM {vm} set {state} (seq {})", response.seq),
    )
}

pub(crate) async fn set_balloon_target(context: &Context, vm: &str, mib: u64) -> Result<(), Failure> {
    let response = context.client.call(routes::vms_memory(vm, &VmMemory { mib })).await?;
    output::print_result(
        context.format,
        &response,
        &format!("balloon target of VM {vm} set to {mib} MiB (seq {})", response.seq),
    )
}

fn poll_all_plugged(vm: &VmView, ids: &[String]) -> PollResult<()> {
    let unplugged = vm.devices.iter().find(|device| ids.contains(&device.id) && device.state != "plugged");
    match unplugged {
        Some(device) => PollResult::Pending(describe_device_state(&device.id, &device.state, device.why.as_deref())),
        None => PollResult::Done(()),
    }
}

fn poll_all_unplugged(vm: &VmView, ids: &[String]) -> PollResult<()> {
    match vm.devices.iter().find(|device| ids.contains(&device.id)) {
        Some(device) => PollResult::Pending(describe_device_state(&device.id, &device.state, device.why.as_deref())),
        None => PollResult::Done(()),
    }
}

fn describe_device_state(id: &str, state: &str, why: Option<&str>) -> String {
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    format!("{id} is {}{why}", state.replace('_', " "))
}

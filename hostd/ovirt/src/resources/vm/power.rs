//! Starts, stops and migrates VMs.

use std::time::Duration;

use hostd_api::storage::{JobStatus, JobView};
use serde_json::{Value, json};
use statemachine::storage::JobKind;
use statemachine::view::VmStatus;

use super::initialization::Initialization;
use super::{Vm, boot, devices};
use crate::call::{Call, is_blank};
use crate::collection::Collection;
use crate::resources::hosts;
use crate::wire::Tree;
use crate::{Fault, Result};

/// Scripts remove a VM right after `stop`, and `fence_rhevm` waits five seconds for a response.
const STOP_WAIT: Duration = Duration::from_secs(3);
/// The most that Quorate allows.
const FREEZE_SECONDS: u32 = 60;

pub(super) fn with_actions(vms: Collection) -> Collection {
    let plain = |route| move |call: Call| async move { send(&call, route, json!({})).await };
    let freeze = |call: Call| async move { send(&call, "agent/freeze", json!({"seconds": FREEZE_SECONDS})).await };
    vms.action("start", start)
        .action("shutdown", |call| stop(call, "shutdown", Duration::ZERO))
        .action("stop", |call| stop(call, "power_off", STOP_WAIT))
        .action("reboot", plain("reboot"))
        .action("reset", plain("reset"))
        .action("suspend", plain("suspend"))
        .action("migrate", migrate)
        .action("cancelmigration", plain("cancel-migration"))
        .action("freezefilesystems", freeze)
        .action("thawfilesystems", plain("agent/thaw"))
}

async fn send(call: &Call, route: &str, body: Value) -> Result {
    // `force` overrides a backup in progress or a placement policy, neither of which is in the way here.
    call.input.accept_hints(&["force", "reason"]);
    call.post(&format!("vms/{}/{route}", call.item.id()), body).await
}

async fn start(mut call: Call) -> Result {
    call.expected = json!({"vm": *call.item}).into();
    let (input, mut vm) = (&call.input, Vm::load(&call, call.item.id()).await?);
    let uses = [input.flag("use_cloud_init")?, input.flag("use_sysprep")?, input.flag("use_initialization")?];
    if uses.into_iter().flatten().max() == Some(false) && (vm.spec.first_boot.is_some() || !vm.spec.unattend.is_empty())
    {
        return Err(input.invalid("use_cloud_init", "and its siblings cannot be false for a VM with `initialization`"));
    }
    if vm.status == VmStatus::Paused {
        return send(&call, "resume", json!({})).await;
    }
    // Quorate would queue the start, and so boot the old content after a failed restore.
    let is_upload = |job: &&JobView| {
        job.kind == JobKind::Overwrite
            && job.vm == Some(vm.id)
            && matches!(job.status, JobStatus::Waiting | JobStatus::Running)
    };
    if let Some(job) = call.read_list("jobs").await?.iter().find(is_upload) {
        return Err(Fault::conflict(format!(
            "disk {} is being uploaded; finalize or cancel its transfer",
            job.subject
        )));
    }
    let first = |path| input.each(path).into_iter().next().unwrap_or(path.to_owned());
    let host = hosts::chosen(&call, &first("vm/placement_policy/hosts/host")).await?;
    let medium = devices::read_medium(&call, &format!("{}/file", first("vm/cdroms/cdrom"))).await?;
    let mut boot_order = None;
    if let Some(kinds) = boot::read(input, "vm/os/boot")? {
        // The drive for a medium may exist only in this run.
        let has_new_drive = medium.is_some() && vm.spec.cdroms.is_empty();
        let devices =
            |kind| if kind == "cdrom" && has_new_drive { vec!["CD1".to_owned()] } else { boot::order(&vm, &[kind]) };
        boot_order = Some(kinds.into_iter().flat_map(devices).collect::<Vec<_>>());
    }
    // As in oVirt, an empty element leaves the run with the initialization of the definition.
    let initialization = Initialization::read(input, "vm/initialization")?.filter(|it| !it.is_reset);
    let has_interfaces = initialization.as_ref().is_some_and(|it| it.interfaces.is_some());
    if let Some(deferred) = Initialization::deferred(&vm).filter(|_| !has_interfaces) {
        vm.require_stopped("the initialization")?;
        deferred.apply(&call, &vm).await?;
        vm = Vm::load(&call, call.item.id()).await?;
    }
    let mut once = json!({"boot_order": boot_order, "cdroms": medium.map(|path| [path])});
    if let Some(initialization) = initialization {
        vm.require_stopped("the initialization")?;
        once = once.merged(initialization.spec(&vm)?);
    }
    let route = if is_blank(&once) { "start" } else { "run-once" };
    send(&call, route, once.merged(json!({"host": host}))).await
}

async fn stop(call: Call, mode: &str, mut limit: Duration) -> Result {
    send(&call, "stop", json!({"mode": mode})).await?;
    while Vm::load(&call, call.item.id()).await?.host.is_some() && call.wait(&mut limit).await {}
    Ok(())
}

async fn migrate(call: Call) -> Result {
    if call.referenced("cluster", "clusters").await?.is_some_and(|it| it.id() != call.item["cluster"].id()) {
        return Err(Fault::bad_request(
            "the element `cluster` must be the VM's own; stop the VM to move it to another",
        ));
    }
    let host = hosts::chosen(&call, "host").await?;
    send(&call, "migrate", json!({"host": host})).await
}

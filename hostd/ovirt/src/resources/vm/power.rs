//! Starts, stops and migrates VMs.

use std::time::Duration;

use hostd_api::storage::{JobStatus, JobView};
use serde_json::{Value, json};
use statemachine::storage::JobKind;
use statemachine::view::VmStatus;

use super::initialization::{self, Initialization, Provisioner};
use super::{Vm, boot, devices};
use crate::call::{Call, is_blank};
use crate::collection::Collection;
use crate::input::Input;
use crate::resources::hosts;
use crate::wire::Tree;
use crate::{Fault, Result};

/// Scripts remove a VM right after `stop`, and `fence_rhevm` waits five seconds for a response.
const POWER_OFF_TIMEOUT: Duration = Duration::from_secs(3);
/// The most that Quorate allows.
const FREEZE_SECONDS: u32 = 60;

pub(super) fn with_actions(vms: Collection) -> Collection {
    let bodyless_action = |route| move |call: Call| async move { post_action(&call, route, json!({})).await };
    let freeze =
        |call: Call| async move { post_action(&call, "agent/freeze", json!({"seconds": FREEZE_SECONDS})).await };
    vms.action("start", start)
        .action("shutdown", |call| stop(call, "shutdown", Duration::ZERO))
        .action("stop", |call| stop(call, "power_off", POWER_OFF_TIMEOUT))
        .action("reboot", bodyless_action("reboot"))
        .action("reset", bodyless_action("reset"))
        .action("suspend", bodyless_action("suspend"))
        .action("migrate", migrate)
        .action("cancelmigration", bodyless_action("cancel-migration"))
        .action("freezefilesystems", freeze)
        .action("thawfilesystems", bodyless_action("agent/thaw"))
}

async fn post_action(call: &Call, route: &str, body: Value) -> Result {
    // `force` overrides a backup in progress or a placement policy, neither of which is in the way here.
    call.input.ignore_elements(&["force", "reason"]);
    call.post(&format!("vms/{}/{route}", call.item.id()), body).await
}

async fn start(mut call: Call) -> Result {
    call.expected = json!({"vm": *call.item}).into();
    let (input, mut vm) = (&call.input, Vm::load(&call, call.item.id()).await?);
    let (provisioner, skips_initialization) = read_provisioner_and_opt_out(input)?;
    reject_unsupported(input, &call.item)?;
    if vm.status == VmStatus::Paused {
        return post_action(&call, "resume", json!({})).await;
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
    let first_item_path = |path| input.element_paths(path).into_iter().next().unwrap_or(path.to_owned());
    let host = hosts::read_host_key(&call, &first_item_path("vm/placement_policy/hosts/host")).await?;
    let medium = devices::read_medium(&call, &format!("{}/file", first_item_path("vm/cdroms/cdrom"))).await?;
    let mut boot_order = None;
    if let Some(kinds) = boot::read_kinds(input, "vm/os/boot")? {
        // The drive for a medium may exist only in this run.
        let has_new_drive = medium.is_some() && vm.spec.cdroms.is_empty();
        let devices = |kind| {
            if kind == "cdrom" && has_new_drive { vec!["CD1".to_owned()] } else { boot::boot_order_for(&vm, &[kind]) }
        };
        boot_order = Some(kinds.into_iter().flat_map(devices).collect::<Vec<_>>());
    }
    // As in oVirt, an empty element leaves the run with the initialization of the definition.
    let mut initialization = Initialization::read(input, "vm/initialization")?.filter(|it| !it.is_reset);
    Initialization::read_domain(&mut initialization, &input.part("vm/domain"))?;
    // The type only selects sysprep or Ignition, and every console is VNC with the client's keyboard layout.
    input.ignore_elements(&["vm/os/type", "vm/display/type", "vm/display/video_type", "vm/display/keyboard_layout"]);
    if input.is_set("volatile")? && (boot_order.is_some() || medium.is_some()) {
        let reason = "cannot be true with a boot order or a CD-ROM, which last through the guest's own reboots; omit it, \
                   and use the action `reboot` to end the run";
        return Err(input.invalid("volatile", reason));
    }
    let has_interfaces = initialization.as_ref().is_some_and(|it| it.interfaces.is_some());
    if let Some(deferred) = Initialization::load_deferred(&vm).filter(|_| !has_interfaces) {
        vm.require_stopped("the initialization")?;
        deferred.apply(&call, &vm).await?;
        vm = Vm::load(&call, call.item.id()).await?;
    }
    let mut run_once = json!({"boot_order": boot_order, "cdroms": medium.map(|path| [path])});
    if skips_initialization {
        // A guest that runs or resumes keeps its devices.
        if vm.require_stopped("the initialization").is_ok() {
            run_once = run_once.merged(initialization::disable_patch(&vm));
        }
    } else if let Some(mut initialization) = initialization {
        vm.require_stopped("the initialization")?;
        initialization.provisioner = provisioner;
        run_once = run_once.merged(initialization.spec_patch(&vm)?);
    }
    let route = if is_blank(&run_once) { "start" } else { "run-once" };
    post_action(&call, route, run_once.merged(json!({"host": host}))).await
}

/// Also returns whether the run has no initialization: as in oVirt, one of the three is false, and none is true.
fn read_provisioner_and_opt_out(input: &Input) -> Result<(Option<Provisioner>, bool)> {
    let (mut selected, mut has_disabled_provisioner) = (None, false);
    for (element, provisioner) in [
        ("use_cloud_init", Provisioner::CloudInit),
        ("use_ignition", Provisioner::Ignition),
        ("use_sysprep", Provisioner::Sysprep),
    ] {
        match input.flag(element)? {
            Some(true) if selected.is_some() => {
                return Err(Fault::conflict(
                    "only one of `use_cloud_init`, `use_ignition` and `use_sysprep` can be true",
                ));
            }
            Some(true) => selected = Some(provisioner),
            flag => has_disabled_provisioner |= flag.is_some(),
        }
    }
    let is_requested = input.is_set("use_initialization")? || selected.is_some();
    Ok((selected, has_disabled_provisioner && !is_requested))
}

fn reject_unsupported(input: &Input, vm: &Value) -> Result {
    for (element, reason) in [
        ("pause", "cannot be true, because a guest runs as soon as it starts; omit it"),
        ("attach_wgt", "cannot be true; upload the drivers' ISO image, and name it in `vm/cdroms`"),
        ("vm/stateless", "cannot be true for one run; create a snapshot, and restore it after the run"),
    ] {
        if input.is_set(element)? {
            return Err(input.invalid(element, reason));
        }
    }
    for path in ["os/kernel", "os/initrd", "os/cmdline"] {
        let element = format!("vm/{path}");
        if input.trimmed_text(&element)?.is_some_and(|value| value != vm.text(path)) {
            let reason =
                "cannot be set for one run; boot from a CD-ROM or the network, or use `quorate vm set --kernel`";
            return Err(input.invalid(&element, reason));
        }
    }
    Ok(())
}

async fn stop(call: Call, mode: &str, mut remaining_wait: Duration) -> Result {
    post_action(&call, "stop", json!({"mode": mode})).await?;
    while Vm::load(&call, call.item.id()).await?.host.is_some() && call.sleep_if_time_remains(&mut remaining_wait).await
    {
    }
    Ok(())
}

async fn migrate(call: Call) -> Result {
    if call.optional_reference("cluster", "clusters").await?.is_some_and(|it| it.id() != call.item["cluster"].id()) {
        return Err(Fault::bad_request(
            "the element `cluster` must be the VM's own; stop the VM to move it to another",
        ));
    }
    let host = hosts::read_host_key(&call, "host").await?;
    post_action(&call, "migrate", json!({"host": host})).await
}

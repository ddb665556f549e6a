//! `quorate vm ...`.

pub(crate) mod args;
mod capture;
mod console;
pub(crate) mod definition;
mod device_changes;
pub(crate) mod device_notes;
mod downloads;
mod export;
mod firmware_change;
mod for_each;
mod guest_setup;
pub(crate) mod hotplug;
mod machine_type;
mod migration_abort;
pub(crate) mod nic;
pub(crate) mod provision;
mod resize;
pub(crate) mod ssh;
mod start_blockers;
mod stop;
mod tables;
pub(crate) mod tpm;
mod vnc;
mod why;

use std::time::Duration;

use hostd_api::inventory::VmMetadataPatch;
use hostd_api::read::Item;
use hostd_api::routes;
use hostd_api::spec::VmSpecBody;
use hostd_api::update::VmUpdate;
use hostd_api::vm::{DesiredView, PlugBody, VmCreate, VmMigrate, VmPatch, VmRebind, VmRunOnceBody, VmStart, VmView};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::Seq;
use statemachine::state::{FirstBoot, Nic, ReleaseClass, RunStrategy};
use statemachine::storage::{DISK_PREFIX, disk_paths_mut, format_size};
use statemachine::view::VmStatus;

use self::args::VmCommand;
use self::args::create::CreateArgs;
use self::args::machine::MachineArgs;
use self::args::set::ChangeArgs;
use self::definition::first_boot_files;
use self::for_each::for_each_vm;
use self::tables::{VmDetails, exit_line, pending_release_note};
use super::{Context, search_query};
use crate::args::Format;
use crate::commands::job::print_success;
use crate::commands::network::{self, inbound};
use crate::commands::{cluster, disk, instance_type, template};
use crate::common::{lookup, owners};
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

pub(crate) async fn run(context: &Context, command: VmCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        VmCommand::Create(create_args) => create(context, *create_args).await,
        VmCommand::Set(change_args) => change(context, *change_args).await,
        VmCommand::List { search, filters } => {
            let vms = client.call(routes::vms_list().query(&search_query(&filters.apply_to_search(search)))).await?;
            owners::list(context, &vms).await
        }
        VmCommand::Why { vm } => start_blockers::explain_placement(context, &vm).await,
        VmCommand::Show { vm } => show(context, &vm).await,
        VmCommand::Start { vms, host, boot_order, cdrom } if boot_order.is_empty() && cdrom.is_empty() => {
            for_each_vm(context, &vms, async |vm| {
                start(context, vm, host.clone(), context.wait_options.timeout, None).await
            })
            .await
        }
        VmCommand::Start { vms, host, boot_order, cdrom } => {
            let non_empty = |list: Vec<String>| (!list.is_empty()).then_some(list);
            let images = cdrom.into_iter().map(|path| if path == "none" { String::new() } else { path }).collect();
            let body = VmRunOnceBody {
                host,
                boot_order: non_empty(boot_order),
                cdroms: non_empty(images),
                ..VmRunOnceBody::default()
            };
            for_each_vm(context, &vms, async |vm| run_once(context, vm, body.clone()).await).await
        }
        VmCommand::Stop { power_off: true, shutdown, .. }
            if context.wait_options.no_wait && shutdown.timeout.is_some() =>
        {
            Err(Failure::Usage("a power-off with --no-wait has nothing to time out; omit --timeout".to_owned()))
        }
        VmCommand::Stop { vms, power_off, shutdown } => {
            for_each_vm(context, &vms, async |vm| stop::stop(context, vm, power_off, shutdown).await).await
        }
        VmCommand::Reboot { vms, shutdown } => {
            for_each_vm(context, &vms, async |vm| stop::reboot(context, vm, shutdown).await).await
        }
        VmCommand::Action(action) => {
            let (vms, route, outcome) = action.vms_route_and_message();
            for_each_vm(context, vms, async |vm| {
                print_success(context, &client.call(route(vm)).await?, &format!("VM {vm} {outcome}"))
            })
            .await
        }
        VmCommand::Migrate { vms, to } => {
            for_each_vm(context, &vms, async |vm| migrate(context, vm, to.clone()).await).await
        }
        VmCommand::Rebind { vm, host } => {
            let summary = format!("VM {vm} uses the files of host {host}");
            let response = context.client.call(routes::vms_rebind(&vm, &VmRebind { host })).await?;
            output::print_result(context.format, &response, &summary)
        }
        VmCommand::Suspend { vms } => for_each_vm(context, &vms, async |vm| suspend(context, vm).await).await,
        VmCommand::Hotplug { vm, disk, nic } => hotplug::plug(context, &vm, PlugBody { disks: disk, nics: nic }).await,
        VmCommand::Hotunplug { vm, devices } => hotplug::unplug(context, &vm, devices).await,
        VmCommand::Link { vm, nic, state } => hotplug::set_link(context, &vm, &nic, &state).await,
        VmCommand::Nic(args) => nic::change(context, args).await,
        VmCommand::Capture(args) => capture::run(context, args).await,
        VmCommand::SerialLog { vm } => downloads::serial_log(context, &vm).await,
        VmCommand::Dump { vm, file } => downloads::dump(context, &vm, &file).await,
        VmCommand::Rdp { vm, file } => downloads::save_rdp_file(context, &vm, file.as_deref()).await,
        VmCommand::Memory { vm, memory } => hotplug::set_balloon_target(context, &vm, memory).await,
        VmCommand::Vnc { vm, picture } => vnc::run(context, &vm, picture.as_deref()).await,
        VmCommand::Console { vm, for_duration } => console::run(context, &vm, for_duration).await,
        VmCommand::Connect { vm, port } => ssh::connect(context, &vm, port).await,
        // `commands::run` starts ssh, because that needs the connection options.
        VmCommand::Ssh(_) => Ok(()),
        VmCommand::Clone { args, cluster } => template::clone(context, args, cluster.as_deref()).await,
        VmCommand::Export { vm, file } => export::run(context, &vm, &file).await,
        VmCommand::Delete { vms } => {
            for_each_vm(context, &vms, async |vm| {
                print_success(context, &client.call(routes::vms_delete(vm)).await?, &format!("VM {vm} deleted"))
            })
            .await
        }
    }
}

async fn create(context: &Context, mut args: CreateArgs) -> Result<(), Failure> {
    instance_type::apply_instance_type(context, &mut args.machine).await?;
    let (should_start, start_timeout, origin) = (args.start, args.timeout, args.origin.clone());
    let is_from_template = origin.template.is_some();
    let cluster = args.cluster.clone();
    let (firmware, metadata) = (args.machine.firmware, args.metadata.clone().into_patch());
    check_metadata(&metadata)?;
    machine_type::check_options(&args.machine)?;
    // A file and a template are complete definitions.
    let wants_default_nic = args.machine.nic.is_empty() && !args.no_nics && args.file.is_none() && !is_from_template;
    let may_add_cloud_init = !args.no_cloud_init && args.machine.kernel.is_none() && args.file.is_none();
    let mut body = build_create_request(args)?;
    if wants_default_nic {
        network::add_default_nic(context, &mut body).await?;
    }
    let adds_cloud_init = may_add_cloud_init && network::has_overlay_nic(context, &body).await?;
    body.spec.machine = machine_type::for_new_vm(context, &body, firmware, &origin).await;
    if let Some(cluster_name) = cluster {
        body.cluster = Some(cluster::resolve(context, &cluster_name).await?);
    }
    let created = provision::create(context, body.clone(), origin, adds_cloud_init).await;
    let response = device_notes::add_device_notes(context, &body.spec, created).await?;
    // Use the ID, so that a concurrent rename cannot make the next requests reach another VM.
    let id = response.id.clone().unwrap_or_else(|| body.name.clone());
    if metadata != VmMetadataPatch::default() {
        let note = format!("VM {0} was created without its metadata; run `quorate vm set {0}`", body.name);
        set_metadata(context, &id, &metadata).await.inspect_err(|_| output::warn(&note))?;
    }
    if should_start {
        return start(context, &id, None, Some(start_timeout), response.id).await;
    }
    start_blockers::warn_of_paths(context, &id, &body.spec).await;
    // A VM from a template may inherit HA and the release class.
    if body.spec.highly_available == Some(true)
        || body.spec.release == Some(ReleaseClass::Storage)
        || is_from_template
        || body.spec.nics.iter().flatten().any(Nic::is_on_network)
        || body.scheduling.is_some()
    {
        warn_of_boot_problems(context, &body.name, response.seq).await;
    }
    let id = response.id.as_deref().unwrap_or("-");
    output::print_result(
        context.format,
        &response,
        &format!("VM {} created (seq {}, id {id})", body.name, response.seq),
    )
}

/// Metadata is a request of its own, whose rejection would leave the command half done.
fn check_metadata(patch: &VmMetadataPatch) -> Result<(), Failure> {
    let checked = statemachine::decide::changed_metadata(&Default::default(), &patch.clone().into());
    checked.map(drop).map_err(|rejection| Failure::Local(rejection.to_string()))
}

async fn set_metadata(context: &Context, vm: &str, patch: &VmMetadataPatch) -> Result<WriteResponse, Failure> {
    Ok(context.client.call(routes::vms_metadata_change_metadata(vm, patch)).await?)
}

fn build_create_request(args: CreateArgs) -> Result<VmCreate, Failure> {
    let mut body = match &args.file {
        Some(path) => definition::from_file(path, args.name.as_deref())?,
        None => VmCreate {
            name: String::new(),
            cluster: None,
            run_strategy: RunStrategy::Manual,
            spec: VmSpecBody::default(),
            scheduling: None,
            id: None,
        },
    };
    body.id = args.id.or(body.id);
    if let Some(name) = args.name {
        body.name = name;
    }
    if let Some(strategy) = args.run_strategy {
        body.run_strategy = strategy.into();
    }
    let files = first_boot_files(&args.machine.first_boot)?;
    if let Some(path) = &args.machine.unattend {
        body.spec.unattend = Some(definition::read_unattend(path)?);
    }
    guest_setup::apply(&args.machine.guest_setup, &mut body.spec)?;
    args.machine.apply(&body.name, files, &mut body.spec);
    if args.no_nics {
        body.spec.nics = Some(Vec::new());
    }
    if args.no_cloud_init {
        body.spec.first_boot = Some(FirstBoot::default());
    }
    args.scheduling.apply(&mut body.scheduling);
    let has_disk = body.spec.disks.as_ref().is_some_and(|disks| !disks.is_empty());
    let gets_disk = args.origin.image.is_some() || args.origin.size.is_some() || args.origin.template.is_some();
    match body.spec.kernel.is_some() || has_disk || gets_disk || body.spec.cdroms.is_some() {
        true => Ok(body),
        false => Err(Failure::Usage(
            "nothing to boot: specify an image with --image, a template with --template, a disk with --disk, an ISO \
             image with --cdrom, or a kernel with --kernel PATH"
                .to_owned(),
        )),
    }
}

async fn change(context: &Context, mut args: ChangeArgs) -> Result<(), Failure> {
    instance_type::apply_instance_type(context, &mut args.machine).await?;
    let machine = &args.machine;
    machine_type::check_options(machine)?;
    let (mut base_spec, mut name) = (VmSpecBody::default(), args.vm.clone());
    if machine.firmware.is_some()
        || machine.cpu.is_given()
        || machine.first_boot.is_given()
        || machine.migration.is_given()
        || machine.smbios.is_some()
        || !machine.guest_setup.sysprep.is_empty()
    {
        let vm = context.client.call(routes::vms_show(&args.vm)).await?.item;
        copy_current_settings(&vm, machine, &mut base_spec)?;
        let level = vm.spec.machine.feature_level();
        base_spec.machine = machine.firmware.map(|firmware| machine_type::with_firmware(firmware, level));
        name = vm.name;
    }
    let patch = build_patch(&args, &name, base_spec)?;
    let (add_tags, remove_tags) = (args.add_tag.iter().cloned().collect(), args.remove_tag.iter().cloned().collect());
    let metadata = VmMetadataPatch { add_tags, remove_tags, ..args.metadata.clone().into_patch() };
    check_metadata(&metadata)?;
    let changes_firmware = machine.firmware.is_some()
        || machine.machine_type.is_some()
        || machine.tpm.is_some()
        || machine.uefi_variables.is_some();
    let old_vm =
        if changes_firmware { Some(context.client.call(routes::vms_show(&args.vm)).await?.item) } else { None };
    let dropped_tags = dropped_tags(context, &args.vm, &metadata).await?;
    let vm = patch.name.as_deref().unwrap_or(&args.vm);
    let other_changes = VmUpdate {
        metadata: (metadata != VmMetadataPatch::default()).then_some(metadata),
        cluster: args.cluster.clone(),
        ..VmUpdate::default()
    };
    if patch == VmPatch::default() && other_changes == VmUpdate::default() {
        return Err(Failure::Usage(format!(
            "no change specified; see `quorate vm set --help` for the options and `quorate vm show {}` for the \
             current values",
            args.vm
        )));
    }
    let response = send_change(context, &args.vm, &patch, &other_changes).await?;
    if !dropped_tags.is_empty() {
        let tags = dropped_tags.join(", ");
        output::warn(&format!("removed from VM {vm} the tags {tags}; --add-tag keeps the other tags"));
    }
    if let Some(old_vm) = old_vm.filter(|_| response.events.is_none()) {
        firmware_change::warn_of_side_effects(context, &old_vm).await?;
    }
    if let Some(spec) = &patch.spec {
        start_blockers::warn_of_paths(context, vm, spec).await;
    }
    if patch.spec.is_some() || patch.scheduling.is_some() {
        warn_of_boot_problems(context, vm, response.seq).await;
    }
    warn_of_pending_changes(context, patch.name.as_deref().unwrap_or(&args.vm), &patch, response.seq).await;
    output::print_result(context.format, &response, &format!("VM {} updated (seq {})", args.vm, response.seq))
}

/// The tags that `--tag` replaces. They may select the VM for backups.
async fn dropped_tags(context: &Context, vm: &str, patch: &VmMetadataPatch) -> Result<Vec<String>, Failure> {
    if patch.tags.as_ref().is_none_or(|tags| tags.is_empty()) {
        return Ok(Vec::new());
    }
    let before = context.client.call(routes::vms_show(vm)).await?.item.metadata;
    let after = statemachine::decide::changed_metadata(&before, &patch.clone().into());
    Ok(after.map(|after| before.tags.difference(&after.tags).cloned().collect()).unwrap_or_default())
}

/// Sends the patch and reports the devices and options that it drops, because its lists replace those of the VM.
async fn send_change(
    context: &Context,
    vm: &str,
    patch: &VmPatch,
    other_changes: &VmUpdate,
) -> Result<WriteResponse, Failure> {
    let mut spec = patch.spec.clone().unwrap_or_default();
    if spec.disks.is_none() && spec.nics.is_none() && spec.cdroms.is_none() {
        let result = send_patch(context, vm, patch.clone(), other_changes).await;
        return device_notes::add_device_notes(context, &spec, result.map_err(Failure::from)).await;
    }
    let old_spec = context.client.call(routes::vms_show(vm)).await?.item.spec;
    let detached = device_notes::detached_devices(context, &old_spec, &spec).await;
    let paths = device_notes::stored_paths(context, spec.disks.iter().flatten().map(|disk| &disk.path)).await;
    let new_spec = device_changes::preserve_device_identity(&old_spec, &mut spec, paths);
    let result = send_patch(context, vm, VmPatch { spec: Some(spec.clone()), ..patch.clone() }, other_changes).await;
    // A dry run ends with `DryRunResult`.
    if matches!(result, Ok(_) | Err(ClientError::DryRunResult(_))) {
        let verb = if result.is_ok() { "detached" } else { "would detach" };
        detached.iter().for_each(|device| output::warn(&format!("{verb} {device} from VM {vm}")));
        device_changes::dropped_option_notes(vm, &old_spec, &new_spec, result.is_err())
            .iter()
            .for_each(|note| output::warn(note));
    }
    device_notes::add_device_notes(context, &spec, result.map_err(Failure::from)).await
}

/// `rest` has the other parts of the VM that change together with its definition.
async fn send_patch(
    context: &Context,
    vm: &str,
    patch: VmPatch,
    other_changes: &VmUpdate,
) -> Result<WriteResponse, ClientError> {
    let update = VmUpdate { definition: (patch != VmPatch::default()).then_some(patch), ..other_changes.clone() };
    context.client.call(routes::vms_update(vm, &update)).await
}

/// The change is committed, so a failed read does not fail the command.
async fn warn_of_pending_changes(context: &Context, vm: &str, patch: &VmPatch, seq: Seq) {
    let Some(changed) = current_view(context, vm, seq).await else { return };
    if let Some(note) = pending_release_note(&changed) {
        output::advise(context.format, &note);
    }
    if patch.spec.as_ref().is_some_and(|spec| spec.vcpus.is_some() || spec.memory_mib.is_some()) {
        resize::note_incomplete_hotplugs(context, &changed);
    }
    let can_restart = patch.spec.is_none() || resize::explain_and_check_restartable(context, &changed, seq).await;
    // HA settings count as pending for a moment, until the running guest has taken them over.
    let without_ha = patch.spec.clone().map(|spec| VmSpecBody { highly_available: None, release: None, ..spec });
    if can_restart && changed.spec_pending && without_ha.is_some_and(|spec| spec != VmSpecBody::default()) {
        let note =
            format!("VM {vm} has changes pending until the next start; to apply them, run `quorate vm reboot {vm}`");
        output::advise(context.format, &note);
    }
}

/// `name` is the VM's name, because `args` may have its ID. `spec` has the current values of the groups being changed.
fn build_patch(args: &ChangeArgs, name: &str, mut spec: VmSpecBody) -> Result<VmPatch, Failure> {
    let machine = &args.machine;
    machine.clone().apply(name, first_boot_files(&machine.first_boot)?, &mut spec);
    if let Some(path) = &machine.unattend {
        spec.unattend = Some(definition::read_unattend(path)?);
    }
    guest_setup::apply(&machine.guest_setup, &mut spec)?;
    if args.no_sysprep {
        spec.sysprep = Some(Box::default());
    }
    if args.no_password {
        spec.password = Some(Default::default());
    }
    if args.no_unattend {
        spec.unattend = Some(String::new());
    }
    if args.no_first_boot {
        spec.first_boot = Some(FirstBoot::default());
    }
    if args.no_initrd {
        spec.initrd = Some(String::new());
    }
    if args.no_disks {
        spec.disks = Some(Vec::new());
    }
    if args.no_nics {
        spec.nics = Some(Vec::new());
    }
    if args.no_cdroms {
        spec.cdroms = Some(Vec::new());
    }
    if args.no_boot_order {
        spec.boot_order = Some(Vec::new());
    }
    let mut scheduling = None;
    args.scheduling.clone().apply(&mut scheduling);
    let has_removals =
        args.no_initrd || args.no_disks || args.no_nics || args.no_cdroms || args.no_first_boot || args.no_boot_order;
    let has_removals = has_removals || args.no_unattend || args.no_sysprep || args.no_password;
    Ok(VmPatch {
        name: args.rename.clone(),
        run_strategy: args.run_strategy.map(Into::into),
        spec: (has_removals || *machine != MachineArgs::default()).then_some(spec),
        scheduling,
        ..VmPatch::default()
    })
}

/// Copies the current CPU, cloud-init, migration and SMBIOS settings into `spec`, so that unspecified values are kept.
fn copy_current_settings(vm: &VmView, machine: &MachineArgs, spec: &mut VmSpecBody) -> Result<(), Failure> {
    if machine.cpu.is_given() {
        spec.cpu = Some(as_body(&vm.spec.cpu)?);
    }
    if machine.first_boot.is_given() {
        spec.first_boot = vm.spec.first_boot.as_ref().map(as_body).transpose()?;
    }
    if machine.migration.is_given() {
        spec.migration = Some(as_body(&vm.spec.migration)?);
    }
    if !machine.guest_setup.sysprep.is_empty() {
        spec.sysprep = Some(vm.spec.sysprep.clone());
    }
    if machine.smbios.is_some() {
        spec.smbios = Some(vm.spec.smbios.clone());
    }
    Ok(())
}

/// Converts a view to a request body, which has the same fields.
fn as_body<T: DeserializeOwned>(view: &impl Serialize) -> Result<T, Failure> {
    let body = serde_json::to_value(view).and_then(serde_json::from_value);
    body.map_err(|error| Failure::Local(format!("this version of `quorate` cannot parse the VM definition: {error}")))
}

/// `created` is the VM's ID if this command created it.
async fn start(
    context: &Context,
    vm: &str,
    host: Option<String>,
    timeout: Option<Duration>,
    created_id: Option<String>,
) -> Result<(), Failure> {
    let response =
        WriteResponse { id: created_id, ..context.client.call(routes::vms_start(vm, &VmStart { host })).await? };
    report_start(context, vm, response, timeout, poll_running).await
}

async fn run_once(context: &Context, vm: &str, body: VmRunOnceBody) -> Result<(), Failure> {
    let response = context.client.call(routes::vms_run_once(vm, &body)).await?;
    if body.boot_order.is_none() {
        let advice = "the VM uses its usual boot order; if the image does not come first in it, also use --boot-order";
        output::advise(context.format, advice);
    }
    report_start(context, vm, response, context.wait_options.timeout, poll_running_once).await
}

async fn report_start(
    context: &Context,
    vm: &str,
    response: WriteResponse,
    timeout: Option<Duration>,
    check: fn(&VmView, Seq) -> PollResult<()>,
) -> Result<(), Failure> {
    warn_of_boot_problems(context, vm, response.seq).await;
    let mut outcome = "is being started";
    let view = current_view(context, vm, response.seq).await;
    // After `vm create`, `vm` is the new ID.
    let name = view.as_ref().map_or_else(|| vm.to_owned(), |view| view.name.clone());
    match view {
        Some(view) if view.status == VmStatus::Up => outcome = "is Up",
        Some(view) if view.host.is_none() => {
            for note in start_blockers::describe_blocking_jobs(context, &view, Some(response.seq)).await {
                output::advise(context.format, &note);
                outcome = "starts when its storage jobs end";
            }
        }
        _ => {}
    }
    if context.wait_options.no_wait {
        return output::print_result(context.format, &response, &format!("VM {name} {outcome} (seq {})", response.seq));
    }
    let running = wait_for(context, vm, &response, timeout, check).await?;
    let host = running.host_name.as_deref().unwrap_or("-");
    output::print_result(
        context.format,
        &response,
        &format!("VM {} is Up on host {host} (seq {})", running.name, response.seq),
    )
}

/// The VM after the write at `seq`, for table output only. The write is committed, so a failed read is ignored.
pub(crate) async fn current_view(context: &Context, vm: &str, seq: Seq) -> Option<VmView> {
    if context.format != Format::Table {
        return None;
    }
    context.client.call(routes::vms_show(vm).min_seq(seq)).await.ok().map(|shown| shown.item)
}

async fn migrate(context: &Context, vm: &str, host: Option<String>) -> Result<(), Failure> {
    let response = context.client.call(routes::vms_migrate(vm, &VmMigrate { host })).await?;
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("VM {vm} is being migrated (seq {})", response.seq),
        );
    }
    let migrated = match wait_for(context, vm, &response, context.wait_options.timeout, poll_migrated).await {
        Err(Failure::OperationFailed(why)) => {
            let reason = migration_abort::reason(context, vm, response.seq).await;
            return Err(Failure::OperationFailed(reason.map_or(why.clone(), |reason| format!("{reason}; {why}"))));
        }
        result => result?,
    };
    let host = migrated.host_name.as_deref().unwrap_or("-");
    output::print_result(
        context.format,
        &response,
        &format!("VM {} is {} on host {host} (seq {})", migrated.name, migrated.status, response.seq),
    )
}

/// Prints boot warnings, for table output only. The command has already succeeded, so a failed query is ignored.
pub(crate) async fn warn_of_boot_problems(context: &Context, vm: &str, seq: statemachine::Seq) {
    if context.format == Format::Table
        && let Ok(warnings) = context.client.call_once(routes::vms_boot_doubts(vm).min_seq(seq)).await
    {
        warnings.items.iter().for_each(|warning| output::advise(context.format, &warning.text));
    }
}

async fn show(context: &Context, vm: &str) -> Result<(), Failure> {
    let mut response = context.client.call(routes::vms_show(vm)).await?;
    let is_waiting = context.format == Format::Table && response.item.status == VmStatus::WaitForLaunch;
    // This needs the disk IDs, which the next step replaces.
    let blockers = match is_waiting && response.item.host.is_none() {
        true => start_blockers::describe_blocking_jobs(context, &response.item, None).await,
        false => Vec::new(),
    };
    // Show managed disks by name if the user may read them.
    let run_once_media = response.item.run_once.iter_mut().flat_map(|settings| settings.cdroms.iter_mut().flatten());
    let paths =
        disk_paths_mut(std::sync::Arc::make_mut(&mut response.item.spec)).map(|(path, _)| path).chain(run_once_media);
    for path in paths.filter(|_| context.format == Format::Table) {
        if let Some(id) = path.strip_prefix(DISK_PREFIX)
            && let Ok(Item { item, .. }) = disk::show(context, id).await
        {
            *path = format!("{DISK_PREFIX}{} ({} on {})", item.name, format_size(item.bytes), item.storage);
        }
    }
    let (exit_host, exit_time) = match &response.item.last_exit {
        Some(exit) => (lookup::host_names(context).await.remove(&exit.host), lookup::time_of(context, exit.at).await),
        None => (None, None),
    };
    let lookup::GuestResources { assigned_devices, hotplug_limit } = lookup::guest_resources(context, &response).await;
    let has_network = response.item.spec.nics.iter().any(Nic::is_on_network);
    let further_addresses = if has_network { nic::further_addresses(context, vm).await } else { Default::default() };
    let details =
        VmDetails { vm: response.clone(), exit_host, exit_time, assigned_devices, hotplug_limit, further_addresses };
    owners::show(context, &details, &response.item).await?;
    resize::explain_and_check_restartable(context, &response.item, response.applied_seq).await;
    let spec = &response.item.spec;
    let has_storage_release = [spec.release, Some(response.item.release)].contains(&Some(ReleaseClass::Storage));
    let import_lock = start_blockers::import_lock_note(context, &response).await;
    // The disks of a VM that is being imported are incomplete.
    if import_lock.is_none()
        && (spec.machine.has_firmware() || spec.highly_available || has_storage_release || has_network)
    {
        warn_of_boot_problems(context, vm, response.applied_seq).await;
    }
    let has_overlay = context.format == Format::Table && !response.item.addresses.is_empty();
    let inbound = if has_overlay { inbound::inbound_notes_for_vm(context, response.item.id).await } else { Vec::new() };
    inbound.iter().chain(&blockers).chain(&import_lock).for_each(|note| output::advise(context.format, note));
    // This query reaches the hosts, so it is skipped for JSON and YAML output, which scripts poll.
    if is_waiting && let Some(waiting) = context.client.call(routes::vms_why(vm)).await?.item.waiting {
        output::advise(context.format, &format!("no host can run it now: {}", waiting.message()));
    }
    Ok(())
}

async fn suspend(context: &Context, vm: &str) -> Result<(), Failure> {
    let response = context.client.call(routes::vms_suspend(vm)).await?;
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("VM {vm} is being suspended (seq {})", response.seq),
        );
    }
    let suspended = wait_for(context, vm, &response, context.wait_options.timeout, poll_suspended).await?;
    let file =
        suspended.suspension.map(|it| format!(", {} MiB on host {}", it.bytes.unwrap_or_default() >> 20, it.host_name));
    let message = format!("VM {} is Suspended{} (seq {})", suspended.name, file.unwrap_or_default(), response.seq);
    output::print_result(context.format, &response, &message)
}

pub(crate) async fn wait_for(
    context: &Context,
    vm: &str,
    response: &WriteResponse,
    timeout: Option<Duration>,
    check: impl Fn(&VmView, Seq) -> PollResult<()>,
) -> Result<VmView, Failure> {
    let (client, seq) = (&context.client, response.seq);
    let check = &check;
    let poll = || async move {
        let Item { item, .. } = client.call(routes::vms_show(vm).min_seq(seq)).await?;
        Ok(match check(&item, seq) {
            PollResult::Done(()) => PollResult::Done(item),
            PollResult::Pending(status_text) => PollResult::Pending(status_text),
            PollResult::Failed(why) => {
                let host = match item.last_exit.filter(|exit| exit.at > seq) {
                    Some(exit) => lookup::host_names(context).await.remove(&exit.host),
                    None => None,
                };
                PollResult::Failed(why + &host.map(|host| format!(" (on host {host})")).unwrap_or_default())
            }
        })
    };
    wait::until(context.format, timeout, &format!("VM {vm}"), poll).await
}

/// Whether the VM is running after the start request at `since`.
fn poll_running(vm: &VmView, since: Seq) -> PollResult<()> {
    let recent_exit = vm.last_exit.as_ref().filter(|exit| exit.at > since);
    match (vm.status, recent_exit) {
        (VmStatus::Up, _) => PollResult::Done(()),
        (VmStatus::Suspended, Some(exit)) => {
            let why = exit_line(exit);
            PollResult::Failed(format!("VM {} did not resume: {why}; its saved state is kept", vm.name))
        }
        (VmStatus::Down, Some(exit)) => PollResult::Failed(format!("VM {} exited: {}", vm.name, exit_line(exit))),
        (VmStatus::Down, None) if vm.desired != DesiredView::Running => {
            PollResult::Failed(format!("VM {} was stopped by another command", vm.name))
        }
        (status, Some(exit)) => {
            PollResult::Pending(format!("status is {status} again, after it exited: {}", exit_line(exit)))
        }
        (status, None) => PollResult::Pending(format!("status is {status}")),
    }
}

/// Like [`poll_running`], but an automatic restart is a failure, because it uses the definition.
fn poll_running_once(vm: &VmView, since: Seq) -> PollResult<()> {
    match vm.last_exit.as_ref().filter(|exit| exit.at > since && vm.desired == DesiredView::Running) {
        Some(exit) => PollResult::Failed(format!(
            "VM {} exited, and restarts without the run-once settings: {}",
            vm.name,
            exit_line(exit)
        )),
        None => poll_running(vm, since),
    }
}

/// Whether the migration that started at or before `since` has moved the VM to another host.
fn poll_migrated(vm: &VmView, since: Seq) -> PollResult<()> {
    let start_seq = vm.migration.as_ref().map_or(since, |migration| Seq::from(migration.id));
    let name = &vm.name;
    // A restart also issues a new permit, so check for an exit first.
    let recent_exit = vm.last_exit.as_ref().filter(|exit| exit.at > start_seq);
    if let (None, Some(exit)) = (&vm.migration, recent_exit) {
        return PollResult::Failed(format!(
            "VM {name} exited during migration: {}; it is {}",
            exit_line(exit),
            vm.status
        ));
    }
    match (&vm.migration, vm.epoch) {
        (None, Some(epoch)) if Seq::from(epoch) > start_seq => PollResult::Done(()),
        (None, Some(_)) => PollResult::Failed(format!(
            "VM {name} was not migrated; see `quorate events --entity vm/{name} --from oldest`"
        )),
        (None, None) => PollResult::Failed(format!("VM {name} is no longer running")),
        (Some(migration), _) if migration.committed => {
            PollResult::Pending(format!("switching over to {}", migration.to))
        }
        (Some(migration), _) => {
            let progress_text = migration.progress.map_or_else(
                || "starting the migration".to_owned(),
                |it| {
                    let round = if it.round == 0 { String::new() } else { format!("round {}, ", it.round) };
                    format!("{round}{} MiB sent, {} MiB left", it.sent_bytes >> 20, it.remaining_bytes >> 20)
                },
            );
            PollResult::Pending(progress_text)
        }
    }
}

fn poll_suspended(vm: &VmView, since: Seq) -> PollResult<()> {
    match (vm.status, &vm.suspension) {
        (VmStatus::Suspended, _) => PollResult::Done(()),
        (status, Some(_)) => PollResult::Pending(format!("status is {status}")),
        (status, None) => PollResult::Failed(format!(
            "VM {name} is {status} and was not suspended since seq {since}; see `quorate events --entity vm/{name} \
             --from oldest`",
            name = vm.name
        )),
    }
}

#[cfg(test)]
mod tests;

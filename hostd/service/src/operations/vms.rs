//! VMs.

use std::sync::Arc;
use std::time::Duration;

use hostd_api::action::VmActions;
use hostd_api::inventory::{ChosenId, VmMetadataPatch};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::search::SearchQuery;
use hostd_api::spec::VmSpecBody;
use hostd_api::update::VmUpdate;
use hostd_api::vm::{PlacementExplanationView, ShutdownQuery, VmCreate, VmMemory, VmPatch, VmRunOnceBody, VmView};
use hostd_api::vm_details::VmDetails;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use hostd_node::guest_documents;
use statemachine::command::{Command, InventoryCommand, NewObject, VmSubject};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::{Permission, Roles, RunInitialization, Scope, ShutdownOptions, StopMode, VmSpec};
use statemachine::{Fold, HostId, Seq, State, VmId};

use super::guest_secrets::{self, EncryptedGuestSecrets};
use super::project_access::is_selected;
use super::{FilteredReader, Reader, Writer, built_in_domain, image_check};
use crate::auth::Right;
use crate::cluster::Cluster;
use crate::preflight;
use crate::reconcile::path_binding;
use crate::work_limit::WorkLimit;

/// Each sends preflight requests, which share their connections with heartbeats.
static WAITING_VM_READS: WorkLimit = WorkLimit::new("reads of VMs that wait for a host", 16, Duration::from_secs(20));

pub async fn create(writer: &Writer, body: VmCreate) -> Result<WriteResponse, Problem> {
    writer.mask_hidden_disk_errors(disk_paths(&body.spec).collect(), define(writer, body)).await
}

/// The files and disks that a definition names.
pub(super) fn disk_paths(spec: &VmSpecBody) -> impl Iterator<Item = String> {
    let disks = spec.disks.iter().flatten().map(|disk| &disk.path);
    disks.chain(spec.cdroms.iter().flatten()).chain(&spec.uefi_variables).cloned()
}

async fn define(writer: &Writer, body: VmCreate) -> Result<WriteResponse, Problem> {
    guest_secrets::reject_masks(&body.spec)?;
    let (writer, secrets) =
        EncryptedGuestSecrets::encrypt(writer, body.spec.secrets(), &(&body, body.id.map(|id| id.0))).await?;
    let (writer, VmCreate { name, cluster, run_strategy, mut spec, scheduling, id }) = (&writer, body);
    guest_secrets::encrypt_documents(writer, &mut spec.first_boot, &mut spec.unattend, None).await?;
    image_check::check(writer, spec.disks.iter().flatten()).await?;
    let mut spec = spec.into_spec();
    secrets.apply_to_spec(&mut spec);
    if let Some(ChosenId(id)) = id {
        let scheduling = Box::new(scheduling.map(Into::into).unwrap_or_default());
        let object = NewObject::Vm { name, cluster, spec: Box::new(spec), run_strategy, scheduling };
        return writer.write(InventoryCommand::CreateWithId { id, object }.into()).await;
    }
    let Some(scheduling) = scheduling else {
        return writer.write(Command::VmDefine { name, cluster, spec, run_strategy }).await;
    };
    let subject = VmSubject::Define { name, cluster, spec: Box::new(spec), run_strategy };
    writer.write(Command::VmSchedule { subject, scheduling: scheduling.into() }).await
}

pub async fn change(writer: &Writer, name: &str, patch: VmPatch) -> Result<WriteResponse, Problem> {
    super::updates::update_vm(writer, name, VmUpdate::from(patch)).await.map(|response| response.write)
}

/// Starts a VM, on `host` if it is given.
pub async fn start(writer: &Writer, name: &str, host: Option<&str>) -> Result<WriteResponse, Problem> {
    let (vm, host) = resolve_vm_and_host(writer, name, host).await?;
    writer.write(Command::VmStart { vm, host }).await
}

/// Starts a stopped VM with a boot order, CD-ROM images or an initialization for this run only.
pub async fn run_once(writer: &Writer, name: &str, body: VmRunOnceBody) -> Result<WriteResponse, Problem> {
    let (vm, host) = resolve_vm_and_host(writer, name, body.host.as_deref()).await?;
    let secret_texts = [&body.password, &body.product_key, &body.domain_password].map(Option::as_ref);
    let (writer, EncryptedGuestSecrets(secrets)) =
        EncryptedGuestSecrets::encrypt(writer, secret_texts, &(vm, &body)).await?;
    let paths = body.cdroms.clone().unwrap_or_default();
    let settings = body.settings();
    let VmRunOnceBody { mut first_boot, mut unattend, dns_search, sysprep, .. } = body;
    guest_secrets::encrypt_documents(&writer, &mut first_boot, &mut unattend, Some(vm)).await?;
    let initialization = Box::new(RunInitialization { first_boot, unattend, dns_search, sysprep, secrets });
    let command = match initialization.is_empty() {
        true => Command::VmRunOnce { vm, host, settings, preflight_failures: Vec::new() },
        false => Command::VmRunOnceInitialize { vm, host, settings, initialization, preflight_failures: Vec::new() },
    };
    writer.mask_hidden_disk_errors(paths, writer.write(command)).await
}

/// Live-migrates a VM, to `host` if it is given.
pub async fn migrate(writer: &Writer, name: &str, host: Option<&str>) -> Result<WriteResponse, Problem> {
    let (vm, host) = resolve_vm_and_host(writer, name, host).await?;
    built_in_domain::migrate(writer, vm, host).await
}

async fn resolve_vm_and_host(
    writer: &Writer,
    name: &str,
    host: Option<&str>,
) -> Result<(VmId, Option<HostId>), Problem> {
    let vm = writer.resolve_vm(name).await?;
    super::backups::tasks::cancel_optional_merge(writer, vm).await;
    let Some(host) = host else { return Ok((vm, None)) };
    let is_in_cluster = |_: &Roles, state: &State, id| {
        state.hosts.get(&id).map(|host| host.cluster) == state.vms.get(&vm).map(|vm| vm.cluster)
    };
    let missing = || hostd_api::storage::find::not_found(EntityKind::Host, host);
    Ok((vm, Some(writer.resolve_visible(|state| find::host(state, host), is_in_cluster, missing).await?)))
}

/// The VMs that the caller has a role on, and that match the search.
async fn find(reader: &FilteredReader, query: &SearchQuery) -> Result<(Arc<Fold>, Vec<VmId>), Problem> {
    let search = query.parse_for_vms()?;
    let roles = reader.caller.scoped_roles(&reader.host.member.current_fold().state);
    let fold = reader.host.member.read(&query.read_query()).await?;
    let is_visible = |id: &VmId| roles.as_ref().is_none_or(|roles| roles.can_view_vm(&fold.state, *id));
    let ids = fold.state.vms.iter().map(|(id, _)| *id).filter(is_visible);
    let ids = ids.filter(|id| is_selected(reader.project, &fold.state, &OwnedObject::Vm(*id)));
    let ids = ids.filter(|id| search.matches(&fold.state, *id)).collect();
    Ok((fold, ids))
}

pub async fn ids(reader: &FilteredReader, query: &SearchQuery) -> Result<List<String>, Problem> {
    let (fold, ids) = find(reader, query).await?;
    Ok(List { applied_seq: fold.head.seq, items: ids.iter().map(VmId::to_string).collect() })
}

/// Views are built lazily, because the full list can take hundreds of megabytes.
pub async fn list(
    reader: &FilteredReader,
    query: &SearchQuery,
) -> Result<(Seq, impl Iterator<Item = VmView> + Send + use<>), Problem> {
    let (fold, ids) = find(reader, query).await?;
    let seq = fold.head.seq;
    let view = move |id: VmId| Some(VmView::of(&fold.state, id, fold.state.vms.get(&id)?));
    Ok((seq, ids.into_iter().filter_map(view)))
}

/// The only read that has the user data and the unattend file, for those who may change the VM.
pub async fn show(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<VmDetails>, Problem> {
    let member = &reader.host.member;
    let fold = member.read(query).await?;
    let (id, vm) = reader.caller.authorized_vm(&fold.state, name)?;
    let mut item = VmDetails::of(&fold.state, id, vm);
    // In the past, the VM may have had another owner.
    let scope = if query.at.is_some() { Scope::Site } else { Scope::Vm(id) };
    let may_edit = |state: &State| {
        reader
            .caller
            .for_permissions(state, &[Permission::VmEdit])
            .with_scope(state, scope)
            .require(Right::Administer)
            .is_ok()
    };
    let should_decrypt = vm.spec.documents().next().is_some() && may_edit(&member.current_fold().state);
    if should_decrypt {
        item.set_decrypted_spec(
            Box::pin(guest_documents::decrypted_spec_for_response(member.node(), VmSpec::clone(&vm.spec))).await,
        );
    }
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub fn actions(reader: &Reader, name: &str) -> Result<Item<VmActions>, Problem> {
    let fold = reader.host.member.current_fold();
    let (id, _) = reader.caller.authorized_vm(&fold.state, name)?;
    Ok(Item { applied_seq: fold.head.seq, item: reader.available_actions(&fold).for_vm(id) })
}

/// The reasons for the placement of a VM, or for the lack of one.
pub async fn explain_placement(
    reader: &Reader,
    name: &str,
    query: &ReadQuery,
) -> Result<Item<PlacementExplanationView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (id, vm) = reader.caller.authorized_vm(&fold.state, name)?;
    let node: &dyn Cluster = reader.host.member.node();
    let _slot = if vm.awaits_placement() { Some(WAITING_VM_READS.acquire().await?) } else { None };
    let blocker = preflight::placement_blocker(query.at.is_none().then_some(node), &fold, id, vm).await;
    Ok(Item { applied_seq: fold.head.seq, item: PlacementExplanationView::of(&fold.state, id, vm, blocker) })
}

pub async fn delete(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmDelete { vm }).await
}

pub async fn change_metadata(writer: &Writer, name: &str, patch: VmMetadataPatch) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(InventoryCommand::VmMetadataSet { vm, change: patch.into() }.into()).await
}

pub async fn reboot(writer: &Writer, name: &str, query: ShutdownQuery) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let command = match shutdown_timeout_s(writer, query) {
        Some(timeout_s) => Command::VmShutdown { vm, reboot: true, timeout_s },
        None => InventoryCommand::VmReboot { vm }.into(),
    };
    writer.write(command).await
}

/// No shutdown times out below the feature level of [`ShutdownOptions`].
fn shutdown_timeout_s(writer: &Writer, query: ShutdownQuery) -> Option<u32> {
    let has_timeouts = writer.host.member.current_fold().state.feature_level() >= ShutdownOptions::FEATURE_LEVEL;
    query.timeout_s.filter(|_| has_timeouts).map(u32::from)
}

pub async fn reset(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmReset { vm }).await
}

pub async fn cancel_migration(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmCancelMigration { vm }).await
}

pub async fn rebind(writer: &Writer, name: &str, host: &str) -> Result<WriteResponse, Problem> {
    // Before the host reveals which files it has.
    writer.require_site_admin()?;
    let vm = writer.resolve_vm(name).await?;
    let host = writer.host(host).await?;
    let node = writer.host.member.node().clone();
    let files = match writer.is_idempotent_retry(&writer.current_fold().await?.state) {
        true => Default::default(),
        false => inspect_files(name, move || path_binding::files_for_rebind(&node, vm, host)).await?,
    };
    writer.write(Command::VmRebind { vm, host, files }).await
}

/// Runs a function of [`path_binding`], whose error is about the VM `name`.
pub(super) async fn inspect_files<T: Send + 'static>(
    name: &str,
    inspect: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Problem> {
    let result = tokio::task::spawn_blocking(inspect).await;
    let result = result.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    result.map_err(|why| Problem::from(&statemachine::Rejection::VmState { name: name.to_owned(), why }))
}

pub async fn suspend(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmSuspend { vm }).await
}

pub async fn pause(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmPause { vm, paused: true }).await
}

pub async fn resume(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmPause { vm, paused: false }).await
}

pub async fn stop(writer: &Writer, name: &str, mode: StopMode, query: ShutdownQuery) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    if mode == StopMode::PowerOff && query.timeout_s.is_some() {
        let why = "`timeout_s` applies only to the mode `shutdown`; omit it for a power-off";
        return Err(Problem::new(Code::BadRequest, why));
    }
    let command = match shutdown_timeout_s(writer, query) {
        Some(timeout_s) => Command::VmShutdown { vm, reboot: false, timeout_s },
        None => Command::VmStop { vm, mode },
    };
    writer.write(command).await
}

pub async fn set_memory(writer: &Writer, name: &str, body: VmMemory) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(Command::VmMemory { vm, mib: body.mib }).await
}

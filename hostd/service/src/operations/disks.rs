//! Disks on storage domains. Uploads and downloads are in [`super::content`].

use std::collections::BTreeSet;

use hostd_api::Problem;
use hostd_api::inventory::ChosenId;
use hostd_api::problem::Code;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::storage::{
    DiskAdopt, DiskCreate, DiskDetails, DiskMove, DiskPatch, DiskPaths, DiskResize, DiskStatus, DiskView,
    OverwriteCreate, attachments, find, locking_jobs,
};
use hostd_api::write::WriteResponse;
use statemachine::command::{Command, DiskOrigin, InventoryCommand, NewDisk, NewObject, StorageCommand};
use statemachine::project::OwnedObject;
use statemachine::reasons;
use statemachine::rejection::EntityKind;
use statemachine::state::{Roles, UserRole};
use statemachine::storage::{DISK_PREFIX, DiskContent, DiskId, DomainId, OverwriteMode, StoredDisk};
use statemachine::{Seq, State};

use super::domains::storage_problem;
use super::project_access::{is_selected, is_selected_or_shared};
use super::vms::inspect_files;
use super::{FilteredReader, Writer};
use crate::reconcile::path_binding;
use crate::storage::run_on_thread;

/// What a user without a role on the site sees: the disks on domains that they have a role on, and as a cluster admin the
/// disks that they manage and the ISO images. It is computed once per request, so that no check scans the VMs.
pub(super) struct DiskFilter {
    roles: Roles,
    /// The domains whose ISO images the user may insert as a cluster admin.
    domains: BTreeSet<DomainId>,
    managed: BTreeSet<DiskId>,
}

impl DiskFilter {
    /// `None` for a reader who sees all disks.
    pub(super) fn for_reader(reader: &FilteredReader, state: &State) -> Option<DiskFilter> {
        Some(DiskFilter::for_roles(reader.caller.scoped_roles(state)?, state))
    }

    fn for_roles(roles: Roles, state: &State) -> DiskFilter {
        let domains = state.domains.iter().map(|(id, _)| *id).filter(|id| roles.can_view_domain(state, *id)).collect();
        DiskFilter { managed: roles.managed_disks(state), domains, roles }
    }

    pub(super) fn is_visible(&self, state: &State, id: DiskId) -> bool {
        let is_usable_iso = |disk: &StoredDisk| disk.content == DiskContent::Iso && self.domains.contains(&disk.domain);
        state.disks.get(&id).is_some_and(is_usable_iso) && !self.roles.is_foreign(state, &OwnedObject::Disk(id))
            || self.roles.can_view_project_disk(state, id)
            || self.managed.contains(&id)
            || self.roles.role_on_disk_domain(state, id).is_some()
    }

    fn apply(filter: Option<&DiskFilter>, state: &State, mut disk: DiskView) -> Option<DiskView> {
        let Some(filter @ DiskFilter { roles, .. }) = filter else { return Some(disk) };
        if !filter.is_visible(state, disk.id) {
            return None;
        }
        let attached_count = disk.vms.len();
        disk.vms.retain(|name| state.vm_by_name(name).is_some_and(|(vm, _)| roles.can_view_vm(state, vm)));
        // Without a placeholder the disk would look unused. No VM can have this name.
        if disk.vms.len() < attached_count && roles.role_on_disk_domain(state, disk.id).is_some() {
            disk.vms.insert("(hidden VM)".to_owned());
        }
        Some(disk)
    }
}

impl Writer {
    pub(super) async fn resolve_disk(&self, name: &str) -> Result<DiskId, Problem> {
        let is_visible =
            |roles: &Roles, state: &State, id| DiskFilter::for_roles(roles.clone(), state).is_visible(state, id);
        self.resolve_visible(|state| find::disk(state, name), is_visible, || find::not_found(EntityKind::Disk, name))
            .await
    }

    /// Runs a write whose definition has these `paths`. If it is denied, a disk among them that the caller does not
    /// see is reported as missing. A check in advance would reject the disks that a VM already has.
    pub(super) async fn mask_hidden_disk_errors<T>(
        &self,
        paths: Vec<String>,
        write: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let result = write.await;
        let fold = self.host.member.current_fold();
        if result.as_ref().is_err_and(|problem| problem.status == 403) && self.tenant_roles(&fold.state).is_some() {
            for name in paths.iter().filter_map(|path| path.strip_prefix(DISK_PREFIX)) {
                self.resolve_disk(name).await?;
            }
        }
        result
    }
}

/// The disks that the reader may see, by name. Views are built lazily, as for VMs.
pub async fn list(
    reader: &FilteredReader,
    query: &ReadQuery,
) -> Result<(Seq, impl Iterator<Item = DiskView> + Send + use<>), Problem> {
    let fold = reader.host.member.read(query).await?;
    let (seq, jobs, mut attachments_by_disk) = (fold.head.seq, locking_jobs(&fold.state), None);
    let filter = DiskFilter::for_reader(reader, &fold.state);
    let is_listed = |id: &DiskId| match fold.state.disks.get(id).map(|disk| disk.content) {
        Some(DiskContent::Iso) => is_selected_or_shared(reader.project, &fold.state, &OwnedObject::Disk(*id)),
        _ => is_selected(reader.project, &fold.state, &OwnedObject::Disk(*id)),
    };
    let ids: Vec<_> = fold.state.disk_names.values().copied().filter(is_listed).collect();
    let incomplete_disks = reader.host.storage.incomplete_disks(&fold.state);
    let view = move |id: DiskId| {
        let vms = attachments_by_disk.get_or_insert_with(|| attachments(&fold.state)).remove(&id).unwrap_or_default();
        let disk = DiskView::with_job(&fold.state, id, vms, jobs.get(&id).copied())?;
        let disk = with_file_status(disk, &incomplete_disks);
        DiskFilter::apply(filter.as_ref(), &fold.state, disk)
    };
    Ok((seq, ids.into_iter().filter_map(view)))
}

/// The log does not record that a volume's file was deleted.
fn with_file_status(disk: DiskView, incomplete: &BTreeSet<DiskId>) -> DiskView {
    let is_illegal = disk.status == DiskStatus::Ok && incomplete.contains(&disk.id);
    if is_illegal { DiskView { status: DiskStatus::Illegal, ..disk } } else { disk }
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<DiskDetails>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let state = &fold.state;
    let id = find::disk(state, name)?;
    let vms = state.vms_using_disk(id).map(|(_, vm)| vm.name.clone()).collect();
    let filter = DiskFilter::for_reader(reader, state);
    let disk = DiskView::of(state, id, vms).and_then(|disk| DiskFilter::apply(filter.as_ref(), state, disk));
    let disk = disk.ok_or_else(|| find::not_found(EntityKind::Disk, name))?;
    let disk = with_file_status(disk, &reader.host.storage.incomplete_disks(state));
    let domains = state.split_disks().remove(&id).unwrap_or_default();
    let mut split_over: Vec<_> = domains.iter().filter_map(|id| Some(state.domains.get(id)?.name.clone())).collect();
    split_over.sort();
    Ok(Item { applied_seq: fold.head.seq, item: DiskDetails { disk, split_over } })
}

pub async fn create(writer: &Writer, body: DiskCreate) -> Result<WriteResponse, Problem> {
    create_from(writer, body, DiskOrigin::Blank).await
}

pub async fn create_iso(writer: &Writer, body: DiskCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    if body.upload.is_some() || body.copy_of.is_some() {
        return Err(Problem::new(Code::BadRequest, "an empty ISO image has no source").action("use `POST /v1/disks`"));
    }
    create_from(writer, body, DiskOrigin::BlankIso).await
}

/// `blank` is the origin of a disk that is neither uploaded nor copied.
async fn create_from(writer: &Writer, body: DiskCreate, blank_origin: DiskOrigin) -> Result<WriteResponse, Problem> {
    if body.upload.is_some() || body.copy_of.is_some() {
        writer.require_vm_creation_role()?;
    }
    writer.require_role(UserRole::Operator, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let DiskCreate {
        id,
        name,
        storage,
        bytes,
        allocation,
        shareable,
        wipe,
        with_vm: delete_with_vm,
        upload,
        copy_of,
        snapshot,
        overlay,
        encrypted,
    } = body;
    if snapshot.is_some() && copy_of.is_none() || overlay && snapshot.is_none() {
        return Err(Problem::new(Code::BadRequest, "`overlay` requires `snapshot`, and `snapshot` requires `copy_of`"));
    }
    let origin = match (upload, copy_of) {
        (None, None) => blank_origin,
        (Some(image), None) => DiskOrigin::Upload(image),
        (None, Some(original)) => copy_origin(writer, &original, snapshot.as_deref(), overlay).await?,
        (Some(_), Some(_)) => return Err(Problem::new(Code::BadRequest, "a disk is uploaded or copied, not both")),
    };
    let is_copy = origin.source_disk().is_some();
    let create = |domain| {
        let disk = NewDisk { name, domain, bytes, allocation, shareable, wipe, delete_with_vm };
        let command = match id {
            Some(ChosenId(id)) => {
                Command::from(InventoryCommand::CreateWithId { id, object: NewObject::Disk { disk, from: origin } })
            }
            None => StorageCommand::DiskCreate { disk, from: origin }.into(),
        };
        command.encrypted_if(encrypted)
    };
    match is_copy {
        true => writer.write(create(writer.resolve_optional_domain(storage.as_deref()).await?)).await,
        false => writer.write_on_domain(storage.as_deref(), create).await,
    }
}

async fn copy_origin(
    writer: &Writer,
    disk: &str,
    snapshot: Option<&str>,
    overlay: bool,
) -> Result<DiskOrigin, Problem> {
    let disk = writer.resolve_disk(disk).await?;
    let Some(name) = snapshot else { return Ok(DiskOrigin::Copy(disk)) };
    let origin = |state: &State| {
        // Only the snapshots of one VM can include a disk.
        let snapshot_with_disk = state.snapshots.iter().find(|(_, it)| it.volumes.contains_key(&disk));
        let vm =
            snapshot_with_disk.map(|((vm, _), _)| *vm).ok_or_else(|| find::not_found(EntityKind::Snapshot, name))?;
        Ok(DiskOrigin::Snapshot { vm, snapshot: find::snapshot(state, vm, name)?, disk, overlay })
    };
    writer.resolve(origin).await
}

pub async fn change(writer: &Writer, name: &str, body: DiskPatch) -> Result<WriteResponse, Problem> {
    if body.settings.is_empty() {
        writer.require_any_project_admin()?;
    }
    let disk = writer.resolve_disk(name).await?;
    let DiskPatch { name, wipe, settings } = body;
    let command = match settings.is_empty() {
        true => StorageCommand::DiskChange { disk, name, wipe },
        false => StorageCommand::DiskSettingsChange { disk, name, wipe, settings: settings.into_settings() },
    };
    writer.write(command.into()).await
}

pub async fn overwrite(writer: &Writer, name: &str, body: OverwriteCreate) -> Result<WriteResponse, Problem> {
    let disk = writer.resolve_disk(name).await?;
    let command = match (body.in_place, body.format, body.bytes) {
        (false, None, None) => StorageCommand::DiskOverwrite { disk },
        (true, None, None) => StorageCommand::DiskOverwriteWith { disk, mode: OverwriteMode::InPlace },
        (false, Some(format), bytes) => {
            StorageCommand::DiskOverwriteWith { disk, mode: OverwriteMode::Image { format, bytes } }
        }
        _ => return Err(Problem::new(Code::BadRequest, "`bytes` requires `format`, which excludes `in_place`")),
    };
    writer.write(command.into()).await
}

pub async fn resize(writer: &Writer, name: &str, body: DiskResize) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let disk = writer.resolve_disk(name).await?;
    writer.write(StorageCommand::DiskResize { disk, bytes: body.bytes }.into()).await
}

pub async fn sparsify(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let disk = writer.resolve_disk(name).await?;
    writer.write(StorageCommand::DiskSparsify { disk }.into()).await
}

pub async fn relocate(writer: &Writer, name: &str, body: DiskMove) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let disk = writer.resolve_disk(name).await?;
    let domain = writer.resolve_domain(&body.storage).await?;
    writer.write(StorageCommand::DiskMove { disk, domain }.into()).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let disk = writer.resolve_disk(name).await?;
    writer.write(StorageCommand::DiskRemove { disk }.into()).await
}

pub async fn remove_with_snapshots(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let disk = writer.resolve_disk(name).await?;
    writer.write(StorageCommand::DiskRemoveWithSnapshots { disk }.into()).await
}

/// Links the volumes of a disk on this host and returns their paths.
pub async fn paths(writer: &Writer, name: &str) -> Result<DiskPaths, Problem> {
    writer.require_site_admin()?;
    let disk = writer.resolve_disk(name).await?;
    let (fold, volumes) = (writer.current_fold().await?, writer.host.storage.volumes.clone());
    let top =
        fold.state.disks.get(&disk).and_then(|disk| disk.top).ok_or_else(|| find::not_found(EntityKind::Disk, name))?;
    writer.host.storage.wait_until_connected(fold.state.domains_of_disks([disk].into_iter())).await;
    let layers = run_on_thread(move || volumes.linked_chain(&fold.state, top)).await.map_err(storage_problem)?;
    Ok(DiskPaths { paths: layers.iter().map(|layer| layer.path.display().to_string()).collect() })
}

/// Converts the image files of a VM to disks on a domain.
pub async fn adopt(writer: &Writer, name: &str, body: DiskAdopt) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let vm = writer.resolve_vm(name).await?;
    let command = |domain| StorageCommand::DiskAdopt { vm, domain };
    let response = writer.write_on_domain(body.storage.as_deref(), command).await?;
    if writer.dry_run {
        let (node, preflight) = (writer.host.member.node().clone(), writer.host.preflight.clone());
        inspect_files(name, move || path_binding::check_adoption(&node, preflight.allowed_paths(), vm)).await?;
    }
    Ok(response)
}

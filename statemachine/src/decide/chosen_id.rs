//! VMs and disks whose id the caller chooses, as when they are recreated from another system's backup.

use uuid::Uuid;

use super::{Context, Decided, storage, validate, vm};
use crate::backup::BackupObject;
use crate::command::{NewObject, StorageCommand, VmSubject};
use crate::event::VmGenerationChanged;
use crate::ids::{DiskId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::storage::disks_of;

#[derive(Debug, Clone, Copy)]
pub(super) enum ChosenId {
    Vm(VmId),
    Disk(DiskId),
}

pub(super) fn create(context: &Context<'_>, id: Uuid, object: &NewObject) -> Result<Decided, Rejection> {
    if id.is_nil() || id.is_max() {
        return Err(validate::invalid("id", reasons::ID_RESERVED));
    }
    match object {
        NewObject::Vm { name, cluster, spec, run_strategy, scheduling } => create_vm(context, VmId(id), |context| {
            let (name, spec) = (name.clone(), spec.clone());
            let subject = VmSubject::Define { name, cluster: *cluster, spec, run_strategy: *run_strategy };
            vm::set_scheduling(context, &subject, scheduling)
        }),
        NewObject::Clone { name, cluster, from, full, domain, change } => create_vm(context, VmId(id), |context| {
            storage::clone_into(context, *cluster, name, *from, *full, *domain, change)
        }),
        NewObject::Disk { disk, from } => {
            check_disk_id(context, DiskId(id))?;
            let command = StorageCommand::DiskCreate { disk: disk.clone(), from: from.clone() };
            storage::dispatch(&Context { chosen_id: Some(ChosenId::Disk(DiskId(id))), ..*context }, &command)
        }
    }
}

fn create_vm(
    context: &Context<'_>,
    id: VmId,
    decide: impl FnOnce(&Context<'_>) -> Result<Decided, Rejection>,
) -> Result<Decided, Rejection> {
    let state = context.state;
    // Requests look a name up before an id.
    let vm_named_like_id = || Some(state.vm_by_name(&id.to_string())?.1);
    if let Some(existing) =
        state.vms.get(&id).or_else(vm_named_like_id).or_else(|| vm::other_vm_with_uuid(state, id, id.0))
    {
        return Err(in_use(id.0, &format!("VM {}", existing.name)));
    }
    let mut decided = decide(&Context { chosen_id: Some(ChosenId::Vm(id)), ..*context })?;
    // The default generation ID is the VM's id, which an earlier copy of this guest has seen.
    decided.events.push(VmGenerationChanged { vm: id, generation: vm::new_id(context).0 }.into());
    Ok(decided)
}

/// A VM can refer to a disk whose domain is not imported. It must not silently get another disk under that id.
fn check_disk_id(context: &Context<'_>, id: DiskId) -> Result<(), Rejection> {
    let state = context.state;
    let mut specs = state.snapshots.values().map(|it| &it.spec).chain(state.templates.values().map(|it| &it.spec));
    let holder = if let Some(disk) = state.disks.get(&id) {
        format!("disk {}", disk.name)
    } else if let Some((_, vm)) = state.vms_using_disk(id).next() {
        reasons::missing_disk_of_vm(&vm.name)
    } else if specs.any(|spec| disks_of(spec).any(|disk| disk == id)) {
        reasons::MISSING_DISK_OF_SNAPSHOT.to_owned()
    } else if state.volumes.values().any(|volume| volume.disk == id) {
        reasons::DELETED_DISK_WITH_VOLUMES.to_owned()
    } else if state.has_object_backup(BackupObject::Disk(id)) {
        reasons::DISK_OF_REMOVED_DOMAIN.to_owned()
    } else {
        return Ok(());
    };
    Err(in_use(id.0, &holder))
}

fn in_use(id: Uuid, holder: &str) -> Rejection {
    validate::invalid("id", reasons::id_in_use(&id, &holder))
}

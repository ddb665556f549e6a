//! Where the rules of VMs meet stored disks: which a definition may name, and when its guest may open them.

use super::draft::{Draft, refusal};
use super::job::{self, Order};
use super::{Judged, disk};
use crate::decide::context::{found, wrong_state};
use crate::decide::{Context, form};
use crate::event::{DiskDefined, DiskRemoved, Event, SnapshotRemoved};
use crate::ids::VmId;
use crate::rejection::Noun;
use crate::state::{Disk, DiskFormat, State, Vm, VmSpec};
use crate::storage::{
    Allocation, DISK_PREFIX, DiskContent, DiskId, DiskOwner, DomainId, DomainPhase, JobKind, NewVolume, Source,
    StoredDisk, Then, disks_of, own_disks_of, places_of,
};

/// Behind a VM's name in that of the disk with its UEFI variables.
pub(super) const VARIABLES: &str = "efivars";

/// Puts ids in the place of the names of disks, and judges those that are new to the VM. The events make a disk for the variables of a VM that has
/// UEFI, beside its first disk.
pub(in crate::decide) fn settle(context: &Context<'_>, vm: VmId, name: &str, spec: &mut VmSpec) -> Judged<Vec<Event>> {
    let state = context.state;
    let known = state.vms.get(&vm);
    let uploaded = uploaded_variables(state, spec)?;
    for (path, content) in places_of(spec) {
        let Some(typed) = path.strip_prefix(DISK_PREFIX) else { continue };
        // One that is gone with its domain does not keep the rest from changing.
        if state.find_disk(typed).is_none() && known.is_some_and(|vm| vm.spec.volumes().any(|it| it.path == *path)) {
            continue;
        }
        form::text("disk", typed, form::NOTE_MAX)?;
        let id = found(state.find_disk(typed), Noun::Disk, typed)?;
        let retyped = uploaded.as_ref().filter(|it| it.disk == id).map(|it| &it.definition);
        check_content(found(retyped.or(state.disks.get(&id)), Noun::Disk, typed)?, content)?;
        *path = id.path();
    }
    for device in &mut spec.disks {
        if let Some(disk) = DiskId::of_path(&device.path).and_then(|id| state.disks.get(&id)) {
            (device.shareable, device.format, device.backing) = (disk.shareable, DiskFormat::default(), Vec::new());
        }
    }
    check_takes(state, vm, spec)?;
    if let Some(known) = known.filter(|known| !known.spec.volumes().eq(spec.volumes())) {
        check_idle(state, vm, known)?;
        if let Some(held) = state.held_spec(&vm, known) {
            let new = disks_of(spec).filter(|new| disks_of(held).all(|old| old != *new));
            check_usable(state, known, &new.collect::<Vec<_>>())?;
        }
    }
    let mut freed = known.map(|known| disown_removed(state, &known.spec, spec)).unwrap_or_default();
    freed.extend(uploaded.map(Event::from));
    let first = spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable);
    let first = first.and_then(|disk| state.disks.get(&DiskId::of_path(&disk.path)?));
    let Some(domain) =
        first.map(|disk| disk.domain).filter(|_| spec.machine.has_variables() && spec.uefi_variables.is_none())
    else {
        return Ok(freed);
    };
    let decided = Draft::decide(context, |draft| {
        let name = format!("{name}-{VARIABLES}");
        let disk = disk::define(draft, disk::unmade(&name, DiskContent::Variables, domain, DiskOwner::Vm))?;
        spec.uefi_variables = Some(disk.path());
        Order::new(JobKind::Create, &name).make(vec![no_variables(disk, domain)], Then::Nothing).place(draft)
    });
    decided.map(|decided| [freed, decided.events].concat())
}

/// An upload of saved UEFI variables gives a hard disk, which changes its type when a definition names it as variables.
fn uploaded_variables(state: &State, spec: &VmSpec) -> Judged<Option<DiskDefined>> {
    let named = spec.uefi_variables.as_deref().and_then(|path| state.find_disk(path.strip_prefix(DISK_PREFIX)?));
    let Some((disk, known)) = named.and_then(|id| Some((id, state.disks.get(&id)?))) else { return Ok(None) };
    let is_in_use = || {
        let mut snapshots = state.snapshots.values();
        state.vms_with(disk).next().is_some() || snapshots.any(|it| disks_of(&it.spec).any(|id| id == disk))
    };
    if known.content != DiskContent::Data || matches!(known.owner, DiskOwner::Template(_)) || is_in_use() {
        return Ok(None);
    }
    job::check_free(state, disk)?;
    match state.chain_of_disk(disk).as_deref() {
        Some([(_, only)])
            if only.allocation != Allocation::Thin && only.bytes == StoredDisk::VARIABLES_BYTES && !known.shareable =>
        {
            Ok(Some(DiskDefined { disk, definition: StoredDisk { content: DiskContent::Variables, ..known.clone() } }))
        }
        _ => {
            let why = "it is a hard disk, and UEFI variables are a raw disk of 2 MiB; upload saved variables with \
                       `quorate disk upload FILE --size 2MiB --preallocated`";
            Err(refusal(Noun::Disk, &known.name, why))
        }
    }
}

/// Ends "delete with its VM" for disks that leave their VM. Otherwise they would be deleted with the next VM that they
/// are attached to.
pub(super) fn disown(state: &State, disks: impl Iterator<Item = DiskId>) -> Vec<Event> {
    let disowned = disks.filter_map(|disk| {
        let known = state.disks.get(&disk).filter(|it| it.owner == DiskOwner::Vm)?;
        Some(DiskDefined { disk, definition: StoredDisk { owner: DiskOwner::Nobody, ..known.clone() } }.into())
    });
    disowned.collect()
}

pub(super) fn disown_removed(state: &State, before: &VmSpec, after: &VmSpec) -> Vec<Event> {
    disown(state, disks_of(before).filter(|old| disks_of(after).all(|it| it != *old)))
}

pub(super) fn no_variables(disk: DiskId, domain: DomainId) -> NewVolume {
    NewVolume {
        disk,
        domain,
        allocation: Allocation::Preallocated,
        bytes: StoredDisk::VARIABLES_BYTES,
        source: Source::Zeros,
    }
}

fn check_content(disk: &StoredDisk, wanted: DiskContent) -> Judged {
    let why = match (disk.owner, disk.content) {
        (DiskOwner::Template(_), _) => "it is a template's, which no VM gets; `quorate disk copy` makes one that can",
        (_, content) if content == wanted => return Ok(()),
        (_, DiskContent::Data) => "it is a hard disk, which goes with --disk",
        (_, DiskContent::Iso) => "it is an ISO image, which goes with --cdrom",
        (_, DiskContent::Variables) => "it holds UEFI variables, which go with --uefi-variables",
    };
    Err(refusal(Noun::Disk, &disk.name, why))
}

/// A disk that a VM writes is that VM's alone, and stays so as long as one of its snapshots has it.
pub(super) fn check_takes(state: &State, vm: VmId, spec: &VmSpec) -> Judged {
    let had = |volume: &_| state.vms.get(&vm).is_some_and(|known| known.spec.volumes().any(|old| old == *volume));
    for volume in spec.volumes().filter(|volume| !had(volume)) {
        let Some((id, disk)) = DiskId::of_path(volume.path).and_then(|id| Some((id, state.disks.get(&id)?))) else {
            continue;
        };
        let clashes =
            |other: &VmId, it: &Vm| state.specs_of(other, it).any(|spec| spec.volumes().any(|it| it.clashes(&volume)));
        if let Some((_, other)) = state.vms_with(id).find(|(other, it)| *other != vm && clashes(other, it)) {
            let why = format!("vm {0} has it: `quorate disk detach {1} {0}`", other.name, disk.name);
            return Err(refusal(Noun::Disk, &disk.name, why));
        }
        let mut snapshots = state.snapshots.iter();
        let kept = snapshots.find(|((of, _), it)| {
            *of != vm && (it.volumes.contains_key(&id) || own_disks_of(&it.spec).any(|own| own == id))
        });
        if let Some(other) = kept.and_then(|((of, _), _)| state.vms.get(of)) {
            let why = format!(
                "snapshots of vm {} have it; delete those, or `quorate disk copy {} NAME`",
                other.name, disk.name
            );
            return Err(refusal(Noun::Disk, &disk.name, why));
        }
    }
    Ok(())
}

/// A guest may open these now.
pub(in crate::decide) fn check_usable(state: &State, vm: &Vm, disks: &[DiskId]) -> Judged {
    for id in disks {
        job::check_free(state, *id)?;
        let Some((disk, chain)) = state.disks.get(id).zip(state.chain_of_disk(*id)) else {
            let why = format!(
                "its disk {id} is not in this site; import its domain (`quorate storage import`), or take it from the VM"
            );
            return Err(wrong_state(vm, why));
        };
        if state.has_unsettled_header(*id) {
            let why =
                "a lost host was changing its top layer, so it needs a new one first; see `quorate job list --all`";
            return Err(refusal(Noun::Disk, &disk.name, why));
        }
        // An imported definition may name a template's.
        check_content(disk, disk.content)?;
        // Two guests would ruin the tables of one qcow2 image.
        if disk.shareable && chain[0].1.allocation == Allocation::Thin || chain.len() > Disk::MAX_BACKING + 1 {
            return Err(refusal(
                Noun::Disk,
                &disk.name,
                "its layers have to be merged first; see `quorate job list --all`",
            ));
        }
    }
    let mut domains = state.domains_under(disks.iter().copied()).into_iter().filter_map(|id| state.domains.get(&id));
    match domains.find(|domain| domain.phase != DomainPhase::Active) {
        Some(domain) => Err(refusal(
            Noun::Domain,
            &domain.name,
            format!("it is not active: `quorate storage activate {}`", domain.name),
        )),
        None => Ok(()),
    }
}

pub(in crate::decide) fn check_idle(state: &State, id: VmId, vm: &Vm) -> Judged {
    state.job_of_vm(id, vm).map_or(Ok(()), |busy| Err(wrong_state(vm, job::in_the_way(busy))))
}

pub(super) fn check_down(state: &State, id: VmId, vm: &Vm) -> Judged {
    let why = || format!("it has to be down for this: `quorate vm stop {}`", vm.name);
    state.held_spec(&id, vm).map_or(Ok(()), |_| Err(wrong_state(vm, why())))
}

/// A definition of the past, without the ISO images that were deleted since.
pub(super) fn without_lost_media(state: &State, spec: &VmSpec) -> VmSpec {
    let is_lost = |path: &str| DiskId::of_path(path).is_some_and(|id| !state.disks.contains(&id));
    let cdroms = spec.cdroms.iter().map(|path| if is_lost(path) { String::new() } else { path.clone() }).collect();
    VmSpec { cdroms, ..spec.clone() }
}

/// What is deleted with a VM.
pub(in crate::decide) fn remains(state: &State, vm: VmId, known: &Vm) -> Judged<Vec<Event>> {
    check_idle(state, vm, known)?;
    let snapshots = state.snapshots_of(vm).into_iter();
    let snapshots = snapshots.map(|(snapshot, it)| SnapshotRemoved { vm, snapshot, name: it.name.clone() }.into());
    let owned = own_disks_of(&known.spec).filter_map(|disk| {
        let name = state.disks.get(&disk).filter(|it| it.owner == DiskOwner::Vm)?.name.clone();
        Some(DiskRemoved { disk, name }.into())
    });
    let shared = disks_of(&known.spec).filter(|disk| own_disks_of(&known.spec).all(|own| own != *disk));
    Ok(snapshots.chain(owned).chain(disown(state, shared)).collect())
}

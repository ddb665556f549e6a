//! The bindings of disk paths to hosts ([`crate::state::PathBinding`]).

use std::collections::{BTreeMap, BTreeSet};

use super::context::{check_not_shutting_down, wrong_state};
use super::{Context, Decided, validate};
use crate::event::{VmPathsRebound, VmPathsRecorded};
use crate::ids::{Epoch, HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::FileIdentity;

const DIGEST_BYTES_MAX: usize = 64;

/// The holder of the permit takes paths over, after it has checked its files against their bindings. Without `epoch`,
/// a host can only report the file of a path that is already bound to it.
pub(super) fn record(
    context: &Context<'_>,
    host: HostId,
    vm: VmId,
    epoch: Option<Epoch>,
    files: &BTreeMap<String, FileIdentity>,
) -> Result<Decided, Rejection> {
    let (stored_vm, bindings) = (context.vm(vm)?, context.state.path_bindings_of(vm));
    let is_current = epoch.is_none_or(|epoch| stored_vm.permit.is_some_and(|it| it.host == host && it.epoch == epoch));
    let paths: BTreeSet<_> = match epoch {
        Some(_) => {
            let specs = context.state.specs_of(&vm, stored_vm);
            specs
                .flat_map(|spec| context.state.volumes_to_record(vm, host, spec))
                .map(|it| it.normalized_path())
                .collect()
        }
        None => context.state.volumes_to_monitor(vm, host).iter().map(|it| it.normalized_path()).collect(),
    };
    let is_allowed = |(path, file): (&String, &FileIdentity)| {
        let recorded = bindings.get(path).and_then(|binding| binding.identity.as_ref());
        paths.contains(path) && (epoch.is_some() || recorded.is_none_or(|recorded| file.may_replace_record(recorded)))
    };
    if !is_current || !files.iter().all(is_allowed) {
        return Err(Rejection::StaleReport);
    }
    check_digests(files)?;
    let is_recorded = |(path, file): (&String, &FileIdentity)| {
        bindings.get(path).is_some_and(|binding| binding.host == Some(host) && binding.identity.as_ref() == Some(file))
    };
    if files.iter().all(is_recorded) {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(VmPathsRecorded { vm, host, files: files.clone() }))
}

fn check_digests(files: &BTreeMap<String, FileIdentity>) -> Result<(), Rejection> {
    if files.values().any(|file| file.backing.len() > FileIdentity::BACKING_MAX) {
        return Err(validate::invalid("backing disks", reasons::too_many_items(&FileIdentity::BACKING_MAX)));
    }
    let mut digests = files.values().flat_map(FileIdentity::digests);
    digests.try_for_each(|digest| validate::text("file identity", digest, DIGEST_BYTES_MAX))
}

/// An administrator declares that the files of `host` have the VM's data. They are recorded in the same batch, because
/// a path without a record cannot be compared after the loss of its host.
pub(super) fn rebind(
    context: &Context<'_>,
    vm: VmId,
    host: HostId,
    files_on_host: &BTreeMap<String, FileIdentity>,
) -> Result<Decided, Rejection> {
    let (stored_vm, target) = (context.vm(vm)?, context.host(host)?);
    if target.cluster != stored_vm.cluster {
        return Err(wrong_state(stored_vm, reasons::host_in_other_cluster(&stored_vm.name)));
    }
    if target.is_witness() {
        return Err(Rejection::HostState { name: target.name.clone(), why: reasons::HOST_IS_WITNESS.to_owned() });
    }
    check_not_shutting_down(stored_vm)?;
    // An adoption that is in progress would replace the chosen files with those of its own host.
    super::storage::attach::check_idle(context.state, vm, stored_vm)?;
    if stored_vm.permit.is_some() {
        return Err(wrong_state(stored_vm, reasons::vm_may_be_running(&stored_vm.name)));
    }
    if context.state.suspensions.contains(&vm) {
        return Err(wrong_state(stored_vm, reasons::vm_suspended(&stored_vm.name)));
    }
    let mut files = BTreeMap::new();
    for volume in context.state.volumes_to_rebind(vm) {
        let missing_reason = || match stored_vm.spec.uefi_variables.as_deref() == Some(volume.path) {
            true => reasons::variables_missing_on_host(&volume.path, &target.name),
            false => reasons::path_missing_on_host(&volume.path, &target.name),
        };
        let file =
            files_on_host.get(&volume.normalized_path()).ok_or_else(|| wrong_state(stored_vm, missing_reason()))?;
        files.insert(volume.normalized_path(), file.clone());
    }
    if files.is_empty() {
        return Err(wrong_state(stored_vm, reasons::VM_WITHOUT_WRITABLE_PATHS));
    }
    check_digests(&files)?;
    Ok(Decided::many(vec![VmPathsRebound { vm, host }.into(), VmPathsRecorded { vm, host, files }.into()]))
}

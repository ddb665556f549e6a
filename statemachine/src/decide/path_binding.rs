//! The bindings of disk paths to hosts ([`crate::state::PathBinding`]).

use std::collections::{BTreeMap, BTreeSet};

use super::context::wrong_state;
use super::{Context, Decided, validate};
use crate::event::{VmPathsRebound, VmPathsRecorded};
use crate::ids::{Epoch, HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FileIdentity, bound_volumes, read_only_volumes};

const DIGEST_BYTES_MAX: usize = 64;

/// The holder of the permit takes paths over, after it has checked its files against their bindings. Without `epoch`,
/// a host can only add the identity to a path that is already bound to it.
pub(super) fn record(
    context: &Context<'_>,
    host: HostId,
    vm: VmId,
    epoch: Option<Epoch>,
    files: &BTreeMap<String, FileIdentity>,
) -> Result<Decided, Rejection> {
    let (known, bindings) = (context.vm(vm)?, context.state.path_bindings_of(vm));
    let is_current = epoch.is_none_or(|epoch| known.permit.is_some_and(|it| it.host == host && it.epoch == epoch));
    let paths: BTreeSet<_> = match epoch {
        Some(_) => context.state.specs_of(&vm, known).flat_map(bound_volumes).map(|it| it.place()).collect(),
        None => context.state.unidentified_volumes(vm, host).iter().map(|it| it.place()).collect(),
    };
    if !is_current || !files.keys().all(|path| paths.contains(path)) {
        return Err(Rejection::StaleReport);
    }
    let mut digests = files.values().flat_map(FileIdentity::digests);
    digests.try_for_each(|digest| validate::text("file identity", digest, DIGEST_BYTES_MAX))?;
    let is_recorded = |(path, file): (&String, &FileIdentity)| {
        bindings.get(path).is_some_and(|binding| binding.host == Some(host) && binding.identity.as_ref() == Some(file))
    };
    if files.iter().all(is_recorded) {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(VmPathsRecorded { vm, host, files: files.clone() }))
}

/// An administrator declares that the files of `host` have the VM's data.
pub(super) fn rebind(context: &Context<'_>, vm: VmId, host: HostId) -> Result<Decided, Rejection> {
    let (known, target) = (context.vm(vm)?, context.host(host)?);
    if target.cluster != known.cluster {
        return Err(wrong_state(known, reasons::host_in_other_cluster(&known.name)));
    }
    if target.is_witness() {
        return Err(Rejection::HostState { name: target.name.clone(), why: reasons::HOST_IS_WITNESS.to_owned() });
    }
    if known.permit.is_some() {
        return Err(wrong_state(known, reasons::vm_may_be_running(&known.name)));
    }
    if context.state.suspensions.contains(&vm) {
        return Err(wrong_state(known, reasons::vm_suspended(&known.name)));
    }
    let bindings = context.state.path_bindings_of(vm);
    let was_written = read_only_volumes(&known.spec).any(|volume| bindings.contains_key(&volume.place()));
    if bound_volumes(&known.spec).next().is_none() && !was_written {
        return Err(wrong_state(known, reasons::VM_WITHOUT_WRITABLE_PATHS));
    }
    Ok(Decided::one(VmPathsRebound { vm, host }))
}

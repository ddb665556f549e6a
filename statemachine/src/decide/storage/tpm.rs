//! A copy of a VM gets its UEFI variables, but not the TPM state that is stored with them.

use super::draft::Draft;
use crate::command::{RestoreParams, RestoreTarget};
use crate::event::{PoolTpmPolicyChanged, TpmResetOrdered};
use crate::ids::VmId;
use crate::mutant::SiteMutant;
use crate::storage::{DiskContent, JobId, JobStep, NewVolume};

/// Makes the job of this batch erase the TPM state in the variables that it copies. That includes a VM whose TPM is
/// disabled, because its former keys are still stored.
pub(super) fn reset(draft: &mut Draft<'_>) {
    let (state, job) = (&draft.state, JobId(draft.base.seq.0));
    let is_variables =
        |new: &NewVolume| state.disks.get(&new.disk).is_some_and(|it| it.content == DiskContent::Variables);
    let copies_variables =
        |step: &JobStep| matches!(step, JobStep::CreateVolumes { volumes, .. } if volumes.iter().any(is_variables));
    let is_needed = state.jobs.get(&job).is_some_and(|it| it.steps.iter().any(copies_variables));
    if is_needed && !SiteMutant::CopyKeepsTpm.is_on() {
        draft.emit(TpmResetOrdered { job });
    }
}

/// Restore drills do not call this: their guest is isolated, and has to unlock its disks.
pub(super) fn reset_if_copy(draft: &mut Draft<'_>, params: &RestoreParams) {
    if matches!(params.target, RestoreTarget::NewVm { is_copy: true, .. }) {
        reset(draft);
    }
}

pub(super) fn set_default_of_new_pool(draft: &mut Draft<'_>, name: String) {
    if !draft.base.state.pools.contains(&name) {
        draft.emit(PoolTpmPolicyChanged { name, keep_tpm: false });
    }
}

pub(super) fn reset_pool_member(draft: &mut Draft<'_>, vm: VmId) {
    if draft.state.pool_members.get(&vm).is_some_and(|member| draft.state.pool_tpm_resets.contains(&member.pool)) {
        reset(draft);
    }
}

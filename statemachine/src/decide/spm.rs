//! The storage pool manager (SPM). Each data center has one, the role is sticky, and its fencing token is the seq of
//! the grant (S1).

use super::{Context, Decided};
use crate::event::{SpmGranted, SpmReleased};
use crate::ids::{DataCenterId, HostId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::SpmPermit;
use crate::view;

pub(super) fn grant(context: &Context<'_>, data_center: DataCenterId, host: HostId) -> Result<Decided, Rejection> {
    let stored_data_center = context.data_center(data_center)?;
    let candidate = context.host(host)?;
    if let Some(spm) = stored_data_center.spm {
        if spm.host == host {
            return Ok(Decided::nothing());
        }
        let holder = context.state.hosts.get(&spm.host).map_or_else(|| spm.host.to_string(), |it| it.name.clone());
        return Err(Rejection::SpmHeld { name: stored_data_center.name.clone(), holder });
    }
    if context.state.is_outside_data_center(host, data_center) {
        let why = reasons::SPM_OUTSIDE_DATA_CENTER.to_owned();
        return Err(Rejection::HostState { name: candidate.name.clone(), why });
    }
    if !view::is_spm_eligible(candidate) {
        let why = reasons::SPM_INELIGIBLE.to_owned();
        return Err(Rejection::HostState { name: candidate.name.clone(), why });
    }
    Ok(Decided::one(SpmGranted { data_center, host }))
}

/// Only the SPM itself may release the role, because only that host knows that its storage work has ended.
pub(super) fn release(context: &Context<'_>, data_center: DataCenterId) -> Result<Decided, Rejection> {
    match context.data_center(data_center)?.spm {
        Some(SpmPermit { host, .. }) => Ok(Decided::one(SpmReleased { data_center, host })),
        None => Ok(Decided::nothing()),
    }
}

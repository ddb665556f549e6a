//! The grace period before a guest starts on shared storage while its previous host may still be running it.
//!
//! The previous host polls the leases on the domain and kills revoked guests (`crate::storage::leases`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use statemachine::event::ReleaseEvidence;
use statemachine::state::{ExitReason, Liveness, ReleaseClass, Vm};
use statemachine::storage::{DomainId, exclusive_disks_of};
use statemachine::{Fold, Seq, State, VmId};
use storage::leases::LogPosition;
use storage::metadata;
use storage::volumes::Volumes;
use tokio::sync::watch;

use super::write_ahead::METADATA_TIMEOUT;

/// Interval at which a host without a grant polls the leases on a domain.
pub(crate) const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval for a host with a grant, for which only another site or a recovery can revoke a lease.
pub(crate) const SLOW_LEASE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time for the previous host to read the lease record. It can be declared off 2 s before its grant ends.
const GRACE: Duration = Duration::from_secs(4);
/// Time for all hosts to read the lease record, including those with a grant.
pub const REVOCATION_PROPAGATION_TIME: Duration = SLOW_LEASE_POLL_INTERVAL.saturating_add(GRACE);

/// The shared domains of the disks that the VM's guest writes.
pub(crate) fn shared_domains_of(state: &State, vm: &Vm) -> BTreeSet<DomainId> {
    let mut domains = state.domains_of_disks(vm.granted_spec.as_deref().into_iter().flat_map(exclusive_disks_of));
    domains.retain(|id| state.domains.get(id).is_some_and(|domain| domain.location.local_host().is_none()));
    domains
}

/// How long the VM's previous host gets to notice that its lease is revoked. `None` if the guest is known to have
/// stopped.
fn grace_period(state: &State, vm: &Vm) -> Option<Duration> {
    let exit = vm.last_exit.as_ref()?;
    match (exit.reason, state.lost_hosts.get(&exit.host).and_then(|loss| loss.evidence)) {
        (ExitReason::HostGone, _) => Some(REVOCATION_PROPAGATION_TIME),
        (ExitReason::HostFenced, Some(ReleaseEvidence::Operator)) => Some(GRACE),
        (ExitReason::HostFenced, Some(ReleaseEvidence::Power)) if vm.permit?.release != ReleaseClass::Lease => {
            Some(GRACE)
        }
        _ => None,
    }
}

/// Whether an operator's confirmation is the only evidence that the guest has stopped, and no host can revoke its lease
/// on this domain. After power fencing the guest starts anyway, because that evidence is verified and no operator may
/// be available.
fn is_revocation_blocked(state: &State, vm: &Vm, domain: DomainId) -> bool {
    let evidence = vm.last_exit.as_ref().and_then(|exit| state.lost_hosts.get(&exit.host)?.evidence);
    let owner = state.metadata_owner(domain).and_then(|host| state.hosts.get(&host));
    evidence != Some(ReleaseEvidence::Power) && owner.is_none_or(|host| host.liveness != Liveness::Alive)
}

/// The VMs whose start waits in [`wait_for_revocation`] until their site has a live SPM.
pub(crate) fn waiting_for_spm(state: &State) -> impl Iterator<Item = &Vm> {
    state.vms.values().filter(|vm| {
        vm.permit.is_some_and(|permit| vm.observed.is_none_or(|observed| observed.epoch != permit.epoch))
            && grace_period(state, vm).is_some()
            && shared_domains_of(state, vm).into_iter().any(|domain| is_revocation_blocked(state, vm, domain))
    })
}

/// Before a start: blocks while the guest may still run on its previous host. Returns false if it must not start yet.
pub(super) fn wait_for_revocation(volumes: &Volumes, folds: &watch::Receiver<Arc<Fold>>, vm: VmId) -> bool {
    let fold = &*folds.borrow().clone();
    let Some(vm) = fold.state.vms.get(&vm) else { return true };
    let domains = shared_domains_of(&fold.state, vm);
    let Some((exit, grace)) = vm.last_exit.as_ref().zip(grace_period(&fold.state, vm)).filter(|_| !domains.is_empty())
    else {
        return true;
    };
    let (before_exit, started) =
        (LogPosition { seq: Seq(exit.at.0 - 1), ..LogPosition::from_fold(fold) }, Instant::now());
    let is_revoked = |domain: &DomainId| {
        let stored_leases = volumes.store(*domain).and_then(|store| metadata::leases_after(&store, before_exit));
        matches!(stored_leases, Ok(Some((_, leases))) if leases.is_revoked(exit.epoch, before_exit))
    };
    while !domains.iter().all(is_revoked) && started.elapsed() < METADATA_TIMEOUT {
        std::thread::sleep(LEASE_POLL_INTERVAL);
    }
    // An SPM that was lost together with the guest's host is suspected by now.
    let current_fold = folds.borrow().clone();
    if let Some(domain) =
        domains.iter().find(|domain| is_revocation_blocked(&current_fold.state, vm, **domain) && !is_revoked(domain))
    {
        tracing::warn!(
            vm = vm.name, %domain,
            "the guest is not started until an SPM has revoked its previous lease; bring the SPM back, or fence it"
        );
        return false;
    }
    std::thread::sleep(grace);
    true
}

//! A second defense of R1, in case the fencing evidence was false: a host that was declared off still runs its guests,
//! or another site has imported their domain. That host reads the revocation on the domain ([`storage::leases`]) and
//! kills the guests, while their next host waits for a grace period.

use std::time::Instant;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use statemachine::storage::DomainId;
use statemachine::{Fold, Seq, State};
use storage::leases::LogPosition;
use storage::medium::{self, Access};
use storage::store::Store;
use storage::{Error, Result, metadata};

use super::Storage;
use crate::reconcile::GuestView;
use crate::reconcile::lease_grace::{LEASE_POLL_INTERVAL, SLOW_LEASE_POLL_INTERVAL, shared_domains_of};

/// The domain leases that this host's guests hold, according to its applied state.
pub(super) fn held_leases(storage: &Storage, state: &State) -> Vec<(DomainId, GuestView)> {
    let mut held = Vec::new();
    for guest in storage.agent.running().iter().filter(|guest| guest.is_under_permit()) {
        let vm = state.vms.get(&guest.vm).filter(|vm| vm.permit.is_some_and(|permit| permit.epoch == guest.epoch));
        held.extend(vm.into_iter().flat_map(|vm| shared_domains_of(state, vm)).map(|domain| (domain, guest.clone())));
    }
    held
}

/// Polls the domain while any guest of this host uses it. Never waits for another host.
pub(super) fn watch(storage: &Storage, domain: DomainId) {
    let mut last_read_at = Instant::now();
    while storage.log.sleep_unless_shutdown(LEASE_POLL_INTERVAL) {
        if storage.log.has_lease() && last_read_at.elapsed() < SLOW_LEASE_POLL_INTERVAL {
            continue;
        }
        let fold = storage.log.fold();
        let domain_leases =
            held_leases(storage, &fold.state).into_iter().filter(|(lease_domain, _)| *lease_domain == domain);
        let guests: Vec<_> = domain_leases.map(|(_, guest)| guest).collect();
        if guests.is_empty() {
            return;
        }
        // Unresponsive storage revokes nothing. The monitor reports it.
        let _ = enforce(storage, &fold, domain, &guests);
        last_read_at = Instant::now();
    }
}

fn enforce(storage: &Storage, fold: &Fold, id: DomainId, guests: &[GuestView]) -> Result {
    let (domain, applied) = (fold.state.domains.get(&id).ok_or(Error::Interrupted)?, LogPosition::from_fold(fold));
    let known_position = if storage.log.has_lease() { LogPosition { seq: Seq(u64::MAX), ..applied } } else { applied };
    // The monitor has no store for a domain that is not this site's, and none before the first grant.
    let medium = match storage.volumes.store(id) {
        // Connecting may rescan and create maps, which takes longer than the guest's grace period.
        Ok(store) if domain.location.is_block() => store.medium.clone(),
        _ => medium::connect(&domain.location, &|| Err(Error::Interrupted), &storage.mounts_dir(), Access::ReadWrite)?,
    };
    let store = Store { id, medium, layout: domain.layout.clone() };
    let Some((site, leases)) = metadata::leases_after(&store, known_position)? else { return Ok(()) };
    let is_foreign = fold.state.site.as_ref().is_some_and(|local_site| local_site.id != site);
    let why = if is_foreign { "another site has imported it" } else { "this guest's permit has ended" };
    for guest in guests.iter().filter(|guest| is_foreign || leases.is_revoked(guest.epoch, known_position)) {
        let (vm, epoch, name) = (guest.vm, guest.epoch, &domain.name);
        match kill(storage, guest) {
            Ok(()) => tracing::error!(%vm, %epoch, "killed the guest: storage domain {name} shows that {why}"),
            // The VMM has just exited, or its pid is not known yet and the next poll handles it.
            Err(rustix::io::Errno::SRCH) => {}
            Err(error) => tracing::warn!(%vm, %epoch, "cannot kill a guest whose lease was revoked: {error}"),
        }
    }
    Ok(())
}

/// Uses SIGKILL and not the control socket, because the VMM would flush its image metadata.
fn kill(storage: &Storage, guest: &GuestView) -> rustix::io::Result<()> {
    let no_such_process = rustix::io::Errno::SRCH;
    let process = pidfd_open(guest.pid.and_then(Pid::from_raw).ok_or(no_such_process)?, PidfdFlags::empty())?;
    // The read may have hung for so long that the pid has been reused.
    let is_same = |current: &GuestView| current.is_alive() && (current.epoch, current.pid) == (guest.epoch, guest.pid);
    storage.agent.running().iter().any(is_same).ok_or(no_such_process)?;
    pidfd_send_signal(process, Signal::KILL)
}

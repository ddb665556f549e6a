//! A second defence of R1, for when the evidence was false: a host that was declared off still runs its guests, or another site has imported their
//! domain. That host reads it on the domain ([`storage::leases`]) and kills them, and their next host gives it the time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use statemachine::event::ReleaseEvidence;
use statemachine::state::{ExitReason, ReleaseClass, Vm};
use statemachine::storage::{DomainId, own_disks_of};
use statemachine::{Fold, Seq, State, VmId};
use storage::leases::Position;
use storage::medium::{self, Access};
use storage::store::Store;
use storage::volumes::Volumes;
use storage::{Error, Result, records};

use super::Storage;
use super::write_ahead::RECORD_WITHIN;
use crate::agent::GuestView;

/// By a host that has no grant.
const READ_EVERY: Duration = Duration::from_millis(500);
/// By one that hears the leader, and so can only learn of another site or of a recovery.
const READ_SELDOM: Duration = Duration::from_secs(5);
/// For the old host to read a record. It can be declared off 2 s before its grant ends.
const GRACE: Duration = Duration::from_secs(4);
/// For all hosts to read a record, those with a grant too.
pub const READ_BY_ALL: Duration = READ_SELDOM.saturating_add(GRACE);

/// The shared domains of the disks that its guest writes.
pub(super) fn domains_of(state: &State, vm: &Vm) -> BTreeSet<DomainId> {
    let mut domains = state.domains_under(vm.granted_spec.as_deref().into_iter().flat_map(own_disks_of));
    domains.retain(|id| state.domains.get(id).is_some_and(|domain| domain.place.only_host().is_none()));
    domains
}

/// The leases that guests of this host hold, as far as it knows.
pub(super) fn held(storage: &Storage, state: &State) -> Vec<(DomainId, GuestView)> {
    let mut held = Vec::new();
    for guest in storage.agent.running().iter().filter(|guest| guest.is_under_permit()) {
        let vm = state.vms.get(&guest.vm).filter(|vm| vm.permit.is_some_and(|permit| permit.epoch == guest.epoch));
        held.extend(vm.into_iter().flat_map(|vm| domains_of(state, vm)).map(|domain| (domain, guest.clone())));
    }
    held
}

/// For as long as any is on this domain. Waits for no other host.
pub(super) fn watch(storage: &Storage, domain: DomainId) {
    let mut read = Instant::now();
    while storage.log.pause(READ_EVERY) {
        if storage.log.has_lease() && read.elapsed() < READ_SELDOM {
            continue;
        }
        let fold = storage.log.fold();
        let here = held(storage, &fold.state).into_iter().filter(|(of, _)| *of == domain);
        let guests: Vec<_> = here.map(|(_, guest)| guest).collect();
        if guests.is_empty() {
            return;
        }
        // Storage that does not answer revokes nothing; the monitor tells of it.
        let _ = enforce(storage, &fold, domain, &guests);
        read = Instant::now();
    }
}

fn enforce(storage: &Storage, fold: &Fold, id: DomainId, guests: &[GuestView]) -> Result {
    let (domain, applied) = (fold.state.domains.get(&id).ok_or(Error::Interrupted)?, Position::of(fold));
    let known = if storage.log.has_lease() { Position { seq: Seq(u64::MAX), ..applied } } else { applied };
    // The monitor has no store for a domain that is not this site's, and none before the first grant.
    let medium = medium::connect(&domain.place, &|| Err(Error::Interrupted), &storage.mounts(), Access::Use)?;
    let store = Store { id, medium, layout: domain.layout.clone() };
    let Some((site, leases)) = records::leases_after(&store, known)? else { return Ok(()) };
    let is_foreign = fold.state.site.as_ref().is_some_and(|own| own.id != site);
    let why = if is_foreign { "another site has imported it" } else { "this guest's permit is over" };
    for guest in guests.iter().filter(|guest| is_foreign || leases.revoke(guest.epoch, known)) {
        let (vm, epoch, name) = (guest.vm, guest.epoch, &domain.name);
        match kill(storage, guest) {
            Ok(()) => tracing::error!(%vm, %epoch, "the guest is killed: storage domain {name} says that {why}"),
            // It has just ended, or has not said its number yet and is met by the next read.
            Err(rustix::io::Errno::SRCH) => {}
            Err(error) => tracing::warn!(%vm, %epoch, "a guest without a lease is not killed yet: {error}"),
        }
    }
    Ok(())
}

/// Not by its control socket: it would write the tables of its images back.
fn kill(storage: &Storage, guest: &GuestView) -> rustix::io::Result<()> {
    let gone = rustix::io::Errno::SRCH;
    let process = pidfd_open(guest.pid.and_then(Pid::from_raw).ok_or(gone)?, PidfdFlags::empty())?;
    // The read may have hung for so long that the number is another's.
    let is_same = |now: &GuestView| now.is_alive() && (now.epoch, now.pid) == (guest.epoch, guest.pid);
    storage.agent.running().iter().any(is_same).then_some(()).ok_or(gone)?;
    pidfd_send_signal(process, Signal::KILL)
}

/// How long the last host of a VM gets to read that its lease is over; `None`: there is no doubt that it has stopped.
fn grace(state: &State, vm: &Vm) -> Option<Duration> {
    let exit = vm.last_exit.as_ref()?;
    match (exit.reason, state.losses.get(&exit.host).and_then(|loss| loss.evidence)) {
        (ExitReason::HostGone, _) => Some(READ_BY_ALL),
        (ExitReason::HostFenced, Some(ReleaseEvidence::Operator)) => Some(GRACE),
        (ExitReason::HostFenced, Some(ReleaseEvidence::Power)) if vm.permit?.release != ReleaseClass::Lease => {
            Some(GRACE)
        }
        _ => None,
    }
}

/// Before a start: blocks while the guest may still run on its last host.
pub(super) fn take(volumes: &Volumes, fold: &Fold, vm: VmId) {
    let Some(vm) = fold.state.vms.get(&vm) else { return };
    let domains = domains_of(&fold.state, vm);
    let Some((exit, grace)) = vm.last_exit.as_ref().zip(grace(&fold.state, vm)).filter(|_| !domains.is_empty()) else {
        return;
    };
    let (before, began) = (Position { seq: Seq(exit.at.0 - 1), ..Position::of(fold) }, Instant::now());
    let is_revoked = |domain: &DomainId| {
        let found = volumes.store(*domain).and_then(|store| records::leases_after(&store, before));
        matches!(found, Ok(Some((_, leases))) if leases.revoke(exit.epoch, before))
    };
    while !domains.iter().all(is_revoked) && began.elapsed() < RECORD_WITHIN {
        std::thread::sleep(READ_EVERY);
    }
    std::thread::sleep(grace);
}

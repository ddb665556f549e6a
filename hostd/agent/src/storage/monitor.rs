//! One domain, seen from this host.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use statemachine::command::StorageReport;
use statemachine::state::Sealed;
use statemachine::storage::{Domain, DomainId, DomainPlace, Space, disks_of};
use statemachine::{HostId, Seq, State};
use storage::lun::{self, PathCount};
use storage::medium::{self, Access};
use storage::store::Store;
use storage::{Error, Result};

use super::keeper::Keeper;
use super::rollback::RollbackCheck;
use super::{Storage, locked};
use crate::power::secrets;
use crate::text;

const TICK: Duration = Duration::from_millis(100);
/// As oVirt.
const PROBE_EVERY: Duration = Duration::from_secs(10);
const PROBE_AGAIN: Duration = Duration::from_secs(2);
/// Between two queries of multipathd's settings.
const QUEUEING_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Storage that takes longer counts as gone.
const SILENCE: Duration = Duration::from_secs(30);
/// A device that nobody has asked for in this time is given up.
const IDLE: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Default)]
pub(super) struct Sight {
    /// `None` until there is a verdict. One probe that fails is none.
    reach: Option<std::result::Result<(), String>>,
    /// The thread is in the storage since then.
    asked: Option<Instant>,
    took: Duration,
    /// The domain's records say all up to here.
    pub(super) recorded: Seq,
    /// Why they do not say more.
    pub(super) unrecorded: Option<String>,
    pub(super) paths: Option<PathCount>,
    /// A multipath map of the domain that queues I/O forever.
    pub(super) unlimited_queue: Option<String>,
}

impl Sight {
    pub(super) fn latency(&self) -> Duration {
        self.asked.map(|asked| asked.elapsed()).filter(|waited| *waited > PROBE_EVERY).unwrap_or(self.took)
    }

    fn verdict(&self) -> Option<Option<String>> {
        match (&self.reach, self.latency() > SILENCE) {
            (None | Some(Ok(())), true) => Some(Some(format!("it does not answer within {} s", SILENCE.as_secs()))),
            (reach, _) => reach.clone().map(std::result::Result::err),
        }
    }
}

pub(super) fn concerns(domain: &Domain, host: HostId) -> bool {
    domain.is_attached() && domain.place.only_host().is_none_or(|only| only == host)
}

/// For as long as it concerns this host.
pub(super) fn watch(storage: &Storage, id: DomainId) {
    let note = |change: &dyn Fn(&mut Sight)| change(locked(&storage.sights).entry(id).or_default());
    let (mut keeper, mut probed, mut failures) = (Keeper::of(id), None::<(Domain, Instant)>, 0);
    let (mut rollback, mut paths) = (RollbackCheck::default(), lun::PathCheck::default());
    let (mut logged_errors, mut queueing_due) = (BTreeSet::new(), Instant::now());
    let password = PasswordCache::default();
    loop {
        let fold = storage.log.fold();
        let Some(domain) = fold.state.domains.get(&id).filter(|domain| concerns(domain, storage.log.host())) else {
            break;
        };
        let began = Instant::now();
        note(&|sight| sight.asked = Some(began));
        let is_due = probed.as_ref().is_none_or(|(before, next)| before != domain || began >= *next);
        if rollback.reset_if_imported(&fold.state, id) || is_due {
            let found = probe(storage, &fold.state, id, domain, &password, &mut rollback, &mut paths)
                .map_err(|why| text::detail(&why.to_string()));
            failures = if found.is_ok() { 0 } else { failures + 1 };
            if failures != 1 {
                note(&|sight| (sight.reach, sight.took) = (Some(found.clone().map(drop)), began.elapsed()));
            }
            update_paths(storage, id, domain);
            log_login_errors(domain, &mut logged_errors);
            if let Ok(space) = found {
                space.into_iter().for_each(|space| tell_space(storage, &fold.state, id, domain, space));
                tidy(storage, &fold.state, id);
                if began >= queueing_due {
                    // A multipathd that does not respond leaves the alarm as it is.
                    let maps = storage.volumes.store(id).and_then(|store| lun::maps_that_queue_forever(&store.medium));
                    maps.iter().for_each(|maps| note(&|sight| sight.unlimited_queue = maps.first().cloned()));
                    queueing_due = began + QUEUEING_CHECK_INTERVAL;
                }
            }
            probed = Some((domain.clone(), Instant::now() + if failures == 1 { PROBE_AGAIN } else { PROBE_EVERY }));
        }
        match (failures == 0).then(|| keeper.record(storage)).flatten() {
            Some(Ok(seq)) => note(&|sight| (sight.recorded, sight.unrecorded) = (seq, None)),
            Some(Err(why)) => note(&|sight| sight.unrecorded = Some(why.to_string())),
            None => {}
        }
        note(&|sight| sight.asked = None);
        // Work on a guest ends with that guest waiting for a record.
        let is_urgent = fold.state.jobs.values().any(|job| job.live && job.domains.contains(&id));
        if !storage.log.pause(if is_urgent { TICK / 5 } else { TICK }) {
            // Guests go on using it.
            return;
        }
    }
    locked(&storage.sights).remove(&id);
    storage.volumes.dismiss(id);
    storage.volumes.tidy(&storage.log.fold().state, id, Duration::ZERO, &|_| false);
    if let Some(Err(why)) = probed.map(|(domain, _)| medium::disconnect(&domain.place, &storage.mounts(), Access::Use))
    {
        tracing::warn!(domain = %id, "a domain that has left is still mounted: {why}");
    }
}

/// The CHAP password, with the secret that it was decrypted from. Only the leader can decrypt it, and the outage that
/// ends a session may also have cut this host off from the leader.
#[derive(Default)]
pub(super) struct PasswordCache(RefCell<Option<(Option<Sealed>, String)>>);

impl PasswordCache {
    pub(super) fn get(&self, storage: &Storage, id: DomainId, domain: &Domain) -> Result<String> {
        if let Some((_, password)) = self.0.borrow().as_ref().filter(|(secret, _)| *secret == domain.secret) {
            return Ok(password.clone());
        }
        let cluster = storage.log.cluster.clone();
        let request = async move { secrets::of_domain(&*cluster, id).await };
        let password = storage.log.wait(request)?.map_err(Error::Refused)?;
        self.0.replace(Some((domain.secret.clone(), password.clone())));
        Ok(password)
    }
}

fn probe(
    storage: &Storage,
    state: &State,
    id: DomainId,
    domain: &Domain,
    password: &PasswordCache,
    rollback: &mut RollbackCheck,
    paths: &mut lun::PathCheck,
) -> Result<Option<Space>> {
    if let DomainPlace::Block { iscsi: Some(target), .. } = &domain.place {
        let shares_sessions = |other: &Domain| matches!(&other.place, DomainPlace::Block { iscsi: Some(it), .. } if (&it.target, &it.user) == (&target.target, &target.user));
        let password_of = |(other, domain): (&DomainId, &Domain)| match *other == id {
            true => password.get(storage, id, domain),
            false => PasswordCache::default().get(storage, *other, domain),
        };
        let passwords = || state.domains.iter().filter(|(_, other)| shares_sessions(other)).map(password_of).collect();
        storage::iscsi::end_sessions_with_old_password(target, &passwords);
    }
    let medium = medium::connect(&domain.place, &|| password.get(storage, id, domain), &storage.mounts(), Access::Use)?;
    let store = Store { id, medium, layout: domain.layout.clone() };
    paths.run(&store)?;
    let found = store
        .probe(state.site.as_ref().map(|site| site.id).unwrap_or_default())
        .and_then(|space| rollback.check(&storage.log, state, &store).map(|()| space));
    match &found {
        Ok(_) => {
            storage.volumes.admit(store.clone());
            let volumes = storage.volumes.retarget(state, id)?;
            if volumes > 0 {
                tracing::info!(domain = domain.name, volumes, devices = ?store.medium, "moved volumes to new LUN devices");
            }
            // After the admission: running guests keep their volumes even if this host cannot see a LUN's new end.
            lun::require_sizes(&store)?;
        }
        // It is not what it was: nothing more is opened there.
        Err(Error::Refused(_)) => storage.volumes.dismiss(id),
        Err(_) => {}
    }
    found
}

fn update_paths(storage: &Storage, id: DomainId, domain: &Domain) {
    let paths = storage.volumes.store(id).ok().and_then(|store| lun::path_count(&domain.place, &store.medium));
    let before = std::mem::replace(&mut locked(&storage.sights).entry(id).or_default().paths, paths);
    let Some(now @ PathCount { active, expected }) = paths.filter(|_| paths != before) else { return };
    if now.is_degraded() {
        tracing::warn!(domain = domain.name, active, expected, "paths to a storage domain are missing");
    } else if before.is_some_and(PathCount::is_degraded) {
        tracing::info!(domain = domain.name, active, "all paths to a storage domain are active");
    }
}

/// Each error once, until all logins succeed. Also with enough paths: sessions of removed portals hide a mistyped one.
fn log_login_errors(domain: &Domain, logged: &mut BTreeSet<String>) {
    let DomainPlace::Block { iscsi: Some(target), .. } = &domain.place else { return };
    let errors = storage::iscsi::login_errors(target);
    if errors.is_empty() && !storage::iscsi::is_logging_in(target) {
        return logged.clear();
    }
    for error in errors.into_iter().filter(|error| logged.insert(error.clone())) {
        tracing::warn!(domain = domain.name, "an iSCSI login failed, and will be retried, at {error}");
    }
}

/// By its keeper, when a hundredth has changed or a threshold is passed.
fn tell_space(storage: &Storage, state: &State, id: DomainId, domain: &Domain, space: Space) {
    let is_as = |known: Space| {
        domain.level(known) == domain.level(space)
            && known.free_bytes.abs_diff(space.free_bytes) <= space.total_bytes / 100
    };
    if state.keeper(id) == Some(storage.log.host()) && !state.facts_of_domain(id).space.is_some_and(is_as) {
        storage.log.runtime.spawn(storage.log.clone().report(StorageReport::Space { domain: id, space }));
    }
}

/// A device stays while a guest or an attempt of this host may be about to open it by its number.
fn tidy(storage: &Storage, state: &State, id: DomainId) {
    if state.attempts.values().any(|attempt| attempt.host == storage.log.host()) {
        return;
    }
    let guests = storage.agent.running();
    let specs = guests.iter().filter_map(|guest| state.vms.get(&guest.vm)?.granted_spec.as_deref());
    let open: BTreeSet<_> =
        specs.flat_map(disks_of).filter_map(|disk| state.chain_of_disk(disk)).flatten().map(|(id, _)| id).collect();
    storage.volumes.tidy(state, id, IDLE, &|volume| open.contains(&volume));
}

/// Tells the log what the threads have found, and of those that hang.
pub(super) async fn report(storage: &Storage) {
    loop {
        tokio::time::sleep(super::LOOK_EVERY).await;
        let verdicts: Vec<_> =
            locked(&storage.sights).iter().filter_map(|(id, sight)| Some((*id, sight.verdict()?))).collect();
        for (domain, trouble) in verdicts {
            if storage.log.fold().state.domain_troubles.get(&(storage.log.host(), domain)) != trouble.as_ref() {
                // Said again at the next look.
                let _ = storage.log.clone().report(StorageReport::Reach { domain, trouble }).await;
            }
        }
    }
}

//! The iSCSI sessions of registered LUNs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use statemachine::State;
use statemachine::storage::{DiskId, Domain, DomainId, DomainPlace, Iscsi};
use storage::direct_lun::login::{self, PasswordSource};
use storage::medium::Access;
use storage::{Error, Result};

use super::log::ClusterClient;
use super::monitor::PasswordCache;
use super::{Storage, WorkKey};
use crate::background::{Pass, PassResult};
use crate::power::secrets;

pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// Does nothing for a LUN without a registered target.
pub(super) fn ensure_logged_in(storage: &Storage, state: &State, wwid: &str, access: Access) -> Result {
    match state.lun_with_wwid(wwid).and_then(|(id, lun)| Some((id, lun.iscsi.as_ref()?))) {
        Some((id, target)) => login::ensure_logged_in(wwid, target, password_of(&storage.log, id), access),
        None => Ok(()),
    }
}

/// Keeps this host logged in for the VMs of its cluster, so that a failover or a migration need not wait for a login,
/// and a portal that was down gets its session.
pub(super) async fn maintain(storage: &Arc<Storage>) -> PassResult {
    let fold = storage.log.fold();
    let (state, host) = (&fold.state, fold.state.hosts.get(&storage.log.host()));
    let Some(host) = host.filter(|it| !it.is_witness() && !state.luns.is_empty()) else { return Ok(Pass::Done) };
    let attached = state.direct_luns().filter(|(_, vm)| vm.cluster == host.cluster);
    let wwids: BTreeSet<_> = attached.map(|(wwid, _)| wwid.to_ascii_lowercase()).collect();
    let (mut targets, mut seen, mut errors) = (Vec::new(), BTreeSet::new(), Vec::new());
    for (id, lun) in state.luns.iter().filter(|(_, lun)| wwids.contains(&lun.wwid.to_ascii_lowercase())) {
        let Some(target) = lun.iscsi.as_ref().filter(|&it| seen.insert((&it.target, &it.portal, &it.user))) else {
            continue;
        };
        targets.push(target.clone());
        errors.extend(
            login::start_login(target, password_of(&storage.log, *id))
                .err()
                .map(|it| format!("LUN {}: {it}", lun.name)),
        );
    }
    targets.retain(|target| target.user.is_some());
    if !targets.is_empty() {
        storage.spawn_exclusive(vec![WorkKey::LunSessions], move |storage| {
            let fold = storage.log.fold();
            targets.iter().for_each(|target| end_stale_sessions(storage, &fold.state, target, None));
        });
    }
    if errors.is_empty() { Ok(Pass::Done) } else { Err(errors.join("; ")) }
}

fn password_of(log: &ClusterClient, lun: DiskId) -> impl PasswordSource + use<> {
    let log = log.clone();
    move || {
        let cluster = log.cluster.clone();
        log.block_on(async move { secrets::fetch_lun_secret(&*cluster, lun).await })?.map_err(Error::Rejected)
    }
}

/// A broken session never uses a changed password. `cache` is that of the domain that the caller monitors.
pub(super) fn end_stale_sessions(
    storage: &Storage,
    state: &State,
    target: &Iscsi,
    cache: Option<(DomainId, &PasswordCache)>,
) {
    let password = |user: SessionUser<'_>| match (user, cache) {
        (SessionUser::Lun(id), _) => password_of(&storage.log, id)(),
        (SessionUser::Domain(id, domain), Some((cached_domain, cache))) if id == cached_domain => {
            cache.get(storage, id, domain)
        }
        (SessionUser::Domain(id, domain), _) => PasswordCache::default().get(storage, id, domain),
    };
    let passwords = || session_users(state, target).into_iter().map(password).collect();
    storage::iscsi::end_sessions_with_old_password(target, &passwords);
}

#[derive(Debug, PartialEq)]
enum SessionUser<'a> {
    Lun(DiskId),
    Domain(DomainId, &'a Domain),
}

/// LUNs and domains with one target and user share their sessions, so a session may have the password of any of them.
fn session_users<'a>(state: &'a State, target: &Iscsi) -> Vec<SessionUser<'a>> {
    let shares_session = |other: &Iscsi| (&other.target, &other.user) == (&target.target, &target.user);
    let luns = state.luns.iter().filter(|(_, lun)| lun.iscsi.as_ref().is_some_and(shares_session));
    let domains = state.domains.iter().filter(
        |(_, domain)| matches!(&domain.location, DomainPlace::Block { iscsi: Some(other), .. } if shares_session(other)),
    );
    let domains = domains.map(|(id, domain)| SessionUser::Domain(*id, domain));
    luns.map(|(id, _)| SessionUser::Lun(*id)).chain(domains).collect()
}

#[cfg(test)]
mod tests {
    use statemachine::storage::{BlockLayout, DomainPhase, RegisteredLun};

    use super::*;

    #[test]
    fn a_domain_shares_its_sessions_with_the_luns_of_its_target() {
        let iscsi = |target: &str| Iscsi {
            portal: "192.0.2.1:3260".to_owned(),
            target: target.to_owned(),
            user: Some("lab".to_owned()),
        };
        let mut state = State::default();
        for (wwid, target) in [("3600a", "iqn.a"), ("3600b", "iqn.b")] {
            let (name, description, iscsi) = (wwid.to_owned(), String::new(), Some(iscsi(target)));
            let lun = RegisteredLun { name, description, wwid: wwid.to_owned(), iscsi, secret: None };
            state.luns.insert(RegisteredLun::default_id(wwid), lun);
        }
        let id: DomainId = "00000000-0000-0000-0000-000000000001".parse().unwrap();
        let domain = Domain {
            name: "san".to_owned(),
            data_center: "1".parse().unwrap(),
            location: DomainPlace::Block { luns: vec!["1".to_owned()], iscsi: Some(iscsi("iqn.a")) },
            secret: None,
            phase: DomainPhase::Active,
            layout: BlockLayout::default(),
            required: true,
            warning_percent: 10,
            critical_bytes: None,
        };
        state.domains.insert(id, domain.clone());
        let users = [SessionUser::Lun(RegisteredLun::default_id("3600a")), SessionUser::Domain(id, &domain)];
        assert_eq!(session_users(&state, &iscsi("iqn.a")), users);
    }
}

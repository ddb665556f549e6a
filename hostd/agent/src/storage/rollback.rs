//! Keeps this host off a domain whose metadata is newer than the log ([`storage::rollback`]).

use statemachine::State;
use statemachine::command::StorageReport;
use statemachine::storage::DomainId;
use storage::medium::{self, Access};
use storage::rollback::Metadata;
use storage::store::Store;
use storage::{Error, Result};

use super::log::ClusterClient;
use super::{Storage, monitor};

/// The check runs once for each domain, because the log of a running hostd does not go back.
#[derive(Debug, Default)]
pub(super) enum RollbackCheck {
    #[default]
    Pending,
    Passed,
    /// At this generation of the domain. Importing it again raises the generation.
    Failed(u64),
}

/// The log stores this as the domain's error, so that the finding outlasts hostd. It is compared verbatim, so the text
/// must not change.
fn rollback_message(generation: u64) -> String {
    format!(
        "its metadata is newer than this site's log (generation {generation}), as after restoring the state directory; \
         run `quorate storage delete NAME --force` for each such domain, then `quorate storage import`"
    )
}

impl RollbackCheck {
    /// The monitor may never see the domain absent between its removal and its import.
    pub(super) fn reset_if_imported(&mut self, state: &State, domain: DomainId) -> bool {
        let is_imported = matches!(*self, RollbackCheck::Failed(at) if at != state.facts_of_domain(domain).generation);
        if is_imported {
            *self = RollbackCheck::Pending;
        }
        is_imported
    }

    pub(super) fn check(&mut self, log: &ClusterClient, state: &State, store: &Store) -> Result {
        if matches!(self, RollbackCheck::Pending) {
            let generation = state.facts_of_domain(store.id).generation;
            let was_reported = state
                .domain_errors
                .iter()
                .any(|((_, domain), why)| *domain == store.id && *why == rollback_message(generation));
            let is_older = was_reported || is_log_older(log, state, store)?;
            *self = if is_older { RollbackCheck::Failed(generation) } else { RollbackCheck::Passed };
        }
        match self {
            RollbackCheck::Failed(generation) => Err(Error::Rejected(rollback_message(*generation))),
            RollbackCheck::Pending | RollbackCheck::Passed => Ok(()),
        }
    }
}

impl Storage {
    /// Fails if another site has imported the domain, or if its metadata is newer than the log. A domain that this host
    /// cannot read passes, because other hosts may reach it. Blocks on the domain.
    pub fn check_activation(&self, id: DomainId) -> Result {
        let (fold, mounts) = (self.log.fold(), self.mounts_dir());
        let is_local_host = |host| host == self.log.host();
        let domain =
            fold.state.domains.get(&id).filter(|domain| domain.location.local_host().is_none_or(is_local_host));
        let domain = domain.filter(|domain| !fold.state.is_outside_data_center(self.log.host(), domain.data_center));
        let (Some(domain), Some(site)) = (domain, &fold.state.site) else { return Ok(()) };
        let password = || monitor::PasswordCache::default().get(self, id, domain);
        let Ok(medium) = medium::connect(&domain.location, &password, &mounts, Access::Inspect) else {
            return Ok(());
        };
        let store = Store { id, medium, layout: domain.layout.clone() };
        let result = match Metadata::read(&store) {
            Ok(Some(_)) => {
                store.probe(site.id).and_then(|_| RollbackCheck::default().check(&self.log, &fold.state, &store))
            }
            Ok(None) | Err(_) => Ok(()),
        };
        // A mount that stays is used by the next check.
        let _ = medium::disconnect(&domain.location, &mounts, Access::Inspect);
        result
    }
}

fn is_log_older(log: &ClusterClient, state: &State, store: &Store) -> Result<bool> {
    let Some(metadata) = Metadata::read(store)?.filter(|metadata| metadata.is_ahead_of(&log.fold())) else {
        return Ok(false);
    };
    // This host may only lag behind the leader. A report that changes nothing returns once it has caught up.
    let domain_error = state.domain_errors.get(&(log.host(), store.id)).cloned();
    log.report_blocking(StorageReport::Reachability { domain: store.id, error: domain_error })?;
    match metadata.is_ahead_of(&log.fold()) {
        true if metadata.is_replaced()? => Err(Error::Interrupted),
        is_ahead => Ok(is_ahead),
    }
}

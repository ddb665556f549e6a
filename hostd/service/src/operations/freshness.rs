//! How current this host's state must be before a request resolves a name (docs/design/hazards.md, *stale name*).
//!
//! A command carries only IDs, so the leader cannot detect that a host has resolved a name in an old state. An API
//! therefore calls [`Requester::catch_up`] once, before it authorizes the request.

use std::sync::Arc;

use hostd_api::Problem;
use hostd_api::problem::Code;
use percent_encoding::percent_decode_str;
use statemachine::project::OwnedObject;
use statemachine::state::{IdempotencyCacheKey, Scope};
use statemachine::storage::{DiskId, DomainId};
use statemachine::{AffinityGroupId, ClusterId, DataCenterId, Fold, HostId, ProjectId, Seq, State, VmId};

use super::{Requester, Writer};
use crate::auth::{Caller, Right};
use crate::host::Host;

/// Of [`Freshness::LatestWithRetries`]. Each waits as long as a write.
const MAX_RETRIES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// This host's state as it is.
    Local,
    /// `Latest` if a leader responds, and `Local` otherwise: for what must work without a quorum.
    BestEffort,
    AtLeast(Seq),
    /// Every write that was acknowledged before the request arrived.
    Latest,
    /// `Latest`, waiting several times as long for a leader: for a request that clients do not retry.
    LatestWithRetries,
    /// `Latest` if the path gives its VM by name, and `BestEffort` if by ID: for a change that bypasses the log.
    LatestUnlessVmId,
}

/// A request extension: this host has completed a linearizable read since the request arrived.
#[derive(Debug, Clone, Copy)]
pub struct CaughtUp;

impl Requester {
    /// `vm` is the VM in the request's path. The caller's roles may have changed afterward, so authenticate again.
    pub async fn catch_up(self, freshness: Freshness, vm: Option<&str>) -> Result<Option<CaughtUp>, Problem> {
        // A forwarding host has resolved the names, and an anonymous caller must not put load on the leader.
        if matches!(self.caller, Caller::Host(_) | Caller::Anonymous) {
            return Ok(None);
        }
        let member = &self.host.member;
        // A name may have the form of an ID, and takes precedence.
        let is_id = |text: &str| text.parse::<VmId>().is_ok() && member.current_fold().state.vm_by_name(text).is_none();
        match freshness {
            Freshness::Local => Ok(None),
            Freshness::AtLeast(seq) => member.catch_up(seq).await.map(|_| None),
            Freshness::Latest => member.read_before_write().await.map(|_| Some(CaughtUp)),
            Freshness::LatestWithRetries => {
                for _ in 0..MAX_RETRIES {
                    match member.read_before_write().await {
                        Err(problem) if problem.is_transient() => {}
                        result => return result.map(|_| Some(CaughtUp)),
                    }
                }
                member.read_before_write().await.map(|_| Some(CaughtUp))
            }
            Freshness::LatestUnlessVmId if !vm.is_some_and(is_id) => match member.read_before_write().await {
                Ok(_) => Ok(Some(CaughtUp)),
                Err(problem) if problem.is_transient() => {
                    Err(problem.action("without a quorum, give the VM's ID instead of its name"))
                }
                Err(problem) => Err(problem),
            },
            Freshness::BestEffort | Freshness::LatestUnlessVmId => {
                Ok(member.read_linearizable().await.ok().map(|_| CaughtUp))
            }
        }
    }

    /// See [`Writer::current_fold`].
    pub(super) async fn current_fold(&self) -> Result<Arc<Fold>, Problem> {
        current_fold(&self.host, self.caught_up).await
    }
}

async fn current_fold(host: &Host, caught_up: Option<CaughtUp>) -> Result<Arc<Fold>, Problem> {
    match caught_up {
        Some(CaughtUp) => Ok(host.member.current_fold()),
        None => host.member.read_linearizable().await,
    }
}

impl Writer {
    /// A state with every write that was acknowledged before the request arrived.
    pub(super) async fn current_fold(&self) -> Result<Arc<Fold>, Problem> {
        current_fold(&self.host, self.caught_up).await
    }

    /// Whether an earlier attempt of this request has been committed.
    pub(super) fn is_idempotent_retry(&self, state: &State) -> bool {
        self.idempotency_key
            .as_ref()
            .is_some_and(|key| state.idempotency_cache.contains(&IdempotencyCacheKey::new(&self.actor(), key)))
    }

    /// Rejects a write by ID if the client has taken the ID from an outdated name. `header` is the value of
    /// [`hostd_api::EXPECTED_NAMES_HEADER`].
    pub async fn check_expected_names(&self, header: &str) -> Result<(), Problem> {
        let fold = self.current_fold().await?;
        let state = &fold.state;
        // The first attempt of this request may have renamed the object.
        if self.is_idempotent_retry(state) {
            return Ok(());
        }
        for entry in header.split(',') {
            let parsed = entry.trim().split_once('=').and_then(|(object, name)| Some((object.split_once('/')?, name)));
            let Some(((collection, id), expected)) = parsed else {
                let message = format!("the header {} is not a list of `vms/ID=NAME`", hostd_api::EXPECTED_NAMES_HEADER);
                return Err(Problem::new(Code::BadRequest, message));
            };
            let expected = percent_decode_str(expected).decode_utf8_lossy();
            // The operation reports an object that is gone, or that the caller may not see.
            let is_visible =
                |(_, scope): &(&str, Scope)| self.caller.with_scope(state, *scope).require(Right::Read).is_ok();
            if let Some((name, _)) = name_and_scope(state, collection, id).filter(is_visible)
                && name != expected
            {
                let message = format!("nothing was changed, because {expected} has been renamed to {name}");
                let mut problem = Problem::new(Code::Renamed, message).action("reload, and select the object again");
                problem.params.insert("expected".to_owned(), expected.into_owned());
                problem.params.insert("name".to_owned(), name.to_owned());
                return Err(problem);
            }
        }
        Ok(())
    }
}

/// The name of an object that can be renamed, and the scope on which a role shows it.
fn name_and_scope<'a>(state: &'a State, collection: &str, id: &str) -> Option<(&'a str, Scope)> {
    Some(match collection {
        "vms" => {
            let id: VmId = id.parse().ok()?;
            (state.vms.get(&id)?.name.as_str(), Scope::Vm(id))
        }
        "disks" => {
            let id: DiskId = id.parse().ok()?;
            (state.disks.get(&id)?.name.as_str(), state.owner_scope(&OwnedObject::Disk(id)))
        }
        "storage" => {
            let id: DomainId = id.parse().ok()?;
            (state.domains.get(&id)?.name.as_str(), Scope::Domain(id))
        }
        "clusters" => {
            let id: ClusterId = id.parse().ok()?;
            (state.clusters.get(&id)?.name.as_str(), Scope::Cluster(id))
        }
        "data-centers" => {
            let id: DataCenterId = id.parse().ok()?;
            (state.data_centers.get(&id)?.name.as_str(), Scope::DataCenter(id))
        }
        "projects" => {
            let id: ProjectId = id.parse().ok()?;
            (state.projects.get(&id)?.name.as_str(), Scope::Project(id))
        }
        "hosts" => (state.hosts.get(&id.parse::<HostId>().ok()?)?.name.as_str(), Scope::Site),
        "affinity-groups" => {
            (state.affinity_groups.get(&id.parse::<AffinityGroupId>().ok()?)?.name.as_str(), Scope::Site)
        }
        _ => return None,
    })
}

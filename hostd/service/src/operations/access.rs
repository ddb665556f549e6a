//! Authentication and authorization of a request, for every API.
//!
//! An API calls [`Requester::authenticate`] once per request and converts the result to the type that an operation takes.
//! The fields of these types are private to `operations`, so holding one proves that its check has passed.

use std::net::IpAddr;
use std::sync::Arc;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use statemachine::state::Permission;
use statemachine::{Fold, ProjectId, State};

use super::actions::AvailableActions;
use super::freshness::CaughtUp;
use super::{Writer, project_access};
use crate::auth::{self, AuthError, Caller, Peer, PresentedCredentials, Right};
use crate::host::Host;

/// The parts of a request that decide which role of a user applies, and which objects the request is about.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestScope<'a> {
    /// The VM that the request is about. A user's role on that VM then applies, so the resulting [`Requester`] must only be
    /// passed to operations on that VM.
    pub vm: Option<&'a str>,
    /// The request reads a past state.
    pub is_historical: bool,
    /// The named permissions that allow the request. Empty if only a built-in role does.
    pub permissions: &'static [Permission],
    /// The result of [`Requester::catch_up`], which saves the operation a linearizable read.
    pub caught_up: Option<CaughtUp>,
    /// The selected project. It owns what the request creates, and lists show only what it owns or may use. It never
    /// grants access.
    pub project: Option<ProjectId>,
}

/// An authenticated caller. Operations that take this type check the permission themselves.
#[derive(Clone)]
pub struct Requester {
    pub(super) host: Arc<Host>,
    pub(super) caller: Caller,
    pub(super) project: Option<ProjectId>,
    pub(super) caught_up: Option<CaughtUp>,
}

/// A caller who may read everything in the scope of the request.
pub struct Reader {
    pub(super) host: Arc<Host>,
    pub(super) caller: Caller,
    pub(super) project: Option<ProjectId>,
}

/// A [`Reader`], or a user with any roles or none. Operations that take this type filter their result by role.
pub struct FilteredReader {
    pub(super) host: Arc<Host>,
    pub(super) caller: Caller,
    pub(super) project: Option<ProjectId>,
}

/// The check that rejects a write before its body is read. The state machine authorizes each command again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteAccess {
    /// Starts, stops or migrates a VM.
    Operate,
    Administer,
    /// Creates or changes an object whose scope the path does not give, so a user's role is left to the state machine.
    Create,
    /// Takes a VM of a pool, or cancels a task: like `Create`, but an operator's token is enough.
    Take,
}

/// A caller who has passed a [`WriteAccess`] check.
pub struct WriteAuthorization(Requester);

/// Accepts only root, or the user that hostd runs as, on the Unix socket.
pub fn require_local_root(peer: Peer, process_uid: u32) -> Result<(), Problem> {
    match peer {
        Peer::Local { uid } if uid == 0 || uid == process_uid => Ok(()),
        Peer::Local { uid } => Err(AuthError::NotRoot { uid }.into()),
        Peer::Remote { .. } => {
            let problem = Problem::new(Code::Forbidden, "only root on the host itself may make this request");
            Err(problem.action("run the command on that host, over its Unix socket"))
        }
    }
}

/// Denies an operation that a witness does not offer. This only gives a clear error: the other hosts enforce the rule.
pub fn deny_on_witness(host: &Host) -> Result<(), Problem> {
    auth::deny_witness(&host.member.current_fold().state, host.member.local_host_id())
}

impl Requester {
    pub fn authenticate(
        host: Arc<Host>,
        peer: Peer,
        credentials: PresentedCredentials<'_>,
        process_uid: u32,
        scope: RequestScope<'_>,
    ) -> Result<Requester, Problem> {
        let fold = host.member.current_fold();
        if let Peer::Remote { host: Some(peer_host), .. } = peer {
            auth::deny_witness(&fold.state, peer_host)?;
        }
        let mut caller = auth::identify(peer, credentials, &fold.state, host.member.now_ms(), process_uid)?;
        if let Caller::User { .. } = caller {
            caller = caller.for_permissions(&fold.state, scope.permissions);
            // A role on one VM gives no access to its history, which may be that of a previous owner.
            if scope.is_historical {
                caller.require(Right::Read)?;
            }
            if let Some(name) = scope.vm {
                caller = caller.with_vm_scope(&fold.state, name)?;
            }
        }
        Ok(Requester { host, caller, project: scope.project, caught_up: scope.caught_up })
    }

    pub fn into_reader(self) -> Result<Reader, Problem> {
        self.require(Right::Read)?;
        Ok(Reader { host: self.host, caller: self.caller, project: self.project })
    }

    /// Also accepts the member of a project, so the result must only be passed to an operation that filters by owner.
    pub fn into_project_reader(self) -> Result<Reader, Problem> {
        project_access::require_or_membership(self.caller, &self.host.member.current_fold().state, Right::Read)?;
        Ok(Reader { host: self.host, caller: self.caller, project: self.project })
    }

    /// Like [`WriteAccess::Administer`], and leaves the admin of a project to the state machine.
    pub fn authorize_project_write(self) -> Result<WriteAuthorization, Problem> {
        project_access::require_or_membership(self.caller, &self.host.member.current_fold().state, Right::Administer)?;
        Ok(WriteAuthorization(self))
    }

    fn require(&self, right: Right) -> Result<(), Problem> {
        project_access::require(self.caller, &self.host.member.current_fold().state, right)
    }

    pub fn into_filtered_reader(self) -> Result<FilteredReader, Problem> {
        if !matches!(self.caller, Caller::User { .. }) {
            self.caller.require(Right::Read)?;
        }
        Ok(FilteredReader { host: self.host, caller: self.caller, project: self.project })
    }

    pub fn authorize_write(self, access: WriteAccess) -> Result<WriteAuthorization, Problem> {
        match (access, self.caller) {
            (WriteAccess::Create | WriteAccess::Take, Caller::User { .. }) => {}
            (WriteAccess::Create | WriteAccess::Administer, _) => self.require(Right::Administer)?,
            (WriteAccess::Operate | WriteAccess::Take, _) => self.require(Right::Operate)?,
        }
        Ok(WriteAuthorization(self))
    }

    /// Another host forwards this request. It must not be forwarded again, or it could loop.
    pub(super) fn is_forwarded(&self) -> bool {
        matches!(self.caller, Caller::Host(_))
    }

    /// Requires `right`, except of a forwarding host, which has authorized its own caller.
    pub(super) fn require_unless_forwarded(&self, right: Right) -> Result<(), Problem> {
        self.require_unless_site_host(right)?;
        deny_on_witness(&self.host)
    }

    /// [`Requester::require_unless_forwarded`] for the host's own log and configuration, which a witness also serves.
    pub(super) fn require_unless_site_host(&self, right: Right) -> Result<(), AuthError> {
        // A host whose join is not applied here yet may be a witness.
        let is_trusted =
            matches!(self.caller, Caller::Host(id) if self.host.member.current_fold().state.hosts.contains(&id));
        self.caller.require(if is_trusted { Right::Read } else { right })
    }
}

impl WriteAuthorization {
    /// The arguments are the fields of [`Writer`] with the same names.
    pub fn into_writer(
        self,
        address: Option<IpAddr>,
        idempotency_key: Option<String>,
        body_hash: [u8; 32],
        dry_run: bool,
    ) -> Writer {
        let Requester { host, caller, project, caught_up } = self.0;
        Writer { idempotency_key, body_hash, dry_run, project, caught_up, ..Writer::new(host, caller, address) }
    }
}

impl Reader {
    pub(super) async fn list<T>(
        &self,
        query: &ReadQuery,
        view: impl FnOnce(&State) -> Vec<T>,
    ) -> Result<List<T>, Problem> {
        let fold = self.host.member.read(query).await?;
        Ok(List { applied_seq: fold.head.seq, items: view(&fold.state) })
    }

    pub(super) async fn item<T>(
        &self,
        query: &ReadQuery,
        view: impl FnOnce(&State) -> Result<T, Problem>,
    ) -> Result<Item<T>, Problem> {
        let fold = self.host.member.read(query).await?;
        Ok(Item { applied_seq: fold.head.seq, item: view(&fold.state)? })
    }

    /// Evaluates commands in the name of this caller without proposing them.
    pub(super) fn available_actions<'a>(&self, fold: &'a Fold) -> AvailableActions<'a> {
        let member = &self.host.member;
        let (origin, now_ms) = (member.local_host_id(), member.now_ms());
        AvailableActions { fold, actor: self.caller.audit_actor(&fold.state, origin, None), origin, now_ms }
    }
}

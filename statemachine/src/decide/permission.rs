//! Who may do what. The leader asks it of every command, and the API of every caller; no other place judges rights.
//!
//! A host speaks for itself alone; duties belong to the leader's planner; tokens act by their purpose, users by their role on what a command
//! is about. `tests/rights.txt` shows everybody's rights to every command.

mod disks;
mod scope;
mod storage;

use super::Context;
use crate::command::{Actor, Command, Placing, Request, StorageCommand};
use crate::ids::{HostId, TokenId};
use crate::rejection::Rejection;
use crate::state::{Account, Scope, State, TokenPurpose, UserRole};

/// What somebody is to the rules, once it is proven who they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// root on a host, or the bearer of a token that may do the same.
    Administrator,
    /// The bearer of a token that runs VMs which others define.
    Operator,
    /// The bearer of a token that may only look.
    Viewer,
    Host(HostId),
    /// A duty of the leader.
    Duty,
    /// A machine that is not a host yet, or anybody else without a name.
    Stranger,
}

/// What the API asks of its callers before it looks at a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Read everything that holds no secret.
    Look,
    /// Start, stop and move VMs, and use their consoles and screens.
    Operate,
    /// Change everything.
    Administer,
}

impl From<TokenPurpose> for Role {
    fn from(purpose: TokenPurpose) -> Role {
        match purpose {
            TokenPurpose::Admin => Role::Administrator,
            TokenPurpose::Operator => Role::Operator,
            TokenPurpose::Viewer => Role::Viewer,
            // By itself that of a user allows nothing.
            TokenPurpose::Join | TokenPurpose::User => Role::Stranger,
        }
    }
}

impl From<UserRole> for Role {
    fn from(role: UserRole) -> Role {
        TokenPurpose::from(role).into()
    }
}

impl Role {
    pub fn has(self, right: Right) -> bool {
        match right {
            Right::Look => self != Role::Stranger,
            Right::Operate => matches!(self, Role::Operator | Role::Administrator),
            Right::Administer => self == Role::Administrator,
        }
    }

    fn may_store(self, command: &StorageCommand) -> bool {
        use StorageCommand::*;
        match command {
            Report { host, .. } => self == Role::Host(*host),
            DomainSweep { .. } | DiskMerge { .. } | PoolFill { .. } | PoolRefresh { .. } => self == Role::Duty,
            SnapshotCreate { .. } | SnapshotRemove { .. } | JobCancel { .. } => {
                matches!(self, Role::Duty | Role::Administrator)
            }
            PoolTake { .. } => self.has(Right::Operate),
            _ => self == Role::Administrator,
        }
    }

    fn may(self, command: &Command, state: &State) -> bool {
        match command {
            Command::ReportHost { report, .. }
            | Command::ReportVmStatus { report, .. }
            | Command::ReportVmExited { report, .. }
            | Command::ReportVmGuest { report, .. }
            | Command::ReportVmReleaseClass { report, .. }
            | Command::ReportVmDiskFault { report, .. }
            | Command::ReportVmDevice { report, .. }
            | Command::ReportProcessor { report, .. }
            | Command::ReportMachine { report, .. }
            | Command::ReportLoad { report, .. }
            | Command::ReportMigrationProgress { report, .. }
            | Command::ReportMigrationLoaded { report, .. }
            | Command::ReportMigrationFailed { report, .. }
            | Command::ReportVmSuspended { report, .. }
            | Command::ReportSuspensionFailed { report, .. } => self == Role::Host(report.host),
            Command::HostShutDown { host, .. }
            | Command::ReportAudit { host, .. }
            | Command::ReportWatchdog { host, .. }
            | Command::ReportService { host, .. } => self == Role::Host(*host),
            Command::ReportPower { by, .. } => self == Role::Host(*by),
            Command::ReportUpgrade { host, .. } => self == Role::Host(*host),
            Command::VmUnwell { vm, .. } => {
                let permit = state.vms.get(vm).and_then(|vm| vm.permit);
                matches!(self, Role::Host(host) if permit.is_none_or(|permit| permit.host == host))
            }
            // Where nobody manages the storage, there is nothing to give up.
            Command::SpmRelease { data_center } => {
                let manager = state.data_centers.get(data_center).and_then(|data_center| data_center.spm);
                matches!(self, Role::Host(host) if manager.is_none_or(|manager| manager.host == host))
            }
            Command::CertificateIssue { .. }
            | Command::LeaderChange { .. }
            | Command::DirectoryUserSync { .. }
            | Command::WebhookAdvance { .. }
            | Command::HostSuspect { .. }
            | Command::HostLost { .. }
            | Command::HostRecover { .. }
            | Command::HostFence { .. }
            | Command::FenceDeviceCheck { .. }
            | Command::FenceDeviceHealth { .. }
            | Command::VmPlace { .. }
            | Command::Considered { placing: Placing::Place { .. }, .. }
            | Command::EventsTrim { .. }
            | Command::FeatureLevelActivate { .. }
            | Command::SiteRecover { .. }
            | Command::HostUpgrade { .. }
            | Command::SpmGrant { .. } => self == Role::Duty,
            Command::VmMigrate { .. } | Command::Considered { placing: Placing::Migrate { .. }, .. } => {
                self == Role::Duty || self.has(Right::Operate)
            }
            Command::Storage(command) => self.may_store(command),
            Command::HostPower { .. } => matches!(self, Role::Duty | Role::Administrator),
            Command::HostJoin { .. } => self == Role::Stranger,
            Command::SignIn { .. } | Command::SignOut => {
                matches!(self, Role::Viewer | Role::Operator | Role::Administrator)
            }
            // Users ask these for themselves, whatever their roles.
            Command::UserSignIn { .. } | Command::PasswordChange { .. } => false,
            Command::SiteInit { .. }
            | Command::UserSet { .. }
            | Command::UserAdd { .. }
            | Command::UserRemove { .. }
            | Command::UserTokenCreate { .. }
            | Command::RoleSet { .. }
            | Command::DirectorySet { .. }
            | Command::DirectoryFiltersSet { .. }
            | Command::DirectoryRemove { .. }
            | Command::TokenCreate { .. }
            | Command::TokenRevoke { .. }
            | Command::HostMaintenance { .. }
            | Command::HostActivate { .. }
            | Command::HostCallBack { .. }
            | Command::HostRemove { .. }
            | Command::HostChange { .. }
            | Command::HostRename { .. }
            | Command::HostMove { .. }
            | Command::HostConfirmOff { .. }
            | Command::FencingSwitch { .. }
            | Command::FenceDeviceSet { .. }
            | Command::WebhookSet { .. }
            | Command::WebhookRemove { .. }
            | Command::WebhookResend { .. }
            | Command::FenceDeviceRemove { .. }
            | Command::VoterCount { .. }
            | Command::SiteUpgrade { .. }
            | Command::SiteUpgradeStop
            | Command::ClusterSchedule { .. }
            | Command::HostLabels { .. }
            | Command::AffinityGroupCreate { .. }
            | Command::AffinityGroupChange { .. }
            | Command::AffinityGroupRemove { .. }
            | Command::VmSchedule { .. }
            | Command::VmDefine { .. }
            | Command::VmChange { .. }
            | Command::VmDelete { .. }
            | Command::VmMemory { .. }
            | Command::ClusterMigrationPolicy { .. } => self == Role::Administrator,
            Command::VmStart { .. }
            | Command::Considered { placing: Placing::Start { .. }, .. }
            | Command::VmStop { .. }
            | Command::VmReset { .. }
            | Command::VmPause { .. }
            | Command::VmSuspend { .. }
            | Command::VmCancelMigration { .. } => self.has(Right::Operate),
        }
    }
}

impl Request {
    /// May a peer that proved to be `host` have sent this? A host forwards what its own API, agent or duty asks.
    pub fn may_come_from(&self, host: HostId) -> bool {
        // Who recovers a site is its only member: nobody else may take the others out of it.
        speaks_through(&self.actor, host) && !matches!(self.command, Command::SiteRecover { .. })
    }
}

/// In another's name no host ever speaks. Bearers of tokens and joiners have no host: the one that heard them vouches.
fn speaks_through(actor: &Actor, host: HostId) -> bool {
    match actor {
        Actor::Root(own) | Actor::Host(own) | Actor::Duty(own) => *own == host,
        Actor::Token(_) | Actor::TokenFrom(..) | Actor::User { .. } | Actor::Joiner => true,
    }
}

pub(super) fn check(context: &Context<'_>) -> Result<(), Rejection> {
    let Request { actor, origin, command, .. } = context.request;
    match context.host(*origin) {
        // The first command of a log makes its first host.
        Ok(_) => {}
        Err(_) if context.state.site.is_none() => {}
        Err(Rejection::NotFound { .. }) => return Err(forbidden(actor, "its host does not belong to this site")),
        Err(removed) => return Err(removed),
    }
    let role = match *actor {
        _ if !speaks_through(actor, *origin) => return Err(forbidden(actor, "another host speaks in its name")),
        Actor::User { ref name, token, .. } => return check_user(context, name, token),
        Actor::Root(_) => Role::Administrator,
        Actor::Host(host) => Role::Host(host),
        Actor::Duty(_) => Role::Duty,
        Actor::Joiner => Role::Stranger,
        Actor::Token(id) | Actor::TokenFrom(id, _) => purpose(context, id, None)?.into(),
    };
    match role {
        role if role.may(command, context.state) => Ok(()),
        Role::Viewer => Err(forbidden(actor, "the token may only look")),
        Role::Operator => Err(forbidden(actor, "the token may start, stop and move VMs, and no more")),
        _ => Err(forbidden(actor, "it is not among this actor's rights")),
    }
}

/// Of a token that is good, and this user's or nobody's.
fn purpose(context: &Context<'_>, id: TokenId, user: Option<&Account>) -> Result<TokenPurpose, Rejection> {
    let refused = |why| Err(forbidden(&context.request.actor, why));
    match context.state.tokens.get(&id) {
        None => refused("the token is unknown; ask for one with `quorate token create --purpose admin`"),
        Some(token) if token.fault(context.clock_ms()).is_some() => refused("the token is revoked or has expired"),
        Some(token) if token.purpose == TokenPurpose::Join => refused("the token admits a host and nothing else"),
        Some(_) if context.state.token_users.get(&id) != user => refused("the token is somebody else's"),
        Some(token) => Ok(token.purpose),
    }
}

fn check_user(context: &Context<'_>, name: &Account, token: Option<TokenId>) -> Result<(), Rejection> {
    let (Request { actor, command, .. }, state) = (context.request, context.state);
    let token = match (token, command) {
        (Some(token), _) => token,
        (None, Command::UserSignIn { .. }) => return Ok(()),
        (None, _) => return Err(forbidden(actor, "they have not signed in")),
    };
    purpose(context, token, Some(name))?;
    if matches!(command, Command::SignIn { .. } | Command::SignOut | Command::PasswordChange { .. }) {
        return Ok(());
    }
    let needed = [UserRole::Operator, UserRole::Admin].into_iter().find(|role| Role::from(*role).may(command, state));
    let needed = needed.ok_or_else(|| forbidden(actor, "it is not among this actor's rights"))?;
    let roles = state.roles_of(token);
    if roles.on(state, Scope::Site) >= Some(needed) {
        return Ok(());
    }
    let scope = scope::required(context, &roles);
    if roles.on(state, scope) >= Some(needed) {
        return Ok(());
    }
    let (scope, needed) = match storage::required(state, command) {
        // A user who has none of these roles is pointed to the general one.
        Some(required) if required.iter().any(|(scope, _)| roles.on(state, *scope).is_some()) => {
            match required.into_iter().find(|(scope, role)| roles.on(state, *scope) < Some(*role)) {
                Some(missing) => missing,
                None => return Ok(()),
            }
        }
        _ => (scope, needed),
    };
    Err(forbidden(actor, &format!("it needs the role {needed} on {}", scope.in_words())))
}

fn forbidden(actor: &Actor, why: &str) -> Rejection {
    let who = match actor {
        Actor::Root(host) => format!("root on host {host}"),
        Actor::Token(token) | Actor::TokenFrom(token, _) => format!("token {token}"),
        Actor::User { name, .. } => format!("user {name}"),
        Actor::Host(host) => format!("host {host}"),
        Actor::Duty(host) => format!("the leader's duty on host {host}"),
        Actor::Joiner => "a machine that is not a host".to_owned(),
    };
    Rejection::Forbidden { who, why: why.to_owned() }
}

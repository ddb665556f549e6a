//! Every read and write of a site, independent of the API that requests it. Permissions, filtering by role, name
//! resolution, commands and forwarding to other hosts are implemented here, once. An API only parses a request, calls
//! one operation and renders the result.
//!
//! The first argument of an operation states who may call it ([`access`]):
//!
//! | argument | caller |
//! |---|---|
//! | [`Reader`] | may read the site, or the one VM that the request is about; or see [`Requester::into_project_reader`] |
//! | [`FilteredReader`] | is signed in; the operation filters its result by role |
//! | [`Writer`] | passed an early check; the state machine authorizes each command |
//! | [`Requester`] | is authenticated, possibly as anonymous; the operation checks the permission |
//!
//! Most writes are one command: [`Writer::resolve_vm`] or [`Writer::host`], then [`Writer::write`].

pub mod access;
pub mod actions;
pub mod address_sets;
pub mod admission;
pub mod affinity;
pub mod annotations;
pub mod audit;
pub mod backups;
pub mod boot;
pub mod built_in_domain;
pub mod captures;
pub mod clusters;
pub mod console;
pub mod content;
pub mod credentials;
pub mod data_centers;
mod describe;
pub mod directories;
pub mod disks;
pub mod domains;
pub mod drop_log;
pub mod encryption;
pub mod external_events;
pub mod freshness;
mod guest_secrets;
pub mod guests;
pub mod health;
pub mod host_devices;
pub mod host_networks;
pub mod hosts;
mod image_check;
pub mod image_sources;
mod import_notes;
pub mod inbound;
pub mod instance_types;
pub mod jobs;
mod layer2_overlays;
pub mod luns;
pub mod memory_dump;
pub mod migrations;
pub mod monitoring;
pub mod network_check;
pub mod networks;
pub mod nics;
pub mod ova;
pub mod physical_networks;
pub mod ports;
pub mod power;
pub mod project_access;
pub mod projects;
pub mod reports;
pub mod roles;
pub mod samples;
pub mod security_groups;
pub mod serial_log;
pub mod sessions;
pub mod simulation;
pub mod site;
pub mod site_certificate;
pub mod site_imports;
pub mod snapshots;
pub mod state;
pub mod storage_roles;
pub mod subscriptions;
pub mod support;
pub mod tasks;
pub mod templates;
pub mod tokens;
pub mod transfer;
pub mod updates;
pub mod users;
mod viewer;
pub mod vms;
pub mod webhooks;

use std::net::IpAddr;
use std::sync::Arc;

use hostd_api::problem::Code;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Actor, Command, IdempotencyKey};
use statemachine::fold::CommandResponse;
use statemachine::reasons;
use statemachine::state::{Roles, Scope, UserRole};
use statemachine::{HostId, ProjectId, Rejection, State, VmId};

pub use self::access::{FilteredReader, Reader, Requester};
use self::freshness::CaughtUp;
use crate::auth::{Caller, Right};
use crate::host::Host;

/// Whether the user is admin of a cluster or of a project.
fn can_create_vms(roles: &Roles, state: &State) -> bool {
    roles.first_admin_cluster(state).is_some() || roles.highest_project_role() == Some(UserRole::Admin)
}

/// A member of a project is pointed to its role admin, which replaces `role` on `object`.
fn missing_role(roles: &Roles, role: UserRole, object: &str) -> Problem {
    if roles.highest_project_role().is_some() {
        return project_access::permission_denied(reasons::PROJECT_ADMIN_REQUIRED);
    }
    let message = format!("the request is not permitted: {}", reasons::role_required(&role, &object));
    Problem::new(Code::Forbidden, message).action("request that role from an administrator")
}

/// The caller and context of one write request.
#[derive(Clone)]
pub struct Writer {
    pub host: Arc<Host>,
    pub caller: Caller,
    /// The client's address. `None` for a local caller.
    pub address: Option<IpAddr>,
    /// The idempotency key, with which a retried request is applied only once.
    pub idempotency_key: Option<String>,
    /// Identifies a retry as the same request.
    pub body_hash: [u8; 32],
    /// Only report what would happen.
    pub dry_run: bool,
    /// The events of a dry run get their sentences.
    pub wants_descriptions: bool,
    /// See [`access::RequestScope::project`].
    project: Option<ProjectId>,
    caught_up: Option<CaughtUp>,
}

impl Writer {
    /// For a write that no client requests directly, so it has no idempotency key and no dry run.
    fn new(host: Arc<Host>, caller: Caller, address: Option<IpAddr>) -> Writer {
        Writer {
            host,
            caller,
            address,
            idempotency_key: None,
            body_hash: [0; 32],
            dry_run: false,
            wants_descriptions: false,
            project: None,
            caught_up: None,
        }
    }

    pub async fn resolve_vm(&self, name: &str) -> Result<VmId, Problem> {
        self.resolve_visible(|state| find::vm(state, name), Roles::can_view_vm, || find::vm_not_found(name)).await
    }

    /// The roles of a user of an isolated cluster who has no role on the site.
    fn tenant_roles(&self, state: &State) -> Option<Roles> {
        // On a route of one VM, the caller has the role on that VM.
        self.caller.with_scope(state, Scope::Site).scoped_roles(state).filter(|roles| roles.is_tenant(state))
    }

    /// Like [`Writer::resolve`], but to a user of an isolated cluster an object that they do not see is `missing`. The
    /// state machine would deny the command, and that denial would confirm the name or ID.
    async fn resolve_visible<T: Copy>(
        &self,
        find: impl Fn(&State) -> Result<T, Rejection>,
        is_visible: impl Fn(&Roles, &State, T) -> bool,
        not_found: impl Fn() -> Rejection,
    ) -> Result<T, Problem> {
        let find_visible = |state: &State| {
            let Some(roles) = self.tenant_roles(state) else { return find(state) };
            find(state).ok().filter(|object| is_visible(&roles, state, *object)).ok_or_else(&not_found)
        };
        self.resolve(find_visible).await
    }

    pub async fn host(&self, name: &str) -> Result<HostId, Problem> {
        self.resolve(|state| find::host(state, name)).await
    }

    /// Resolves a name in a state that is no older than the request.
    pub async fn resolve<T>(&self, find: impl Fn(&State) -> Result<T, Rejection>) -> Result<T, Problem> {
        let fold = self.current_fold().await?;
        find(&fold.state).map_err(|rejection| Problem::from(&rejection))
    }

    /// Adds the public part of a secret field to the request hash, so that another value does not pass for a retry.
    fn with_hash_input(&self, public_part: &str) -> Writer {
        Writer { body_hash: *blake3::keyed_hash(&self.body_hash, public_part.as_bytes()).as_bytes(), ..self.clone() }
    }

    /// Proposes a command on behalf of this caller.
    pub async fn write(&self, command: Command) -> Result<WriteResponse, Problem> {
        if self.dry_run {
            // Boxed, so that other writes do not copy this large future.
            return Box::pin(self.simulate(command)).await;
        }
        self.propose(self.idempotency_key.clone(), command).await.map(WriteResponse::from)
    }

    /// Reports what [`Writer::write`] would do, also if the request is no dry run.
    async fn simulate(&self, command: Command) -> Result<WriteResponse, Problem> {
        let response = self.host.member.dry_run_command(self.actor(), self.in_selected_project(command)).await?;
        Ok(self.add_event_descriptions(response).await)
    }

    /// Proposes one of several commands of a request. Its key is derived from the request's key, so each part is
    /// idempotent.
    async fn write_part(&self, part: &str, command: Command) -> Result<(), Problem> {
        if self.dry_run {
            let message =
                "this request makes several changes in sequence, but a dry run supports only one change at a time";
            return Err(Problem::new(Code::BadRequest, message));
        }
        let key = |key: &String| blake3::hash(format!("{part} {key}").as_bytes()).to_hex().to_string();
        self.propose(self.idempotency_key.as_ref().map(key), command).await.map(drop)
    }

    async fn propose(&self, key: Option<String>, command: Command) -> Result<CommandResponse, Problem> {
        let body_hash = self.project.map_or(self.body_hash, |it| self.with_hash_input(&it.to_string()).body_hash);
        let idempotency = key.map(|key| IdempotencyKey { key, body_hash });
        self.host.member.propose(self.actor(), idempotency, self.in_selected_project(command)).await
    }

    fn in_selected_project(&self, command: Command) -> Command {
        match self.project {
            Some(project) => command.in_project(project),
            None => command,
        }
    }

    /// For operations that reach the files or the network of a host, which no command would authorize. A custom role is
    /// never enough.
    fn require_site_admin(&self) -> Result<(), Problem> {
        let state = &self.host.member.current_fold().state;
        project_access::require(
            self.caller.for_permissions(state, &[]).with_scope(state, Scope::Site),
            state,
            Right::Administer,
        )
    }

    /// Rejects a user who administers no project, before the lookup of a name reveals whether its object exists.
    fn require_any_project_admin(&self) -> Result<(), Problem> {
        let state = &self.host.member.current_fold().state;
        project_access::require_or_membership(self.caller.for_permissions(state, &[]), state, Right::Administer)
    }

    /// Rejects a user who has no role on the site and is admin of no cluster or project. It precedes the lookup of names, whose
    /// errors would reveal which objects exist.
    fn require_vm_creation_role(&self) -> Result<(), Problem> {
        let fold = self.host.member.current_fold();
        let roles = self.caller.scoped_roles(&fold.state);
        if let Some(roles) = roles.filter(|roles| !can_create_vms(roles, &fold.state)) {
            return Err(missing_role(&roles, UserRole::Admin, reasons::SCOPE_CLUSTER));
        }
        Ok(())
    }

    /// Like [`Writer::require_vm_creation_role`], but also accepts a user who has the role `needed` on any `object`
    /// of one type. `highest` returns the user's highest role on that type.
    fn require_role(
        &self,
        required_role: UserRole,
        object: &str,
        highest_role: fn(&Roles, &State) -> Option<UserRole>,
    ) -> Result<(), Problem> {
        let fold = self.host.member.current_fold();
        let state = &fold.state;
        let is_sufficient =
            |roles: &Roles| can_create_vms(roles, state) || highest_role(roles, state) >= Some(required_role);
        match self.caller.scoped_roles(state) {
            Some(roles) if !is_sufficient(&roles) => Err(missing_role(&roles, required_role, object)),
            _ => Ok(()),
        }
    }

    fn actor(&self) -> Actor {
        let member = &self.host.member;
        self.caller.audit_actor(&member.current_fold().state, member.local_host_id(), self.address)
    }
}

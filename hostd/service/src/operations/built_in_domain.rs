//! The local domain in a host's data directory. It is created on demand: for the host's first disk, or for the first
//! guest that migrates to it with local disks.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::DomainAdd;
use hostd_api::write::WriteResponse;
use statemachine::command::{Actor, Command, PreflightFailure, Request, StorageCommand};
use statemachine::storage::{DomainId, DomainPlace};
use statemachine::{Fold, HostId, State, VmId, scheduler};

use super::{Writer, domains};
use crate::auth::Caller;
use crate::host::Host;
use crate::peer::kind;

const FIRST_GENERATION: u64 = 1;
const HOST_NAME_CHARS_MAX: usize = 58;

const MESSAGE_BYTES_MAX: usize = 2048;

const CREATE_TIMEOUT: Duration = Duration::from_secs(15);

/// `local_host` supplies the data directory, which only a dry run takes from another host than `host`.
fn definition(local_host: &Host, host: HostId) -> DomainAdd {
    let fold = local_host.member.current_fold();
    let name: String = fold
        .state
        .hosts
        .get(&host)
        .map(|host| host.name.chars().take(HOST_NAME_CHARS_MAX).collect())
        .unwrap_or_default();
    let path = local_host.storage.config.data_dir.join("storage").display().to_string();
    DomainAdd { name: format!("local-{name}"), place: DomainPlace::Local { host, path }, password: None }
}

fn has_local_domain(state: &State, host: HostId) -> bool {
    state.domains.values().any(|domain| domain.location.local_host() == Some(host))
}

impl Writer {
    /// Writes a command that creates disks, on the domain of this name or on any. A host that can use no domain gets
    /// its built-in one first.
    pub async fn write_on_domain<C: Into<Command>>(
        &self,
        name: Option<&str>,
        command: impl FnOnce(Option<DomainId>) -> C,
    ) -> Result<WriteResponse, Problem> {
        let (command, host): (Command, _) =
            (command(self.resolve_optional_domain(name).await?).into(), self.host.member.local_host_id());
        let has_shared_domain = {
            let state = &self.host.member.current_fold().state;
            // A cluster admin's disks go to the data center of their cluster, whichever host gets the request.
            let is_any_usable = self.require_site_admin().is_err();
            let mut shared_domains = state.domains.values().filter(|domain| domain.location.local_host().is_none());
            shared_domains.any(|domain| is_any_usable || !state.is_outside_data_center(host, domain.data_center))
        };
        if name.is_none() && !has_shared_domain {
            let lacks_domain = !has_local_domain(&self.host.member.current_fold().state, host);
            let is_site_admin = self.require_site_admin().is_ok();
            let creator = if is_site_admin { self.actor() } else { Actor::Root(host) };
            if lacks_domain && self.dry_run {
                return self.dry_run_with_built_in_domain(host, creator, command).await;
            }
            if lacks_domain && !is_site_admin {
                // A cluster admin may create disks but no domain. The dry run checks the permission for the command.
                self.dry_run_with_built_in_domain(host, creator, command.clone()).await?;
                let root = Writer { caller: Caller::Root, address: None, idempotency_key: None, ..self.clone() };
                root.create_built_in_domain().await?;
            }
            self.create_built_in_domain().await?;
        }
        self.write(command).await
    }

    /// Does nothing if this host already has a local domain.
    async fn create_built_in_domain(&self) -> Result<(), Problem> {
        let (_creation_guard, host) =
            (self.host.storage.local_domain_lock.lock().await, self.host.member.local_host_id());
        if has_local_domain(&self.host.member.current_fold().state, host) {
            return Ok(());
        }
        let path = self.host.storage.config.data_dir.join("storage");
        storage::PathContext::io_context(tokio::fs::create_dir_all(&path).await, "create", &path)
            .map_err(domains::storage_problem)?;
        domains::add(self.clone(), definition(&self.host, host)).await.map(drop)
    }

    /// `creator` adds the domain of `host`, and the caller then sends `command`.
    async fn dry_run_with_built_in_domain(
        &self,
        host: HostId,
        creator: Actor,
        command: Command,
    ) -> Result<WriteResponse, Problem> {
        let request = |actor, origin, command| Request { actor, origin, idempotency: None, command };
        let domain = DomainId::default();
        let requests = vec![
            request(
                creator.clone(),
                host,
                domains::add_command(domain, &definition(&self.host, host), None, FIRST_GENERATION).into(),
            ),
            request(creator, host, StorageCommand::DomainImportRecords { domain, items: Vec::new() }.into()),
            request(self.actor(), self.host.member.local_host_id(), command),
        ];
        let response = self.host.member.dry_run(requests).await?;
        Ok(self.add_event_descriptions(response).await)
    }
}

/// If `rejection` of a migration is only due to the lack of a local domain: the host that would take the VM with one.
pub(super) fn target_without_domain(
    fold: &Fold,
    vm: VmId,
    pinned: Option<HostId>,
    rejection: &Problem,
) -> Option<HostId> {
    let (state, vm_record) = (&fold.state, fold.state.vms.get(&vm).filter(|_| rejection.code() == "no-host-fits")?);
    let (diskless_placement, mut preflight_failures) = state.placement_with_mirror(vm, vm_record)?;
    // A host whose local domain is inactive gets no second one.
    preflight_failures.retain(|PreflightFailure { host, .. }| has_local_domain(state, *host));
    let (_, ranked) = scheduler::rank_hosts(state, &diskless_placement, pinned, &preflight_failures, fold.head.seq);
    ranked.into_iter().map(|ranked| ranked.host).find(|host| !has_local_domain(state, *host))
}

/// Migrates a VM, and gives the target its built-in domain if no host could take the VM's local disks otherwise.
pub(super) async fn migrate(writer: &Writer, vm: VmId, pinned: Option<HostId>) -> Result<WriteResponse, Problem> {
    let command = || Command::VmMigrate { vm, host: pinned };
    // The first try also checks the caller's permission.
    let rejection = match writer.write(command()).await {
        Err(rejection) => rejection,
        result => return result,
    };
    let member = &writer.host.member;
    let fold = member.current_fold();
    let Some(target) = target_without_domain(&fold, vm, pinned, &rejection) else { return Err(rejection) };
    if writer.dry_run {
        return writer.dry_run_with_built_in_domain(target, Actor::Root(target), command()).await;
    }
    if let Err(error) = member.node().peer_call(target, kind::BUILT_IN_DOMAIN, Bytes::new(), CREATE_TIMEOUT).await {
        let host = fold.state.hosts.get(&target).map(|host| host.name.as_str()).unwrap_or_default();
        let message = format!(
            "cannot create a local storage domain for the VM's disks on host {host}: {error}; on that host, run \
             `quorate storage create NAME --path DIRECTORY`"
        );
        return Err(Problem::new(Code::StorageFailed, crate::text::one_line(&message, MESSAGE_BYTES_MAX)));
    }
    // The preflight checks of the second try run on this host's state.
    member.read_linearizable().await?;
    writer.write(command()).await
}

/// Lets other hosts request this host's built-in domain.
pub fn register_peer_handler(host: &Arc<Host>) {
    host.add_peer_route(kind::BUILT_IN_DOMAIN, Arc::new(BuiltInDomainHandler(Arc::downgrade(host))));
}

struct BuiltInDomainHandler(Weak<Host>);

impl PeerHandler for BuiltInDomainHandler {
    fn call(&self, _: HostId, _: PeerKind, _: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let host: Option<Arc<Host>> = self.0.upgrade();
        async move {
            let host = host.ok_or_else(|| RequestRejection::new("this hostd is stopping"))?;
            Writer::new(host, Caller::Root, None)
                .create_built_in_domain()
                .await
                .map(|()| Bytes::new())
                .map_err(|problem| RequestRejection::new(problem.detail))
        }
        .boxed()
    }
}

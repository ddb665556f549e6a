//! The API's resources as methods. Hosts and VMs are named by name or id.

use std::time::Duration;

use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use hostd_api::cluster::ClusterView;
use hostd_api::diff::{DiffQuery, DiffView};
use hostd_api::digest::{DigestQuery, StateDigest};
use hostd_api::guest::{
    AgentView, DEFAULT_EXEC_WAIT_S, EmptyResponse, Exec, ExecResponse, Freeze, Frozen, MAX_EXEC_WAIT_S,
};
use hostd_api::host::{DrainView, FenceDeviceBody, FenceDeviceTestResult, HostFence, HostView, PowerRequest, SpmView};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::rows::Message;
use hostd_api::sample::{SamplePage, SamplesQuery};
use hostd_api::session::{SessionView, SignInLink};
use hostd_api::simulation::{RehearsalView, Scenario};
use hostd_api::site::{InitRequest, JoinRequest, LeaveRequest, Membership, SitePatch, SiteUpgrade};
use hostd_api::status::Status;
use hostd_api::support::{LogLevel, SupportView};
use hostd_api::token::{TokenCreate, TokenCreated, TokenView};
use hostd_api::users::{DirectoryBody, DirectoryView, RoleBinding, RolesQuery, UserPatch, UserTokenCreate, UserView};
use hostd_api::vm::{
    EmptyBody, PlacementExplanationView, ShutdownQuery, VmCreate, VmMemory, VmMigrate, VmPatch, VmStart, VmStop, VmView,
};
use hostd_api::webhook::{WebhookBody, WebhookResend, WebhookView};
use hostd_api::write::WriteResponse;
use serde::Serialize;
use statemachine::state::StopMode;
use statemachine::{Seq, TokenId};

use super::{Client, ClientError};

/// Timeout in addition to a command's run time. Freezing a guest takes up to a minute, and the result must be relayed
/// between hosts.
const GUEST_AGENT_TIMEOUT: Duration = Duration::from_secs(90);

/// A simulation may evaluate every host for every guest.
const SIMULATION_TIMEOUT: Duration = Duration::from_secs(300);

/// hostd takes up to 40 s, plus its last request to the site, and its error is more useful than a timeout.
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);

/// A read that sees the write with this `seq`.
fn at_least(seq: Option<Seq>) -> ReadQuery {
    ReadQuery { min_seq: seq, ..ReadQuery::default() }
}

impl Client {
    pub async fn status(&self) -> Result<Status, ClientError> {
        self.get(&["v1", "status"], &()).await
    }

    pub async fn init(&self, request: &InitRequest) -> Result<Membership, ClientError> {
        self.post(&["v1", "init"], request).await
    }

    pub async fn join(&self, request: &JoinRequest) -> Result<Membership, ClientError> {
        self.write_with_timeout(reqwest::Method::POST, &["v1", "join"], request, JOIN_TIMEOUT).await
    }

    pub async fn join_as_witness(&self, request: &JoinRequest) -> Result<Membership, ClientError> {
        self.write_with_timeout(reqwest::Method::POST, &["v1", "join-witness"], request, JOIN_TIMEOUT).await
    }

    pub async fn leave(&self) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "leave"], &LeaveRequest {}).await
    }

    pub async fn token_create(&self, request: &TokenCreate) -> Result<TokenCreated, ClientError> {
        self.post(&["v1", "tokens"], request).await
    }

    /// The identity of this client.
    pub async fn session(&self) -> Result<SessionView, ClientError> {
        self.get(&["v1", "session"], &()).await
    }

    /// A link that signs a browser in as root of this host.
    pub async fn sign_in_link(&self) -> Result<SignInLink, ClientError> {
        self.post(&["v1", "session", "link"], &EmptyBody {}).await
    }

    pub async fn tokens(&self) -> Result<List<TokenView>, ClientError> {
        self.get(&["v1", "tokens"], &()).await
    }

    pub async fn token_revoke(&self, token: TokenId) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "tokens", &token.to_string()]).await
    }

    pub async fn users(&self) -> Result<List<UserView>, ClientError> {
        self.get(&["v1", "users"], &ReadQuery::default()).await
    }

    pub async fn user_set(&self, user: &str, patch: &UserPatch) -> Result<WriteResponse, ClientError> {
        self.patch(&["v1", "users", user], patch).await
    }

    pub async fn user_remove(&self, user: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "users", user]).await
    }

    pub async fn user_token_create(&self, user: &str, request: &UserTokenCreate) -> Result<TokenCreated, ClientError> {
        self.post(&["v1", "users", user, "tokens"], request).await
    }

    pub async fn roles(&self, query: &RolesQuery) -> Result<List<RoleBinding>, ClientError> {
        self.get(&["v1", "roles"], query).await
    }

    pub async fn role_set(&self, binding: &RoleBinding) -> Result<WriteResponse, ClientError> {
        self.put(&["v1", "roles"], binding).await
    }

    pub async fn directories(&self) -> Result<List<DirectoryView>, ClientError> {
        self.get(&["v1", "directories"], &ReadQuery::default()).await
    }

    pub async fn directory_set(&self, name: &str, body: &DirectoryBody) -> Result<WriteResponse, ClientError> {
        self.put(&["v1", "directories", name], body).await
    }

    pub async fn directory_remove(&self, name: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "directories", name]).await
    }

    pub async fn hosts(&self) -> Result<List<HostView>, ClientError> {
        self.get(&["v1", "hosts"], &()).await
    }

    pub async fn host(&self, host: &str, min_seq: Option<Seq>) -> Result<Item<HostView>, ClientError> {
        self.get(&["v1", "hosts", host], &at_least(min_seq)).await
    }

    pub async fn webhooks(&self) -> Result<List<WebhookView>, ClientError> {
        self.get(&["v1", "webhooks"], &()).await
    }

    pub async fn webhook_set(&self, name: &str, body: &WebhookBody) -> Result<WriteResponse, ClientError> {
        self.put(&["v1", "webhooks", name], body).await
    }

    pub async fn webhook_remove(&self, name: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "webhooks", name]).await
    }

    pub async fn webhook_resend(&self, name: &str, body: &WebhookResend) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "webhooks", name, "resend"], body).await
    }

    pub async fn samples(&self, host: &str, query: &SamplesQuery) -> Result<SamplePage, ClientError> {
        self.get_once(&["v1", "hosts", host, "samples"], query).await
    }

    pub async fn host_support(&self, host: &str) -> Result<SupportView, ClientError> {
        self.get(&["v1", "hosts", host, "support"], &()).await
    }

    pub async fn host_log_level(&self, host: &str, level: &LogLevel) -> Result<EmptyResponse, ClientError> {
        self.post(&["v1", "hosts", host, "log-level"], level).await
    }

    pub async fn site_change(&self, patch: &SitePatch) -> Result<WriteResponse, ClientError> {
        self.patch(&["v1", "site"], patch).await
    }

    pub async fn site_upgrade(&self, request: &SiteUpgrade) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "site", "upgrade"], request).await
    }

    pub async fn site_upgrade_stop(&self) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "site", "upgrade"]).await
    }

    pub async fn affinity_groups(&self) -> Result<List<AffinityGroupView>, ClientError> {
        self.get(&["v1", "affinity-groups"], &()).await
    }

    pub async fn affinity_group_create(&self, body: &AffinityGroupCreate) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "affinity-groups"], body).await
    }

    pub async fn affinity_group_change(
        &self,
        group: &str,
        patch: &AffinityGroupPatch,
    ) -> Result<WriteResponse, ClientError> {
        self.patch(&["v1", "affinity-groups", group], patch).await
    }

    pub async fn affinity_group_remove(&self, group: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "affinity-groups", group]).await
    }

    pub async fn host_maintenance(&self, host: &str) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "maintenance"], &EmptyBody {}).await
    }

    pub async fn host_activate(&self, host: &str) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "activate"], &EmptyBody {}).await
    }

    pub async fn host_call_back(&self, host: &str) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "call-back"], &EmptyBody {}).await
    }

    pub async fn host_fence(&self, host: &str, request: &HostFence) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "fence"], request).await
    }

    pub async fn host_power(&self, host: &str, request: &PowerRequest) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "power"], request).await
    }

    pub async fn fence_device_set(&self, host: &str, device: &FenceDeviceBody) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "hosts", host, "fence-devices"], device).await
    }

    pub async fn fence_device_remove(&self, host: &str, device: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "hosts", host, "fence-devices", device]).await
    }

    pub async fn fence_devices_test(&self, host: &str) -> Result<Vec<FenceDeviceTestResult>, ClientError> {
        self.post_query(&["v1", "hosts", host, "fence-devices", "test"], &EmptyBody {}, GUEST_AGENT_TIMEOUT).await
    }

    /// The changes between two points in time.
    pub async fn diff(&self, query: &DiffQuery) -> Result<DiffView, ClientError> {
        self.get(&["v1", "diff"], query).await
    }

    /// Simulates the effect of a scenario on guests.
    pub async fn rehearse(&self, suppose: &Scenario) -> Result<RehearsalView, ClientError> {
        self.post_query(&["v1", "rehearsals"], suppose, SIMULATION_TIMEOUT).await
    }

    /// Drains this host and returns the remaining guests.
    pub async fn drain(&self) -> Result<DrainView, ClientError> {
        self.post(&["v1", "drain"], &EmptyBody {}).await
    }

    pub async fn host_remove(&self, host: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "hosts", host]).await
    }

    pub async fn vm_create(&self, request: &VmCreate) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "vms"], request).await
    }

    pub async fn vms(&self) -> Result<List<VmView>, ClientError> {
        self.get(&["v1", "vms"], &()).await
    }

    pub async fn vm(&self, vm: &str, min_seq: Option<Seq>) -> Result<Item<VmView>, ClientError> {
        self.get(&["v1", "vms", vm], &at_least(min_seq)).await
    }

    pub async fn vm_change(&self, vm: &str, patch: &VmPatch) -> Result<WriteResponse, ClientError> {
        self.patch(&["v1", "vms", vm], patch).await
    }

    pub async fn vm_delete(&self, vm: &str) -> Result<WriteResponse, ClientError> {
        self.delete(&["v1", "vms", vm]).await
    }

    /// `POST /v1/vms/{vm}/{action}`. A new action needs no method of its own.
    pub async fn vm_action(
        &self,
        vm: &str,
        action: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<WriteResponse, ClientError> {
        self.post(&["v1", "vms", vm, action], body).await
    }

    pub async fn vm_start(&self, vm: &str, request: &VmStart) -> Result<WriteResponse, ClientError> {
        self.vm_action(vm, "start", request).await
    }

    pub async fn vm_stop(&self, vm: &str, mode: StopMode, query: ShutdownQuery) -> Result<WriteResponse, ClientError> {
        self.post_with_query(&["v1", "vms", vm, "stop"], &query, &VmStop { mode }).await
    }

    pub async fn vm_memory(&self, vm: &str, mib: u64) -> Result<WriteResponse, ClientError> {
        self.vm_action(vm, "memory", &VmMemory { mib }).await
    }

    pub async fn clusters(&self) -> Result<List<ClusterView>, ClientError> {
        self.get(&["v1", "clusters"], &()).await
    }

    pub async fn vm_migrate(&self, vm: &str, request: &VmMigrate) -> Result<WriteResponse, ClientError> {
        self.vm_action(vm, "migrate", request).await
    }

    pub async fn vm_suspend(&self, vm: &str) -> Result<WriteResponse, ClientError> {
        self.vm_action(vm, "suspend", &EmptyBody {}).await
    }

    pub async fn guest_agent(&self, vm: &str) -> Result<AgentView, ClientError> {
        self.get(&["v1", "vms", vm, "agent"], &()).await
    }

    pub async fn guest_exec(&self, vm: &str, request: &Exec) -> Result<ExecResponse, ClientError> {
        let wait_s = request.wait_s.unwrap_or(DEFAULT_EXEC_WAIT_S).min(MAX_EXEC_WAIT_S);
        let timeout = Duration::from_secs(wait_s.into()) + GUEST_AGENT_TIMEOUT;
        self.post_once(&["v1", "vms", vm, "agent", "exec"], request, timeout).await
    }

    pub async fn guest_freeze(&self, vm: &str, request: &Freeze) -> Result<Frozen, ClientError> {
        self.post_once(&["v1", "vms", vm, "agent", "freeze"], request, GUEST_AGENT_TIMEOUT).await
    }

    /// `thaw`, `set-time` or `reboot`.
    pub async fn guest_order(&self, vm: &str, verb: &str) -> Result<EmptyResponse, ClientError> {
        self.post_once(&["v1", "vms", vm, "agent", verb], &EmptyBody {}, GUEST_AGENT_TIMEOUT).await
    }

    /// Warnings that the VM's firmware will find nothing to boot, as of this seq or later.
    pub async fn boot_doubts(&self, vm: &str, seq: Seq) -> Result<List<Message>, ClientError> {
        self.get_once(&["v1", "vms", vm, "boot"], &at_least(Some(seq))).await
    }

    pub async fn why(&self, vm: &str) -> Result<Item<PlacementExplanationView>, ClientError> {
        self.get(&["v1", "vms", vm, "why"], &()).await
    }

    pub async fn spm(&self) -> Result<List<SpmView>, ClientError> {
        self.get(&["v1", "spm"], &()).await
    }

    pub async fn state_digest(&self) -> Result<StateDigest, ClientError> {
        self.get(&["v1", "state", "digest"], &DigestQuery::default()).await
    }
}

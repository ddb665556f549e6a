//! Commands: user requests, leader tasks and host reports. One accepted command becomes one batch of events.
//!
//! Commands are encoded by position, so a new variant goes last. Its row in `decide/commands.rs`, or in the table of
//! its nested enum, gives its feature level, its permissions and its rule.

mod audit;
mod auth;
mod backup;
mod composite;
mod host_device;
mod host_network;
mod inbound;
mod inventory;
mod lun;
mod network;
mod power_saving;
mod project;
mod request;
mod saved_disk;
mod standby;
mod storage;
mod traffic;
mod users;
mod vm_change;
mod vm_import;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::decide::HOSTS_MAX;
use crate::event::ReleaseEvidence;
use crate::ids::{
    AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, MigrationId, Seq, SiteId, TokenId, VmId,
};
use crate::state::{
    Account, Affinity, Capacity, DeviceReport, Directory, DiskFault, Eviction, ExitReason, FenceDevice, Fingerprint,
    GuestFacts, GuestStatus, HostMachine, HostProcessor, MigrationPolicy, MigrationProgress, PolicyName, PowerAction,
    PowerOutcome, Principal, Probe, RunStrategy, Scope, Sealed, StopMode, TokenPurpose, UserRole, VmSpec, Webhook,
};

pub use audit::{AuditRecord, EventSeverity, ExternalEvent, GuestOperation};
pub use auth::{AccountAction, AuthCommand, CodeCheck};
pub use backup::{
    BackupCommand, BackupReport, DrillReport, ObjectRestoreParams, RepositoryChange, RestoreParams, RestoreTarget,
    SavedObject, SavedVm,
};
pub use composite::{AtomicPart, VmCopy};
pub use host_device::{DeviceMappingChange, HostDeviceCommand};
pub use host_network::HostNetworkCommand;
pub use inbound::{ApiReport, InboundCommand, NicSelector};
pub use inventory::{InventoryCommand, NewObject, QuotaChange, VmMetadataChange};
pub use lun::{LunChange, LunCommand};
pub use network::{
    NetworkSettings, NicDestination, OverlayOptionsChange, PhysicalSettings, ProfileOptionsChange, ProfileSettings,
};
pub use power_saving::PowerSavingCommand;
pub use project::{CreatingCommand, ProjectChange, ProjectCommand};
pub use request::{Actor, IdempotencyKey, Request};
pub use saved_disk::SavedDisk;
pub use standby::{SavedReplica, SiteBackupCommand, StandbyCommand};
pub use storage::{
    CloneSource, DiskOrigin, DomainChange, HostWriters, ImageSourceChange, NewDisk, ReservationReport, StorageCommand,
    StorageReport,
};
pub use traffic::{NicPolicyChange, TrafficCommand};
pub use users::{AuthProof, DirectoryStatus, UserChange};
pub use vm_change::{MachineChange, PlatformChange, VmChange, VmSpecChange};
pub use vm_import::VmImportCommand;

/// Identifies a host's report by boot id and a counter that increases within that boot; `decide` drops older reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportId {
    pub host: HostId,
    pub boot: BootId,
    pub counter: u64,
}

/// The facts that a host reports when it joins and at each boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostFacts {
    pub boot: BootId,
    pub capacity: Capacity,
    /// Highest feature level that this build can apply.
    pub feature_level: u32,
    pub version: String,
    /// Whether CLOCK_BOOTTIME advances while the host is not running, as on bare metal with the tsc clocksource.
    pub clock_runs_while_stopped: bool,
    /// The timeout of the host's watchdog, if one is armed.
    pub watchdog_timeout_ms: Option<u32>,
}

/// A machine that requests to join the site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostCandidate {
    pub name: String,
    /// The `address:port` at which other hosts reach its port 7443.
    pub address: String,
    /// blake3 of the host's public key (DER SubjectPublicKeyInfo).
    pub public_key: Fingerprint,
    pub facts: HostFacts,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    // -- site, hosts
    /// First command of every log: the site, `Default` data center and cluster, and the first host.
    SiteInit {
        site: SiteId,
        name: String,
        ca: Fingerprint,
        first_host: HostCandidate,
    },
    TokenCreate {
        purpose: TokenPurpose,
        secret_hash: [u8; 32],
        ttl_ms: u64,
        note: String,
    },
    TokenRevoke {
        token: TokenId,
    },
    /// Consumes a join token. A retry with the same key pair returns the same host.
    HostJoin {
        secret_hash: [u8; 32],
        candidate: HostCandidate,
    },
    CertificateIssue {
        host: HostId,
        serial: String,
        fingerprint: Fingerprint,
        not_after_ms: u64,
    },
    HostMaintenance {
        host: HostId,
    },
    HostActivate {
        host: HostId,
    },
    /// Removes a host, whose certificate is rejected from then on. The host must be in maintenance and have no guests.
    HostRemove {
        host: HostId,
    },
    HostChange {
        host: HostId,
        change: HostChange,
    },
    /// Sets the number of voters: 3 or 5.
    VoterCount {
        voters: u8,
    },
    /// The first command of a host that continues alone after the loss of the majority (`quorate site recover`). An
    /// operator has confirmed that every other host is powered off or wiped. Those hosts are removed, and their guests
    /// count as stopped.
    SiteRecover {
        generation: u32,
        ca: Fingerprint,
    },
    /// A host's first report after a boot, or a change of its facts. A new boot id releases its permits.
    ReportHost {
        report: ReportId,
        facts: HostFacts,
    },

    // -- host liveness, submitted by the leader based on its monotonic clock
    HostSuspect {
        host: HostId,
    },
    HostLost {
        host: HostId,
    },
    HostRecover {
        host: HostId,
    },

    // -- virtual machines
    VmDefine {
        name: String,
        cluster: Option<ClusterId>,
        spec: VmSpec,
        run_strategy: RunStrategy,
    },
    VmChange {
        vm: VmId,
        change: VmChange,
    },
    VmDelete {
        vm: VmId,
    },
    VmStart {
        vm: VmId,
        host: Option<HostId>,
    },
    VmStop {
        vm: VmId,
        mode: StopMode,
    },
    VmReset {
        vm: VmId,
    },
    /// Leader task: place a VM that should be running.
    VmPlace {
        vm: VmId,
    },
    ReportVmStatus {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        status: GuestStatus,
    },
    ReportVmExited {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        reason: ExitReason,
        detail: String,
    },

    // -- the site: leader tasks
    /// Activates a feature level that every reachable host supports.
    FeatureLevelActivate {
        level: u32,
    },
    // -- the stream
    /// Allows hosts to discard the batches up to `upto`.
    EventsTrim {
        upto: Seq,
    },

    // -- SPM
    SpmGrant {
        data_center: DataCenterId,
        host: HostId,
    },
    SpmRelease {
        data_center: DataCenterId,
    },

    // -- since level 3: a variant's number never changes either
    /// The facts that the guest agent reports.
    ReportVmGuest {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        facts: Arc<GuestFacts>,
    },
    /// The disk error on which a guest is paused, or `None` once it is cleared.
    ReportVmDiskFault {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        fault: Option<DiskFault>,
    },
    /// Pauses a guest, or resumes it after a pause or a disk error.
    VmPause {
        vm: VmId,
        paused: bool,
    },
    /// Live-migrates a running guest. Without `host`, the scheduler chooses the target.
    VmMigrate {
        vm: VmId,
        host: Option<HostId>,
    },
    VmCancelMigration {
        vm: VmId,
    },
    /// Sent periodically by the source.
    ReportMigrationProgress {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
        progress: MigrationProgress,
    },
    /// Sent by the target once it has loaded all state. The source is then paused and its disks are quiesced.
    ReportMigrationLoaded {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
    },
    /// Sent by the source or the target when the migration fails.
    ReportMigrationFailed {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
        detail: String,
    },
    /// Sets the memory target of a running guest.
    VmMemory {
        vm: VmId,
        mib: u64,
    },
    /// The result of a hot-plug or hot-unplug.
    ReportVmDevice {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        device: String,
        #[serde(rename = "word")]
        device_report: DeviceReport,
    },
    /// The CPU models that a host can provide to guests.
    #[serde(rename = "ReportProcessor")]
    ReportCpu {
        report: ReportId,
        processor: HostProcessor,
    },
    /// Sets the migration policy of a cluster.
    ClusterMigrationPolicy {
        cluster: ClusterId,
        policy: MigrationPolicy,
    },
    /// Suspends a running guest to a file on its host.
    VmSuspend {
        vm: VmId,
    },
    /// Sent by the host once the file is complete and the guest is paused. `bytes` is the file size.
    ReportVmSuspended {
        report: ReportId,
        vm: VmId,
        suspension: MigrationId,
        bytes: u64,
    },
    /// Sent by the host when the suspend fails.
    ReportSuspensionFailed {
        report: ReportId,
        vm: VmId,
        suspension: MigrationId,
        detail: String,
    },

    // -- since level 4
    HostRename {
        host: HostId,
        name: String,
    },
    /// Changes the address at which other hosts reach a host.
    #[serde(rename = "HostMove")]
    HostSetAddress {
        host: HostId,
        address: String,
    },
    /// The host's operating system is shutting down.
    HostShutDown {
        host: HostId,
        boot: BootId,
    },
    /// A placement command with the preflight check failures of the hosts that were queried.
    #[serde(rename = "Considered")]
    PlaceWithPreflight {
        #[serde(rename = "placing")]
        placement: PlacementCommand,
        #[serde(rename = "objections")]
        preflight_failures: Vec<PreflightFailure>,
    },

    // -- since level 5
    /// The leader has evidence that the guests of a host, unreachable since `lost_at`, have stopped.
    HostFence {
        host: HostId,
        lost_at: Seq,
        evidence: ReleaseEvidence,
    },
    /// An operator confirms that an unreachable host is powered off.
    HostConfirmOff {
        host: HostId,
    },
    FencingSwitch {
        armed: bool,
    },
    /// Adds a fence device, or replaces the one with the same name.
    FenceDeviceSet {
        host: HostId,
        device: Box<FenceDevice>,
    },
    FenceDeviceRemove {
        host: HostId,
        name: String,
    },
    /// Powers a host off or on through its fence devices. `by` is the proxy host; without it, `decide` chooses one.
    HostPower {
        host: HostId,
        action: PowerAction,
        #[serde(rename = "by")]
        proxy_host: Option<HostId>,
    },
    /// The result of the power order at seq `order`, reported by the proxy host.
    ReportPower {
        #[serde(rename = "by")]
        proxy_host: HostId,
        host: HostId,
        #[serde(rename = "order")]
        request_seq: Seq,
        outcome: PowerOutcome,
    },
    AffinityGroupCreate {
        name: String,
        cluster: Option<ClusterId>,
        change: AffinityGroupChange,
    },
    AffinityGroupChange {
        group: AffinityGroupId,
        change: AffinityGroupChange,
    },
    AffinityGroupRemove {
        group: AffinityGroupId,
    },
    ClusterSchedule {
        cluster: ClusterId,
        change: ClusterSchedulingChange,
    },
    /// The host's CPUs have been overloaded for minutes, or no longer are.
    ReportLoad {
        report: ReportId,
        busy: bool,
    },
    /// Activates a host and fails back the guests that were evacuated from it.
    #[serde(rename = "HostCallBack")]
    HostFailBack {
        host: HostId,
    },
    /// Sent by the host when a guest that passed its liveness probes starts to fail them.
    #[serde(rename = "VmUnwell")]
    VmProbeFailed {
        vm: VmId,
        epoch: Epoch,
        detail: String,
    },
    /// Replaces the labels of a host.
    HostLabels {
        host: HostId,
        labels: BTreeSet<String>,
    },
    /// Defines or changes a VM together with its scheduling settings.
    VmSchedule {
        subject: VmSubject,
        scheduling: VmSchedulingChange,
    },

    // -- since level 6
    /// Upgrades these hosts one at a time, optionally rebooting each. An empty set means all hosts.
    SiteUpgrade {
        hosts: BTreeSet<HostId>,
        reboot: bool,
    },
    /// Cancels the upgrade for hosts that have not started it.
    SiteUpgradeStop,
    /// Leader task: start the upgrade of the next host.
    HostUpgrade {
        host: HostId,
    },
    /// The host's result for the upgrade order at seq `order`.
    ReportUpgrade {
        host: HostId,
        #[serde(rename = "order")]
        request_seq: Seq,
        failure: Option<String>,
    },

    // -- since level 7
    /// A host's hardware and operating system inventory.
    ReportMachine {
        report: ReportId,
        machine: Box<HostMachine>,
    },
    /// Creates or replaces a webhook.
    WebhookSet {
        name: String,
        webhook: Box<Webhook>,
    },
    WebhookRemove {
        name: String,
    },
    /// The endpoint has accepted all events up to `upto`. The leader last saw the cursor at `from`.
    WebhookAdvance {
        name: String,
        from: Seq,
        upto: Seq,
    },
    /// Delivers the events after `after` again.
    WebhookResend {
        name: String,
        after: Seq,
    },
    /// A host has become the leader.
    LeaderChange {
        host: HostId,
    },

    // -- since level 9
    /// Creates a browser session with the caller's permissions. `secret_hash` is the hash of the session secret.
    SignIn {
        secret_hash: [u8; 32],
    },
    /// Ends the caller's browser session.
    SignOut,

    // -- since level 10
    /// Creates or updates a user.
    UserSet {
        user: Account,
        change: UserChange,
    },
    UserRemove {
        user: Account,
    },
    /// Creates a browser session for the calling user.
    UserSignIn {
        secret_hash: [u8; 32],
        proof: AuthProof,
    },
    UserTokenCreate {
        user: Account,
        secret_hash: [u8; 32],
        ttl_ms: u64,
        note: String,
    },
    /// Changes the caller's password. Both values are salted hashes.
    PasswordChange {
        old: Sealed,
        new: Sealed,
    },
    /// Sets a principal's role on a scope. `None` revokes it.
    RoleSet {
        principal: Principal,
        scope: Scope,
        role: Option<UserRole>,
    },
    DirectorySet {
        name: String,
        directory: Box<Directory>,
    },
    DirectoryRemove {
        name: String,
    },

    // -- since level 11
    Storage(Box<StorageCommand>),

    // -- since level 12
    /// Records the power status that `device` reported while `host` was responding to the leader.
    FenceDeviceCheck {
        host: HostId,
        device: Box<FenceDevice>,
        power: PowerAction,
    },
    /// Records whether `device` returned an error while `host` was responding to the leader.
    FenceDeviceHealth {
        host: HostId,
        device: Box<FenceDevice>,
        is_failing: bool,
    },
    /// hostd stops in an orderly way and leaves its guests running, or has started again.
    ReportService {
        host: HostId,
        boot: BootId,
        is_stopped: bool,
    },
    /// The status of a user in their directory. `subject` is the user's at the time of the query.
    DirectoryUserSync {
        user: Account,
        subject: Option<String>,
        status: DirectoryStatus,
    },
    /// Requests and sign-ins that failed on `host`, and the number of those that it did not record.
    ReportAudit {
        host: HostId,
        records: Vec<AuditRecord>,
        dropped: u64,
    },
    /// As [`Command::UserSet`], but rejected if the user exists.
    UserAdd {
        user: Account,
        change: UserChange,
    },
    /// The host is about to suspend its watchdog for the `site fencing disarm` at `disarmed_at`, or has resumed it
    /// since.
    ReportWatchdog {
        host: HostId,
        disarmed_at: Seq,
        is_suspended: bool,
    },
    /// The running guest qualifies for this release class: for `lease`, its VMM has a deadline and the watchdog follows
    /// it.
    ReportVmReleaseClass {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        release: crate::state::ReleaseClass,
    },
    /// Replaces both filters of an LDAP directory.
    DirectoryFiltersSet {
        name: String,
        filters: crate::state::LdapFilters,
    },
    /// Starts a stopped VM with settings for this run only. `objections` are the failed preflight checks, as in
    /// [`Command::PlaceWithPreflight`].
    VmRunOnce {
        vm: VmId,
        host: Option<HostId>,
        settings: crate::state::RunOnce,
        #[serde(rename = "objections")]
        preflight_failures: Vec<PreflightFailure>,
    },
    NetworkCreate {
        name: String,
        settings: NetworkSettings,
    },
    NetworkChange {
        name: String,
        settings: NetworkSettings,
    },
    NetworkRemove {
        name: String,
    },
    /// The host's WireGuard key, and the problems of its overlay.
    ReportOverlay {
        host: HostId,
        boot: BootId,
        status: Box<crate::network::OverlayStatus>,
    },
    /// The host has loaded its NAT rules again, because other software had changed or deleted them.
    ReportFirewallRestored {
        host: HostId,
    },
    PhysicalNetworkCreate {
        name: String,
        settings: PhysicalSettings,
    },
    PhysicalNetworkChange {
        name: String,
        settings: PhysicalSettings,
    },
    /// Creates or changes a profile of a physical network. `None` deletes it.
    NicProfileSet {
        network: String,
        name: String,
        settings: Option<ProfileSettings>,
    },
    /// Moves NICs from a bridge to the untagged network on it, which is created with `mtu` if it does not exist. One
    /// command changes a limited number of VMs, and is repeated until it has no effect.
    BridgeAdopt {
        bridge: String,
        network: String,
        mtu: u16,
    },
    /// Without ranges, it deletes the pool.
    MacPoolSet {
        cluster: ClusterId,
        ranges: Vec<crate::network::MacRange>,
    },
    /// Sets the link of a NIC, both in the definition and in the running or suspended guest.
    VmLink {
        vm: VmId,
        nic: String,
        is_up: bool,
    },
    Traffic(Box<TrafficCommand>),
    HostNetwork(Box<HostNetworkCommand>),
    Inbound(Box<InboundCommand>),
    Inventory(Box<InventoryCommand>),
    Auth(Box<AuthCommand>),
    /// A host reports its NUMA nodes and CPU cores.
    ReportTopology {
        host: HostId,
        boot: BootId,
        topology: crate::state::HostTopology,
    },
    Backup(Box<BackupCommand>),
    /// As [`Command::VmRunOnce`], also with an initialization for this run only.
    VmRunOnceInitialize {
        vm: VmId,
        host: Option<HostId>,
        settings: crate::state::RunOnce,
        initialization: Box<crate::state::RunInitialization>,
        #[serde(rename = "objections")]
        preflight_failures: Vec<PreflightFailure>,
    },
    Project(Box<ProjectCommand>),
    /// See [`Command::in_project`].
    InProject {
        project: crate::ids::ProjectId,
        command: Box<CreatingCommand>,
    },
    /// Applies all parts in order, or none. Each kind of part may occur once.
    Atomic {
        parts: Vec<AtomicPart>,
    },
    /// Makes a copy that has the TPM keys of its source.
    KeepTpm {
        copy: VmCopy,
    },
    HostDevice(Box<HostDeviceCommand>),
    /// Replaces all capabilities of the host.
    ReportCapabilities {
        host: HostId,
        boot: BootId,
        capabilities: Vec<crate::state::HostCapability>,
    },
    VmImport(Box<VmImportCommand>),
    FailoverProfileSet {
        profile: crate::state::FailoverProfile,
    },
    /// No guest of this boot has a longer lease than the failover profile that was set at `setting` allows. With
    /// `watchdog_timeout_ms`, the watchdog enforces that profile too.
    #[serde(rename = "ReportFailoverTerms")]
    ReportFailoverTimers {
        host: HostId,
        boot: BootId,
        #[serde(rename = "setting")]
        setting_seq: Seq,
        watchdog_timeout_ms: Option<u32>,
    },
    Lun(Box<LunCommand>),
    PowerSaving(Box<PowerSavingCommand>),
    /// See [`Command::encrypted_if`].
    Encrypted {
        project: Option<crate::ids::ProjectId>,
        command: Box<CreatingCommand>,
    },
    /// Shuts a guest down like `VmStop`, or reboots it like `VmReboot`, with a timeout that replaces its host's.
    VmShutdown {
        vm: VmId,
        reboot: bool,
        timeout_s: u32,
    },
    /// The guest still runs `timeout_ms` after the power button was pressed for the desired state of `desired_at`.
    ReportVmShutdownTimeout {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        desired_at: Seq,
        timeout_ms: u64,
    },
    /// The files that the host has under disk paths of the VM. `epoch` is that of its permit, if it is about to open them.
    ReportVmPaths {
        host: HostId,
        vm: VmId,
        epoch: Option<Epoch>,
        files: std::collections::BTreeMap<String, crate::state::FileIdentity>,
    },
    /// Binds the disk paths of a stopped VM to the `files` that `host` has under them.
    VmRebind {
        vm: VmId,
        host: HostId,
        files: std::collections::BTreeMap<String, crate::state::FileIdentity>,
    },
    /// Records the users behind a token as the log names them, its creator first.
    TokenIssuersRecover {
        token: TokenId,
        issuers: Vec<crate::state::Account>,
        /// One of them was deleted or disabled after the token's creation, even if a user of that name is active now.
        was_issuer_removed: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VmSubject {
    Define { name: String, cluster: Option<ClusterId>, spec: Box<VmSpec>, run_strategy: RunStrategy },
    Change { vm: VmId, change: Box<VmChange> },
}

/// A change to a VM's scheduling settings. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmSchedulingChange {
    /// 1 to 100.
    pub priority: Option<u8>,
    /// Replaces all labels.
    pub labels: Option<BTreeSet<String>>,
    pub eviction: Option<Eviction>,
    /// Replaces all probes.
    pub probes: Option<Vec<Probe>>,
}

/// A change to a cluster's scheduling policy. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterSchedulingChange {
    pub policy: Option<PolicyName>,
    pub memory_overcommit_percent: Option<u32>,
    pub cpu_overcommit_percent: Option<u32>,
    pub balance: Option<bool>,
    pub ha_reservation: Option<bool>,
}

/// A change to an affinity group. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AffinityGroupChange {
    pub name: Option<String>,
    /// 1 to 100.
    pub priority: Option<u8>,
    pub among_vms: Option<Affinity>,
    pub with_hosts: Option<Affinity>,
    pub add_vms: Vec<VmId>,
    pub remove_vms: Vec<VmId>,
    pub add_hosts: Vec<HostId>,
    pub remove_hosts: Vec<HostId>,
}

/// The commands that choose a host for a VM: `VmStart`, `VmPlace` and `VmMigrate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Placing")]
pub enum PlacementCommand {
    Start { vm: VmId, host: Option<HostId> },
    Place { vm: VmId },
    Migrate { vm: VmId, host: Option<HostId> },
}

impl PlacementCommand {
    pub fn from_command(command: &Command) -> Option<PlacementCommand> {
        match *command {
            Command::VmStart { vm, host } => Some(PlacementCommand::Start { vm, host }),
            Command::VmPlace { vm } => Some(PlacementCommand::Place { vm }),
            Command::VmMigrate { vm, host } => Some(PlacementCommand::Migrate { vm, host }),
            _ => None,
        }
    }

    pub fn vm(self) -> VmId {
        match self {
            PlacementCommand::Start { vm, .. }
            | PlacementCommand::Place { vm }
            | PlacementCommand::Migrate { vm, .. } => vm,
        }
    }

    /// The host that the caller requested.
    pub fn requested_host(self) -> Option<HostId> {
        match self {
            PlacementCommand::Start { host, .. } | PlacementCommand::Migrate { host, .. } => host,
            PlacementCommand::Place { .. } => None,
        }
    }
}

/// A failed preflight check: why a host cannot run a VM, such as a missing file, a missing bridge or no response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Objection")]
pub struct PreflightFailure {
    pub host: HostId,
    #[serde(rename = "why")]
    pub reason: String,
}

impl PreflightFailure {
    /// The maximum length of `why`, in bytes.
    pub const MAX_REASON_LEN: usize = 256;
    /// One for each host.
    pub const MAX: usize = HOSTS_MAX;
}

/// A change to a host. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostChange {
    /// -1 never, 0 to 10.
    pub spm_priority: Option<i8>,
    /// Hosts in one failure domain may fail together. Empty: the host shares none.
    pub failure_domain: Option<String>,
}

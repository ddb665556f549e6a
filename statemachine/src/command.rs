//! Commands: what somebody wants, or what a host saw. One accepted command is one batch of events.

mod audit;
mod people;
mod request;
mod storage;
mod vm_change;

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
    Account, Affinity, Capacity, DeviceReport, Directory, DiskFault, Eviction, ExitReason, FenceDevice,
    FenceDeviceChecks, Fingerprint, GuestFacts, GuestStatus, Host, HostMachine, HostProcessor, MigrationPolicy,
    MigrationProgress, PolicyName, PowerAction, PowerOutcome, Principal, Probe, RunStrategy, Scope, Sealed, StopMode,
    TokenPurpose, User, UserRole, VmSpec, Webhook,
};

pub use audit::AuditRecord;
pub use people::{DirectoryStatus, Proof, UserChange};
pub use request::{Actor, IdempotencyKey, Request};
pub use storage::{DiskOrigin, DomainChange, NewDisk, Original, StorageCommand, StorageReport};
pub use vm_change::{LaterChange, MachineChange, VmChange, VmSpecChange};

/// A host's report carries its incarnation and a counter that only rises within it; `decide` drops older ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportId {
    pub host: HostId,
    pub boot: BootId,
    pub counter: u64,
}

/// What a host tells about itself when it joins and at each boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostFacts {
    pub boot: BootId,
    pub capacity: Capacity,
    /// Highest feature level that this build can apply.
    pub feature_level: u32,
    pub version: String,
    /// CLOCK_BOOTTIME runs while the host does not, as on metal with tsc.
    pub clock_runs_while_stopped: bool,
    /// A watchdog is armed, with this timeout.
    pub watchdog_timeout_ms: Option<u32>,
}

/// A host that asks to belong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostCandidate {
    pub name: String,
    /// `address:port`, where its 7443 is reached.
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
    /// Consumes a join token. Asked again with the same key pair it is answered with the same host.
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
    /// The host is out: its certificate is refused from here on. Needs maintenance, and no guest.
    HostRemove {
        host: HostId,
    },
    HostChange {
        host: HostId,
        change: HostChange,
    },
    /// How many hosts vote: 3 or 5.
    VoterCount {
        voters: u8,
    },
    /// First command of a host that goes on alone after the majority was lost (`quorate recover`). Every other host is off or
    /// wiped: a person gave their word. They leave the site, and what ran on them runs no more.
    SiteRecover {
        generation: u32,
        ca: Fingerprint,
    },
    /// First word of a host in an incarnation, or a change of its facts. Another boot id releases its permits.
    ReportHost {
        report: ReportId,
        facts: HostFacts,
    },

    // -- duties of the leader about hosts, by its monotonic clock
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
    /// Duty of the leader: give a VM that should run a host.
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

    // -- the site, duties of the leader
    /// Every host that is not away supports the level.
    FeatureLevelActivate {
        level: u32,
    },
    // -- the stream
    /// Batches up to here are no longer wanted.
    EventsTrim {
        upto: Seq,
    },

    // -- storage manager
    SpmGrant {
        data_center: DataCenterId,
        host: HostId,
    },
    SpmRelease {
        data_center: DataCenterId,
    },

    // -- since level 3: a variant's number never changes either
    /// What a guest's agent says of the guest.
    ReportVmGuest {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        facts: Arc<GuestFacts>,
    },
    /// The error of a disk that holds a guest, or that none does any more.
    ReportVmDiskFault {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        fault: Option<DiskFault>,
    },
    /// Stand still, or go on: after a pause, or where an error of a disk stopped it.
    VmPause {
        vm: VmId,
        paused: bool,
    },
    /// Move a running guest; without a host, the scheduler chooses.
    VmMigrate {
        vm: VmId,
        host: Option<HostId>,
    },
    VmCancelMigration {
        vm: VmId,
    },
    /// The source, now and then.
    ReportMigrationProgress {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
        progress: MigrationProgress,
    },
    /// The target: it holds all state, so the source stands still and its disks are quiet.
    ReportMigrationLoaded {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
    },
    /// Source or target: it cannot be done.
    ReportMigrationFailed {
        report: ReportId,
        vm: VmId,
        migration: MigrationId,
        detail: String,
    },
    /// What a guest that runs is to make do with.
    VmMemory {
        vm: VmId,
        mib: u64,
    },
    /// What became of a device that was to come to a guest, or to leave it.
    ReportVmDevice {
        report: ReportId,
        vm: VmId,
        epoch: Epoch,
        device: String,
        word: DeviceReport,
    },
    /// What a host's processor can be to guests.
    ReportProcessor {
        report: ReportId,
        processor: HostProcessor,
    },
    /// How the guests of a cluster may be moved.
    ClusterMigrationPolicy {
        cluster: ClusterId,
        policy: MigrationPolicy,
    },
    /// Put a running guest to sleep: it becomes a file of its host.
    VmSuspend {
        vm: VmId,
    },
    /// Its host: the file is whole, of so many bytes, and the guest stands still.
    ReportVmSuspended {
        report: ReportId,
        vm: VmId,
        suspension: MigrationId,
        bytes: u64,
    },
    /// Its host: it cannot be done.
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
    /// Where other hosts reach it from here on.
    HostMove {
        host: HostId,
        address: String,
    },
    /// The host's operating system is about to end.
    HostShutDown {
        host: HostId,
        boot: BootId,
    },
    /// With what the hosts that were asked have against it.
    Considered {
        placing: Placing,
        objections: Vec<Objection>,
    },

    // -- since level 5
    /// The leader has a proof that guests of a host which it lost at this seq run no more.
    HostFence {
        host: HostId,
        lost_at: Seq,
        evidence: ReleaseEvidence,
    },
    /// The word of a person that a host which does not answer is off.
    HostConfirmOff {
        host: HostId,
    },
    FencingSwitch {
        armed: bool,
    },
    /// A fence device more, or another of the same name.
    FenceDeviceSet {
        host: HostId,
        device: Box<FenceDevice>,
    },
    FenceDeviceRemove {
        host: HostId,
        name: String,
    },
    /// Have it switched by its fence devices; by another host, which the rules choose where it is left out.
    HostPower {
        host: HostId,
        action: PowerAction,
        by: Option<HostId>,
    },
    /// What became of the order of that seq; the host that carried it out says so.
    ReportPower {
        by: HostId,
        host: HostId,
        order: Seq,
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
    /// Its processors have been busy for minutes, or are so no more.
    ReportLoad {
        report: ReportId,
        busy: bool,
    },
    /// The host takes guests again, and those that were moved out of it come back.
    HostCallBack {
        host: HostId,
    },
    /// Its host: the guest has answered its probes, and does so no more.
    VmUnwell {
        vm: VmId,
        epoch: Epoch,
        detail: String,
    },
    /// All labels of a host.
    HostLabels {
        host: HostId,
        labels: BTreeSet<String>,
    },
    /// Define a VM or change one, with what it asks of the scheduler.
    VmSchedule {
        subject: VmSubject,
        scheduling: VmSchedulingChange,
    },

    // -- since level 6
    /// Upgrade these hosts one after the other, and reboot each if that is wanted; without any, all.
    SiteUpgrade {
        hosts: BTreeSet<HostId>,
        reboot: bool,
    },
    /// Hosts that have not begun are left as they are.
    SiteUpgradeStop,
    /// Duty of the leader: it is this one's turn.
    HostUpgrade {
        host: HostId,
    },
    /// The host, of the order of that seq: it is done, or why not.
    ReportUpgrade {
        host: HostId,
        order: Seq,
        failure: Option<String>,
    },

    // -- since level 7
    /// What a host is.
    ReportMachine {
        report: ReportId,
        machine: Box<HostMachine>,
    },
    /// Who is sent events by the site itself.
    WebhookSet {
        name: String,
        webhook: Box<Webhook>,
    },
    WebhookRemove {
        name: String,
    },
    /// It has taken all up to there; the leader knew it at `from`.
    WebhookAdvance {
        name: String,
        from: Seq,
        upto: Seq,
    },
    /// What came behind this is sent again.
    WebhookResend {
        name: String,
        after: Seq,
    },
    /// A host has begun to lead.
    LeaderChange {
        host: HostId,
    },

    // -- since level 9
    /// Let a browser in, with the rights of whoever asks; this is the hash of what it will show.
    SignIn {
        secret_hash: [u8; 32],
    },
    /// A browser about itself.
    SignOut,

    // -- since level 10
    /// A user more, or a change of one.
    UserSet {
        user: Account,
        change: UserChange,
    },
    UserRemove {
        user: Account,
    },
    /// Let the browser of whoever asks in.
    UserSignIn {
        secret_hash: [u8; 32],
        proof: Proof,
    },
    UserTokenCreate {
        user: Account,
        secret_hash: [u8; 32],
        ttl_ms: u64,
        note: String,
    },
    /// Of whoever asks, as salted hashes.
    PasswordChange {
        old: Sealed,
        new: Sealed,
    },
    /// Without a role, the one that they have there is taken away.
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
    /// The host is about to suspend its watchdog for the `fencing disarm` at `disarmed_at`, or has resumed it since.
    ReportWatchdog {
        host: HostId,
        disarmed_at: Seq,
        is_suspended: bool,
    },
    /// The running guest qualifies for this release class: for `lease`, its vmm has a deadline and the watchdog follows it.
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
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VmSubject {
    Define { name: String, cluster: Option<ClusterId>, spec: Box<VmSpec>, run_strategy: RunStrategy },
    Change { vm: VmId, change: Box<VmChange> },
}

/// What may change of what a VM asks of the scheduler; `None` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmSchedulingChange {
    /// 1 to 100.
    pub priority: Option<u8>,
    /// All of them.
    pub labels: Option<BTreeSet<String>>,
    pub eviction: Option<Eviction>,
    /// All of them.
    pub probes: Option<Vec<Probe>>,
}

/// What may change of how a cluster places its guests; `None` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterSchedulingChange {
    pub policy: Option<PolicyName>,
    pub memory_overcommit_percent: Option<u32>,
    pub cpu_overcommit_percent: Option<u32>,
    pub balance: Option<bool>,
    pub ha_reservation: Option<bool>,
}

/// What may change of an affinity group; `None` keeps.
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

impl Command {
    /// The feature level from which on every leader can read it.
    pub fn feature_level(&self) -> u32 {
        match self {
            Command::VmDefine { spec, .. } => spec.feature_level(),
            Command::VmChange { change, .. } => change.feature_level(),
            Command::VmSchedule { subject: VmSubject::Define { spec, .. }, .. } => spec.feature_level().max(5),
            Command::VmSchedule { subject: VmSubject::Change { change, .. }, .. } => change.feature_level().max(5),
            Command::HostRename { .. }
            | Command::HostMove { .. }
            | Command::HostShutDown { .. }
            | Command::Considered { .. } => 4,
            Command::HostFence { .. }
            | Command::HostConfirmOff { .. }
            | Command::FencingSwitch { .. }
            | Command::FenceDeviceSet { .. }
            | Command::FenceDeviceRemove { .. }
            | Command::HostPower { .. }
            | Command::ReportPower { .. }
            | Command::AffinityGroupCreate { .. }
            | Command::AffinityGroupChange { .. }
            | Command::AffinityGroupRemove { .. }
            | Command::ClusterSchedule { .. }
            | Command::ReportLoad { .. }
            | Command::HostLabels { .. }
            | Command::HostCallBack { .. }
            | Command::VmUnwell { .. } => 5,
            Command::SiteUpgrade { .. }
            | Command::SiteUpgradeStop
            | Command::HostUpgrade { .. }
            | Command::ReportUpgrade { .. } => 6,
            Command::ReportMachine { .. }
            | Command::WebhookSet { .. }
            | Command::WebhookRemove { .. }
            | Command::WebhookAdvance { .. }
            | Command::WebhookResend { .. }
            | Command::LeaderChange { .. } => 7,
            Command::SignIn { .. } | Command::SignOut => 9,
            Command::TokenCreate { purpose, .. } => purpose.feature_level(),
            Command::UserSet { .. }
            | Command::UserRemove { .. }
            | Command::UserSignIn { .. }
            | Command::UserTokenCreate { .. }
            | Command::PasswordChange { .. }
            | Command::DirectorySet { .. }
            | Command::DirectoryRemove { .. } => User::FEATURE_LEVEL,
            Command::RoleSet { scope, .. } => scope.feature_level(),
            Command::Storage(command) => command.feature_level(),
            Command::FenceDeviceCheck { .. } | Command::FenceDeviceHealth { .. } => FenceDeviceChecks::FEATURE_LEVEL,
            Command::ReportService { .. } => Host::WITNESS_LEVEL,
            Command::ReportWatchdog { .. } => crate::fencing::WATCHDOG_SUSPENSION_LEVEL,
            Command::DirectoryUserSync { .. } => crate::state::DirectoryEntry::FEATURE_LEVEL,
            Command::ReportAudit { .. } => AuditRecord::FEATURE_LEVEL,
            Command::UserAdd { .. } => 12,
            Command::DirectoryFiltersSet { .. } => crate::state::LdapFilters::FEATURE_LEVEL,
            Command::ReportVmReleaseClass { .. } => crate::state::Permit::CHANGE_LEVEL,
            // Every release can decode these.
            Command::SiteInit { .. }
            | Command::TokenRevoke { .. }
            | Command::HostJoin { .. }
            | Command::CertificateIssue { .. }
            | Command::HostMaintenance { .. }
            | Command::HostActivate { .. }
            | Command::HostRemove { .. }
            | Command::HostChange { .. }
            | Command::VoterCount { .. }
            | Command::SiteRecover { .. }
            | Command::ReportHost { .. }
            | Command::HostSuspect { .. }
            | Command::HostLost { .. }
            | Command::HostRecover { .. }
            | Command::VmDelete { .. }
            | Command::VmStart { .. }
            | Command::VmStop { .. }
            | Command::VmReset { .. }
            | Command::VmPlace { .. }
            | Command::ReportVmStatus { .. }
            | Command::ReportVmExited { .. }
            | Command::FeatureLevelActivate { .. }
            | Command::EventsTrim { .. }
            | Command::SpmGrant { .. }
            | Command::SpmRelease { .. }
            | Command::ReportVmGuest { .. }
            | Command::ReportVmDiskFault { .. }
            | Command::VmPause { .. }
            | Command::VmMigrate { .. }
            | Command::VmCancelMigration { .. }
            | Command::ReportMigrationProgress { .. }
            | Command::ReportMigrationLoaded { .. }
            | Command::ReportMigrationFailed { .. }
            | Command::VmMemory { .. }
            | Command::ReportVmDevice { .. }
            | Command::ReportProcessor { .. }
            | Command::ClusterMigrationPolicy { .. }
            | Command::VmSuspend { .. }
            | Command::ReportVmSuspended { .. }
            | Command::ReportSuspensionFailed { .. } => 1,
        }
    }
}

/// What needs a host for a VM: each as the command of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placing {
    Start { vm: VmId, host: Option<HostId> },
    Place { vm: VmId },
    Migrate { vm: VmId, host: Option<HostId> },
}

impl Placing {
    pub fn of(command: &Command) -> Option<Placing> {
        match *command {
            Command::VmStart { vm, host } => Some(Placing::Start { vm, host }),
            Command::VmPlace { vm } => Some(Placing::Place { vm }),
            Command::VmMigrate { vm, host } => Some(Placing::Migrate { vm, host }),
            _ => None,
        }
    }

    pub fn vm(self) -> VmId {
        match self {
            Placing::Start { vm, .. } | Placing::Place { vm } | Placing::Migrate { vm, .. } => vm,
        }
    }

    /// The host that was asked for.
    pub fn pinned(self) -> Option<HostId> {
        match self {
            Placing::Start { host, .. } | Placing::Migrate { host, .. } => host,
            Placing::Place { .. } => None,
        }
    }
}

/// Why a host cannot run a VM that it was asked about: no such file, no such bridge, no answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    pub host: HostId,
    pub why: String,
}

impl Objection {
    /// Bytes of the reason.
    pub const MAX_WORDS: usize = 256;
    /// One a host.
    pub const MAX: usize = HOSTS_MAX;
}

/// What may change on a host; `None` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostChange {
    /// -1 never, 0 to 10.
    pub spm_priority: Option<i8>,
    /// Hosts of one domain may fail together; empty: it shares none.
    pub failure_domain: Option<String>,
}

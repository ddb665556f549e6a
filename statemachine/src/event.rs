//! Events: the recorded decisions and observations. Append-only: a kind number and a version never change meaning.
//!
//! Each event is stored as (kind, version, payload). A new variant needs a new feature level. A new field needs a new
//! version: the old type is kept, frozen, with a `From` that up-casts it, and the declaration lists both:
//!
//! ```text
//! 41 VmRenamed level 1 version 2 { vm: VmId, name: String, why: String } from { 1 => VmRenamedV1 }
//! ```
//!
//! Every event declares its `level`: the leader logs it only once all hosts support that feature level, because an
//! older host stops at an event that it cannot decode. `max(|e| ...)` raises the level for content that was added
//! later, such as the layout of a VM's spec.
//!
//! Data warehouses keep the JSON of old events unchanged, so a new field also needs `#[serde(default)]`.
//!
//! The golden bytes of every version of every variant are kept in `tests/golden/`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::backup::{
    BackupObject, BackupPhase, BackupSchedule, BackupTask, MaintenanceResult, Repository, StoredBackup,
};
use crate::codec::{self, CodecError};
use crate::command::{GuestOperation, HostCandidate, HostFacts};
use crate::ids::{
    AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, MigrationId, Seq, SiteId, TokenId, VmId,
};
use crate::network::{
    ChangeStep, FloatingRange, HostNetworkChange, HostNetworkOptions, HostNetworkStatus, IpProtocol, MacRange, Network,
    NetworkRole, OverlayStatus, PhysicalNetwork, SecurityGroup,
};
use crate::project::{OwnedObject, Project, ProjectId};
use crate::scheduler::Explanation;
use crate::state::{
    AbortReason, Account, AffinityGroup, AnnotatedObject, ClusterOptions, Desired, DeviceReport, Devices, Directory,
    DirectoryEntry, DiskFault, ExitReason, FenceDevice, Fingerprint, GuestFacts, GuestStatus, HostMachine,
    HostProcessor, MigrationPolicy, MigrationProgress, PowerAction, PowerOutcome, Principal, ReleaseClass, RunStrategy,
    SchedulingPolicy, Scope, Sealed, SignedInBy, TokenPurpose, User, UserRole, VmScheduling, VmSpec, Webhook,
};
use crate::storage::{
    Attempt, DiskId, Domain, DomainId, Job, JobId, JobKind, JobStep, PoolMember, Progress, Snapshot, SnapshotId,
    SnapshotSchedule, Space, SpaceLevel, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
};

/// An event as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedEvent {
    pub kind: u16,
    pub version: u8,
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
}

macro_rules! events {
    // The default version is 1.
    (@version) => { 1 };
    (@version $version:literal) => { $version };
    ($(
        $(#[$doc:meta])* $kind:literal $name:ident level $level:literal $(max($content_level:expr))? $(version $version:literal)?
        { $($(#[$field_doc:meta])* $field:ident : $type:ty),* $(,)? }
        $(from { $($old:literal => $former:ty),+ $(,)? })?
    )*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
            pub struct $name { $($(#[$field_doc])* pub $field: $type),* }

            impl From<$name> for Event {
                fn from(event: $name) -> Event {
                    Event::$name(event)
                }
            }
        )*

        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Event {
            $($(#[$doc])* $name($name),)*
        }

        impl Event {
            /// Every kind of event: (number, name).
            pub const KINDS: &'static [(u16, &'static str)] = &[$(($kind, stringify!($name)),)*];

            pub fn kind(&self) -> u16 {
                match self { $(Event::$name(_) => $kind,)* }
            }

            /// The feature level that a site needs before this may enter its log (docs/design/state.md, *Releases side by side*).
            pub fn feature_level(&self) -> u32 {
                match self {
                    $(Event::$name(_event) => {
                        let level: u32 = $level;
                        $(
                            let content_level: fn(&$name) -> u32 = $content_level;
                            let level = level.max(content_level(_event));
                        )?
                        level
                    })*
                }
            }

            /// The name that streams and filters use.
            pub fn name(&self) -> &'static str {
                match self { $(Event::$name(_) => stringify!($name),)* }
            }

            /// The schema of each kind, for the OpenAPI document. The types that they reference are added to `named`.
            pub fn schemas(named: &mut Vec<(String, RefOr<Schema>)>) -> Vec<(&'static str, RefOr<Schema>)> {
                $(<$name as ToSchema>::schemas(named);)*
                vec![$((stringify!($name), <$name as PartialSchema>::schema()),)*]
            }

            /// Encodes at the newest version of its kind.
            pub fn encode(&self) -> EncodedEvent {
                let (version, payload) = match self {
                    $(Event::$name(event) => (events!(@version $($version)?), codec::encode(event)),)*
                };
                EncodedEvent { kind: self.kind(), version, payload }
            }

            /// Decodes any version ever written, up-casting old ones.
            pub fn decode(encoded: &EncodedEvent) -> Result<Event, CodecError> {
                match (encoded.kind, encoded.version) {
                    $(
                        ($kind, events!(@version $($version)?)) => {
                            codec::decode::<$name>(&encoded.payload).map(Event::$name)
                        }
                        $($(
                            ($kind, $old) => {
                                codec::decode::<$former>(&encoded.payload).map(|old| Event::$name(old.into()))
                            }
                        )+)?
                    )*
                    (kind, version) => Err(CodecError::UnknownEvent { kind, version }),
                }
            }
        }
    };
}

events! {
    /// The site was created. This is the first event of its log.
    1 SiteInitialised level 1 { site: SiteId, name: String, ca: Fingerprint, feature_level: u32 }
    2 DataCenterCreated level 1 { data_center: DataCenterId, name: String }
    3 ClusterCreated level 1 { cluster: ClusterId, data_center: DataCenterId, name: String, scheduling: SchedulingPolicy }
    /// Hosts may discard the batches up to `upto`.
    4 EventsTrimmed level 1 { upto: Seq }
    /// The site moved to this feature level, which every reachable host supports.
    5 FeatureLevelActivated level 1 { level: u32 }
    /// The number of voters was set. It applies once the site has that many hosts.
    6 VoterCountChanged level 2 { voters: u8 }
    /// The site was recovered on one host after the permanent loss of the voter majority, with a new generation and a
    /// new CA.
    7 SiteRecovered level 2 { generation: u32, host: HostId, ca: Fingerprint }
    /// The cluster's migration policy changed. VMs can override it.
    8 ClusterMigrationPolicyChanged level 3 { cluster: ClusterId, policy: MigrationPolicy }
    /// Automatic fencing was armed or disarmed. An operator's confirmation and a host reboot release permits in either
    /// case.
    9 FencingSwitched level 5 { armed: bool }

    10 TokenCreated level 1 max(|e| e.purpose.feature_level())
        { token: TokenId, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }
    11 TokenRevoked level 1 { token: TokenId }
    /// The join token was consumed by a host.
    12 TokenUsed level 1 { token: TokenId, host: HostId }

    20 HostJoined level 1 { host: HostId, cluster: ClusterId, candidate: HostCandidate }
    21 CertificateIssued level 1 { host: HostId, serial: String, fingerprint: Fingerprint, not_after_ms: u64 }
    /// A host reported for the first time since its boot, or its facts changed.
    22 HostReported level 1 { host: HostId, counter: u64, facts: HostFacts }
    /// The host has a new boot id, so no guest of the previous boot is running.
    23 HostRebooted level 1 { host: HostId, from: BootId, to: BootId }
    24 HostSuspected level 1 { host: HostId }
    25 HostUnreachable level 1 { host: HostId }
    26 HostRecovered level 1 { host: HostId }
    27 HostMaintenanceRequested level 1 { host: HostId }
    28 HostActivated level 1 { host: HostId }
    29 HostRemoved level 1 { host: HostId }
    30 HostSpmPriorityChanged level 1 { host: HostId, priority: i8 }
    /// The host's failure domain, such as a rack or a power feed, changed. Empty: the host shares none.
    31 HostFailureDomainChanged level 2 { host: HostId, domain: String }
    /// The host reported the CPU models that it can provide to guests.
    32 HostProcessorReported level 3 max(|e| e.processor.feature_level())
        { host: HostId, counter: u64, processor: HostProcessor }
    33 HostRenamed level 4 { host: HostId, name: String }
    /// The host's address changed.
    34 HostAddressChanged level 4 { host: HostId, address: String }
    /// The host is shutting down. Its guests are migrated, or shut down and restarted.
    35 HostShutdownBegan level 4 { host: HostId, boot: BootId }
    /// The unreachable host was fenced with this evidence. The exits of the guests whose release class accepts it
    /// follow.
    36 HostFenced level 5 max(|e| e.evidence.feature_level()) { host: HostId, evidence: ReleaseEvidence }
    /// The host's fence devices changed. `devices` is the complete list.
    37 FenceDevicesChanged level 5 { host: HostId, devices: Vec<FenceDevice> }
    /// The proxy host `by` was ordered to power the host off or on, and does so when it applies this event.
    38 HostPowerOrdered level 5 { host: HostId, action: PowerAction, by: HostId, asked: bool }
    39 HostPowerAnswered level 5 { host: HostId, order: Seq, outcome: PowerOutcome }

    40 VmDefined level 1 max(|e| e.spec.feature_level())
        { vm: VmId, name: String, cluster: ClusterId, spec: Arc<VmSpec>, run_strategy: RunStrategy }
    41 VmRenamed level 1 { vm: VmId, name: String }
    42 VmSpecChanged level 1 max(|e| e.spec.feature_level())
        { vm: VmId, spec: Arc<VmSpec> }
    43 VmRunStrategyChanged level 1 { vm: VmId, run_strategy: RunStrategy }
    44 VmDeleted level 1 { vm: VmId }
    45 VmDesiredChanged level 1 { vm: VmId, desired: Desired }
    46 VmDesiredReset level 1 { vm: VmId }
    /// The scheduler's choice, with its reasons.
    47 VmPlaced level 1 max(|e| e.explanation.feature_level()) { vm: VmId, explanation: Arc<Explanation> }
    /// The VM may run on the host. The epoch is the seq of this batch, which grants at most one permit.
    48 VmPermitGranted level 1 { vm: VmId, host: HostId, boot: BootId, release: ReleaseClass }
    49 VmPermitReleased level 1 max(|e| e.evidence.feature_level())
        { vm: VmId, epoch: Epoch, evidence: ReleaseEvidence }
    50 VmObservedStatus level 1 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, status: GuestStatus }
    51 VmObservedExit level 1 max(|e| e.reason.feature_level())
        { vm: VmId, epoch: Epoch, host: HostId, counter: u64, reason: ExitReason, detail: String }
    /// The guest agent reported these facts.
    52 VmObservedGuest level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, facts: Arc<GuestFacts> }

    /// A pause or resume of the guest was requested.
    53 VmDesiredPause level 3 { vm: VmId, paused: bool }
    /// A live migration started. Its id is the seq of this batch, and `explanation` gives the choice of the target.
    54 MigrationStarted level 3 max(|e| e.explanation.feature_level())
        { vm: VmId, epoch: Epoch, from: HostId, to: HostId, to_boot: BootId, explanation: Arc<Explanation> }
    /// The source reported the progress of the migration.
    55 MigrationProgressed level 3 { vm: VmId, migration: MigrationId, host: HostId, counter: u64, progress: MigrationProgress }
    /// The permit passed to the target. The new epoch is the seq of this batch.
    56 MigrationCommitted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, boot: BootId, release: ReleaseClass, counter: u64 }
    /// The migration was aborted, and the permit stays with the source.
    57 MigrationAborted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, reason: AbortReason, detail: String }
    /// The guest is paused on this disk error, or the error was cleared.
    58 VmObservedDiskFault level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, fault: Option<DiskFault> }

    60 SpmGranted level 1 { data_center: DataCenterId, host: HostId }
    61 SpmReleased level 1 { data_center: DataCenterId, host: HostId }

    /// A hot-plug or hot-unplug of these devices was requested. The guest's host executes it.
    62 VmDesiredDevices level 3 max(|e| e.plug.tagged_fields_level())
        { vm: VmId, epoch: Epoch, plug: Devices, unplug: Vec<String> }
    /// The host reported the hot-plug status of one device.
    63 VmObservedDevice level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, device: String, word: DeviceReport }
    /// The memory target of the running guest was set. The maximum is its configured memory.
    64 VmDesiredMemory level 3 { vm: VmId, mib: u64 }

    /// An affinity group was created or changed.
    69 AffinityGroupDefined level 5 { group: AffinityGroupId, definition: AffinityGroup }
    70 AffinityGroupRemoved level 5 { group: AffinityGroupId }
    /// The VM's scheduling settings changed.
    71 VmSchedulingChanged level 5 { vm: VmId, scheduling: VmScheduling }
    /// The host's labels changed. `labels` is the complete set.
    72 HostLabelsChanged level 5 { host: HostId, labels: BTreeSet<String> }

    /// The cluster's scheduling policy or options changed.
    73 ClusterSchedulingChanged level 5 { cluster: ClusterId, scheduling: SchedulingPolicy, options: ClusterOptions }
    /// The host's CPUs have been overloaded for minutes, or no longer are.
    74 HostLoadReported level 5 { host: HostId, counter: u64, busy: bool }
    /// Failback was requested for the guests that were evacuated from the host.
    75 HostGuestsCalledBack level 5 { host: HostId }
    /// The guest failed a liveness probe that it had passed before. Its reset follows.
    76 VmObservedUnwell level 5 { vm: VmId, epoch: Epoch, host: HostId, detail: String }

    /// A rolling upgrade of these hosts was ordered, optionally with a reboot of each. An empty set cancels it for
    /// hosts that have not started.
    77 SiteUpgradeOrdered level 6 { hosts: BTreeSet<HostId>, reboot: bool }
    /// The host runs its upgrade command when it applies this event.
    78 HostUpgradeBegan level 6 { host: HostId, boot: BootId }
    79 HostUpgradeEnded level 6 { host: HostId, order: Seq, failure: Option<String> }
    /// The host reported its hardware, operating system and network interfaces.
    80 HostMachineReported level 7 { host: HostId, counter: u64, machine: HostMachine }
    /// The host became the leader.
    81 LeaderChanged level 7 { host: HostId }

    /// A browser session was created. It has the permissions of the credential in `by`, and ends with it.
    85 SignedIn level 9 max(|e| e.purpose.feature_level().max(e.by.feature_level()))
        { token: TokenId, by: SignedInBy, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }

    /// A user was created or changed.
    86 UserDefined level 10 { user: Account, definition: User }
    /// A user was deleted, with their roles and tokens.
    87 UserRemoved level 10 { user: Account }
    /// The token that this batch creates belongs to this user.
    88 TokenAssigned level 10 { token: TokenId, user: Account }
    89 RoleGranted level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
    90 RoleRevoked level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
    91 DirectoryDefined level 10 { name: String, directory: Arc<Directory> }
    /// A directory was deleted, with its users and the roles of its groups.
    92 DirectoryRemoved level 10 { name: String }

    /// A webhook was created or changed. A new one receives the events after this one; an existing one keeps its
    /// cursor.
    82 WebhookDefined level 7 { name: String, webhook: Webhook }
    83 WebhookRemoved level 7 { name: String }
    /// The webhook's cursor moved: forward after a delivery, or back for a resend.
    84 WebhookDelivered level 7 { name: String, upto: Seq }

    /// A suspend to disk started. Its id is the seq of this batch.
    65 SuspensionStarted level 3 { vm: VmId, epoch: Epoch, host: HostId }
    /// The host saved the paused guest to a file. This batch releases its permit.
    66 SuspensionCompleted level 3 { vm: VmId, suspension: MigrationId, host: HostId, counter: u64, bytes: u64 }
    /// The suspend was aborted. The guest resumes, unless it has exited.
    67 SuspensionAborted level 3 { vm: VmId, suspension: MigrationId, host: HostId, reason: AbortReason, detail: String }
    /// The saved memory of a suspended guest was discarded.
    68 SuspensionDiscarded level 3 { vm: VmId, suspension: MigrationId, host: HostId }

    /// A storage domain was created or changed.
    100 DomainDefined level 11 max(|e| e.definition.place.feature_level())
        { domain: DomainId, definition: Domain }
    /// The storage domain was removed from the site, with its disks and volumes.
    101 DomainRemoved level 11 { domain: DomainId, name: String }
    /// A host lost or regained access to the storage domain.
    102 DomainObserved level 11 { domain: DomainId, name: String, host: HostId, trouble: Option<String> }
    103 DomainSpaceReported level 11 { domain: DomainId, name: String, space: Space, level: SpaceLevel }
    /// This host became the domain's metadata owner, with `generation` as its fencing token.
    104 DomainKeeperChanged level 11 { domain: DomainId, host: HostId, generation: u64 }
    /// A job attempt or a metadata write with a stale fencing token was rejected.
    105 StaleWriteRefused level 11 { domain: DomainId, host: HostId, token: u64, job: Option<JobId> }
    /// A disk was created or changed.
    106 DiskDefined level 11 { disk: DiskId, definition: StoredDisk }
    107 DiskRemoved level 11 { disk: DiskId, name: String }
    /// A volume was allocated, extended or rebased.
    108 VolumeDefined level 11 max(|e| e.volume.feature_level()) { volume: VolumeId, definition: StoredVolume }
    /// A volume was deleted and its space freed.
    109 VolumeRemoved level 11 { volume: VolumeId }
    /// A snapshot was created, or its volumes were replaced.
    110 SnapshotDefined level 11 max(|e| e.definition.spec.feature_level())
        { vm: VmId, snapshot: SnapshotId, definition: Snapshot }
    111 SnapshotRemoved level 11 { vm: VmId, snapshot: SnapshotId, name: String }
    /// The VM was restored to the snapshot. With a memory restore, it is now suspended on this host.
    112 SnapshotRestored level 11 { vm: VmId, snapshot: SnapshotId, name: String, host: HostId, suspension: Option<MigrationId> }
    113 SnapshotScheduleChanged level 11 { vm: VmId, schedule: Option<SnapshotSchedule> }
    114 TemplateDefined level 11 max(|e| e.definition.spec.feature_level())
        { template: TemplateId, definition: Template }
    115 TemplateRemoved level 11 { template: TemplateId, name: String }
    116 PoolDefined level 11 { name: String, pool: VmPool }
    117 PoolRemoved level 11 { name: String }
    118 PoolMemberChanged level 11 { vm: VmId, member: PoolMember }
    119 JobOrdered level 11 max(|e| e.definition.feature_level())
        { job: JobId, definition: Box<Job> }
    120 JobProgressed level 11 { job: JobId, progress: Progress }
    /// A step of the job completed, and these steps remain.
    121 JobAdvanced level 11 max(|e| JobStep::content_level(&e.steps)) { job: JobId, steps: Vec<JobStep> }
    122 JobEnded level 11 max(|e| if e.kind == JobKind::Sparsify { crate::storage::SPARSIFY_LEVEL } else { 11 })
        { job: JobId, kind: JobKind, subject: String, vm: Option<VmId>, failure: Option<String> }
    /// A host was assigned these tasks. The attempt's token is the seq of this batch.
    123 AttemptBegan level 11 max(|e| e.attempt.content_level()) { attempt: Attempt }
    /// The attempt is stale, because its host was fenced. Its volumes stay reserved until it has ended.
    124 AttemptFenced level 11 { job: JobId, token: Seq, host: HostId }
    125 AttemptEnded level 11 { job: JobId, token: Seq, host: HostId, failure: Option<String> }

    /// A fence device reported this power status while its host was running: `on` verifies it, `off` disqualifies it.
    126 FenceDeviceChecked level 12 { host: HostId, device: String, power: PowerAction }
    /// A verified fence device returned an error at a check, or works again.
    127 FenceDeviceHealthChanged level 12 { host: HostId, device: String, is_failing: bool }
    /// hostd stopped in an orderly way and left its guests running, or started again.
    128 HostServiceChanged level 12 { host: HostId, is_stopped: bool }
    /// The host suspended its watchdog's reset because fencing is disarmed, or resumed it.
    169 HostWatchdogChanged level 12 { host: HostId, is_suspended: bool }

    /// The VM's disks were rolled back or imported, so its guest gets this VM generation ID from its next start or resume.
    150 VmGenerationChanged level 12 { vm: VmId, generation: uuid::Uuid }

    /// The token that this batch creates is revoked when this user is disabled or removed.
    160 TokenCreatorRecorded level 12 { token: TokenId, user: Account }
    /// The user's entry in their directory was seen for the first time, or was renamed.
    161 DirectoryEntryChanged level 12 { user: Account, entry: DirectoryEntry }
    /// The directory no longer accepts the user. The revocations of their sessions and tokens follow in this batch.
    162 UserAccessRevoked level 12 { user: Account, reason: String }
    /// A write request failed. `caller` is written like an actor, or is `anonymous`.
    163 RequestFailed level 12
        { caller: String, user: Option<Account>, address: Option<String>, operation: String, vm: Option<VmId>, reason: String }
    /// A sign-in failed. `user` is set only if the typed name is that of an existing user.
    164 SignInFailed level 12 { user: Option<Account>, address: String, reason: String }
    /// This many failed requests and sign-ins on the host were not recorded.
    165 AuditRecordsDropped level 12 { host: HostId, count: u64 }
    /// HA took effect for a running guest: the permit of this epoch has this release class from now on.
    166 VmPermitChanged level 12 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, release: ReleaseClass }

    /// The user and group filters of an LDAP directory were replaced.
    176 DirectoryFiltersChanged level 12 { name: String, filters: crate::state::LdapFilters }
    /// This OpenID Connect group matches only its exact spelling. Its first role follows in this batch.
    177 GroupMadeCaseSensitive level 12 { group: Account }

    /// These settings replace those of the definition until the guest stops. Follows the permit of a run-once start, or
    /// a change that returns the CD-ROM drives to the definition.
    178 VmRunOnceChanged level 12 { vm: VmId, settings: crate::state::RunOnce }

    /// A network was created or changed.
    180 NetworkDefined level 12 { name: String, definition: Network }
    181 NetworkRemoved level 12 { name: String }
    /// The NIC holds this address until it is released. `is_fixed`: its definition requests exactly this one.
    182 AddressAssigned level 12
        { vm: VmId, nic: String, network: String, #[schema(value_type = String)] ip: Ipv4Addr, is_fixed: bool }
    183 AddressReleased level 12 { vm: VmId, nic: String, network: String, #[schema(value_type = String)] ip: Ipv4Addr }
    /// The host's WireGuard key or the problems of its networks changed.
    184 HostOverlayChanged level 12 { host: HostId, index: u16, status: OverlayStatus }
    /// Other software had changed or deleted the host's NAT rules, and they were loaded again.
    185 HostFirewallRestored level 12 { host: HostId }
    /// A physical network or one of its profiles was created or changed.
    186 PhysicalNetworkDefined level 12 { name: String, definition: PhysicalNetwork }
    /// The link of a NIC of the running or suspended guest was set up or down.
    187 VmLinkChanged level 12 { vm: VmId, nic: String, is_up: bool }
    /// Without ranges, the cluster has no pool.
    188 MacPoolChanged level 12 { cluster: ClusterId, ranges: Vec<MacRange> }
    /// A new NIC got this address from the pool of the cluster.
    189 MacAssigned level 12 { vm: VmId, nic: String, cluster: ClusterId, #[schema(value_type = String)] mac: MacAddr }
    /// A security group was created, or its rules were changed.
    190 SecurityGroupDefined level 12 { name: String, definition: SecurityGroup }
    191 SecurityGroupRemoved level 12 { name: String }
    /// The security groups, rate limits or mirroring of a NIC of the running or suspended guest were changed.
    192 NicPolicyChanged level 12 { vm: VmId, nic: String, policy: crate::state::NicPolicy }
    /// The actor was authorized to capture the frames of a NIC.
    193 NicCaptureStarted level 12 { vm: VmId, nic: String }
    /// The host is to try this configuration of its own network. The batch's seq identifies the change.
    194 HostNetworkChangeRequested level 12 { host: HostId, change: HostNetworkChange }
    /// The host's network change awaits a confirmation, or was confirmed or cancelled.
    195 HostNetworkChangeAdvanced level 12 { host: HostId, step: ChangeStep }
    /// After a failure, the host has its former configuration.
    196 HostNetworkChangeEnded level 12 { host: HostId, order: Seq, failure: Option<String> }
    /// The network configuration on the host's disk has changed.
    197 HostNetworkReported level 12 { host: HostId, status: HostNetworkStatus }
    /// A role of the cluster was assigned to a subnet, or deleted.
    198 NetworkRoleChanged level 12 { cluster: ClusterId, role: NetworkRole, #[schema(value_type = Option<String>)] subnet: Option<ipnet::IpNet> }
    /// A migration to `host` uses the management network, although the cluster has a migration network.
    199 MigrationNetworkBypassed level 12 { vm: VmId, host: HostId, why: String }
    /// Every host forwards `port` to `target_port` of the NIC.
    200 PortForwardCreated level 12 { vm: VmId, protocol: IpProtocol, port: u16, nic: String, target_port: u16 }
    /// The forward was deleted, or its NIC was.
    201 PortForwardRemoved level 12 { vm: VmId, protocol: IpProtocol, port: u16 }
    /// The range of a physical network's floating IP addresses was set or deleted.
    202 FloatingRangeChanged level 12 { network: String, range: Option<FloatingRange> }
    /// A floating IP address was allocated from the range of a physical network.
    203 FloatingIpCreated level 12 { #[schema(value_type = String)] ip: Ipv4Addr, network: String }
    /// The floating IP address now leads to this NIC.
    204 FloatingIpAttached level 12 { #[schema(value_type = String)] ip: Ipv4Addr, vm: VmId, nic: String }
    /// The floating IP address was detached, or its NIC was deleted. It stays allocated.
    205 FloatingIpDetached level 12 { #[schema(value_type = String)] ip: Ipv4Addr, vm: VmId }
    /// The floating IP address is free again.
    206 FloatingIpRemoved level 12 { #[schema(value_type = String)] ip: Ipv4Addr, network: String }
    /// The site's API address was set or deleted.
    207 ApiAddressChanged level 12 { site: SiteId, #[schema(value_type = Option<String>)] address: Option<std::net::SocketAddr> }
    /// The host takes the API address over, once no other host can have it.
    208 ApiAddressAssigned level 12 { host: HostId }
    /// The former holder has removed the API address.
    209 ApiAddressReleased level 12 { host: HostId }
    /// The host serves the API address.
    210 ApiAddressActivated level 12 { host: HostId }
    /// The host cannot serve the API address. It keeps trying unless another host gets it.
    211 ApiAddressFailed level 12 { host: HostId, why: String }

    /// The cluster's name, description or CPU model changed.
    220 ClusterChanged level 12 { cluster: ClusterId, name: String, settings: crate::state::ClusterSettings }
    /// The cluster was deleted with its roles and policies.
    221 ClusterRemoved level 12 { cluster: ClusterId, name: String }
    /// Without any limit, the cluster has no quota.
    222 QuotaChanged level 12 { cluster: ClusterId, quota: crate::quota::Quota }
    223 HostClusterChanged level 12 { host: HostId, from: ClusterId, to: ClusterId }
    /// The VM was moved to another cluster with its disks.
    224 VmClusterChanged level 12 { vm: VmId, from: ClusterId, to: ClusterId }
    /// The VM's description, comment, tags or delete protection changed.
    225 VmMetadataChanged level 12 { vm: VmId, metadata: crate::state::VmMetadata }
    /// The guest starts again after the shutdown that this batch requests.
    226 VmRebootRequested level 12 { vm: VmId }
    /// An admin of the cluster has created the disk.
    227 DiskClusterAssigned level 12 { disk: DiskId, cluster: ClusterId }
    /// The data center got this name. It also follows each `DataCenterCreated` but the first.
    230 DataCenterChanged level 12 { data_center: DataCenterId, name: String }
    231 DataCenterRemoved level 12 { data_center: DataCenterId, name: String }
    232 InstanceTypeDefined level 12 { name: String, definition: crate::state::InstanceType }
    233 InstanceTypeRemoved level 12 { name: String }
    234 CustomRoleDefined level 12 { name: String, definition: crate::state::CustomRole }
    235 CustomRoleRemoved level 12 { name: String }
    236 CustomRoleGranted level 12 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: String }
    237 CustomRoleRevoked level 12 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: String }
    /// A user who is not a site admin has requested the job.
    238 JobOwnerRecorded level 12 { job: JobId, user: Account }

    /// Automatic ballooning or KSM was turned on or off.
    260 ClusterMemoryPolicyChanged level 12 { cluster: ClusterId, policy: crate::state::MemoryPolicy }
    /// The certificate for the site's own DNS names was set or replaced.
    250 SiteCertificateChanged level 12 { site: SiteId, certificate: crate::state::SiteCertificate }
    251 SiteCertificateRemoved level 12 { site: SiteId }
    /// The user has enabled two-factor authentication, with the code of time step `step`.
    252 TotpEnabled level 12 { user: Account, secret: Sealed, step: u64, recovery_codes: Vec<Sealed> }
    /// The user has disabled two-factor authentication, or an administrator has reset it.
    253 TotpDisabled level 12 { user: Account }
    /// The codes up to this time step are no longer valid.
    254 TotpCodeAccepted level 12 { user: Account, step: u64 }
    /// The password was correct, but the code was wrong. `at_ms` is the leader's clock.
    255 TotpCodeRejected level 12 { user: Account, at_ms: u64 }
    /// `index` is the position among the unused codes.
    256 RecoveryCodeUsed level 12 { user: Account, index: u32 }
    257 RecoveryCodesReplaced level 12 { user: Account, recovery_codes: Vec<Sealed> }

    /// The host reported its NUMA nodes and CPU cores.
    270 HostTopologyReported level 12 { host: HostId, topology: crate::state::HostTopology }
    /// These CPUs and NUMA nodes are booked for the guest until it leaves the host. Follows its permit, or the start of
    /// its migration to that host.
    271 VmPinned level 12 { vm: VmId, host: HostId, pinning: crate::state::Pinning }

    272 RepositoryDefined level 12 { name: String, definition: Repository }
    273 RepositoryRemoved level 12 { name: String }
    274 BackupScheduleDefined level 12 { name: String, definition: BackupSchedule }
    275 BackupScheduleRemoved level 12 { name: String }
    /// A backup, or the maintenance of a repository.
    276 BackupTaskOrdered level 12 { task: Seq, definition: BackupTask }
    277 BackupTaskAdvanced level 12 { task: Seq, phase: BackupPhase }
    /// The repository has a complete backup of the VM.
    278 BackupCompleted level 12 { task: Seq, repository: String, vm: VmId, backup: StoredBackup }
    /// `vm` is absent if the task was the maintenance of the repository.
    279 BackupFailed level 12 { task: Seq, repository: String, vm: Option<VmId>, why: String }
    280 RepositoryMaintained level 12 { task: Seq, repository: String, result: MaintenanceResult }
    /// A user has ordered the deletion. Backups that expire are only counted, in `RepositoryMaintained`.
    281 BackupDeleted level 12 { repository: String, backup: String }
    /// The volume has no data on its domain; hosts read it from the backup.
    282 BackupVolumeDefined level 12 { volume: VolumeId, source: crate::storage::BackupSource }
    283 DrillOrdered level 12 { vm: VmId, definition: crate::backup::Drill }
    /// `guest` is the temporary VM that boots the backup of `vm`.
    284 DrillStarted level 12 { vm: VmId, guest: VmId }
    285 DrillPassed level 12 { vm: VmId, result: crate::backup::DrillResult }
    286 DrillFailed level 12 { vm: VmId, result: crate::backup::DrillResult }
    287 DrillDismissed level 12 { vm: VmId }

    /// An upload of the log to a repository was requested, has failed, or has succeeded.
    300 SiteBackupChanged level 12 { repository: String, status: crate::backup::SiteBackup }
    /// The site was restored from a repository as of batch `seq`, and is on hold.
    301 SiteRestored level 12 { site: SiteId, seq: Seq, at_ms: u64 }
    /// The hold of a restored site has ended.
    302 SiteResumed level 12 { site: SiteId }
    /// The role, the settings or the recovery point of a replicated VM changed.
    303 ReplicaChanged level 12 max(|e| e.replica.feature_level())
        { vm: VmId, replica: Box<crate::backup::Replica> }
    /// The replication of a VM was disabled.
    304 ReplicaRemoved level 12 { vm: VmId }
    /// The failover claims in a repository were read after a host had booted, or reading them began or ceased to fail.
    305 ClaimsChecked level 12 { repository: String, check: crate::backup::ClaimCheck }
    /// A VM has failed over to this site, or away from it. `point` is the backup that the disks here equal.
    306 VmFailedOver level 12
        { vm: VmId, repository: String, kind: crate::backup::FailoverKind, point: Option<crate::backup::RecoveryPoint> }
    /// An empty value removes its key.
    307 AnnotationsChanged level 12 { object: AnnotatedObject, values: std::collections::BTreeMap<String, String> }
    /// The guest has these cloud-init settings and this unattend file until it stops, whatever its definition has.
    /// `names_nics` selects the seed format that names the NICs.
    310 VmRunOnceInitialized level 13
        { vm: VmId, first_boot: Option<Box<crate::state::FirstBoot>>, names_nics: bool, unattend: String,
          extras: Box<crate::state::FirstBootExtras> }

    /// A project was created or changed.
    320 ProjectDefined level 13 { project: ProjectId, definition: Project }
    /// The project was deleted with its roles.
    321 ProjectRemoved level 13 { project: ProjectId, name: String }
    /// The object was created in a project, moved, or deleted. Without a project, it belongs to its cluster or the site.
    322 OwnerChanged level 13 { object: OwnedObject, from: Option<ProjectId>, to: Option<ProjectId> }
    /// Every NIC on the network must have this security group.
    323 RequiredGroupChanged level 13 { network: String, group: Option<String> }
    /// A storage domain with disks of the template was deleted. Importing it again repairs the template.
    350 TemplateDomainLost level 13 { template: TemplateId, name: String, domain_name: String }
    /// The job erases the TPM state in the UEFI variables that it copies, so that the copy gets its own keys.
    370 TpmResetOrdered level 13 { job: JobId }
    /// Whether VMs that the pool creates or resets keep the TPM keys of its template.
    371 PoolTpmPolicyChanged level 13 { name: String, keep_tpm: bool }
    /// The running guest may grow to these totals, which are booked on its host. `VmObservedDevice` has the result.
    372 VmDesiredSize level 13 { vm: VmId, epoch: Epoch, vcpus: u32, memory_mib: u64 }
    /// The PCI and USB devices of a host have changed.
    376 HostDevicesReported level 13 { host: HostId, devices: crate::state::HostDevices }
    /// The host should create this number of VFs on the physical function.
    377 HostVfCountChanged level 13 { host: HostId, address: String, count: u16 }
    /// A device mapping was created or changed.
    378 DeviceMappingDefined level 13 { name: String, definition: crate::state::DeviceMapping }
    /// A device mapping was deleted.
    379 DeviceMappingRemoved level 13 { name: String }
    /// The NICs with this profile are VFs from the device mapping.
    380 VfProfileDefined level 13 { network: String, profile: String, mapping: String }
    /// All host devices that the guest has from now on. The bookings end with its permit.
    381 VmHostDevicesBooked level 13 { vm: VmId, host: HostId, bookings: Vec<crate::state::DeviceBooking> }
    /// A host probed the optional features of its kernel for the first time, or found a change.
    382 HostCapabilitiesReported level 13 { host: HostId, capabilities: Vec<crate::state::HostCapability> }
    /// An operation on the guest was authorized. `RequestFailed` follows if the guest agent rejects it.
    390 GuestAccessRequested level 13 { vm: VmId, operation: GuestOperation, guest_user: Option<String> }
    /// The disk gets its content from a backup, so a storage domain may have another disk with its ID.
    391 DiskRecreated level 13 { disk: DiskId }
    /// A job may write to the disk's top from now on, so the content counts as changed however the job ends.
    440 DiskOverwriteBegan level 13 { disk: DiskId }
    392 RepositoryConfigured level 13 { name: String, settings: crate::backup::RepositorySettings }
    /// Follows the order of the task.
    393 BackupTaskOptionSet level 13 { task: Seq, option: crate::backup::BackupTaskOption }
    /// A user has changed the note or the protection of a backup.
    394 BackupAnnotated level 13 { repository: String, backup: String, note: Option<String>, protected: Option<bool> }
    /// The copy job of the repository has run. With an `error`, the repository still lacks some backups.
    395 BackupsCopied level 13 { repository: String, backups: u32, error: Option<String> }
    /// The backup of a template or a disk. The work of the task has its name, and the nil UUID in place of a VM.
    396 ObjectBackupOrdered level 13 { task: Seq, object: BackupObject, definition: BackupTask }
    397 ObjectBackupCompleted level 13 {
        task: Seq,
        repository: String,
        object: BackupObject,
        name: String,
        backup: StoredBackup,
        /// False if the object has changed since the end of the read.
        is_current: bool,
    }
    398 ObjectBackupFailed level 13 { task: Seq, repository: String, object: BackupObject, name: String, why: String }
    /// Precedes the order of the group's first task.
    399 BackupGroupOrdered level 13 { group: Seq, definition: crate::backup::BackupGroup }
    /// A member has got its task, or has reached the barrier.
    400 BackupGroupAdvanced level 13 { group: Seq, member: crate::backup::BackupGroupMember }
    /// No member of the group can write to its disks. This is the cut.
    401 BackupGroupHeld level 13 { group: Seq, at_ms: u64 }
    402 BackupScheduleGroupingChanged level 13 { name: String, is_group: bool }
    /// The backup from which this site has taken a VM over in an unplanned failover.
    410 FailoverPointRecorded level 13 { vm: VmId, repository: String, point: crate::backup::FailoverPoint }
    /// A verification could not read the repository, or a task has read it again.
    411 RepositoryReadabilityChanged level 13 { repository: String, is_readable: bool }
    /// Replaces the paths that fail for the host's synthetic guests.
    412 NetworkPathsReported level 13 { host: HostId, failures: std::collections::BTreeMap<String, Vec<crate::network::PathResult>> }
    /// All IPv4 addresses of a host, which guests may not reach.
    413 HostAddressesReported level 13 { host: HostId, #[schema(value_type = Vec<String>)] addresses: std::collections::BTreeSet<Ipv4Addr> }
    414 DhcpOptionsChanged level 13 { network: String, options: crate::network::DhcpOptions }
    /// The options of the network change that the same batch requests.
    420 HostNetworkOptionsRequested level 13 { host: HostId, options: HostNetworkOptions }
    /// The options of the network configuration on the host's disk have changed.
    421 HostNetworkOptionsReported level 13 { host: HostId, options: HostNetworkOptions }
    /// Replaces the rules of a security group that deny connections or refer to an address set.
    425 ExtendedRulesDefined level 13 { name: String, rules: Vec<crate::network::FilterRule> }
    /// An address set was created or changed.
    426 AddressSetDefined level 13 { name: String, definition: crate::network::AddressSet }
    /// An address set was deleted.
    427 AddressSetRemoved level 13 { name: String }
    /// Replaces the router and the outbound settings of an overlay network.
    430 OverlayOptionsChanged level 13 { network: String, options: crate::network::OverlayOptions }
    /// Replaces the address filter and the port isolation of a NIC profile.
    431 ProfileOptionsChanged level 13 { network: String, profile: String, options: crate::network::ProfileOptions }
    /// Replaces the addresses that a NIC may use besides its assigned one.
    432 FurtherAddressesChanged level 13 { vm: VmId, nic: String, network: String, #[schema(value_type = Vec<String>)] ranges: Vec<ipnet::Ipv4Net> }
    /// A NIC of a running or suspended guest has moved to another network, profile or fixed address.
    433 NicNetworkChanged level 13 { vm: VmId, nic: String, network: String, profile: String, #[schema(value_type = Option<String>)] ip: Option<Ipv4Addr> }
    /// Another program has written a message to the log. `origin` is the name that it gave.
    455 ExternalEventRecorded level 13 {
        origin: String,
        custom_id: Option<i32>,
        severity: crate::command::EventSeverity,
        message: String,
        vm: Option<VmId>,
        host: Option<HostId>,
        cluster: Option<ClusterId>,
        data_center: Option<DataCenterId>,
        domain: Option<DomainId>,
        template: Option<TemplateId>,
    }
    /// The import record of a VM was created, or has another phase or name.
    450 VmImportChanged level 13 { vm: VmId, record: crate::state::VmImportRecord }
    /// The importer has updated its record within a phase. `progress` is always empty in the API.
    451 VmImportProgressed level 13 { vm: VmId, revision: u64, progress: String, summary: String }
    /// The import record of a VM was deleted in the phase `phase`.
    452 VmImportRemoved level 13 { vm: VmId, name: String, phase: crate::state::VmImportPhase }
    /// A host runs a step of `quorate import` for the actor, as the user `source_user` of the source.
    453 SiteImportRunRequested level 13 { source: String, source_user: String, step: String }
    /// Also ends the confirmations of all hosts.
    460 FailoverProfileChanged level 13 { profile: crate::state::FailoverProfile }
    /// The host's guests have the lease of the site's failover profile. With `watchdog_timeout_ms`, its watchdog
    /// enforces that profile too.
    461 HostFailoverConfirmed level 13 { host: HostId, watchdog_timeout_ms: Option<u32> }
    /// Persistent reservations were turned on or off for a block domain.
    470 DomainReservationsChanged level 13 { domain: DomainId, name: String, is_enabled: bool }
    /// The host may change its registration on the domain's LUNs until it reports the result.
    471 HostRegistrationGranted level 13 { domain: DomainId, name: String, host: HostId }
    /// Ends the host's grant, if it has one. It has no status after clearing the LUNs, or before it has checked them.
    472 HostRegistrationReported level 13
        { domain: DomainId, name: String, host: HostId, status: Option<crate::storage::reservation::RegistrationStatus> }
    /// `by` has preempted the key of the unreachable host, which can no longer write to the domain.
    473 HostEvicted level 13 { domain: DomainId, name: String, host: HostId, by: HostId }
    /// A direct LUN was registered, or its registration was changed.
    480 LunDefined level 13 { lun: DiskId, definition: crate::storage::RegisteredLun }
    /// The registration of a direct LUN was deleted. Its data is unchanged.
    481 LunRemoved level 13 { lun: DiskId, name: String }
    /// An image source was created or changed. A new URL ends the running refresh, and requests another.
    500 ImageSourceDefined level 13 { name: String, settings: crate::storage::ImageSourceSettings }
    /// An image source was deleted. Its versions stay as ordinary disks.
    501 ImageSourceRemoved level 13 { name: String }
    /// A user has requested a refresh ahead of the schedule.
    502 ImageRefreshRequested level 13 { name: String }
    /// The leader checks the URL, and may upload a new version as this disk.
    503 ImageRefreshStarted level 13 { name: String, disk: DiskId }
    /// `version` is the number of the new version, if the image has changed.
    504 ImageRefreshEnded level 13 { name: String, version: Option<u32>, failure: Option<String> }
    /// The disk is a version of an image source, until it is renamed.
    505 ImageVersionDefined level 13 { disk: DiskId, version: crate::storage::ImageVersion }
    /// The settings for powering idle hosts off were changed.
    515 ClusterPowerSavingChanged level 13 { cluster: ClusterId, settings: crate::state::PowerSavingSettings }
    /// An idle host is put into maintenance and powered off, until it is needed again.
    516 HostPowerSavingBegan level 13 { host: HostId }
    /// A host that power saving powers off has stopped responding, as expected.
    517 HostWentOffline level 13 { host: HostId }
    /// A host that power saving has powered off is needed again.
    518 HostWakeRequested level 13 { host: HostId, reason: crate::state::WakeReason }
    /// Power saving could not power a host off, or the host did not return.
    519 HostPowerSavingFailed level 13 { host: HostId, action: PowerAction }
    /// An operator took over a host that power saving had powered off. It stays in maintenance.
    520 HostPowerSavingEnded level 13 { host: HostId }
    /// The default for the disks that are created on the domain or moved to it has changed.
    530 DomainEncryptionChanged level 13 { domain: DomainId, name: String, by_default: bool }
    /// The key of the domain's encrypted volumes was generated or supplied, or an import has found its fingerprint.
    531 DomainKeyDefined level 13 { domain: DomainId, name: String, definition: crate::storage::DomainKey }
    /// All volumes that the disk gets from now on are encrypted.
    532 DiskEncryptionOrdered level 13 { disk: DiskId }

    /// The token that this batch creates is also limited by the roles of this user, who issued the token that created it.
    570 TokenIssuerRecorded level 14 { token: TokenId, user: Account }
    /// The shutdown in progress has other options than the defaults.
    550 VmShutdownConfigured level 14 { vm: VmId, options: crate::state::ShutdownOptions }
    /// The guest did not shut down in time, and keeps running.
    551 VmShutdownTimedOut level 14 {
        vm: VmId, host: HostId, counter: u64, purpose: crate::state::ShutdownPurpose, timeout_ms: u64
    }
    /// The host has stored the keys that decrypt the site's secrets, so a recovery on it keeps them.
    580 HostSealingKeysStored level 14 { host: HostId }
    /// An administrator has supplied the key of the domain, and so has a copy of it outside the site.
    581 DomainKeyConfirmed level 14 { domain: DomainId, name: String, fingerprint: String }
    /// The host has identified the files under these disk paths. Other hosts must reach the same files to run the VM.
    540 VmPathsRecorded level 14 {
        vm: VmId,
        host: HostId,
        files: std::collections::BTreeMap<String, crate::state::FileIdentity>,
    }
    /// An administrator declared that the files of this host have the VM's data.
    541 VmPathsRebound level 14 { vm: VmId, host: HostId }
}

/// The evidence that the guest of an epoch has stopped (invariant R2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseEvidence {
    /// The guest's host reported its exit.
    Host,
    /// The host rebooted.
    BootId,
    /// An operator confirmed that the host is powered off or wiped.
    Operator,
    /// The lease expired, so the guests have stopped themselves or the watchdog has reset the host.
    Lease,
    /// The host's fence devices powered it off and confirmed it.
    Power,
    /// The host was evicted from every storage domain that the guest writes. The guest may still use the network.
    Storage,
}

impl ReleaseEvidence {
    /// Whether this evidence releases a permit of this class.
    pub fn releases(self, class: ReleaseClass) -> bool {
        match self {
            ReleaseEvidence::Host | ReleaseEvidence::BootId | ReleaseEvidence::Operator => true,
            ReleaseEvidence::Lease => class == ReleaseClass::Lease,
            ReleaseEvidence::Power => matches!(class, ReleaseClass::Lease | ReleaseClass::Power),
            ReleaseEvidence::Storage => class == ReleaseClass::Storage,
        }
    }

    pub(crate) fn feature_level(self) -> u32 {
        match self {
            ReleaseEvidence::Host | ReleaseEvidence::BootId | ReleaseEvidence::Operator => 1,
            ReleaseEvidence::Lease | ReleaseEvidence::Power => 5,
            ReleaseEvidence::Storage => 13,
        }
    }
}

impl Event {
    /// The entities that the event concerns, for stream filters: `vm/<id>`, `host/<id>`, ...
    pub fn entities(&self) -> Vec<String> {
        let host = |id: &HostId| format!("host/{id}");
        let vm = |id: &VmId| format!("vm/{id}");
        let cluster = |id: &ClusterId| format!("cluster/{id}");
        let domain = |id: &DomainId| format!("domain/{id}");
        let repository = |name: &str| format!("repository/{name}");
        let job = |id: &JobId| format!("job/{id}");
        let network = |name: &str| format!("network/{name}");
        let user = |name: &Account| format!("user/{name}");
        match self {
            Event::SiteInitialised(e) => vec![format!("site/{}", e.site)],
            Event::DataCenterCreated(e) => vec![format!("data_center/{}", e.data_center)],
            Event::ClusterCreated(e) => vec![format!("cluster/{}", e.cluster)],
            Event::EventsTrimmed(_)
            | Event::FeatureLevelActivated(_)
            | Event::VoterCountChanged(_)
            | Event::FailoverProfileChanged(_)
            | Event::FencingSwitched(_) => Vec::new(),
            Event::SiteRecovered(e) => vec![host(&e.host)],
            Event::HostFailureDomainChanged(e) => vec![host(&e.host)],
            Event::TokenCreated(e) => vec![format!("token/{}", e.token)],
            Event::TokenRevoked(e) => vec![format!("token/{}", e.token)],
            Event::SignedIn(e) => vec![format!("token/{}", e.token)],
            Event::UserDefined(e) => vec![user(&e.user)],
            Event::UserRemoved(e) => vec![user(&e.user)],
            Event::TokenCreatorRecorded(e) => vec![format!("token/{}", e.token), user(&e.user)],
            Event::TokenIssuerRecorded(e) => vec![format!("token/{}", e.token), user(&e.user)],
            Event::DirectoryEntryChanged(e) => vec![user(&e.user)],
            Event::UserAccessRevoked(e) => vec![user(&e.user)],
            Event::TotpEnabled(e) => vec![user(&e.user)],
            Event::TotpDisabled(e) => vec![user(&e.user)],
            Event::TotpCodeAccepted(e) => vec![user(&e.user)],
            Event::TotpCodeRejected(e) => vec![user(&e.user)],
            Event::RecoveryCodeUsed(e) => vec![user(&e.user)],
            Event::RecoveryCodesReplaced(e) => vec![user(&e.user)],
            Event::SiteCertificateChanged(e) => vec![format!("site/{}", e.site)],
            Event::SiteCertificateRemoved(e) => vec![format!("site/{}", e.site)],
            Event::RequestFailed(e) => e.user.iter().map(user).chain(e.vm.iter().map(vm)).collect(),
            Event::SignInFailed(e) => e.user.iter().map(user).collect(),
            Event::AuditRecordsDropped(e) => vec![host(&e.host)],
            Event::TokenAssigned(e) => vec![format!("token/{}", e.token), user(&e.user)],
            Event::RoleGranted(RoleGranted { principal, scope, .. })
            | Event::RoleRevoked(RoleRevoked { principal, scope, .. })
            | Event::CustomRoleGranted(CustomRoleGranted { principal, scope, .. })
            | Event::CustomRoleRevoked(CustomRoleRevoked { principal, scope, .. }) => {
                let who = matches!(principal, Principal::User(_)).then(|| user(principal.account()));
                let what = match scope {
                    Scope::Site | Scope::Pool(_) | Scope::Template(_) | Scope::Network(_) => None,
                    Scope::DataCenter(id) => Some(format!("data_center/{id}")),
                    Scope::Project(id) => Some(format!("project/{id}")),
                    Scope::Domain(id) => Some(domain(id)),
                    Scope::Cluster(id) => Some(format!("cluster/{id}")),
                    Scope::Vm(id) => Some(vm(id)),
                };
                who.into_iter().chain(what).collect()
            }
            Event::DirectoryDefined(e) => vec![format!("directory/{}", e.name)],
            Event::DirectoryFiltersChanged(e) => vec![format!("directory/{}", e.name)],
            Event::GroupMadeCaseSensitive(e) => vec![format!("directory/{}", e.group.directory())],
            Event::DirectoryRemoved(e) => vec![format!("directory/{}", e.name)],
            Event::TokenUsed(e) => vec![format!("token/{}", e.token), host(&e.host)],
            Event::HostJoined(e) => vec![host(&e.host)],
            Event::CertificateIssued(e) => vec![host(&e.host)],
            Event::HostReported(e) => vec![host(&e.host)],
            Event::HostRebooted(e) => vec![host(&e.host)],
            Event::HostSuspected(e) => vec![host(&e.host)],
            Event::HostUnreachable(e) => vec![host(&e.host)],
            Event::HostRecovered(e) => vec![host(&e.host)],
            Event::HostMaintenanceRequested(e) => vec![host(&e.host)],
            Event::HostActivated(e) => vec![host(&e.host)],
            Event::HostRemoved(e) => vec![host(&e.host)],
            Event::HostSpmPriorityChanged(e) => vec![host(&e.host)],
            Event::VmDefined(e) => vec![vm(&e.vm)],
            Event::VmRenamed(e) => vec![vm(&e.vm)],
            Event::VmSpecChanged(e) => vec![vm(&e.vm)],
            Event::VmRunOnceChanged(e) => vec![vm(&e.vm)],
            Event::VmRunOnceInitialized(e) => vec![vm(&e.vm)],
            Event::VmRunStrategyChanged(e) => vec![vm(&e.vm)],
            Event::VmDeleted(e) => vec![vm(&e.vm)],
            Event::VmDesiredChanged(e) => vec![vm(&e.vm)],
            Event::VmDesiredReset(e) => vec![vm(&e.vm)],
            Event::VmPlaced(e) => vec![vm(&e.vm)],
            Event::VmPermitGranted(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmPermitReleased(e) => vec![vm(&e.vm)],
            Event::VmObservedStatus(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmObservedExit(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmObservedGuest(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmPermitChanged(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmObservedDiskFault(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmDesiredPause(e) => vec![vm(&e.vm)],
            Event::VmDesiredDevices(e) => vec![vm(&e.vm)],
            Event::VmObservedDevice(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmDesiredSize(e) => vec![vm(&e.vm)],
            Event::VmDesiredMemory(e) => vec![vm(&e.vm)],
            Event::HostProcessorReported(e) => vec![host(&e.host)],
            Event::HostRenamed(e) => vec![host(&e.host)],
            Event::HostAddressChanged(e) => vec![host(&e.host)],
            Event::HostShutdownBegan(e) => vec![host(&e.host)],
            Event::HostFenced(e) => vec![host(&e.host)],
            Event::FenceDeviceChecked(e) => vec![host(&e.host)],
            Event::FenceDeviceHealthChanged(e) => vec![host(&e.host)],
            Event::HostServiceChanged(e) => vec![host(&e.host)],
            Event::HostFailoverConfirmed(e) => vec![host(&e.host)],
            Event::HostWatchdogChanged(e) => vec![host(&e.host)],
            Event::FenceDevicesChanged(e) => vec![host(&e.host)],
            Event::HostPowerOrdered(e) => vec![host(&e.host), host(&e.by)],
            Event::ClusterPowerSavingChanged(e) => vec![cluster(&e.cluster)],
            Event::HostPowerSavingBegan(e) => vec![host(&e.host)],
            Event::HostWentOffline(e) => vec![host(&e.host)],
            Event::HostWakeRequested(e) => vec![host(&e.host)],
            Event::HostPowerSavingFailed(e) => vec![host(&e.host)],
            Event::HostPowerSavingEnded(e) => vec![host(&e.host)],
            Event::HostPowerAnswered(e) => vec![host(&e.host)],
            Event::AffinityGroupDefined(e) => vec![format!("affinity_group/{}", e.group)],
            Event::AffinityGroupRemoved(e) => vec![format!("affinity_group/{}", e.group)],
            Event::VmSchedulingChanged(e) => vec![vm(&e.vm)],
            Event::HostLabelsChanged(e) => vec![host(&e.host)],
            Event::HostLoadReported(e) => vec![host(&e.host)],
            Event::HostGuestsCalledBack(e) => vec![host(&e.host)],
            Event::SiteUpgradeOrdered(e) => e.hosts.iter().map(host).collect(),
            Event::HostUpgradeBegan(e) => vec![host(&e.host)],
            Event::HostUpgradeEnded(e) => vec![host(&e.host)],
            Event::HostMachineReported(e) => vec![host(&e.host)],
            Event::HostTopologyReported(e) => vec![host(&e.host)],
            Event::VmPinned(e) => vec![vm(&e.vm), host(&e.host)],
            Event::HostCapabilitiesReported(e) => vec![host(&e.host)],
            Event::HostDevicesReported(e) => vec![host(&e.host)],
            Event::HostVfCountChanged(e) => vec![host(&e.host)],
            Event::DeviceMappingDefined(e) => vec![format!("device_mapping/{}", e.name)],
            Event::DeviceMappingRemoved(e) => vec![format!("device_mapping/{}", e.name)],
            Event::LunDefined(e) => vec![format!("lun/{}", e.lun)],
            Event::LunRemoved(e) => vec![format!("lun/{}", e.lun)],
            Event::ImageSourceDefined(ImageSourceDefined { name, .. })
            | Event::ImageSourceRemoved(ImageSourceRemoved { name })
            | Event::ImageRefreshRequested(ImageRefreshRequested { name })
            | Event::ImageRefreshStarted(ImageRefreshStarted { name, .. })
            | Event::ImageRefreshEnded(ImageRefreshEnded { name, .. }) => vec![format!("image_source/{name}")],
            Event::ImageVersionDefined(e) => {
                vec![format!("image_source/{}", e.version.source), format!("disk/{}", e.disk)]
            }
            Event::VfProfileDefined(e) => vec![network(&e.network)],
            Event::VmHostDevicesBooked(e) => vec![vm(&e.vm), host(&e.host)],
            Event::LeaderChanged(e) => vec![host(&e.host)],
            Event::WebhookDefined(e) => vec![format!("webhook/{}", e.name)],
            Event::WebhookRemoved(e) => vec![format!("webhook/{}", e.name)],
            Event::WebhookDelivered(e) => vec![format!("webhook/{}", e.name)],
            Event::VmObservedUnwell(e) => vec![vm(&e.vm), host(&e.host)],
            Event::ClusterSchedulingChanged(e) => vec![format!("cluster/{}", e.cluster)],
            Event::ClusterMigrationPolicyChanged(e) => vec![format!("cluster/{}", e.cluster)],
            Event::MigrationStarted(e) => vec![vm(&e.vm), host(&e.from), host(&e.to)],
            Event::MigrationProgressed(e) => vec![vm(&e.vm), host(&e.host)],
            Event::MigrationCommitted(e) => vec![vm(&e.vm), host(&e.from), host(&e.to)],
            Event::MigrationAborted(e) => vec![vm(&e.vm), host(&e.from), host(&e.to)],
            Event::SuspensionStarted(e) => vec![vm(&e.vm), host(&e.host)],
            Event::SuspensionCompleted(e) => vec![vm(&e.vm), host(&e.host)],
            Event::SuspensionAborted(e) => vec![vm(&e.vm), host(&e.host)],
            Event::SuspensionDiscarded(e) => vec![vm(&e.vm), host(&e.host)],
            Event::DomainDefined(e) => vec![domain(&e.domain)],
            Event::DomainRemoved(e) => vec![domain(&e.domain)],
            Event::DomainSpaceReported(e) => vec![domain(&e.domain)],
            Event::DomainObserved(e) => vec![domain(&e.domain), host(&e.host)],
            Event::DomainReservationsChanged(e) => vec![domain(&e.domain)],
            Event::HostRegistrationGranted(e) => vec![domain(&e.domain), host(&e.host)],
            Event::HostRegistrationReported(e) => vec![domain(&e.domain), host(&e.host)],
            Event::HostEvicted(e) => vec![domain(&e.domain), host(&e.host), host(&e.by)],
            Event::DomainKeeperChanged(e) => vec![domain(&e.domain), host(&e.host)],
            Event::StaleWriteRefused(e) => vec![domain(&e.domain), host(&e.host)],
            Event::DiskDefined(e) => vec![format!("disk/{}", e.disk)],
            Event::DiskRemoved(e) => vec![format!("disk/{}", e.disk)],
            Event::DomainEncryptionChanged(e) => vec![domain(&e.domain)],
            Event::DomainKeyDefined(e) => vec![domain(&e.domain)],
            Event::DomainKeyConfirmed(e) => vec![domain(&e.domain)],
            Event::HostSealingKeysStored(e) => vec![host(&e.host)],
            Event::DiskEncryptionOrdered(e) => vec![format!("disk/{}", e.disk)],
            Event::DiskRecreated(e) => vec![format!("disk/{}", e.disk)],
            Event::DiskOverwriteBegan(e) => vec![format!("disk/{}", e.disk)],
            Event::VolumeDefined(e) => vec![format!("volume/{}", e.volume)],
            Event::VolumeRemoved(e) => vec![format!("volume/{}", e.volume)],
            Event::SnapshotDefined(e) => vec![vm(&e.vm)],
            Event::SnapshotRemoved(e) => vec![vm(&e.vm)],
            Event::SnapshotRestored(e) => vec![vm(&e.vm)],
            Event::VmGenerationChanged(e) => vec![vm(&e.vm)],
            Event::SnapshotScheduleChanged(e) => vec![vm(&e.vm)],
            Event::PoolMemberChanged(e) => vec![vm(&e.vm)],
            Event::TemplateDefined(e) => vec![format!("template/{}", e.template)],
            Event::TemplateDomainLost(e) => vec![format!("template/{}", e.template)],
            Event::TemplateRemoved(e) => vec![format!("template/{}", e.template)],
            Event::PoolDefined(e) => vec![format!("pool/{}", e.name)],
            Event::PoolRemoved(e) => vec![format!("pool/{}", e.name)],
            Event::PoolTpmPolicyChanged(e) => vec![format!("pool/{}", e.name)],
            Event::JobOrdered(e) => [job(&e.job)].into_iter().chain(e.definition.vm.iter().map(vm)).collect(),
            Event::JobEnded(e) => [job(&e.job)].into_iter().chain(e.vm.iter().map(vm)).collect(),
            Event::JobProgressed(e) => vec![job(&e.job)],
            Event::JobAdvanced(e) => vec![job(&e.job)],
            Event::AttemptFenced(e) => vec![job(&e.job)],
            Event::AttemptEnded(e) => vec![job(&e.job)],
            Event::AttemptBegan(e) => vec![job(&e.attempt.job)],
            Event::NetworkDefined(e) => vec![network(&e.name)],
            Event::NetworkRemoved(e) => vec![network(&e.name)],
            Event::AddressAssigned(e) => vec![vm(&e.vm), network(&e.network)],
            Event::AddressReleased(e) => vec![vm(&e.vm), network(&e.network)],
            Event::HostOverlayChanged(e) => vec![host(&e.host)],
            Event::HostFirewallRestored(e) => vec![host(&e.host)],
            Event::NetworkPathsReported(e) => {
                [host(&e.host)].into_iter().chain(e.failures.keys().map(|name| network(name))).collect()
            }
            Event::HostAddressesReported(e) => vec![host(&e.host)],
            Event::DhcpOptionsChanged(e) => vec![network(&e.network)],
            Event::OverlayOptionsChanged(e) => vec![network(&e.network)],
            Event::ProfileOptionsChanged(e) => vec![network(&e.network)],
            Event::FurtherAddressesChanged(e) => vec![vm(&e.vm), network(&e.network)],
            Event::NicNetworkChanged(e) => vec![vm(&e.vm), network(&e.network)],
            Event::PhysicalNetworkDefined(e) => vec![network(&e.name)],
            Event::VmLinkChanged(e) => vec![vm(&e.vm)],
            Event::MacPoolChanged(e) => vec![format!("cluster/{}", e.cluster)],
            Event::MacAssigned(e) => vec![vm(&e.vm)],
            Event::SecurityGroupDefined(e) => vec![format!("security_group/{}", e.name)],
            Event::SecurityGroupRemoved(e) => vec![format!("security_group/{}", e.name)],
            Event::ExtendedRulesDefined(e) => vec![format!("security_group/{}", e.name)],
            Event::AddressSetDefined(e) => vec![format!("address_set/{}", e.name)],
            Event::AddressSetRemoved(e) => vec![format!("address_set/{}", e.name)],
            Event::NicPolicyChanged(e) => vec![vm(&e.vm)],
            Event::NicCaptureStarted(e) => vec![vm(&e.vm)],
            Event::GuestAccessRequested(e) => vec![vm(&e.vm)],
            Event::ExternalEventRecorded(e) => [
                e.vm.as_ref().map(vm),
                e.host.as_ref().map(host),
                e.cluster.as_ref().map(cluster),
                e.data_center.map(|id| format!("data_center/{id}")),
                e.domain.as_ref().map(domain),
                e.template.map(|id| format!("template/{id}")),
            ]
            .into_iter()
            .flatten()
            .collect(),
            Event::HostNetworkChangeRequested(e) => vec![host(&e.host)],
            Event::HostNetworkChangeAdvanced(e) => vec![host(&e.host)],
            Event::HostNetworkChangeEnded(e) => vec![host(&e.host)],
            Event::HostNetworkReported(e) => vec![host(&e.host)],
            Event::HostNetworkOptionsRequested(e) => vec![host(&e.host)],
            Event::HostNetworkOptionsReported(e) => vec![host(&e.host)],
            Event::NetworkRoleChanged(e) => vec![format!("cluster/{}", e.cluster)],
            Event::MigrationNetworkBypassed(e) => vec![vm(&e.vm), host(&e.host)],
            Event::PortForwardCreated(e) => vec![vm(&e.vm)],
            Event::PortForwardRemoved(e) => vec![vm(&e.vm)],
            Event::FloatingRangeChanged(e) => vec![format!("network/{}", e.network)],
            Event::FloatingIpCreated(e) => vec![format!("network/{}", e.network)],
            Event::FloatingIpAttached(e) => vec![vm(&e.vm)],
            Event::FloatingIpDetached(e) => vec![vm(&e.vm)],
            Event::FloatingIpRemoved(e) => vec![format!("network/{}", e.network)],
            Event::ApiAddressChanged(e) => vec![format!("site/{}", e.site)],
            Event::ApiAddressAssigned(e) => vec![host(&e.host)],
            Event::ApiAddressReleased(e) => vec![host(&e.host)],
            Event::ApiAddressActivated(e) => vec![host(&e.host)],
            Event::ApiAddressFailed(e) => vec![host(&e.host)],
            Event::ClusterChanged(e) => vec![cluster(&e.cluster)],
            Event::ClusterRemoved(e) => vec![cluster(&e.cluster)],
            Event::QuotaChanged(e) => vec![cluster(&e.cluster)],
            Event::ClusterMemoryPolicyChanged(e) => vec![cluster(&e.cluster)],
            Event::HostClusterChanged(e) => vec![host(&e.host), cluster(&e.from), cluster(&e.to)],
            Event::VmClusterChanged(e) => vec![vm(&e.vm), cluster(&e.from), cluster(&e.to)],
            Event::VmMetadataChanged(e) => vec![vm(&e.vm)],
            Event::VmRebootRequested(e) => vec![vm(&e.vm)],
            Event::VmShutdownConfigured(e) => vec![vm(&e.vm)],
            Event::VmShutdownTimedOut(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmPathsRecorded(e) => vec![vm(&e.vm), host(&e.host)],
            Event::VmPathsRebound(e) => vec![vm(&e.vm), host(&e.host)],
            Event::AnnotationsChanged(e) => match e.object {
                AnnotatedObject::Site => Vec::new(),
                AnnotatedObject::Vm(id) => vec![vm(&id)],
                AnnotatedObject::Disk(id) => vec![format!("disk/{id}")],
            },
            Event::DiskClusterAssigned(e) => vec![format!("disk/{}", e.disk), cluster(&e.cluster)],
            Event::ProjectDefined(e) => vec![format!("project/{}", e.project)],
            Event::ProjectRemoved(e) => vec![format!("project/{}", e.project)],
            Event::OwnerChanged(e) => {
                let object = if let OwnedObject::Vm(id) = &e.object { Some(vm(id)) } else { None };
                object.into_iter().chain(e.from.iter().chain(&e.to).map(|id| format!("project/{id}"))).collect()
            }
            Event::RequiredGroupChanged(e) => vec![network(&e.network)],
            Event::DataCenterChanged(e) => vec![format!("data_center/{}", e.data_center)],
            Event::DataCenterRemoved(e) => vec![format!("data_center/{}", e.data_center)],
            Event::InstanceTypeDefined(_)
            | Event::InstanceTypeRemoved(_)
            | Event::CustomRoleDefined(_)
            | Event::CustomRoleRemoved(_) => Vec::new(),
            Event::SiteBackupChanged(e) => vec![repository(&e.repository)],
            Event::SiteRestored(_) | Event::SiteResumed(_) => Vec::new(),
            Event::ReplicaChanged(e) => vec![vm(&e.vm)],
            Event::ReplicaRemoved(e) => vec![vm(&e.vm)],
            Event::ClaimsChecked(e) => vec![repository(&e.repository)],
            Event::VmImportChanged(e) => vec![vm(&e.vm)],
            Event::VmImportProgressed(e) => vec![vm(&e.vm)],
            Event::VmImportRemoved(e) => vec![vm(&e.vm)],
            Event::SiteImportRunRequested(_) => Vec::new(),
            Event::VmFailedOver(e) => vec![vm(&e.vm), repository(&e.repository)],
            Event::RepositoryDefined(e) => vec![repository(&e.name)],
            Event::RepositoryRemoved(e) => vec![repository(&e.name)],
            Event::BackupScheduleDefined(e) => vec![format!("backup_schedule/{}", e.name)],
            Event::BackupScheduleRemoved(e) => vec![format!("backup_schedule/{}", e.name)],
            Event::BackupTaskOrdered(e) => {
                e.definition.work.vm().iter().map(vm).chain([repository(&e.definition.repository)]).collect()
            }
            Event::BackupTaskAdvanced(e) => vec![format!("backup_task/{}", e.task)],
            Event::BackupCompleted(e) => vec![vm(&e.vm), repository(&e.repository)],
            Event::BackupFailed(e) => e.vm.iter().map(vm).chain([repository(&e.repository)]).collect(),
            Event::RepositoryMaintained(e) => vec![repository(&e.repository)],
            Event::BackupDeleted(e) => vec![repository(&e.repository)],
            Event::RepositoryConfigured(e) => vec![repository(&e.name)],
            Event::BackupTaskOptionSet(_) => Vec::new(),
            Event::BackupAnnotated(e) => vec![repository(&e.repository)],
            Event::BackupsCopied(e) => vec![repository(&e.repository)],
            Event::FailoverPointRecorded(e) => vec![vm(&e.vm), repository(&e.repository)],
            Event::RepositoryReadabilityChanged(e) => vec![repository(&e.repository)],
            Event::ObjectBackupOrdered(e) => vec![e.object.entity(), repository(&e.definition.repository)],
            Event::ObjectBackupCompleted(e) => vec![e.object.entity(), repository(&e.repository)],
            Event::ObjectBackupFailed(e) => vec![e.object.entity(), repository(&e.repository)],
            Event::BackupGroupOrdered(e) => vec![repository(&e.definition.repository)],
            Event::BackupGroupAdvanced(e) => vec![format!("backup_task/{}", e.group)],
            Event::BackupGroupHeld(e) => vec![format!("backup_task/{}", e.group)],
            Event::BackupScheduleGroupingChanged(e) => vec![format!("backup_schedule/{}", e.name)],
            Event::BackupVolumeDefined(e) => vec![repository(&e.source.repository)],
            Event::DrillOrdered(e) => vec![vm(&e.vm), repository(&e.definition.repository)],
            Event::DrillStarted(e) => vec![vm(&e.vm)],
            Event::DrillPassed(e) => vec![vm(&e.vm), repository(&e.result.repository)],
            Event::DrillFailed(e) => vec![vm(&e.vm), repository(&e.result.repository)],
            Event::DrillDismissed(e) => vec![vm(&e.vm)],
            Event::TpmResetOrdered(e) => vec![job(&e.job)],
            Event::JobOwnerRecorded(e) => vec![job(&e.job), user(&e.user)],
            Event::SpmGranted(e) => vec![format!("data_center/{}", e.data_center), host(&e.host)],
            Event::SpmReleased(e) => vec![format!("data_center/{}", e.data_center), host(&e.host)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose only kind of event has grown a field.
    #[expect(unreachable_pub, reason = "`events!` makes its items public")]
    mod grown {
        use super::*;

        #[derive(Serialize, Deserialize)]
        pub(crate) struct SeenV1 {
            pub host: HostId,
        }

        impl From<SeenV1> for Seen {
            fn from(old: SeenV1) -> Seen {
                Seen { host: old.host, times: 1 }
            }
        }

        events! {
            7 Seen level 3 max(|e| e.times) version 2 { host: HostId, times: u32 } from { 1 => SeenV1 }
        }
    }

    #[test]
    fn an_event_of_an_older_version_is_upcast_to_the_current_one() {
        let old = EncodedEvent { kind: 7, version: 1, payload: codec::encode(&grown::SeenV1 { host: HostId(3) }) };
        let seen = grown::Event::from(grown::Seen { host: HostId(3), times: 1 });
        assert_eq!(grown::Event::decode(&old), Ok(seen.clone()));
        let encoded = seen.encode();
        assert_eq!(seen.name(), "Seen");
        assert_eq!((encoded.kind, encoded.version), (seen.kind(), 2));
        assert_eq!(grown::Event::decode(&encoded), Ok(seen));
        assert!(grown::Event::decode(&EncodedEvent { version: 3, ..encoded }).is_err());
        let level = |times| grown::Event::from(grown::Seen { host: HostId(3), times }).feature_level();
        assert_eq!((level(1), level(4)), (3, 4));
        assert_eq!(grown::Event::KINDS, [(7, "Seen")]);
        assert_eq!(grown::Event::schemas(&mut Vec::new()).len(), 1);
    }
}

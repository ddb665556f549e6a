//! Events: the recorded decisions and observations. Append-only: a kind number and a version never change meaning.
//!
//! Each event is stored as (kind, version, payload). A new variant needs a new feature level. A new field needs a new
//! version: the old type is kept, frozen, with a `From` that up-casts it, and the declaration lists both:
//!
//! ```text
//! 41 VmRenamed level 1 version 2 { vm: VmId, name: String, why: String } from { 1 => VmRenamedV1 }
//!     subjects [vm] secrets []
//! ```
//!
//! Every event declares its `level`: the leader logs it only once all hosts support that feature level, because an
//! older host stops at an event that it cannot decode. `max(|e| ...)` raises the level for content that was added
//! later, such as the layout of a VM's spec.
//!
//! `subjects` lists the fields that identify the event's entities, the main one first. A name needs its [`EntityKind`]:
//! `name as Pool`. `secrets` lists the fields that clients must not receive in full. Each implements [`Redact`], or
//! names a function after `with`.
//!
//! Data warehouses keep the JSON of old events unchanged, so a new field also needs `#[serde(default)]`.
//!
//! The golden bytes of every version of every variant are kept in `tests/golden/`.

mod subject;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use self::subject::{Subject, SubjectKey};
use crate::backup::{
    BackupObject, BackupPhase, BackupSchedule, BackupTask, MaintenanceResult, Repository, StoredBackup,
};
use crate::codec::{self, CodecError};
use crate::command::{GuestOperation, HostCandidate, HostFacts};
use crate::entity::EntityKind;
use crate::ids::{
    AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, MigrationId, Seq, SiteId, TokenId, VmId,
};
use crate::network::{
    ChangeStep, FloatingRange, HostNetworkChange, HostNetworkOptions, HostNetworkStatus, IpProtocol, MacRange, Network,
    NetworkRole, OverlayStatus, PhysicalNetwork, SecurityGroup,
};
use crate::project::{OwnedObject, Project, ProjectId};
use crate::redact::{Redact, mask_unattend};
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

const FENCING_LEVEL: u32 = 5;
const STORAGE_EVICTION_LEVEL: u32 = 13;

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
    (@subject $entities:ident, $field:expr) => { Subject::add_to(&$field, &mut $entities) };
    (@subject $entities:ident, $field:expr, $entity:ident) => {
        SubjectKey::add_as(&$field, EntityKind::$entity, &mut $entities)
    };
    (@secret $field:expr) => { Redact::redact(&mut $field) };
    (@secret $field:expr, $redact:path) => { $redact(&mut $field) };
    ($(
        $(#[$doc:meta])* $kind:literal $name:ident level $level:literal $(max($content_level:expr))? $(version $version:literal)?
        { $($(#[$field_doc:meta])* $field:ident : $type:ty),* $(,)? }
        $(from { $($old:literal => $former:ty),+ $(,)? })?
        subjects [$($($step:ident $(($($argument:tt)*))?).+ $(as $entity:ident)?),*]
        secrets [$($secret:ident $(with $redact:path)?),*]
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

        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        pub enum Event {
            $($(#[$doc])* $name($name),)*
        }

        // The derived function is `#[inline]`, so each caller would compile its own copy of about 80 KiB.
        impl Clone for Event {
            fn clone(&self) -> Event {
                match self { $(Event::$name(event) => Event::$name(event.clone()),)* }
            }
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

            /// The entities that the event concerns, for stream filters: `vm/<id>`, `host/<id>`, ...
            pub fn entities(&self) -> Vec<String> {
                let mut entities = Vec::new();
                match self {
                    $(Event::$name(_event) => {
                        $(events!(@subject entities, _event $(.$step $(($($argument)*))?)+ $(, $entity)?);)*
                    })*
                }
                entities
            }

            /// The event as clients receive it.
            pub fn redacted(mut self) -> Event {
                match &mut self {
                    $(Event::$name(_event) => {
                        $(events!(@secret _event.$secret $(, $redact)?);)*
                    })*
                }
                self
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
        subjects [site] secrets []
    2 DataCenterCreated level 1 { data_center: DataCenterId, name: String } subjects [data_center] secrets []
    3 ClusterCreated level 1 { cluster: ClusterId, data_center: DataCenterId, name: String, scheduling: SchedulingPolicy }
        subjects [cluster] secrets []
    /// Hosts may discard the batches up to `upto`.
    4 EventsTrimmed level 1 { upto: Seq } subjects [] secrets []
    /// The site moved to this feature level, which every reachable host supports.
    5 FeatureLevelActivated level 1 { level: u32 } subjects [] secrets []
    /// The number of voters was set. It applies once the site has that many hosts.
    6 VoterCountChanged level 2 { voters: u8 } subjects [] secrets []
    /// The site was recovered on one host after the permanent loss of the voter majority, with a new generation and a
    /// new CA.
    7 SiteRecovered level 2 { generation: u32, host: HostId, ca: Fingerprint } subjects [host] secrets []
    /// The cluster's migration policy changed. VMs can override it.
    8 ClusterMigrationPolicyChanged level 3 { cluster: ClusterId, policy: MigrationPolicy }
        subjects [cluster] secrets []
    /// Automatic fencing was armed or disarmed. An operator's confirmation and a host reboot release permits in either
    /// case.
    9 FencingSwitched level 5 { armed: bool } subjects [] secrets []

    10 TokenCreated level 1 max(|e| e.purpose.feature_level())
        { token: TokenId, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }
        subjects [token] secrets [secret_hash]
    11 TokenRevoked level 1 { token: TokenId } subjects [token] secrets []
    /// The join token was consumed by a host.
    12 TokenUsed level 1 { token: TokenId, host: HostId } subjects [token, host] secrets []

    20 HostJoined level 1 { host: HostId, cluster: ClusterId, candidate: HostCandidate } subjects [host] secrets []
    21 CertificateIssued level 1 { host: HostId, serial: String, fingerprint: Fingerprint, not_after_ms: u64 }
        subjects [host] secrets []
    /// A host reported for the first time since its boot, or its facts changed.
    22 HostReported level 1 { host: HostId, counter: u64, facts: HostFacts } subjects [host] secrets []
    /// The host has a new boot id, so no guest of the previous boot is running.
    23 HostRebooted level 1 { host: HostId, from: BootId, to: BootId } subjects [host] secrets []
    24 HostSuspected level 1 { host: HostId } subjects [host] secrets []
    25 HostUnreachable level 1 { host: HostId } subjects [host] secrets []
    26 HostRecovered level 1 { host: HostId } subjects [host] secrets []
    27 HostMaintenanceRequested level 1 { host: HostId } subjects [host] secrets []
    28 HostActivated level 1 { host: HostId } subjects [host] secrets []
    29 HostRemoved level 1 { host: HostId } subjects [host] secrets []
    30 HostSpmPriorityChanged level 1 { host: HostId, priority: i8 } subjects [host] secrets []
    /// The host's failure domain, such as a rack or a power feed, changed. Empty: the host shares none.
    31 HostFailureDomainChanged level 2 { host: HostId, domain: String } subjects [host] secrets []
    /// The host reported the CPU models that it can provide to guests.
    32 HostProcessorReported level 3 max(|e| e.processor.feature_level())
        { host: HostId, counter: u64, processor: HostProcessor } subjects [host] secrets []
    33 HostRenamed level 4 { host: HostId, name: String } subjects [host] secrets []
    /// The host's address changed.
    34 HostAddressChanged level 4 { host: HostId, address: String } subjects [host] secrets []
    /// The host is shutting down. Its guests are migrated, or shut down and restarted.
    35 HostShutdownBegan level 4 { host: HostId, boot: BootId } subjects [host] secrets []
    /// The unreachable host was fenced with this evidence. The exits of the guests whose release class accepts it
    /// follow.
    36 HostFenced level 5 max(|e| e.evidence.feature_level()) { host: HostId, evidence: ReleaseEvidence }
        subjects [host] secrets []
    /// The host's fence devices changed. `devices` is the complete list.
    37 FenceDevicesChanged level 5 { host: HostId, devices: Vec<FenceDevice> } subjects [host] secrets [devices]
    /// The proxy host `by` was ordered to power the host off or on, and does so when it applies this event.
    38 HostPowerOrdered level 5 { host: HostId, action: PowerAction, by: HostId, asked: bool }
        subjects [host, by] secrets []
    39 HostPowerAnswered level 5 { host: HostId, order: Seq, outcome: PowerOutcome } subjects [host] secrets []

    40 VmDefined level 1 max(|e| e.spec.feature_level())
        { vm: VmId, name: String, cluster: ClusterId, spec: Arc<VmSpec>, run_strategy: RunStrategy }
        subjects [vm] secrets [spec]
    41 VmRenamed level 1 { vm: VmId, name: String } subjects [vm] secrets []
    42 VmSpecChanged level 1 max(|e| e.spec.feature_level())
        { vm: VmId, spec: Arc<VmSpec> } subjects [vm] secrets [spec]
    43 VmRunStrategyChanged level 1 { vm: VmId, run_strategy: RunStrategy } subjects [vm] secrets []
    44 VmDeleted level 1 { vm: VmId } subjects [vm] secrets []
    45 VmDesiredChanged level 1 { vm: VmId, desired: Desired } subjects [vm] secrets []
    46 VmDesiredReset level 1 { vm: VmId } subjects [vm] secrets []
    /// The scheduler's choice, with its reasons.
    47 VmPlaced level 1 max(|e| e.explanation.feature_level()) { vm: VmId, explanation: Arc<Explanation> }
        subjects [vm] secrets []
    /// The VM may run on the host. The epoch is the seq of this batch, which grants at most one permit.
    48 VmPermitGranted level 1 { vm: VmId, host: HostId, boot: BootId, release: ReleaseClass }
        subjects [vm, host] secrets []
    49 VmPermitReleased level 1 max(|e| e.evidence.feature_level())
        { vm: VmId, epoch: Epoch, evidence: ReleaseEvidence } subjects [vm] secrets []
    50 VmObservedStatus level 1 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, status: GuestStatus }
        subjects [vm, host] secrets []
    51 VmObservedExit level 1 max(|e| e.reason.feature_level())
        { vm: VmId, epoch: Epoch, host: HostId, counter: u64, reason: ExitReason, detail: String }
        subjects [vm, host] secrets []
    /// The guest agent reported these facts.
    52 VmObservedGuest level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, facts: Arc<GuestFacts> }
        subjects [vm, host] secrets []

    /// A pause or resume of the guest was requested.
    53 VmDesiredPause level 3 { vm: VmId, paused: bool } subjects [vm] secrets []
    /// A live migration started. Its id is the seq of this batch, and `explanation` gives the choice of the target.
    54 MigrationStarted level 3 max(|e| e.explanation.feature_level())
        { vm: VmId, epoch: Epoch, from: HostId, to: HostId, to_boot: BootId, explanation: Arc<Explanation> }
        subjects [vm, from, to] secrets []
    /// The source reported the progress of the migration.
    55 MigrationProgressed level 3 { vm: VmId, migration: MigrationId, host: HostId, counter: u64, progress: MigrationProgress }
        subjects [vm, host] secrets []
    /// The permit passed to the target. The new epoch is the seq of this batch.
    56 MigrationCommitted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, boot: BootId, release: ReleaseClass, counter: u64 }
        subjects [vm, from, to] secrets []
    /// The migration was aborted, and the permit stays with the source.
    57 MigrationAborted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, reason: AbortReason, detail: String }
        subjects [vm, from, to] secrets []
    /// The guest is paused on this disk error, or the error was cleared.
    58 VmObservedDiskFault level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, fault: Option<DiskFault> }
        subjects [vm, host] secrets []

    60 SpmGranted level 1 { data_center: DataCenterId, host: HostId } subjects [data_center, host] secrets []
    61 SpmReleased level 1 { data_center: DataCenterId, host: HostId } subjects [data_center, host] secrets []

    /// A hot-plug or hot-unplug of these devices was requested. The guest's host executes it.
    62 VmDesiredDevices level 3 max(|e| e.plug.tagged_fields_level())
        { vm: VmId, epoch: Epoch, plug: Devices, unplug: Vec<String> } subjects [vm] secrets []
    /// The host reported the hot-plug status of one device.
    63 VmObservedDevice level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, device: String, word: DeviceReport }
        subjects [vm, host] secrets []
    /// The memory target of the running guest was set. The maximum is its configured memory.
    64 VmDesiredMemory level 3 { vm: VmId, mib: u64 } subjects [vm] secrets []

    /// An affinity group was created or changed.
    69 AffinityGroupDefined level 5 { group: AffinityGroupId, definition: AffinityGroup } subjects [group] secrets []
    70 AffinityGroupRemoved level 5 { group: AffinityGroupId } subjects [group] secrets []
    /// The VM's scheduling settings changed.
    71 VmSchedulingChanged level 5 { vm: VmId, scheduling: VmScheduling } subjects [vm] secrets []
    /// The host's labels changed. `labels` is the complete set.
    72 HostLabelsChanged level 5 { host: HostId, labels: BTreeSet<String> } subjects [host] secrets []

    /// The cluster's scheduling policy or options changed.
    73 ClusterSchedulingChanged level 5 { cluster: ClusterId, scheduling: SchedulingPolicy, options: ClusterOptions }
        subjects [cluster] secrets []
    /// The host's CPUs have been overloaded for minutes, or no longer are.
    74 HostLoadReported level 5 { host: HostId, counter: u64, busy: bool } subjects [host] secrets []
    /// Failback was requested for the guests that were evacuated from the host.
    75 HostGuestsCalledBack level 5 { host: HostId } subjects [host] secrets []
    /// The guest failed a liveness probe that it had passed before. Its reset follows.
    76 VmObservedUnwell level 5 { vm: VmId, epoch: Epoch, host: HostId, detail: String } subjects [vm, host] secrets []

    /// A rolling upgrade of these hosts was ordered, optionally with a reboot of each. An empty set cancels it for
    /// hosts that have not started.
    77 SiteUpgradeOrdered level 6 { hosts: BTreeSet<HostId>, reboot: bool } subjects [hosts] secrets []
    /// The host runs its upgrade command when it applies this event.
    78 HostUpgradeBegan level 6 { host: HostId, boot: BootId } subjects [host] secrets []
    79 HostUpgradeEnded level 6 { host: HostId, order: Seq, failure: Option<String> } subjects [host] secrets []
    /// The host reported its hardware, operating system and network interfaces.
    80 HostMachineReported level 7 { host: HostId, counter: u64, machine: HostMachine } subjects [host] secrets []
    /// The host became the leader.
    81 LeaderChanged level 7 { host: HostId } subjects [host] secrets []

    /// A browser session was created. It has the permissions of the credential in `by`, and ends with it.
    85 SignedIn level 9 max(|e| e.purpose.feature_level().max(e.by.feature_level()))
        { token: TokenId, by: SignedInBy, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }
        subjects [token] secrets [secret_hash]

    /// A user was created or changed.
    86 UserDefined level 10 { user: Account, definition: User } subjects [user] secrets [definition]
    /// A user was deleted, with their roles and tokens.
    87 UserRemoved level 10 { user: Account } subjects [user] secrets []
    /// The token that this batch creates belongs to this user.
    88 TokenAssigned level 10 { token: TokenId, user: Account } subjects [token, user] secrets []
    89 RoleGranted level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
        subjects [principal, scope] secrets []
    90 RoleRevoked level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
        subjects [principal, scope] secrets []
    91 DirectoryDefined level 10 { name: String, directory: Arc<Directory> }
        subjects [name as Directory] secrets [directory]
    /// A directory was deleted, with its users and the roles of its groups.
    92 DirectoryRemoved level 10 { name: String } subjects [name as Directory] secrets []

    /// A webhook was created or changed. A new one receives the events after this one; an existing one keeps its
    /// cursor.
    82 WebhookDefined level 7 { name: String, webhook: Webhook } subjects [name as Webhook] secrets [webhook]
    83 WebhookRemoved level 7 { name: String } subjects [name as Webhook] secrets []
    /// The webhook's cursor moved: forward after a delivery, or back for a resend.
    84 WebhookDelivered level 7 { name: String, upto: Seq } subjects [name as Webhook] secrets []

    /// A suspend to disk started. Its id is the seq of this batch.
    65 SuspensionStarted level 3 { vm: VmId, epoch: Epoch, host: HostId } subjects [vm, host] secrets []
    /// The host saved the paused guest to a file. This batch releases its permit.
    66 SuspensionCompleted level 3 { vm: VmId, suspension: MigrationId, host: HostId, counter: u64, bytes: u64 }
        subjects [vm, host] secrets []
    /// The suspend was aborted. The guest resumes, unless it has exited.
    67 SuspensionAborted level 3 { vm: VmId, suspension: MigrationId, host: HostId, reason: AbortReason, detail: String }
        subjects [vm, host] secrets []
    /// The saved memory of a suspended guest was discarded.
    68 SuspensionDiscarded level 3 { vm: VmId, suspension: MigrationId, host: HostId } subjects [vm, host] secrets []

    /// A storage domain was created or changed.
    100 DomainDefined level 11 max(|e| e.definition.location.feature_level())
        { domain: DomainId, definition: Domain } subjects [domain] secrets [definition]
    /// The storage domain was removed from the site, with its disks and volumes.
    101 DomainRemoved level 11 { domain: DomainId, name: String } subjects [domain] secrets []
    /// A host lost or regained access to the storage domain.
    102 DomainObserved level 11 { domain: DomainId, name: String, host: HostId, trouble: Option<String> }
        subjects [domain, host] secrets []
    103 DomainSpaceReported level 11 { domain: DomainId, name: String, space: Space, level: SpaceLevel }
        subjects [domain] secrets []
    /// This host became the domain's metadata owner, with `generation` as its fencing token.
    104 DomainKeeperChanged level 11 { domain: DomainId, host: HostId, generation: u64 }
        subjects [domain, host] secrets []
    /// A job attempt or a metadata write with a stale fencing token was rejected.
    105 StaleWriteRefused level 11 { domain: DomainId, host: HostId, token: u64, job: Option<JobId> }
        subjects [domain, host] secrets []
    /// A disk was created or changed.
    106 DiskDefined level 11 { disk: DiskId, definition: StoredDisk } subjects [disk] secrets []
    107 DiskRemoved level 11 { disk: DiskId, name: String } subjects [disk] secrets []
    /// A volume was allocated, extended or rebased.
    108 VolumeDefined level 11 max(|e| e.volume.feature_level()) { volume: VolumeId, definition: StoredVolume }
        subjects [volume] secrets []
    /// A volume was deleted and its space freed.
    109 VolumeRemoved level 11 { volume: VolumeId } subjects [volume] secrets []
    /// A snapshot was created, or its volumes were replaced.
    110 SnapshotDefined level 11 max(|e| e.definition.spec.feature_level())
        { vm: VmId, snapshot: SnapshotId, definition: Snapshot } subjects [vm] secrets [definition]
    111 SnapshotRemoved level 11 { vm: VmId, snapshot: SnapshotId, name: String } subjects [vm] secrets []
    /// The VM was restored to the snapshot. With a memory restore, it is now suspended on this host.
    112 SnapshotRestored level 11 { vm: VmId, snapshot: SnapshotId, name: String, host: HostId, suspension: Option<MigrationId> }
        subjects [vm] secrets []
    113 SnapshotScheduleChanged level 11 { vm: VmId, schedule: Option<SnapshotSchedule> } subjects [vm] secrets []
    114 TemplateDefined level 11 max(|e| e.definition.spec.feature_level())
        { template: TemplateId, definition: Template } subjects [template] secrets [definition]
    115 TemplateRemoved level 11 { template: TemplateId, name: String } subjects [template] secrets []
    116 PoolDefined level 11 { name: String, pool: VmPool } subjects [name as Pool] secrets []
    117 PoolRemoved level 11 { name: String } subjects [name as Pool] secrets []
    118 PoolMemberChanged level 11 { vm: VmId, member: PoolMember } subjects [vm] secrets []
    119 JobOrdered level 11 max(|e| e.definition.feature_level())
        { job: JobId, definition: Box<Job> } subjects [job, definition.vm] secrets []
    120 JobProgressed level 11 { job: JobId, progress: Progress } subjects [job] secrets []
    /// A step of the job completed, and these steps remain.
    121 JobAdvanced level 11 max(|e| JobStep::required_feature_level(&e.steps)) { job: JobId, steps: Vec<JobStep> }
        subjects [job] secrets []
    122 JobEnded level 11 max(|e| if e.kind == JobKind::Sparsify { crate::storage::SPARSIFY_LEVEL } else { crate::storage::FEATURE_LEVEL })
        { job: JobId, kind: JobKind, subject: String, vm: Option<VmId>, failure: Option<String> }
        subjects [job, vm] secrets []
    /// A host was assigned these tasks. The attempt's token is the seq of this batch.
    123 AttemptBegan level 11 max(|e| e.attempt.required_feature_level()) { attempt: Attempt } subjects [attempt.job] secrets []
    /// The attempt is stale, because its host was fenced. Its volumes stay reserved until it has ended.
    124 AttemptFenced level 11 { job: JobId, token: Seq, host: HostId } subjects [job] secrets []
    125 AttemptEnded level 11 { job: JobId, token: Seq, host: HostId, failure: Option<String> }
        subjects [job] secrets []

    /// A fence device reported this power status while its host was running: `on` verifies it, `off` disqualifies it.
    126 FenceDeviceChecked level 12 { host: HostId, device: String, power: PowerAction } subjects [host] secrets []
    /// A verified fence device returned an error at a check, or works again.
    127 FenceDeviceHealthChanged level 12 { host: HostId, device: String, is_failing: bool } subjects [host] secrets []
    /// hostd stopped in an orderly way and left its guests running, or started again.
    128 HostServiceChanged level 12 { host: HostId, is_stopped: bool } subjects [host] secrets []
    /// The host suspended its watchdog's reset because fencing is disarmed, or resumed it.
    169 HostWatchdogChanged level 12 { host: HostId, is_suspended: bool } subjects [host] secrets []

    /// The VM's disks were rolled back or imported, so its guest gets this VM generation ID from its next start or resume.
    150 VmGenerationChanged level 12 { vm: VmId, generation: uuid::Uuid } subjects [vm] secrets []

    /// The token that this batch creates is revoked when this user is disabled or removed.
    160 TokenCreatorRecorded level 12 { token: TokenId, user: Account } subjects [token, user] secrets []
    /// The user's entry in their directory was seen for the first time, or was renamed.
    161 DirectoryEntryChanged level 12 { user: Account, entry: DirectoryEntry } subjects [user] secrets []
    /// The directory no longer accepts the user. The revocations of their sessions and tokens follow in this batch.
    162 UserAccessRevoked level 12 { user: Account, reason: String } subjects [user] secrets []
    /// A write request failed. `caller` is written like an actor, or is `anonymous`.
    163 RequestFailed level 12
        { caller: String, user: Option<Account>, address: Option<String>, operation: String, vm: Option<VmId>, reason: String }
        subjects [user, vm] secrets []
    /// A sign-in failed. `user` is set only if the typed name is that of an existing user.
    164 SignInFailed level 12 { user: Option<Account>, address: String, reason: String } subjects [user] secrets []
    /// This many failed requests and sign-ins on the host were not recorded.
    165 AuditRecordsDropped level 12 { host: HostId, count: u64 } subjects [host] secrets []
    /// HA took effect for a running guest: the permit of this epoch has this release class from now on.
    166 VmPermitChanged level 12 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, release: ReleaseClass }
        subjects [vm, host] secrets []

    /// The user and group filters of an LDAP directory were replaced.
    176 DirectoryFiltersChanged level 12 { name: String, filters: crate::state::LdapFilters }
        subjects [name as Directory] secrets []
    /// This OpenID Connect group matches only its exact spelling. Its first role follows in this batch.
    177 GroupMadeCaseSensitive level 12 { group: Account } subjects [group.directory() as Directory] secrets []

    /// These settings replace those of the definition until the guest stops. Follows the permit of a run-once start, or
    /// a change that returns the CD-ROM drives to the definition.
    178 VmRunOnceChanged level 12 { vm: VmId, settings: crate::state::RunOnce } subjects [vm] secrets []

    /// A network was created or changed.
    180 NetworkDefined level 12 { name: String, definition: Network } subjects [name as Network] secrets []
    181 NetworkRemoved level 12 { name: String } subjects [name as Network] secrets []
    /// The NIC holds this address until it is released. `is_fixed`: its definition requests exactly this one.
    182 AddressAssigned level 12
        { vm: VmId, nic: String, network: String, #[schema(value_type = String)] ip: Ipv4Addr, is_fixed: bool }
        subjects [vm, network as Network] secrets []
    183 AddressReleased level 12 { vm: VmId, nic: String, network: String, #[schema(value_type = String)] ip: Ipv4Addr }
        subjects [vm, network as Network] secrets []
    /// The host's WireGuard key or the problems of its networks changed.
    184 HostOverlayChanged level 12 { host: HostId, index: u16, status: OverlayStatus } subjects [host] secrets []
    /// Other software had changed or deleted the host's NAT rules, and they were loaded again.
    185 HostFirewallRestored level 12 { host: HostId } subjects [host] secrets []
    /// A physical network or one of its profiles was created or changed.
    186 PhysicalNetworkDefined level 12 { name: String, definition: PhysicalNetwork }
        subjects [name as Network] secrets []
    /// The link of a NIC of the running or suspended guest was set up or down.
    187 VmLinkChanged level 12 { vm: VmId, nic: String, is_up: bool } subjects [vm] secrets []
    /// Without ranges, the cluster has no pool.
    188 MacPoolChanged level 12 { cluster: ClusterId, ranges: Vec<MacRange> } subjects [cluster] secrets []
    /// A new NIC got this address from the pool of the cluster.
    189 MacAssigned level 12 { vm: VmId, nic: String, cluster: ClusterId, #[schema(value_type = String)] mac: MacAddr }
        subjects [vm] secrets []
    /// A security group was created, or its rules were changed.
    190 SecurityGroupDefined level 12 { name: String, definition: SecurityGroup }
        subjects [name as SecurityGroup] secrets []
    191 SecurityGroupRemoved level 12 { name: String } subjects [name as SecurityGroup] secrets []
    /// The security groups, rate limits or mirroring of a NIC of the running or suspended guest were changed.
    192 NicPolicyChanged level 12 { vm: VmId, nic: String, policy: crate::state::NicPolicy } subjects [vm] secrets []
    /// The actor was authorized to capture the frames of a NIC.
    193 NicCaptureStarted level 12 { vm: VmId, nic: String } subjects [vm] secrets []
    /// The host is to try this configuration of its own network. The batch's seq identifies the change.
    194 HostNetworkChangeRequested level 12 { host: HostId, change: HostNetworkChange } subjects [host] secrets []
    /// The host's network change awaits a confirmation, or was confirmed or cancelled.
    195 HostNetworkChangeAdvanced level 12 { host: HostId, step: ChangeStep } subjects [host] secrets []
    /// After a failure, the host has its former configuration.
    196 HostNetworkChangeEnded level 12 { host: HostId, order: Seq, failure: Option<String> } subjects [host] secrets []
    /// The network configuration on the host's disk has changed.
    197 HostNetworkReported level 12 { host: HostId, status: HostNetworkStatus } subjects [host] secrets []
    /// A role of the cluster was assigned to a subnet, or deleted.
    198 NetworkRoleChanged level 12 { cluster: ClusterId, role: NetworkRole, #[schema(value_type = Option<String>)] subnet: Option<ipnet::IpNet> }
        subjects [cluster] secrets []
    /// A migration to `host` uses the management network, although the cluster has a migration network.
    199 MigrationNetworkBypassed level 12 { vm: VmId, host: HostId, why: String } subjects [vm, host] secrets []
    /// Every host forwards `port` to `target_port` of the NIC.
    200 PortForwardCreated level 12 { vm: VmId, protocol: IpProtocol, port: u16, nic: String, target_port: u16 }
        subjects [vm] secrets []
    /// The forward was deleted, or its NIC was.
    201 PortForwardRemoved level 12 { vm: VmId, protocol: IpProtocol, port: u16 } subjects [vm] secrets []
    /// The range of a physical network's floating IP addresses was set or deleted.
    202 FloatingRangeChanged level 12 { network: String, range: Option<FloatingRange> }
        subjects [network as Network] secrets []
    /// A floating IP address was allocated from the range of a physical network.
    203 FloatingIpCreated level 12 { #[schema(value_type = String)] ip: Ipv4Addr, network: String }
        subjects [network as Network] secrets []
    /// The floating IP address now leads to this NIC.
    204 FloatingIpAttached level 12 { #[schema(value_type = String)] ip: Ipv4Addr, vm: VmId, nic: String }
        subjects [vm] secrets []
    /// The floating IP address was detached, or its NIC was deleted. It stays allocated.
    205 FloatingIpDetached level 12 { #[schema(value_type = String)] ip: Ipv4Addr, vm: VmId } subjects [vm] secrets []
    /// The floating IP address is free again.
    206 FloatingIpRemoved level 12 { #[schema(value_type = String)] ip: Ipv4Addr, network: String }
        subjects [network as Network] secrets []
    /// The site's API address was set or deleted.
    207 ApiAddressChanged level 12 { site: SiteId, #[schema(value_type = Option<String>)] address: Option<std::net::SocketAddr> }
        subjects [site] secrets []
    /// The host takes the API address over, once no other host can have it.
    208 ApiAddressAssigned level 12 { host: HostId } subjects [host] secrets []
    /// The former holder has removed the API address.
    209 ApiAddressReleased level 12 { host: HostId } subjects [host] secrets []
    /// The host serves the API address.
    210 ApiAddressActivated level 12 { host: HostId } subjects [host] secrets []
    /// The host cannot serve the API address. It keeps trying unless another host gets it.
    211 ApiAddressFailed level 12 { host: HostId, why: String } subjects [host] secrets []

    /// The cluster's name, description or CPU model changed.
    220 ClusterChanged level 12 { cluster: ClusterId, name: String, settings: crate::state::ClusterSettings }
        subjects [cluster] secrets []
    /// The cluster was deleted with its roles and policies.
    221 ClusterRemoved level 12 { cluster: ClusterId, name: String } subjects [cluster] secrets []
    /// Without any limit, the cluster has no quota.
    222 QuotaChanged level 12 { cluster: ClusterId, quota: crate::quota::Quota } subjects [cluster] secrets []
    223 HostClusterChanged level 12 { host: HostId, from: ClusterId, to: ClusterId }
        subjects [host, from, to] secrets []
    /// The VM was moved to another cluster with its disks.
    224 VmClusterChanged level 12 { vm: VmId, from: ClusterId, to: ClusterId } subjects [vm, from, to] secrets []
    /// The VM's description, comment, tags or delete protection changed.
    225 VmMetadataChanged level 12 { vm: VmId, metadata: crate::state::VmMetadata } subjects [vm] secrets []
    /// The guest starts again after the shutdown that this batch requests.
    226 VmRebootRequested level 12 { vm: VmId } subjects [vm] secrets []
    /// An admin of the cluster has created the disk.
    227 DiskClusterAssigned level 12 { disk: DiskId, cluster: ClusterId } subjects [disk, cluster] secrets []
    /// The data center got this name. It also follows each `DataCenterCreated` but the first.
    230 DataCenterChanged level 12 { data_center: DataCenterId, name: String } subjects [data_center] secrets []
    231 DataCenterRemoved level 12 { data_center: DataCenterId, name: String } subjects [data_center] secrets []
    232 InstanceTypeDefined level 12 { name: String, definition: crate::state::InstanceType }
        subjects [name as InstanceType] secrets []
    233 InstanceTypeRemoved level 12 { name: String } subjects [name as InstanceType] secrets []
    234 CustomRoleDefined level 12 { name: String, definition: crate::state::CustomRole }
        subjects [name as CustomRole] secrets []
    235 CustomRoleRemoved level 12 { name: String } subjects [name as CustomRole] secrets []
    236 CustomRoleGranted level 12 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: String }
        subjects [principal, scope, role as CustomRole] secrets []
    237 CustomRoleRevoked level 12 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: String }
        subjects [principal, scope, role as CustomRole] secrets []
    /// A user who is not a site admin has requested the job.
    238 JobOwnerRecorded level 12 { job: JobId, user: Account } subjects [job, user] secrets []

    /// Automatic ballooning or KSM was turned on or off.
    260 ClusterMemoryPolicyChanged level 12 { cluster: ClusterId, policy: crate::state::MemoryPolicy }
        subjects [cluster] secrets []
    /// The certificate for the site's own DNS names was set or replaced.
    250 SiteCertificateChanged level 12 { site: SiteId, certificate: crate::state::SiteCertificate }
        subjects [site] secrets [certificate]
    251 SiteCertificateRemoved level 12 { site: SiteId } subjects [site] secrets []
    /// The user has enabled two-factor authentication, with the code of time step `step`.
    252 TotpEnabled level 12 { user: Account, secret: Sealed, step: u64, recovery_codes: Vec<Sealed> }
        subjects [user] secrets [secret, recovery_codes]
    /// The user has disabled two-factor authentication, or an administrator has reset it.
    253 TotpDisabled level 12 { user: Account } subjects [user] secrets []
    /// The codes up to this time step are no longer valid.
    254 TotpCodeAccepted level 12 { user: Account, step: u64 } subjects [user] secrets []
    /// The password was correct, but the code was wrong. `at_ms` is the leader's clock.
    255 TotpCodeRejected level 12 { user: Account, at_ms: u64 } subjects [user] secrets []
    /// `index` is the position among the unused codes.
    256 RecoveryCodeUsed level 12 { user: Account, index: u32 } subjects [user] secrets []
    257 RecoveryCodesReplaced level 12 { user: Account, recovery_codes: Vec<Sealed> }
        subjects [user] secrets [recovery_codes]

    /// The host reported its NUMA nodes and CPU cores.
    270 HostTopologyReported level 12 { host: HostId, topology: crate::state::HostTopology } subjects [host] secrets []
    /// These CPUs and NUMA nodes are booked for the guest until it leaves the host. Follows its permit, or the start of
    /// its migration to that host.
    271 VmPinned level 12 { vm: VmId, host: HostId, pinning: crate::state::Pinning } subjects [vm, host] secrets []

    272 RepositoryDefined level 12 { name: String, definition: Repository }
        subjects [name as Repository] secrets [definition]
    273 RepositoryRemoved level 12 { name: String } subjects [name as Repository] secrets []
    274 BackupScheduleDefined level 12 { name: String, definition: BackupSchedule }
        subjects [name as BackupSchedule] secrets []
    275 BackupScheduleRemoved level 12 { name: String } subjects [name as BackupSchedule] secrets []
    /// A backup, or the maintenance of a repository.
    276 BackupTaskOrdered level 12 { task: Seq, definition: BackupTask }
        subjects [definition.work.vm(), definition.repository as Repository] secrets []
    277 BackupTaskAdvanced level 12 { task: Seq, phase: BackupPhase } subjects [task as BackupTask] secrets []
    /// The repository has a complete backup of the VM.
    278 BackupCompleted level 12 { task: Seq, repository: String, vm: VmId, backup: StoredBackup }
        subjects [vm, repository as Repository] secrets []
    /// `vm` is absent if the task was the maintenance of the repository.
    279 BackupFailed level 12 { task: Seq, repository: String, vm: Option<VmId>, why: String }
        subjects [vm, repository as Repository] secrets []
    280 RepositoryMaintained level 12 { task: Seq, repository: String, result: MaintenanceResult }
        subjects [repository as Repository] secrets []
    /// A user has ordered the deletion. Backups that expire are only counted, in `RepositoryMaintained`.
    281 BackupDeleted level 12 { repository: String, backup: String } subjects [repository as Repository] secrets []
    /// The volume has no data on its domain; hosts read it from the backup.
    282 BackupVolumeDefined level 12 { volume: VolumeId, source: crate::storage::BackupSource }
        subjects [source.repository as Repository] secrets []
    283 DrillOrdered level 12 { vm: VmId, definition: crate::backup::Drill }
        subjects [vm, definition.repository as Repository] secrets []
    /// `guest` is the temporary VM that boots the backup of `vm`.
    284 DrillStarted level 12 { vm: VmId, guest: VmId } subjects [vm] secrets []
    285 DrillPassed level 12 { vm: VmId, result: crate::backup::DrillResult }
        subjects [vm, result.repository as Repository] secrets []
    286 DrillFailed level 12 { vm: VmId, result: crate::backup::DrillResult }
        subjects [vm, result.repository as Repository] secrets []
    287 DrillDismissed level 12 { vm: VmId } subjects [vm] secrets []

    /// An upload of the log to a repository was requested, has failed, or has succeeded.
    300 SiteBackupChanged level 12 { repository: String, status: crate::backup::SiteBackup }
        subjects [repository as Repository] secrets []
    /// The site was restored from a repository as of batch `seq`, and is on hold.
    301 SiteRestored level 12 { site: SiteId, seq: Seq, at_ms: u64 } subjects [site] secrets []
    /// The hold of a restored site has ended.
    302 SiteResumed level 12 { site: SiteId } subjects [site] secrets []
    /// The role, the settings or the recovery point of a replicated VM changed.
    303 ReplicaChanged level 12 max(|e| e.replica.feature_level())
        { vm: VmId, replica: Box<crate::backup::Replica> } subjects [vm] secrets [replica]
    /// The replication of a VM was disabled.
    304 ReplicaRemoved level 12 { vm: VmId } subjects [vm] secrets []
    /// The failover claims in a repository were read after a host had booted, or reading them began or ceased to fail.
    305 ClaimsChecked level 12 { repository: String, check: crate::backup::ClaimCheck }
        subjects [repository as Repository] secrets []
    /// A VM has failed over to this site, or away from it. `point` is the backup that the disks here equal.
    306 VmFailedOver level 12
        { vm: VmId, repository: String, kind: crate::backup::FailoverKind, point: Option<crate::backup::RecoveryPoint> }
        subjects [vm, repository as Repository] secrets []
    /// An empty value removes its key.
    307 AnnotationsChanged level 12 { object: AnnotatedObject, values: std::collections::BTreeMap<String, String> }
        subjects [object] secrets []
    /// The guest has these cloud-init settings and this unattend file until it stops, whatever its definition has.
    /// `names_nics` selects the seed format that names the NICs.
    310 VmRunOnceInitialized level 13
        { vm: VmId, first_boot: Option<Box<crate::state::FirstBoot>>, names_nics: bool, unattend: String,
          extras: Box<crate::state::FirstBootExtras> } subjects [vm] secrets [first_boot, unattend with mask_unattend]

    /// A project was created or changed.
    320 ProjectDefined level 13 { project: ProjectId, definition: Project } subjects [project] secrets []
    /// The project was deleted with its roles.
    321 ProjectRemoved level 13 { project: ProjectId, name: String } subjects [project] secrets []
    /// The object was created in a project, moved, or deleted. Without a project, it belongs to its cluster or the site.
    322 OwnerChanged level 13 { object: OwnedObject, from: Option<ProjectId>, to: Option<ProjectId> }
        subjects [object, from, to] secrets []
    /// Every NIC on the network must have this security group.
    323 RequiredGroupChanged level 13 { network: String, group: Option<String> }
        subjects [network as Network] secrets []
    /// A storage domain with disks of the template was deleted. Importing it again repairs the template.
    350 TemplateDomainLost level 13 { template: TemplateId, name: String, domain_name: String }
        subjects [template] secrets []
    /// The job erases the TPM state in the UEFI variables that it copies, so that the copy gets its own keys.
    370 TpmResetOrdered level 13 { job: JobId } subjects [job] secrets []
    /// Whether VMs that the pool creates or resets keep the TPM keys of its template.
    371 PoolTpmPolicyChanged level 13 { name: String, keep_tpm: bool } subjects [name as Pool] secrets []
    /// The running guest may grow to these totals, which are booked on its host. `VmObservedDevice` has the result.
    372 VmDesiredSize level 13 { vm: VmId, epoch: Epoch, vcpus: u32, memory_mib: u64 } subjects [vm] secrets []
    /// The PCI and USB devices of a host have changed.
    376 HostDevicesReported level 13 { host: HostId, devices: crate::state::HostDevices } subjects [host] secrets []
    /// The host should create this number of VFs on the physical function.
    377 HostVfCountChanged level 13 { host: HostId, address: String, count: u16 } subjects [host] secrets []
    /// A device mapping was created or changed.
    378 DeviceMappingDefined level 13 { name: String, definition: crate::state::DeviceMapping }
        subjects [name as DeviceMapping] secrets []
    /// A device mapping was deleted.
    379 DeviceMappingRemoved level 13 { name: String } subjects [name as DeviceMapping] secrets []
    /// The NICs with this profile are VFs from the device mapping.
    380 VfProfileDefined level 13 { network: String, profile: String, mapping: String }
        subjects [network as Network] secrets []
    /// All host devices that the guest has from now on. The bookings end with its permit.
    381 VmHostDevicesBooked level 13 { vm: VmId, host: HostId, bookings: Vec<crate::state::DeviceBooking> }
        subjects [vm, host] secrets []
    /// A host probed the optional features of its kernel for the first time, or found a change.
    382 HostCapabilitiesReported level 13 { host: HostId, capabilities: Vec<crate::state::HostCapability> }
        subjects [host] secrets []
    /// An operation on the guest was authorized. `RequestFailed` follows if the guest agent rejects it.
    390 GuestAccessRequested level 13 { vm: VmId, operation: GuestOperation, guest_user: Option<String> }
        subjects [vm] secrets []
    /// The disk gets its content from a backup, so a storage domain may have another disk with its ID.
    391 DiskRecreated level 13 { disk: DiskId } subjects [disk] secrets []
    /// A job may write to the disk's top from now on, so the content counts as changed however the job ends.
    440 DiskOverwriteBegan level 13 { disk: DiskId } subjects [disk] secrets []
    392 RepositoryConfigured level 13 { name: String, settings: crate::backup::RepositorySettings }
        subjects [name as Repository] secrets []
    /// Follows the order of the task.
    393 BackupTaskOptionSet level 13 { task: Seq, option: crate::backup::BackupTaskOption }
        subjects [task as BackupTask] secrets []
    /// A user has changed the note or the protection of a backup.
    394 BackupAnnotated level 13 { repository: String, backup: String, note: Option<String>, protected: Option<bool> }
        subjects [repository as Repository] secrets []
    /// The copy job of the repository has run. With an `error`, the repository still lacks some backups.
    395 BackupsCopied level 13 { repository: String, backups: u32, error: Option<String> }
        subjects [repository as Repository] secrets []
    /// The backup of a template or a disk. The work of the task has its name, and the nil UUID in place of a VM.
    396 ObjectBackupOrdered level 13 { task: Seq, object: BackupObject, definition: BackupTask }
        subjects [object, definition.repository as Repository] secrets []
    397 ObjectBackupCompleted level 13 {
        task: Seq,
        repository: String,
        object: BackupObject,
        name: String,
        backup: StoredBackup,
        /// False if the object has changed since the end of the read.
        is_current: bool,
    } subjects [object, repository as Repository] secrets []
    398 ObjectBackupFailed level 13 { task: Seq, repository: String, object: BackupObject, name: String, why: String }
        subjects [object, repository as Repository] secrets []
    /// Precedes the order of the group's first task.
    399 BackupGroupOrdered level 13 { group: Seq, definition: crate::backup::BackupGroup }
        subjects [definition.repository as Repository] secrets []
    /// A member has got its task, or has reached the barrier.
    400 BackupGroupAdvanced level 13 { group: Seq, member: crate::backup::BackupGroupMember }
        subjects [group as BackupTask] secrets []
    /// No member of the group can write to its disks. This is the cut.
    401 BackupGroupHeld level 13 { group: Seq, at_ms: u64 } subjects [group as BackupTask] secrets []
    402 BackupScheduleGroupingChanged level 13 { name: String, is_group: bool }
        subjects [name as BackupSchedule] secrets []
    /// The backup from which this site has taken a VM over in an unplanned failover.
    410 FailoverPointRecorded level 13 { vm: VmId, repository: String, point: crate::backup::FailoverPoint }
        subjects [vm, repository as Repository] secrets []
    /// A verification could not read the repository, or a task has read it again.
    411 RepositoryReadabilityChanged level 13 { repository: String, is_readable: bool }
        subjects [repository as Repository] secrets []
    /// Replaces the paths that fail for the host's synthetic guests.
    412 NetworkPathsReported level 13 { host: HostId, failures: std::collections::BTreeMap<String, Vec<crate::network::PathResult>> }
        subjects [host, failures as Network] secrets []
    /// All IPv4 addresses of a host, which guests may not reach.
    413 HostAddressesReported level 13 { host: HostId, #[schema(value_type = Vec<String>)] addresses: std::collections::BTreeSet<Ipv4Addr> }
        subjects [host] secrets []
    414 DhcpOptionsChanged level 13 { network: String, options: crate::network::DhcpOptions }
        subjects [network as Network] secrets []
    /// The options of the network change that the same batch requests.
    420 HostNetworkOptionsRequested level 13 { host: HostId, options: HostNetworkOptions } subjects [host] secrets []
    /// The options of the network configuration on the host's disk have changed.
    421 HostNetworkOptionsReported level 13 { host: HostId, options: HostNetworkOptions } subjects [host] secrets []
    /// Replaces the rules of a security group that deny connections or refer to an address set.
    425 ExtendedRulesDefined level 13 { name: String, rules: Vec<crate::network::FilterRule> }
        subjects [name as SecurityGroup] secrets []
    /// An address set was created or changed.
    426 AddressSetDefined level 13 { name: String, definition: crate::network::AddressSet }
        subjects [name as AddressSet] secrets []
    /// An address set was deleted.
    427 AddressSetRemoved level 13 { name: String } subjects [name as AddressSet] secrets []
    /// Replaces the router and the outbound settings of an overlay network.
    430 OverlayOptionsChanged level 13 { network: String, options: crate::network::OverlayOptions }
        subjects [network as Network] secrets []
    /// Replaces the address filter and the port isolation of a NIC profile.
    431 ProfileOptionsChanged level 13 { network: String, profile: String, options: crate::network::ProfileOptions }
        subjects [network as Network] secrets []
    /// Replaces the addresses that a NIC may use besides its assigned one.
    432 FurtherAddressesChanged level 13 { vm: VmId, nic: String, network: String, #[schema(value_type = Vec<String>)] ranges: Vec<ipnet::Ipv4Net> }
        subjects [vm, network as Network] secrets []
    /// A NIC of a running or suspended guest has moved to another network, profile or fixed address.
    433 NicNetworkChanged level 13 { vm: VmId, nic: String, network: String, profile: String, #[schema(value_type = Option<String>)] ip: Option<Ipv4Addr> }
        subjects [vm, network as Network] secrets []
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
    } subjects [vm, host, cluster, data_center, domain, template] secrets []
    /// The import record of a VM was created, or has another phase or name.
    450 VmImportChanged level 13 { vm: VmId, record: crate::state::VmImportRecord } subjects [vm] secrets [record]
    /// The importer has updated its record within a phase. `progress` is always empty in the API.
    451 VmImportProgressed level 13 { vm: VmId, revision: u64, progress: String, summary: String }
        subjects [vm] secrets [progress with String::clear]
    /// The import record of a VM was deleted in the phase `phase`.
    452 VmImportRemoved level 13 { vm: VmId, name: String, phase: crate::state::VmImportPhase } subjects [vm] secrets []
    /// A host runs a step of `quorate import` for the actor, as the user `source_user` of the source.
    453 SiteImportRunRequested level 13 { source: String, source_user: String, step: String } subjects [] secrets []
    /// Also ends the confirmations of all hosts.
    460 FailoverProfileChanged level 13 { profile: crate::state::FailoverProfile } subjects [] secrets []
    /// The host's guests have the lease of the site's failover profile. With `watchdog_timeout_ms`, its watchdog
    /// enforces that profile too.
    461 HostFailoverConfirmed level 13 { host: HostId, watchdog_timeout_ms: Option<u32> } subjects [host] secrets []
    /// Persistent reservations were turned on or off for a block domain.
    470 DomainReservationsChanged level 13 { domain: DomainId, name: String, is_enabled: bool }
        subjects [domain] secrets []
    /// The host may change its registration on the domain's LUNs until it reports the result.
    471 HostRegistrationGranted level 13 { domain: DomainId, name: String, host: HostId }
        subjects [domain, host] secrets []
    /// Ends the host's grant, if it has one. It has no status after clearing the LUNs, or before it has checked them.
    472 HostRegistrationReported level 13
        { domain: DomainId, name: String, host: HostId, status: Option<crate::storage::reservation::RegistrationStatus> }
        subjects [domain, host] secrets []
    /// `by` has preempted the key of the unreachable host, which can no longer write to the domain.
    473 HostEvicted level 13 { domain: DomainId, name: String, host: HostId, by: HostId }
        subjects [domain, host, by] secrets []
    /// A direct LUN was registered, or its registration was changed.
    480 LunDefined level 13 { lun: DiskId, definition: crate::storage::RegisteredLun }
        subjects [lun as Lun] secrets [definition]
    /// The registration of a direct LUN was deleted. Its data is unchanged.
    481 LunRemoved level 13 { lun: DiskId, name: String } subjects [lun as Lun] secrets []
    /// An image source was created or changed. A new URL ends the running refresh, and requests another.
    500 ImageSourceDefined level 13 { name: String, settings: crate::storage::ImageSourceSettings }
        subjects [name as ImageSource] secrets [settings]
    /// An image source was deleted. Its versions stay as ordinary disks.
    501 ImageSourceRemoved level 13 { name: String } subjects [name as ImageSource] secrets []
    /// A user has requested a refresh ahead of the schedule.
    502 ImageRefreshRequested level 13 { name: String } subjects [name as ImageSource] secrets []
    /// The leader checks the URL, and may upload a new version as this disk.
    503 ImageRefreshStarted level 13 { name: String, disk: DiskId } subjects [name as ImageSource] secrets []
    /// `version` is the number of the new version, if the image has changed.
    504 ImageRefreshEnded level 13 { name: String, version: Option<u32>, failure: Option<String> }
        subjects [name as ImageSource] secrets []
    /// The disk is a version of an image source, until it is renamed.
    505 ImageVersionDefined level 13 { disk: DiskId, version: crate::storage::ImageVersion }
        subjects [version.source as ImageSource, disk] secrets []
    /// The settings for powering idle hosts off were changed.
    515 ClusterPowerSavingChanged level 13 { cluster: ClusterId, settings: crate::state::PowerSavingSettings }
        subjects [cluster] secrets []
    /// An idle host is put into maintenance and powered off, until it is needed again.
    516 HostPowerSavingBegan level 13 { host: HostId } subjects [host] secrets []
    /// A host that power saving powers off has stopped responding, as expected.
    517 HostWentOffline level 13 { host: HostId } subjects [host] secrets []
    /// A host that power saving has powered off is needed again.
    518 HostWakeRequested level 13 { host: HostId, reason: crate::state::WakeReason } subjects [host] secrets []
    /// Power saving could not power a host off, or the host did not return.
    519 HostPowerSavingFailed level 13 { host: HostId, action: PowerAction } subjects [host] secrets []
    /// An operator took over a host that power saving had powered off. It stays in maintenance.
    520 HostPowerSavingEnded level 13 { host: HostId } subjects [host] secrets []
    /// The default for the disks that are created on the domain or moved to it has changed.
    530 DomainEncryptionChanged level 13 { domain: DomainId, name: String, by_default: bool }
        subjects [domain] secrets []
    /// The key of the domain's encrypted volumes was generated or supplied, or an import has found its fingerprint.
    531 DomainKeyDefined level 13 { domain: DomainId, name: String, definition: crate::storage::DomainKey }
        subjects [domain] secrets [definition]
    /// All volumes that the disk gets from now on are encrypted.
    532 DiskEncryptionOrdered level 13 { disk: DiskId } subjects [disk] secrets []

    /// The token that this batch creates is also limited by the roles of this user, who issued the token that created it.
    570 TokenIssuerRecorded level 14 { token: TokenId, user: Account } subjects [token, user] secrets []
    /// The shutdown in progress has other options than the defaults.
    550 VmShutdownConfigured level 14 { vm: VmId, options: crate::state::ShutdownOptions } subjects [vm] secrets []
    /// The guest did not shut down in time, and keeps running.
    551 VmShutdownTimedOut level 14 {
        vm: VmId, host: HostId, counter: u64, purpose: crate::state::ShutdownPurpose, timeout_ms: u64
    } subjects [vm, host] secrets []
    /// The host has stored the keys that decrypt the site's secrets, so a recovery on it keeps them.
    580 HostSealingKeysStored level 14 { host: HostId } subjects [host] secrets []
    /// An administrator has supplied the key of the domain, and so has a copy of it outside the site.
    581 DomainKeyConfirmed level 14 { domain: DomainId, name: String, fingerprint: String } subjects [domain] secrets []
    /// The host has identified the files under these disk paths. Other hosts must reach the same files to run the VM.
    540 VmPathsRecorded level 14 {
        vm: VmId,
        host: HostId,
        files: std::collections::BTreeMap<String, crate::state::FileIdentity>,
    } subjects [vm, host] secrets []
    /// An administrator declared that the files of this host have the VM's data.
    541 VmPathsRebound level 14 { vm: VmId, host: HostId } subjects [vm, host] secrets []
    /// Has only the settings that changed.
    590 DiskSettingsChanged level 14 max(|e| crate::settings::DiskSetting::feature_level(&e.settings)) {
        disk: DiskId,
        name: String,
        settings: Vec<crate::settings::DiskSetting>,
    } subjects [disk] secrets []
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
    pub fn can_release(self, class: ReleaseClass) -> bool {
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
            ReleaseEvidence::Lease | ReleaseEvidence::Power => FENCING_LEVEL,
            ReleaseEvidence::Storage => STORAGE_EVICTION_LEVEL,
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
                subjects [host] secrets []
        }
    }

    #[test]
    fn an_event_of_an_older_version_is_upcast_to_the_current_one() {
        let old = EncodedEvent { kind: 7, version: 1, payload: codec::encode(&grown::SeenV1 { host: HostId(3) }) };
        let seen = grown::Event::from(grown::Seen { host: HostId(3), times: 1 });
        assert_eq!(grown::Event::decode(&old), Ok(seen.clone()));
        let encoded = seen.encode();
        assert_eq!(seen.name(), "Seen");
        assert_eq!(seen.clone().redacted().entities(), ["host/3"]);
        assert_eq!((encoded.kind, encoded.version), (seen.kind(), 2));
        assert_eq!(grown::Event::decode(&encoded), Ok(seen));
        assert!(grown::Event::decode(&EncodedEvent { version: 3, ..encoded }).is_err());
        let level = |times| grown::Event::from(grown::Seen { host: HostId(3), times }).feature_level();
        assert_eq!((level(1), level(4)), (3, 4));
        assert_eq!(grown::Event::KINDS, [(7, "Seen")]);
        assert_eq!(grown::Event::schemas(&mut Vec::new()).len(), 1);
    }
}

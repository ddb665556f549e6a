//! Events: what was decided or seen. Append-only: a kind number and a version never change meaning.
//!
//! Each event is stored as (kind, version, payload). A new variant means a new feature level. A new field means a new version: the type as
//! it was is kept, frozen, with a `From` that up-casts it, and both are named where the event is:
//!
//! ```text
//! 41 VmRenamed level 1 version 2 { vm: VmId, name: String, why: String } from { 1 => VmRenamedV1 }
//! ```
//!
//! Every event declares its `level`: the leader logs it only once all hosts support that feature level, because an older host stops at an
//! event that it cannot decode. `max(|e| ...)` raises the level for content that was added later, such as the layout of a VM's spec.
//!
//! Warehouses keep the JSON of old events as it was, so that a new field also has a `#[serde(default)]`.
//!
//! The golden bytes of every version of every variant are kept in `tests/golden/`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::codec::{self, CodecError};
use crate::command::{HostCandidate, HostFacts};
use crate::ids::{
    AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, MigrationId, Seq, SiteId, TokenId, VmId,
};
use crate::scheduler::Explanation;
use crate::state::{
    AbortReason, Account, AffinityGroup, ClusterOptions, Desired, DeviceReport, Devices, Directory, DirectoryEntry,
    DiskFault, ExitReason, FenceDevice, Fingerprint, GuestFacts, GuestStatus, HostMachine, HostProcessor,
    MigrationPolicy, MigrationProgress, PowerAction, PowerOutcome, Principal, ReleaseClass, RunStrategy,
    SchedulingPolicy, Scope, SignedInBy, TokenPurpose, User, UserRole, VmScheduling, VmSpec, Webhook,
};
use crate::storage::{
    Attempt, DiskId, Domain, DomainId, Job, JobId, JobKind, PoolMember, Progress, Snapshot, SnapshotId,
    SnapshotSchedule, Space, SpaceLevel, Step, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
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
    // What is written without a version is at its first.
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

            /// The fields of each kind, for the description of the API. `named` gets the types that they name.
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
    /// The log of a site begins.
    1 SiteInitialised level 1 { site: SiteId, name: String, ca: Fingerprint, feature_level: u32 }
    2 DataCenterCreated level 1 { data_center: DataCenterId, name: String }
    3 ClusterCreated level 1 { cluster: ClusterId, data_center: DataCenterId, name: String, scheduling: SchedulingPolicy }
    /// Hosts need not keep batches up to here any longer.
    4 EventsTrimmed level 1 { upto: Seq }
    /// Every host that is not away can apply what this level allows.
    5 FeatureLevelActivated level 1 { level: u32 }
    /// How many hosts vote, where there are as many.
    6 VoterCountChanged level 2 { voters: u8 }
    /// The majority of the voters was lost for good, and one host went on alone: a new generation, under a new authority.
    7 SiteRecovered level 2 { generation: u32, host: HostId, ca: Fingerprint }
    /// How the guests of a cluster may be moved, where they do not say themselves.
    8 ClusterMigrationPolicyChanged level 3 { cluster: ClusterId, policy: MigrationPolicy }
    /// Whether hosts that are lost are fenced; a person's word and a new boot count whatever this says.
    9 FencingSwitched level 5 { armed: bool }

    10 TokenCreated level 1 max(|e| e.purpose.feature_level())
        { token: TokenId, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }
    11 TokenRevoked level 1 { token: TokenId }
    /// The token admitted a host and is spent.
    12 TokenUsed level 1 { token: TokenId, host: HostId }

    20 HostJoined level 1 { host: HostId, cluster: ClusterId, candidate: HostCandidate }
    21 CertificateIssued level 1 { host: HostId, serial: String, fingerprint: Fingerprint, not_after_ms: u64 }
    /// First word of an incarnation, or changed facts.
    22 HostReported level 1 { host: HostId, counter: u64, facts: HostFacts }
    /// It came back as another incarnation: nothing of the old one runs.
    23 HostRebooted level 1 { host: HostId, from: BootId, to: BootId }
    24 HostSuspected level 1 { host: HostId }
    25 HostUnreachable level 1 { host: HostId }
    26 HostRecovered level 1 { host: HostId }
    27 HostMaintenanceRequested level 1 { host: HostId }
    28 HostActivated level 1 { host: HostId }
    29 HostRemoved level 1 { host: HostId }
    30 HostSpmPriorityChanged level 1 { host: HostId, priority: i8 }
    /// Hosts of one domain may fail together: a rack, a power feed. Empty: a domain of its own.
    31 HostFailureDomainChanged level 2 { host: HostId, domain: String }
    /// What its processor can be to guests.
    32 HostProcessorReported level 3 max(|e| e.processor.feature_level())
        { host: HostId, counter: u64, processor: HostProcessor }
    33 HostRenamed level 4 { host: HostId, name: String }
    /// It is reached elsewhere from here on.
    34 HostAddressChanged level 4 { host: HostId, address: String }
    /// This incarnation of it is about to end: its guests leave, or shut down, and start again.
    35 HostShutdownBegan level 4 { host: HostId, boot: BootId }
    /// It was lost, and this proves that guests run there no more. Their ends follow, as far as their permits take it for a proof.
    36 HostFenced level 5 { host: HostId, evidence: ReleaseEvidence }
    /// What can switch it off and on: all of them.
    37 FenceDevicesChanged level 5 { host: HostId, devices: Vec<FenceDevice> }
    /// The host `by` is to have it switched, and does so when it has applied this.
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
    47 VmPlaced level 1 { vm: VmId, explanation: Arc<Explanation> }
    /// The right to run; the epoch is the seq of this batch. At most one a batch.
    48 VmPermitGranted level 1 { vm: VmId, host: HostId, boot: BootId, release: ReleaseClass }
    49 VmPermitReleased level 1 max(|e| e.evidence.feature_level())
        { vm: VmId, epoch: Epoch, evidence: ReleaseEvidence }
    50 VmObservedStatus level 1 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, status: GuestStatus }
    51 VmObservedExit level 1 max(|e| e.reason.feature_level())
        { vm: VmId, epoch: Epoch, host: HostId, counter: u64, reason: ExitReason, detail: String }
    /// What the guest's agent says of the guest.
    52 VmObservedGuest level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, facts: Arc<GuestFacts> }

    /// Somebody wants it to stand still, or to go on.
    53 VmDesiredPause level 3 { vm: VmId, paused: bool }
    /// A guest sets out for another host; the migration's id is the seq of this batch. The explanation is the choice of the target.
    54 MigrationStarted level 3 { vm: VmId, epoch: Epoch, from: HostId, to: HostId, to_boot: BootId, explanation: Arc<Explanation> }
    /// How far its source is.
    55 MigrationProgressed level 3 { vm: VmId, migration: MigrationId, host: HostId, counter: u64, progress: MigrationProgress }
    /// The right to run is the target's; the epoch is the seq of this batch.
    56 MigrationCommitted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, boot: BootId, release: ReleaseClass, counter: u64 }
    /// The right to run stays where it is.
    57 MigrationAborted level 3 { vm: VmId, migration: MigrationId, from: HostId, to: HostId, reason: AbortReason, detail: String }
    /// The error of a disk that holds the guest, or that none does any more.
    58 VmObservedDiskFault level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, fault: Option<DiskFault> }

    60 SpmGranted level 1 { data_center: DataCenterId, host: HostId }
    61 SpmReleased level 1 { data_center: DataCenterId, host: HostId }

    /// The guest that runs gets these devices, and is to give up those: from here on its host sees to it.
    62 VmDesiredDevices level 3 max(|e| e.plug.tagged_fields_level())
        { vm: VmId, epoch: Epoch, plug: Devices, unplug: Vec<String> }
    /// What became of that, a device an event.
    63 VmObservedDevice level 3 { vm: VmId, epoch: Epoch, host: HostId, counter: u64, device: String, word: DeviceReport }
    /// What the guest that runs is to make do with; all of its memory is the most.
    64 VmDesiredMemory level 3 { vm: VmId, mib: u64 }

    /// The group is so from here on.
    69 AffinityGroupDefined level 5 { group: AffinityGroupId, definition: AffinityGroup }
    70 AffinityGroupRemoved level 5 { group: AffinityGroupId }
    /// What the VM asks of the scheduler.
    71 VmSchedulingChanged level 5 { vm: VmId, scheduling: VmScheduling }
    /// What the host offers to VMs that ask for it: all of it.
    72 HostLabelsChanged level 5 { host: HostId, labels: BTreeSet<String> }

    /// How the cluster places its guests, and what else it does about them.
    73 ClusterSchedulingChanged level 5 { cluster: ClusterId, scheduling: SchedulingPolicy, options: ClusterOptions }
    /// Its processors have been busy for minutes, or are so no more.
    74 HostLoadReported level 5 { host: HostId, counter: u64, busy: bool }
    /// The guests that were moved out of it are to come back.
    75 HostGuestsCalledBack level 5 { host: HostId }
    /// It has answered its probes, and does so no more. Its reset follows.
    76 VmObservedUnwell level 5 { vm: VmId, epoch: Epoch, host: HostId, detail: String }

    /// They are to be upgraded one after the other, and to boot afterwards if that is wanted. None: no other host begins.
    77 SiteUpgradeOrdered level 6 { hosts: BTreeSet<HostId>, reboot: bool }
    /// It runs its upgrade command when it has applied this.
    78 HostUpgradeBegan level 6 { host: HostId, boot: BootId }
    79 HostUpgradeEnded level 6 { host: HostId, order: Seq, failure: Option<String> }
    /// What it is: its make, its system, its network cards.
    80 HostMachineReported level 7 { host: HostId, counter: u64, machine: HostMachine }
    /// It leads from here on.
    81 LeaderChanged level 7 { host: HostId }

    /// A browser is let in: its token has their rights, and ends with them.
    85 SignedIn level 9 max(|e| e.purpose.feature_level())
        { token: TokenId, by: SignedInBy, purpose: TokenPurpose, #[schema(ignore)] secret_hash: [u8; 32], expires_ms: u64, note: String }

    /// A user more, or another definition of one.
    86 UserDefined level 10 { user: Account, definition: User }
    /// With their roles and tokens.
    87 UserRemoved level 10 { user: Account }
    /// The token that this batch makes is a user's.
    88 TokenAssigned level 10 { token: TokenId, user: Account }
    89 RoleGranted level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
    90 RoleRevoked level 10 max(|e| e.scope.feature_level()) { principal: Principal, scope: Scope, role: UserRole }
    91 DirectoryDefined level 10 { name: String, directory: Arc<Directory> }
    /// With its users, and the roles of its groups.
    92 DirectoryRemoved level 10 { name: String }

    /// It is sent what happens from here on; one that was there goes on where it is.
    82 WebhookDefined level 7 { name: String, webhook: Webhook }
    83 WebhookRemoved level 7 { name: String }
    /// It has taken all up to there, or is to be sent again what came behind.
    84 WebhookDelivered level 7 { name: String, upto: Seq }

    /// A guest is to be suspended on its host; the suspension's id is the seq of this batch.
    65 SuspensionStarted level 3 { vm: VmId, epoch: Epoch, host: HostId }
    /// Its host has all of it in a file, and it stands still. The batch releases its permit.
    66 SuspensionCompleted level 3 { vm: VmId, suspension: MigrationId, host: HostId, counter: u64, bytes: u64 }
    /// It goes on, if it is still there.
    67 SuspensionAborted level 3 { vm: VmId, suspension: MigrationId, host: HostId, reason: AbortReason, detail: String }
    /// What it had in memory is given up.
    68 SuspensionDiscarded level 3 { vm: VmId, suspension: MigrationId, host: HostId }

    /// A storage domain is new, or changed.
    100 DomainDefined level 11 max(|e| e.definition.place.feature_level())
        { domain: DomainId, definition: Domain }
    /// The site forgets it, with its disks and volumes.
    101 DomainRemoved level 11 { domain: DomainId, name: String }
    /// A host does not reach it, or does again.
    102 DomainObserved level 11 { domain: DomainId, name: String, host: HostId, trouble: Option<String> }
    103 DomainSpaceReported level 11 { domain: DomainId, name: String, space: Space, level: SpaceLevel }
    /// This host writes its records from here on, under this token.
    104 DomainKeeperChanged level 11 { domain: DomainId, host: HostId, generation: u64 }
    /// A host came back with work whose token is over: an attempt at a job, or a record.
    105 StaleWriteRefused level 11 { domain: DomainId, host: HostId, token: u64, job: Option<JobId> }
    /// A disk is new, or changed.
    106 DiskDefined level 11 { disk: DiskId, definition: StoredDisk }
    107 DiskRemoved level 11 { disk: DiskId, name: String }
    /// A volume is allocated, has grown, or lies on another.
    108 VolumeDefined level 11 { volume: VolumeId, definition: StoredVolume }
    /// Its space is free.
    109 VolumeRemoved level 11 { volume: VolumeId }
    /// A snapshot is new, or other volumes hold it.
    110 SnapshotDefined level 11 max(|e| e.definition.spec.feature_level())
        { vm: VmId, snapshot: SnapshotId, definition: Snapshot }
    111 SnapshotRemoved level 11 { vm: VmId, snapshot: SnapshotId, name: String }
    /// The VM is as it was then. With its memory it is suspended on this host.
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
    /// A step is done, and these are left.
    121 JobAdvanced level 11 { job: JobId, steps: Vec<Step> }
    122 JobEnded level 11 { job: JobId, kind: JobKind, subject: String, vm: Option<VmId>, failure: Option<String> }
    /// A host is to do these tasks; its token is the seq of this batch.
    123 AttemptBegan level 11 { attempt: Attempt }
    /// It counts no more. Its volumes stay its own until it has ended.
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
}

/// What proved that an epoch runs no more (invariant R2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseEvidence {
    /// The host that ran it said that it has ended.
    Host,
    /// The host came back as another incarnation.
    BootId,
    /// A person gave their word that the host is off, or wiped.
    Operator,
    /// The host is silent for so long that its guests have stopped by themselves, or its watchdog has reset it.
    Lease,
    /// Its fence devices switched it off, and say so.
    Power,
}

impl ReleaseEvidence {
    /// Does it end a permit of this class?
    pub fn releases(self, class: ReleaseClass) -> bool {
        match self {
            ReleaseEvidence::Host | ReleaseEvidence::BootId | ReleaseEvidence::Operator => true,
            ReleaseEvidence::Lease => class == ReleaseClass::Lease,
            ReleaseEvidence::Power => matches!(class, ReleaseClass::Lease | ReleaseClass::Power),
        }
    }

    fn feature_level(self) -> u32 {
        match self {
            ReleaseEvidence::Host | ReleaseEvidence::BootId | ReleaseEvidence::Operator => 1,
            ReleaseEvidence::Lease | ReleaseEvidence::Power => 5,
        }
    }
}

impl Event {
    /// Names of the things that the event is about, for filters of the stream: `vm/<id>`, `host/<id>`, ...
    pub fn entities(&self) -> Vec<String> {
        let host = |id: &HostId| format!("host/{id}");
        let vm = |id: &VmId| format!("vm/{id}");
        let domain = |id: &DomainId| format!("domain/{id}");
        let job = |id: &JobId| format!("job/{id}");
        let user = |name: &Account| format!("user/{name}");
        match self {
            Event::SiteInitialised(e) => vec![format!("site/{}", e.site)],
            Event::DataCenterCreated(e) => vec![format!("data_center/{}", e.data_center)],
            Event::ClusterCreated(e) => vec![format!("cluster/{}", e.cluster)],
            Event::EventsTrimmed(_)
            | Event::FeatureLevelActivated(_)
            | Event::VoterCountChanged(_)
            | Event::FencingSwitched(_) => Vec::new(),
            Event::SiteRecovered(e) => vec![host(&e.host)],
            Event::HostFailureDomainChanged(e) => vec![host(&e.host)],
            Event::TokenCreated(e) => vec![format!("token/{}", e.token)],
            Event::TokenRevoked(e) => vec![format!("token/{}", e.token)],
            Event::SignedIn(e) => vec![format!("token/{}", e.token)],
            Event::UserDefined(e) => vec![user(&e.user)],
            Event::UserRemoved(e) => vec![user(&e.user)],
            Event::TokenCreatorRecorded(e) => vec![format!("token/{}", e.token), user(&e.user)],
            Event::DirectoryEntryChanged(e) => vec![user(&e.user)],
            Event::UserAccessRevoked(e) => vec![user(&e.user)],
            Event::RequestFailed(e) => e.user.iter().map(user).chain(e.vm.iter().map(vm)).collect(),
            Event::SignInFailed(e) => e.user.iter().map(user).collect(),
            Event::AuditRecordsDropped(e) => vec![host(&e.host)],
            Event::TokenAssigned(e) => vec![format!("token/{}", e.token), user(&e.user)],
            Event::RoleGranted(RoleGranted { principal, scope, .. })
            | Event::RoleRevoked(RoleRevoked { principal, scope, .. }) => {
                let who = matches!(principal, Principal::User(_)).then(|| user(principal.account()));
                let what = match scope {
                    Scope::Site | Scope::Pool(_) | Scope::Template(_) => None,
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
            Event::VmDesiredMemory(e) => vec![vm(&e.vm)],
            Event::HostProcessorReported(e) => vec![host(&e.host)],
            Event::HostRenamed(e) => vec![host(&e.host)],
            Event::HostAddressChanged(e) => vec![host(&e.host)],
            Event::HostShutdownBegan(e) => vec![host(&e.host)],
            Event::HostFenced(e) => vec![host(&e.host)],
            Event::FenceDeviceChecked(e) => vec![host(&e.host)],
            Event::FenceDeviceHealthChanged(e) => vec![host(&e.host)],
            Event::HostServiceChanged(e) => vec![host(&e.host)],
            Event::HostWatchdogChanged(e) => vec![host(&e.host)],
            Event::FenceDevicesChanged(e) => vec![host(&e.host)],
            Event::HostPowerOrdered(e) => vec![host(&e.host), host(&e.by)],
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
            Event::DomainKeeperChanged(e) => vec![domain(&e.domain), host(&e.host)],
            Event::StaleWriteRefused(e) => vec![domain(&e.domain), host(&e.host)],
            Event::DiskDefined(e) => vec![format!("disk/{}", e.disk)],
            Event::DiskRemoved(e) => vec![format!("disk/{}", e.disk)],
            Event::VolumeDefined(e) => vec![format!("volume/{}", e.volume)],
            Event::VolumeRemoved(e) => vec![format!("volume/{}", e.volume)],
            Event::SnapshotDefined(e) => vec![vm(&e.vm)],
            Event::SnapshotRemoved(e) => vec![vm(&e.vm)],
            Event::SnapshotRestored(e) => vec![vm(&e.vm)],
            Event::VmGenerationChanged(e) => vec![vm(&e.vm)],
            Event::SnapshotScheduleChanged(e) => vec![vm(&e.vm)],
            Event::PoolMemberChanged(e) => vec![vm(&e.vm)],
            Event::TemplateDefined(e) => vec![format!("template/{}", e.template)],
            Event::TemplateRemoved(e) => vec![format!("template/{}", e.template)],
            Event::PoolDefined(e) => vec![format!("pool/{}", e.name)],
            Event::PoolRemoved(e) => vec![format!("pool/{}", e.name)],
            Event::JobOrdered(e) => [job(&e.job)].into_iter().chain(e.definition.vm.iter().map(vm)).collect(),
            Event::JobEnded(e) => [job(&e.job)].into_iter().chain(e.vm.iter().map(vm)).collect(),
            Event::JobProgressed(e) => vec![job(&e.job)],
            Event::JobAdvanced(e) => vec![job(&e.job)],
            Event::AttemptFenced(e) => vec![job(&e.job)],
            Event::AttemptEnded(e) => vec![job(&e.job)],
            Event::AttemptBegan(e) => vec![job(&e.attempt.job)],
            Event::SpmGranted(e) => vec![format!("data_center/{}", e.data_center), host(&e.host)],
            Event::SpmReleased(e) => vec![format!("data_center/{}", e.data_center), host(&e.host)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose only kind of event has grown a field.
    mod grown {
        use super::*;

        #[derive(Serialize, Deserialize)]
        pub struct SeenV1 {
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
    fn an_event_of_an_older_version_is_read_as_one_of_today() {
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

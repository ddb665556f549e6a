//! The maps of [`State`], and the state as a snapshot holds it: one [`StateEntry`] for each entry of each map, so that a
//! state of any size can be written, sent and read piece by piece (ADR 0017).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{
    Account, AffinityGroup, Cluster, ClusterOptions, DataCenter, Directory, DirectoryEntry, DiskFault, Evacuee,
    FenceDevice, FenceDeviceChecks, GuestFacts, Host, HostMachine, HostProcessor, HostUpgrade, Loss, Migration,
    MigrationPolicy, OpenVolumes, Pause, Plugs, PowerOrder, Principal, Remembered, RememberedKey, Scope, Session,
    Setback, Site, Suspension, Token, User, UserRole, Vm, VmScheduling, Webhook,
};
use crate::backup::{BackupSchedule, BackupTask, EndedBackupTask, Protection, Repository, RepositoryHealth};
use crate::digest::{Digest, DigestMap};
use crate::ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, HostId, Seq, SiteId, TokenId, VmId};
use crate::network::{
    ApiAddress, FloatingIp, FloatingRange, ForwardTarget, HostNetworking, HostOverlay, HostPort, MacPool, Network,
    NetworkRole, NicAddress, PhysicalNetwork, SecurityGroup,
};
use crate::storage::{
    Attempt, DiskId, Domain, DomainFacts, DomainId, EndedJob, Job, JobId, PoolMember, Snapshot, SnapshotId,
    SnapshotSchedule, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
};

macro_rules! maps {
    ($($(#[$doc:meta])* $variant:ident: $field:ident as $domain:literal, $key:ty => $value:ty;)*) => {
        /// The fold of all events. A new map is one new last line of `maps!` in `state/image.rs`.
        #[derive(Debug, Clone, PartialEq)]
        pub struct State {
            /// `None` until the first batch.
            pub site: Option<Site>,
            $($(#[$doc])* pub $field: DigestMap<$key, $value>,)*
            /// Insertion order of `remembered`, so that it can be bounded. An index: neither digested nor stored.
            pub remembered_order: OrdMap<Seq, RememberedKey>,
            /// The volumes that running guests may have open. Also an index.
            pub open_volumes: OpenVolumes,
            /// The index behind [`State::permits_on`].
            pub permit_index: super::PermitIndex,
        }

        impl Default for State {
            fn default() -> Self {
                State {
                    site: None,
                    $($field: DigestMap::new($domain),)*
                    remembered_order: OrdMap::new(),
                    open_volumes: OpenVolumes::default(),
                    permit_index: super::PermitIndex::default(),
                }
            }
        }

        /// A variant's number and fields never change; each value type does its own versioning (ADR 0015).
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum StateEntry {
            Site(Box<Site>),
            $($variant($key, $value),)*
        }

        impl State {
            /// All entries of the state, in the same order on every host. The site comes first, because its feature
            /// level determines whether a build can decode the others.
            pub fn entries(&self) -> impl Iterator<Item = StateEntry> + '_ {
                let State { site, $($field,)* remembered_order: _, open_volumes: _, permit_index: _ } = self;
                let entries = site.iter().map(|site| StateEntry::Site(Box::new(site.clone())));
                // Boxed, because a chain of so many iterators exceeds the compiler's recursion limit.
                let maps: Vec<Box<dyn Iterator<Item = StateEntry> + Send + '_>> = vec![$({
                    let entry = |(key, value): (&$key, &$value)| StateEntry::$variant(key.clone(), value.clone());
                    Box::new($field.iter().map(entry))
                },)*];
                entries.chain(maps.into_iter().flatten())
            }

            /// Restores one of [`Self::entries`].
            pub fn restore(&mut self, entry: StateEntry) {
                if let StateEntry::Remembered(key, remembered) = &entry {
                    self.remembered_order.insert(remembered.seq, *key);
                }
                if let StateEntry::Vm(vm, Vm { granted_spec: Some(spec), .. }) = &entry {
                    self.open_volumes.open(*vm, spec);
                }
                if let StateEntry::Vm(vm, Vm { permit: Some(permit), .. }) = &entry {
                    self.permit_index.insert(permit.host, *vm);
                }
                match entry {
                    StateEntry::Site(site) => self.site = Some(*site),
                    $(StateEntry::$variant(key, value) => self.$field.insert(key, value),)*
                }
            }

            /// The encoded size of the entries of all maps.
            pub fn bytes(&self) -> u64 {
                0 $(+ self.$field.bytes())*
            }

            pub(super) fn sum_of_maps(&self, again: bool) -> Digest {
                let mut total = Digest::default();
                $(total.add(if again { self.$field.recompute() } else { self.$field.digest() });)*
                total
            }
        }
    };
}

// `Entry: field as "digest domain", Key => Value`. The domain is hashed into the digest, so it never changes. A line's
// position is the variant number in snapshots: add new maps at the end, and never move or remove one.
maps! {
    DataCenter: data_centers as "data_center", DataCenterId => DataCenter;
    Cluster: clusters as "cluster", ClusterId => Cluster;
    Host: hosts as "host", HostId => Host;
    /// Removed hosts, with the seq of the removal. Their certificates are rejected by name even while valid.
    RemovedHost: removed_hosts as "removed_host", HostId => Seq;
    Token: tokens as "token", TokenId => Token;
    Vm: vms as "vm", VmId => Vm;
    /// VM names are unique; the index makes that rule O(log n).
    VmName: vm_names as "vm_name", String => VmId;
    Remembered: remembered as "remembered", RememberedKey => Remembered;
    /// The last report of the guest agent, for VMs that hold a permit. Level 3.
    Guest: guests as "guest", VmId => Arc<GuestFacts>;
    /// Migrations in progress, including committed ones whose guest is not up on the target yet. Level 3.
    Migration: migrations as "migration", VmId => Migration;
    /// The last pause or resume request, for VMs that hold a permit. Level 3.
    Pause: pauses as "pause", VmId => Pause;
    /// The disk errors on which guests are paused. Level 3.
    DiskFault: disk_faults as "disk_fault", VmId => DiskFault;
    /// The hot-plug state of running guests. Level 3.
    Plugs: plugs as "plugs", VmId => Plugs;
    /// The memory targets of running guests, in MiB. Level 3.
    MemoryTarget: memory_targets as "memory_target", VmId => u64;
    /// The CPU capabilities of hosts. Level 3.
    Processor: processors as "processor", HostId => HostProcessor;
    /// The migration policies of clusters. Level 3.
    MigrationPolicy: migration_policies as "migration_policy", ClusterId => MigrationPolicy;
    /// Guests that are suspending, suspended or resuming. Level 3.
    Suspension: suspensions as "suspension", VmId => Suspension;
    /// Hosts that are shutting down, with their boot id. Level 4.
    Shutdown: shutdowns as "shutdown", HostId => BootId;
    /// Restart backoff of guests in a crash loop. Level 4.
    Setback: setbacks as "setback", VmId => Setback;
    /// Unreachable hosts and their fencing evidence. Level 5.
    Loss: losses as "loss", HostId => Loss;
    /// Since when fencing is disabled for the site. Level 5.
    Disarmed: disarmed as "disarmed", SiteId => Seq;
    /// The fence devices of hosts. Level 5.
    FenceDevices: fence_devices as "fence_devices", HostId => Vec<FenceDevice>;
    /// The last power order for each host that has not responded since. Level 5.
    PowerOrder: power_orders as "power_order", HostId => PowerOrder;
    /// Level 5.
    AffinityGroup: affinity_groups as "affinity_group", AffinityGroupId => AffinityGroup;
    /// Scheduling settings of VMs that have any. Level 5.
    VmScheduling: vm_scheduling as "vm_scheduling", VmId => VmScheduling;
    /// Labels of hosts, which VMs can require. Level 5.
    HostLabels: host_labels as "host_labels", HostId => BTreeSet<String>;
    /// The balancing and HA reservation options of clusters. Level 5.
    ClusterOptions: cluster_options as "cluster_options", ClusterId => ClusterOptions;
    /// Hosts whose CPUs have been overloaded for minutes, and since when. Level 5.
    BusyHost: busy_hosts as "busy_host", HostId => Seq;
    /// Evacuated guests that are running on other hosts. Level 5.
    Evacuee: evacuees as "evacuee", VmId => Evacuee;
    /// The last upgrade of the site, host by host. Level 6.
    Upgrade: upgrades as "upgrade", HostId => HostUpgrade;
    /// Stamps of the last times that hosts were fenced. Level 6.
    Fencings: fencings as "fencings", HostId => Vec<u64>;
    /// The inventory of hosts. Level 7.
    Machine: machines as "machine", HostId => HostMachine;
    /// The last recorded leader of the site. Level 7.
    Leader: leaders as "leader", SiteId => HostId;
    /// Webhooks, by name. Level 7.
    Webhook: webhooks as "webhook", String => Webhook;
    /// The last seq delivered to each webhook. Level 7.
    WebhookCursor: webhook_cursors as "webhook_cursor", String => Seq;
    /// UEFI VMs that have run, so that their variables must exist, with the seq of the first observation. Level 8.
    Begun: begun as "begun", VmId => Seq;
    /// The tokens that are browser sessions. Level 9.
    Session: sessions as "session", TokenId => Session;
    /// Level 10.
    User: users as "user", Account => User;
    /// The owners of tokens with purpose `user`. Level 10.
    TokenUser: token_users as "token_user", TokenId => Account;
    /// Role assignments. Level 10.
    Role: roles as "role", (Principal, Scope) => UserRole;
    /// User directories, by name. Level 10.
    Directory: directories as "directory", String => Arc<Directory>;
    /// Level 11, like all storage maps.
    Domain: domains as "domain", DomainId => Domain;
    DomainFacts: domain_facts as "domain_fact", DomainId => DomainFacts;
    /// The errors of hosts that cannot reach a domain.
    DomainTrouble: domain_troubles as "domain_trouble", (HostId, DomainId) => String;
    Disk: disks as "disk", DiskId => StoredDisk;
    DiskName: disk_names as "disk_name", String => DiskId;
    Volume: volumes as "volume", VolumeId => StoredVolume;
    Snapshot: snapshots as "snapshot", (VmId, SnapshotId) => Snapshot;
    SnapshotSchedule: snapshot_schedules as "snapshot_schedule", VmId => SnapshotSchedule;
    Template: templates as "template", TemplateId => Template;
    Pool: pools as "pool", String => VmPool;
    PoolMember: pool_members as "pool_member", VmId => PoolMember;
    Job: jobs as "job", JobId => Job;
    /// Job attempts, by token.
    Attempt: attempts as "attempt", Seq => Attempt;
    EndedJob: ended_jobs as "ended_job", JobId => EndedJob;
    /// Which fence devices are verified. Level 12.
    FenceDeviceChecks: fence_device_checks as "fence_device_checks", HostId => FenceDeviceChecks;
    /// The ids of the histories that recoveries began, by their first seq. Level 12.
    History: histories as "history", Seq => SiteId;
    /// VM generation IDs. A VM without an entry has its own id. Level 12.
    VmGeneration: vm_generations as "vm_generation", VmId => uuid::Uuid;
    /// The names of the fence devices that returned an error at their last check. Level 12.
    FailingFenceDevices: failing_fence_devices as "failing_fence_devices", HostId => BTreeSet<String>;
    /// Hosts whose hostd announced an orderly stop and has not started since. Level 12.
    StoppedService: stopped_services as "stopped_service", HostId => Seq;
    /// The users who created tokens, directly or with another token. Level 12.
    TokenCreator: token_creators as "token_creator", TokenId => Account;
    /// The entries of users in their directories. Level 12.
    DirectoryEntry: directory_entries as "directory_entry", Account => DirectoryEntry;
    /// Hosts whose watchdog may be suspended, with the seq of the `fencing disarm`. Level 12.
    SuspendedWatchdog: suspended_watchdogs as "suspended_watchdog", HostId => Seq;
    /// The filters of the LDAP directories that have any. Level 12.
    DirectoryFilters: directory_filters as "directory_filters", String => super::LdapFilters;
    /// The OpenID Connect groups that got their first role at level 12 or later, and so are case-sensitive.
    ExactGroup: exact_groups as "exact_group", Account => ();
    /// The run-once settings of running and suspended guests. Level 12.
    RunOnce: run_once as "run_once", VmId => super::RunOnce;
    /// Networks, by name. Level 12, like all network maps.
    Network: networks as "network", String => Network;
    /// The highest VNI that a network has ever had.
    LastVni: last_vnis as "last_vni", SiteId => u32;
    /// The holders of addresses, by VNI and address.
    Address: addresses as "address", (u32, Ipv4Addr) => VmId;
    /// The same addresses by VM, in the order of their assignment.
    VmAddresses: vm_addresses as "vm_addresses", VmId => Vec<NicAddress>;
    /// The last address that was chosen automatically, by VNI.
    AddressCursor: address_cursors as "address_cursor", u32 => Ipv4Addr;
    HostOverlay: host_overlays as "host_overlay", HostId => HostOverlay;
    /// The hosts that a guest with addresses has migrated away from since its start, the latest first.
    FormerGateways: former_gateways as "former_gateways", VmId => Vec<HostId>;
    PhysicalNetwork: physical_networks as "physical_network", String => PhysicalNetwork;
    MacPool: mac_pools as "mac_pool", ClusterId => MacPool;
    SecurityGroup: security_groups as "security_group", String => SecurityGroup;
    HostNetwork: host_networks as "host_network", HostId => HostNetworking;
    NetworkRole: network_roles as "network_role", (ClusterId, NetworkRole) => ipnet::IpNet;
    PortForward: port_forwards as "port_forward", (VmId, HostPort) => ForwardTarget;
    /// By the name of the physical network.
    FloatingRange: floating_ranges as "floating_range", String => FloatingRange;
    FloatingIp: floating_ips as "floating_ip", Ipv4Addr => FloatingIp;
    /// The id of the NIC that each attached floating address leads to.
    FloatingAttachment: floating_attachments as "floating_attachment", (VmId, Ipv4Addr) => String;
    ApiAddress: api_addresses as "api_address", SiteId => ApiAddress;
    /// The settings of clusters that have any. Level 12, like the maps below.
    ClusterSettings: cluster_settings as "cluster_settings", ClusterId => super::ClusterSettings;
    Quota: quotas as "quota", ClusterId => crate::quota::Quota;
    /// The cluster that has last used a disk, or whose admin has created it. ISO images and templates have none.
    DiskCluster: disk_clusters as "disk_cluster", DiskId => ClusterId;
    /// The metadata of VMs that have any.
    VmMetadata: vm_metadata as "vm_metadata", VmId => super::VmMetadata;
    VmTimes: vm_times as "vm_times", VmId => super::VmTimes;
    /// Guests that are shutting down, and start again afterwards.
    Reboot: reboots as "reboot", VmId => ();
    /// An entry stays when both settings are turned off, so that hosts undo their effects.
    MemoryPolicy: memory_policies as "memory_policy", ClusterId => super::MemoryPolicy;
    /// Part of the usage of hosts that have such guests (R3).
    ExplicitGuarantees: explicit_guarantees as "explicit_guarantees", HostId => super::ExplicitGuarantees;
    /// The instance types that the site has defined, by name.
    InstanceType: instance_types as "instance_type", String => super::InstanceType;
    CustomRole: custom_roles as "custom_role", String => super::CustomRole;
    /// The holders of custom roles, with the name of the role.
    CustomGrant: custom_grants as "custom_grant", (Principal, Scope, String) => ();
    /// The users who requested jobs, unless they were site admins.
    JobOwner: job_owners as "job_owner", JobId => Account;
    SiteCertificate: site_certificates as "site_certificate", SiteId => super::SiteCertificate;
    /// The second factor of local users who have enabled it.
    Totp: totp as "totp", Account => super::Totp;
    /// The NUMA topology that each host has reported since its boot.
    HostTopology: topologies as "host_topology", HostId => super::HostTopology;
    /// The bookings of guests with dedicated CPUs or NUMA nodes. A migrating guest has one on each host.
    Pinning: pinnings as "pinning", (HostId, VmId) => super::Pinning;
    /// Backup repositories, by name. Level 12, like all backup maps.
    Repository: repositories as "repository", String => Repository;
    RepositoryHealth: repository_health as "repository_health", String => RepositoryHealth;
    BackupSchedule: backup_schedules as "backup_schedule", String => BackupSchedule;
    BackupTask: backup_tasks as "backup_task", Seq => BackupTask;
    EndedBackupTask: ended_backup_tasks as "ended_backup_task", Seq => EndedBackupTask;
    /// By VM and repository.
    Protection: protections as "protection", (VmId, String) => Protection;
    BackupVolume: backup_volumes as "backup_volume", VolumeId => crate::storage::BackupSource;
    /// By the VM whose backup is tested.
    Drill: drills as "drill", VmId => crate::backup::Drill;
    LastDrill: last_drills as "last_drill", VmId => crate::backup::DrillResult;
    /// By repository.
    SiteBackup: site_backups as "site_backup", String => crate::backup::SiteBackup;
    /// The point in time of a restored site that is on hold.
    RestoredSite: restored_sites as "restored_site", SiteId => u64;
    Replica: replicas as "replica", VmId => crate::backup::Replica;
    /// By repository.
    ClaimCheck: claim_checks as "claim_check", String => crate::backup::ClaimCheck;
    Annotations: annotations as "annotations", super::AnnotatedObject => super::Annotations;
}

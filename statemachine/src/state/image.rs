//! The maps of [`State`], and the state as a snapshot holds it: one [`StateEntry`] for each entry of each map, so that a
//! state of any size can be written, sent and read piece by piece (ADR 0017).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::owner::{EntryOwner, remove_entries, visit_entries};
use super::{
    Account, AffinityGroup, AnnotatedObject, Cluster, ClusterOptions, DataCenter, Directory, DirectoryEntry, DiskFault,
    Evacuee, FenceDevice, FenceDeviceChecks, GuestFacts, Host, HostLoss, HostMachine, HostProcessor, HostUpgrade,
    IdempotencyCacheKey, IdempotencyRecord, Migration, MigrationPolicy, OpenVolumes, Pause, PendingHotplugs,
    PowerOperation, Principal, RestartBackoff, Scope, Session, Site, Suspension, Token, User, UserRole, Vm,
    VmScheduling, Webhook,
};
use crate::backup::{BackupSchedule, BackupTask, EndedBackupTask, Repository, RepositoryHealth, VmBackupProtection};
use crate::digest::{Digest, DigestMap};
use crate::ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, HostId, Seq, SiteId, TokenId, VmId};
use crate::mutant::SiteMutant;
use crate::network::{
    ApiAddress, FloatingIp, FloatingRange, ForwardTarget, HostNetworking, HostOverlay, HostPort, MacPool, Network,
    NetworkRole, NicAddress, PhysicalNetwork, SecurityGroup, ServerMap,
};
use crate::project::{OwnedObject, Ownership, Project, ProjectId};
use crate::redact::Redact;
use crate::storage::{
    Attempt, DiskId, Domain, DomainFacts, DomainId, EndedJob, Job, JobId, PoolMember, Snapshot, SnapshotId,
    SnapshotSchedule, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
};

macro_rules! maps {
    (@secrets none $value:ident) => {};
    (@secrets redacted $value:ident) => { Redact::redact($value) };
    (@secrets withheld $value:ident) => { return None };
    // This column generates no code. It makes the author of a map decide.
    (@restore limited) => {};
    (@restore ended) => {};
    (@restore kept) => {};
    (@servers none $maps:ident $map:expr) => {};
    (@servers denied $maps:ident $map:expr) => { $maps.push(&$map) };
    ($(
        $(#[$doc:meta])* $variant:ident: $field:ident as $domain:literal, $key:ty => $value:ty
        [$($policy:ident $kind:ident $(($($selector:tt)*))?),*]
        secrets $secrets:ident, restore $restore:ident, servers $servers:ident;
    )*) => {
        $(maps!(@restore $restore);)*

        /// The fold of all events. A new map is one new last line of `maps!` in `state/image.rs`.
        #[derive(Debug, Clone, PartialEq)]
        pub struct State {
            /// `None` until the first batch.
            pub site: Option<Site>,
            $($(#[$doc])* pub $field: DigestMap<$key, $value>,)*
            /// Insertion order of `idempotency_cache`, so that it can be bounded. An index: neither digested nor
            /// stored.
            pub idempotency_order: OrdMap<Seq, IdempotencyCacheKey>,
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
                    idempotency_order: OrdMap::new(),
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

        impl StateEntry {
            /// The entry as clients receive it, if they do.
            pub fn redacted(mut self) -> Option<StateEntry> {
                match &mut self {
                    StateEntry::Site(_) => {}
                    $(StateEntry::$variant(_, _value) => {
                        maps!(@secrets $secrets _value);
                    })*
                }
                Some(self)
            }
        }

        impl State {
            /// All entries of the state, in the same order on every host. The site comes first, because its feature
            /// level determines whether a build can decode the others.
            pub fn entries(&self) -> impl Iterator<Item = StateEntry> + '_ {
                let State { site, $($field,)* idempotency_order: _, open_volumes: _, permit_index: _ } = self;
                let entries = site.iter().map(|site| StateEntry::Site(Box::new(site.clone())));
                let maps = [$($field.iter_cloned(StateEntry::$variant),)*];
                entries.chain(Vec::from(maps).into_iter().flatten())
            }

            /// Restores one of [`Self::entries`].
            pub fn restore(&mut self, entry: StateEntry) {
                if let StateEntry::Remembered(key, remembered) = &entry {
                    self.idempotency_order.insert(remembered.seq, *key);
                }
                if let StateEntry::Vm(vm, Vm { granted_spec: Some(spec), .. }) = &entry {
                    self.open_volumes.open(*vm, spec);
                }
                if let StateEntry::Vm(vm, Vm { permit: Some(permit), .. }) = &entry
                    && !SiteMutant::PermitIndexNotRestored.is_on()
                {
                    self.permit_index.insert(permit.host, *vm);
                }
                self.insert_entry(entry);
            }

            // Separate, because a call before this `match` would need a drop flag for each key and value.
            fn insert_entry(&mut self, entry: StateEntry) {
                match entry {
                    StateEntry::Site(site) => self.site = Some(*site),
                    $(StateEntry::$variant(key, value) => self.$field.insert(key, value),)*
                }
            }

            /// Removes the entries that `cascade` from `owner`, but not what those entries own in turn.
            pub(crate) fn remove_owned_by(&mut self, owner: EntryOwner<'_>) {
                $($(remove_entries!(self.$field, owner, $policy $kind $(($($selector)*))?);)*)*
            }

            /// Calls `visit` with the name of the map, for each owner that an entry must not outlive.
            pub(crate) fn visit_owners(&self, visit: &mut dyn FnMut(&str, EntryOwner<'_>)) {
                $($(visit_entries!(self.$field, stringify!($field), visit, $policy $kind $(($($selector)*))?);)*)*
            }

            /// The maps whose entries specify servers that guests must not reach.
            pub(crate) fn server_maps(&self) -> Vec<&dyn ServerMap> {
                let mut maps: Vec<&dyn ServerMap> = Vec::with_capacity(16);
                $(maps!(@servers $servers maps self.$field);)*
                maps
            }

            /// The encoded size of the entries of all maps.
            pub fn bytes(&self) -> u64 {
                0 $(+ self.$field.bytes())*
            }

            pub(super) fn digest_of_maps(&self, recompute: bool) -> Digest {
                let mut total = Digest::default();
                $(total.add(if recompute { self.$field.recompute() } else { self.$field.digest() });)*
                total
            }
        }
    };
}

// `Entry: field as "digest domain", Key => Value [owners]`. The domain is hashed into the digest, so it never changes.
// A line's position is the variant number in snapshots: add new maps at the end, and never move or remove one.
//
// An owner is a variant of `EntryOwner`. Its id is the entry's key, unless `(|key, value| id)` follows. A map without
// owners belongs to the site. `invariants::check` verifies the first two policies:
// - `cascade`: `State::remove_owned_by` removes the entry with its owner. Never add or drop this on a released map,
//   because replaying a released log must give the same digest.
// - `requires`: a rule rejects the removal of the owner, or other events or code in `evolve` remove the entry.
// - `outlives`: the entry can exist without its owner, for the reason in its comment.
//
// `secrets` says what clients receive: the whole entry (`none`), the entry after its value's `Redact` (`redacted`), or
// nothing (`withheld`).
//
// `restore` says whether an older entry could undo a revocation in a site restore (`decide/site_restore`):
// - `limited`: it could, so a rule limits it by the newest state.
// - `ended`: its credentials and permissions end with the old CA, hosts, guests and storage.
// - `kept`: it holds no credential, trust or access.
//
// `servers denied` means that entries specify servers that guests must not reach (`network/servers.rs`). The addresses
// of hosts, and the routers and name servers that guests share with them, are not such servers.
maps! {
    DataCenter: data_centers as "data_center", DataCenterId => DataCenter [] secrets none, restore kept, servers none;
    Cluster: clusters as "cluster", ClusterId => Cluster [requires DataCenter(|_, it| &it.data_center)]
        secrets none, restore kept, servers none;
    Host: hosts as "host", HostId => Host [requires Cluster(|_, it| &it.cluster)]
        secrets none, restore ended, servers none;
    /// Removed hosts, with the seq of the removal. Their certificates are rejected by name even while valid.
    RemovedHost: removed_hosts as "removed_host", HostId => Seq [outlives Host]
        secrets none, restore kept, servers none;
    Token: tokens as "token", TokenId => Token [] secrets redacted, restore limited, servers none;
    Vm: vms as "vm", VmId => Vm [requires Cluster(|_, it| &it.cluster)] secrets redacted, restore limited, servers none;
    /// VM names are unique; the index makes that rule O(log n).
    VmName: vm_names as "vm_name", String => VmId [requires Vm(|_, vm| vm)] secrets none, restore kept, servers none;
    /// The results of idempotent requests, which only hosts use.
    Remembered: idempotency_cache as "remembered", IdempotencyCacheKey => IdempotencyRecord []
        secrets withheld, restore kept, servers none;
    /// The last report of the guest agent, for VMs that hold a permit. Level 3.
    Guest: guests as "guest", VmId => Arc<GuestFacts> [cascade Permit] secrets none, restore kept, servers none;
    /// Migrations in progress, including committed ones whose guest is not up on the target yet. Level 3.
    Migration: migrations as "migration", VmId => Migration [cascade Permit] secrets none, restore kept, servers none;
    /// The last pause or resume request, for VMs that hold a permit. Level 3.
    Pause: pauses as "pause", VmId => Pause [cascade Permit] secrets none, restore kept, servers none;
    /// The disk errors on which guests are paused. Level 3.
    DiskFault: disk_faults as "disk_fault", VmId => DiskFault [cascade Permit] secrets none, restore kept, servers none;
    /// The hot-plug state of running guests. Level 3.
    Plugs: hotplugs as "plugs", VmId => PendingHotplugs [cascade Permit] secrets none, restore kept, servers none;
    /// The memory targets of running guests, in MiB. Level 3.
    MemoryTarget: memory_targets as "memory_target", VmId => u64 [cascade Permit]
        secrets none, restore kept, servers none;
    /// The CPU capabilities of hosts. Level 3.
    Processor: processors as "processor", HostId => HostProcessor [cascade Host]
        secrets none, restore kept, servers none;
    /// The migration policies of clusters. Level 3.
    MigrationPolicy: migration_policies as "migration_policy", ClusterId => MigrationPolicy [cascade Cluster]
        secrets none, restore kept, servers none;
    /// Guests that are suspending, suspended or resuming. Level 3.
    Suspension: suspensions as "suspension", VmId => Suspension [cascade Vm, cascade Host(|_, it| &it.host)]
        secrets redacted, restore ended, servers none;
    /// Hosts that are shutting down, with their boot id. Level 4.
    Shutdown: host_shutdowns as "shutdown", HostId => BootId [cascade Host] secrets none, restore kept, servers none;
    /// Restart backoff of guests in a crash loop. Level 4.
    Setback: restart_backoffs as "setback", VmId => RestartBackoff [cascade Vm] secrets none, restore kept, servers none;
    /// Unreachable hosts and their fencing evidence. Level 5.
    Loss: lost_hosts as "loss", HostId => HostLoss [cascade Host] secrets none, restore kept, servers none;
    /// Since when fencing is disabled for the site. Level 5.
    Disarmed: disarmed as "disarmed", SiteId => Seq [] secrets none, restore kept, servers none;
    /// The fence devices of hosts. Level 5.
    FenceDevices: fence_devices as "fence_devices", HostId => Vec<FenceDevice> [cascade Host]
        secrets redacted, restore ended, servers denied;
    /// The last power order for each host that has not responded since. Level 5.
    PowerOrder: power_orders as "power_order", HostId => PowerOperation [cascade Host]
        secrets none, restore ended, servers none;
    /// Level 5.
    AffinityGroup: affinity_groups as "affinity_group", AffinityGroupId => AffinityGroup
        [requires Cluster(|_, it| &it.cluster)] secrets none, restore kept, servers none;
    /// Scheduling settings of VMs that have any. Level 5.
    VmScheduling: vm_scheduling as "vm_scheduling", VmId => VmScheduling [cascade Vm]
        secrets none, restore kept, servers none;
    /// Labels of hosts, which VMs can require. Level 5.
    HostLabels: host_labels as "host_labels", HostId => BTreeSet<String> [cascade Host]
        secrets none, restore kept, servers none;
    /// The balancing and HA reservation options of clusters. Level 5.
    ClusterOptions: cluster_options as "cluster_options", ClusterId => ClusterOptions [cascade Cluster]
        secrets none, restore kept, servers none;
    /// Hosts whose CPUs have been overloaded for minutes, and since when. Level 5.
    BusyHost: busy_hosts as "busy_host", HostId => Seq [cascade Host] secrets none, restore kept, servers none;
    /// Evacuated guests that are running on other hosts. Level 5.
    Evacuee: evacuees as "evacuee", VmId => Evacuee [cascade Vm, cascade Host(|_, it| &it.from)]
        secrets none, restore kept, servers none;
    /// The last upgrade of the site, host by host. Level 6.
    Upgrade: upgrades as "upgrade", HostId => HostUpgrade [cascade Host] secrets none, restore kept, servers none;
    /// Stamps of the last times that hosts were fenced. Level 6.
    Fencings: fencing_times as "fencings", HostId => Vec<u64> [cascade Host] secrets none, restore kept, servers none;
    /// The inventory of hosts. Level 7.
    Machine: host_inventories as "machine", HostId => HostMachine [cascade Host] secrets none, restore kept, servers none;
    /// The last recorded leader of the site. Level 7.
    Leader: leaders as "leader", SiteId => HostId [] secrets none, restore kept, servers none;
    /// Webhooks, by name. Level 7.
    Webhook: webhooks as "webhook", String => Webhook [] secrets redacted, restore limited, servers denied;
    /// The last seq delivered to each webhook. Level 7.
    WebhookCursor: webhook_cursors as "webhook_cursor", String => Seq [cascade Webhook]
        secrets none, restore kept, servers none;
    /// UEFI VMs that have run, so that their variables must exist, with the seq of the first observation. Level 8.
    Begun: uefi_first_runs as "begun", VmId => Seq [cascade Vm] secrets none, restore kept, servers none;
    /// The tokens that are browser sessions. Level 9.
    // The sessions of root on a host stay, revoked, after its removal.
    Session: sessions as "session", TokenId => Session [cascade Token, outlives Host]
        secrets none, restore limited, servers none;
    /// Level 10.
    User: users as "user", Account => User [cascade Directory(|name, _| name.directory())]
        secrets redacted, restore limited, servers none;
    /// The owners of tokens with purpose `user`. Level 10.
    // The tokens of a removed user stay, revoked, until they are evicted.
    TokenUser: token_users as "token_user", TokenId => Account [cascade Token, outlives User]
        secrets none, restore limited, servers none;
    /// Role assignments. Level 10.
    Role: roles as "role", (Principal, Scope) => UserRole
        [requires Principal(|key, _| &key.0), requires Scope(|key, _| &key.1)]
        secrets none, restore limited, servers none;
    /// User directories, by name. Level 10.
    Directory: directories as "directory", String => Arc<Directory> []
        secrets redacted, restore limited, servers denied;
    /// Level 11, like all storage maps.
    // A recovery keeps the local domains of the hosts that it removes.
    Domain: domains as "domain", DomainId => Domain [requires DataCenter(|_, it| &it.data_center), outlives Host]
        secrets redacted, restore ended, servers denied;
    DomainFacts: domain_facts as "domain_fact", DomainId => DomainFacts [cascade Domain]
        secrets none, restore kept, servers none;
    /// The errors of hosts that cannot reach a domain.
    DomainTrouble: domain_errors as "domain_trouble", (HostId, DomainId) => String
        [cascade Host(|(host, _), _| host), cascade Domain(|(_, domain), _| domain)]
        secrets none, restore kept, servers none;
    // A partly moved disk stays while it has volumes on other domains.
    Disk: disks as "disk", DiskId => StoredDisk [outlives Domain] secrets none, restore kept, servers none;
    DiskName: disk_names as "disk_name", String => DiskId [requires Disk(|_, disk| disk)]
        secrets none, restore kept, servers none;
    // The volumes of a deleted disk stay until a sweep has deleted their data.
    Volume: volumes as "volume", VolumeId => StoredVolume [cascade Domain(|_, it| &it.domain), outlives Disk]
        secrets none, restore kept, servers none;
    Snapshot: snapshots as "snapshot", (VmId, SnapshotId) => Snapshot [requires Vm(|(vm, _), _| vm)]
        secrets redacted, restore kept, servers none;
    SnapshotSchedule: snapshot_schedules as "snapshot_schedule", VmId => SnapshotSchedule [cascade Vm]
        secrets none, restore kept, servers none;
    Template: templates as "template", TemplateId => Template [] secrets redacted, restore kept, servers none;
    Pool: pools as "pool", String => VmPool [] secrets none, restore kept, servers none;
    PoolMember: pool_members as "pool_member", VmId => PoolMember [cascade Vm, cascade Pool(|_, it| &it.pool)]
        secrets none, restore kept, servers none;
    Job: jobs as "job", JobId => Job [] secrets none, restore ended, servers none;
    /// Job attempts, by token.
    // An attempt stays until its host reports the end, because that host may still write.
    Attempt: attempts as "attempt", Seq => Attempt [requires Host(|_, it| &it.host), outlives Job]
        secrets none, restore kept, servers none;
    EndedJob: ended_jobs as "ended_job", JobId => EndedJob [] secrets none, restore kept, servers none;
    /// Which fence devices are verified. Level 12.
    FenceDeviceChecks: fence_device_checks as "fence_device_checks", HostId => FenceDeviceChecks [cascade Host]
        secrets none, restore kept, servers none;
    /// The ids of the histories that recoveries began, by their first seq. Level 12.
    History: timelines as "history", Seq => SiteId [] secrets none, restore kept, servers none;
    /// VM generation IDs. A VM without an entry has its own id. Level 12.
    VmGeneration: vm_generations as "vm_generation", VmId => uuid::Uuid [cascade Vm]
        secrets none, restore kept, servers none;
    /// The names of the fence devices that returned an error at their last check. Level 12.
    FailingFenceDevices: failing_fence_devices as "failing_fence_devices", HostId => BTreeSet<String> [cascade Host]
        secrets none, restore kept, servers none;
    /// Hosts whose hostd announced an orderly stop and has not started since. Level 12.
    StoppedService: stopped_services as "stopped_service", HostId => Seq [cascade Host]
        secrets none, restore kept, servers none;
    /// The users who created tokens, directly or with another token. Level 12.
    // The tokens that a removed user created stay, revoked, until they are evicted.
    TokenCreator: token_creators as "token_creator", TokenId => Account [cascade Token, outlives User]
        secrets none, restore limited, servers none;
    /// The entries of users in their directories. Level 12.
    DirectoryEntry: directory_entries as "directory_entry", Account => DirectoryEntry
        [cascade User, cascade Directory(|name, _| name.directory())] secrets none, restore limited, servers none;
    /// Hosts whose watchdog may be suspended, with the seq of the `site fencing disarm`. Level 12.
    SuspendedWatchdog: suspended_watchdogs as "suspended_watchdog", HostId => Seq [cascade Host]
        secrets none, restore kept, servers none;
    /// The filters of the LDAP directories that have any. Level 12.
    DirectoryFilters: directory_filters as "directory_filters", String => super::LdapFilters
        [cascade Directory(|name, _| name)] secrets none, restore limited, servers none;
    /// The OpenID Connect groups that got their first role at level 12 or later, and so are case-sensitive.
    ExactGroup: exact_groups as "exact_group", Account => () [cascade Directory(|name, _| name.directory())]
        secrets none, restore limited, servers none;
    /// The run-once settings of running and suspended guests. Level 12.
    RunOnce: run_once as "run_once", VmId => super::RunOnce [cascade Vm] secrets none, restore ended, servers none;
    /// Networks, by name. Level 12, like all network maps.
    Network: networks as "network", String => Network [] secrets none, restore limited, servers none;
    /// The highest VNI that a network has ever had.
    LastVni: last_vnis as "last_vni", SiteId => u32 [] secrets none, restore kept, servers none;
    /// The holders of addresses, by VNI and address.
    Address: addresses as "address", (u32, Ipv4Addr) => VmId
        [requires Vm(|_, vm| vm), requires Network(|(vni, _), _| vni)] secrets none, restore kept, servers none;
    /// The same addresses by VM, in the order of their assignment.
    VmAddresses: vm_addresses as "vm_addresses", VmId => Vec<NicAddress> [requires Vm]
        secrets none, restore kept, servers none;
    /// The last address that was chosen automatically, by VNI.
    AddressCursor: address_cursors as "address_cursor", u32 => Ipv4Addr [cascade Network]
        secrets none, restore kept, servers none;
    HostOverlay: host_overlays as "host_overlay", HostId => HostOverlay [cascade Host]
        secrets none, restore ended, servers none;
    /// The hosts that a guest with addresses has migrated away from since its start, the latest first.
    FormerGateways: former_gateways as "former_gateways", VmId => Vec<HostId> [cascade Permit]
        secrets none, restore kept, servers none;
    PhysicalNetwork: physical_networks as "physical_network", String => PhysicalNetwork []
        secrets none, restore limited, servers none;
    MacPool: mac_pools as "mac_pool", ClusterId => MacPool [cascade Cluster] secrets none, restore kept, servers none;
    SecurityGroup: security_groups as "security_group", String => SecurityGroup []
        secrets none, restore limited, servers none;
    HostNetwork: host_networks as "host_network", HostId => HostNetworking [cascade Host]
        secrets none, restore ended, servers none;
    NetworkRole: network_roles as "network_role", (ClusterId, NetworkRole) => ipnet::IpNet
        [cascade Cluster(|(cluster, _), _| cluster)] secrets none, restore kept, servers none;
    PortForward: port_forwards as "port_forward", (VmId, HostPort) => ForwardTarget [requires Vm(|(vm, _), _| vm)]
        secrets none, restore limited, servers none;
    /// By the name of the physical network.
    FloatingRange: floating_ranges as "floating_range", String => FloatingRange [cascade PhysicalNetwork]
        secrets none, restore kept, servers none;
    FloatingIp: floating_ips as "floating_ip", Ipv4Addr => FloatingIp [requires PhysicalNetwork(|_, it| &it.network)]
        secrets none, restore kept, servers none;
    /// The id of the NIC that each attached floating address leads to.
    FloatingAttachment: floating_attachments as "floating_attachment", (VmId, Ipv4Addr) => String
        [requires Vm(|(vm, _), _| vm)] secrets none, restore limited, servers none;
    ApiAddress: api_addresses as "api_address", SiteId => ApiAddress [] secrets none, restore kept, servers none;
    /// The settings of clusters that have any. Level 12, like the maps below.
    ClusterSettings: cluster_settings as "cluster_settings", ClusterId => super::ClusterSettings [cascade Cluster]
        secrets none, restore limited, servers none;
    Quota: quotas as "quota", ClusterId => crate::quota::Quota [cascade Cluster]
        secrets none, restore kept, servers none;
    /// The cluster that has last used a disk, or whose admin has created it. ISO images and templates have none.
    DiskCluster: disk_clusters as "disk_cluster", DiskId => ClusterId
        [cascade Disk, requires Cluster(|_, cluster| cluster)] secrets none, restore ended, servers none;
    /// The metadata of VMs that have any.
    VmMetadata: vm_metadata as "vm_metadata", VmId => super::VmMetadata [cascade Vm]
        secrets none, restore kept, servers none;
    VmTimes: vm_times as "vm_times", VmId => super::VmTimes [cascade Vm] secrets none, restore kept, servers none;
    /// Guests that are shutting down, and start again afterwards.
    Reboot: reboots as "reboot", VmId => () [cascade Permit] secrets none, restore kept, servers none;
    /// An entry stays when both settings are turned off, so that hosts undo their effects.
    MemoryPolicy: memory_policies as "memory_policy", ClusterId => super::MemoryPolicy [cascade Cluster]
        secrets none, restore kept, servers none;
    /// Part of the usage of hosts that have such guests (R3).
    ExplicitGuarantees: explicit_guarantees as "explicit_guarantees", HostId => super::ExplicitGuarantees
        [cascade Host] secrets none, restore kept, servers none;
    /// The instance types that the site has defined, by name.
    InstanceType: instance_types as "instance_type", String => super::InstanceType []
        secrets none, restore kept, servers none;
    CustomRole: custom_roles as "custom_role", String => super::CustomRole []
        secrets none, restore limited, servers none;
    /// The holders of custom roles, with the name of the role.
    CustomGrant: custom_grants as "custom_grant", (Principal, Scope, String) => ()
        [requires Principal(|key, _| &key.0), requires Scope(|key, _| &key.1), requires CustomRole(|key, _| &key.2)]
        secrets none, restore limited, servers none;
    /// The users who requested jobs, unless they were site admins.
    JobOwner: job_owners as "job_owner", JobId => Account
        [cascade User(|_, user| user), cascade Directory(|_, user| user.directory()), cascade Job]
        secrets none, restore ended, servers none;
    SiteCertificate: site_certificates as "site_certificate", SiteId => super::SiteCertificate []
        secrets redacted, restore limited, servers none;
    /// The second factor of local users who have enabled it.
    Totp: totp as "totp", Account => super::Totp [cascade User] secrets redacted, restore limited, servers none;
    /// The NUMA topology that each host has reported since its boot.
    HostTopology: topologies as "host_topology", HostId => super::HostTopology [cascade Host]
        secrets none, restore kept, servers none;
    /// The bookings of guests with dedicated CPUs or NUMA nodes. A migrating guest has one on each host.
    Pinning: pinnings as "pinning", (HostId, VmId) => super::Pinning
        [requires Host(|(host, _), _| host), requires Permit(|(_, vm), _| vm)] secrets none, restore kept, servers none;
    /// Backup repositories, by name. Level 12, like all backup maps.
    Repository: repositories as "repository", String => Repository [] secrets redacted, restore limited, servers denied;
    RepositoryHealth: repository_health as "repository_health", String => RepositoryHealth [cascade Repository]
        secrets none, restore kept, servers none;
    BackupSchedule: backup_schedules as "backup_schedule", String => BackupSchedule
        [requires Repository(|_, it| &it.repository)] secrets none, restore limited, servers none;
    BackupTask: backup_tasks as "backup_task", Seq => BackupTask [requires Repository(|_, it| &it.repository)]
        secrets none, restore kept, servers none;
    // Ended tasks stay until newer ones evict them.
    EndedBackupTask: ended_backup_tasks as "ended_backup_task", Seq => EndedBackupTask [outlives Repository]
        secrets none, restore kept, servers none;
    /// By VM and repository.
    Protection: protections as "protection", (VmId, String) => VmBackupProtection
        [cascade Repository(|(_, repository), _| repository), requires Vm(|(vm, _), _| vm)]
        secrets none, restore kept, servers none;
    BackupVolume: backup_volumes as "backup_volume", VolumeId => crate::storage::BackupSource [cascade Volume]
        secrets none, restore kept, servers none;
    /// By the VM whose backup is tested.
    // A drill stays until it has a result and its temporary VM is deleted.
    Drill: drills as "drill", VmId => crate::backup::Drill [outlives Vm] secrets none, restore kept, servers none;
    LastDrill: last_drills as "last_drill", VmId => crate::backup::DrillResult [cascade Vm]
        secrets none, restore kept, servers none;
    /// By repository.
    SiteBackup: site_backups as "site_backup", String => crate::backup::SiteBackup [cascade Repository]
        secrets none, restore kept, servers none;
    /// The point in time of a restored site that is on hold.
    RestoredSite: restored_sites as "restored_site", SiteId => u64 [] secrets none, restore kept, servers none;
    // Removed with its VM, but a standby has no VM before its first update. A site restore can bring back the entry of
    // a deleted VM without its repository.
    Replica: replicas as "replica", VmId => crate::backup::Replica [outlives Vm, outlives Repository]
        secrets redacted, restore limited, servers none;
    /// By repository.
    ClaimCheck: claim_checks as "claim_check", String => crate::backup::ClaimCheck [cascade Repository]
        secrets none, restore kept, servers none;
    Annotations: annotations as "annotations", AnnotatedObject => super::Annotations
        [requires Vm(|AnnotatedObject::Vm(vm), _| vm), requires Disk(|AnnotatedObject::Disk(disk), _| disk)]
        secrets none, restore kept, servers none;
    /// The projects that are not built in. Level 13, like the three maps below.
    Project: projects as "project", ProjectId => Project [] secrets none, restore limited, servers none;
    /// An object without an entry belongs to its cluster's project or to the site.
    Owner: owners as "owner", OwnedObject => Ownership [requires Object, requires Project(|_, it| &it.project)]
        secrets none, restore limited, servers none;
    /// The same objects by project.
    ProjectObject: project_objects as "project_object", (ProjectId, OwnedObject) => ()
        [requires Project(|key, _| &key.0), requires Object(|key, _| &key.1)]
        secrets none, restore limited, servers none;
    /// The security group that every NIC on a network has, by the name of the network.
    RequiredGroup: required_groups as "required_group", String => String
        [requires Object(|name, _| &OwnedObject::network(name)),
         requires Object(|_, group| &OwnedObject::security_group(group))] secrets none, restore limited, servers none;
    /// The jobs that erase the TPM state of their copy.
    TpmReset: tpm_resets as "tpm_reset", JobId => () [cascade Job] secrets none, restore ended, servers none;
    /// The name of the last removed storage domain that had a disk of the template, for errors. Level 13.
    LostTemplateDomain: lost_template_domains as "lost_template_domain", TemplateId => String [cascade TemplateVersion]
        secrets none, restore kept, servers none;
    /// The pools whose VMs get new TPM keys. A pool from before level 13 has no entry, so its guests still unlock their
    /// disks.
    PoolTpmReset: pool_tpm_resets as "pool_tpm_reset", String => () [cascade Pool]
        secrets none, restore kept, servers none;
    /// The devices that each host has reported since its boot. Level 13, like the four maps below.
    HostDevices: host_devices as "host_devices", HostId => super::HostDevices [cascade Host]
        secrets none, restore ended, servers none;
    /// The desired number of VFs, by host and address of the physical function.
    VfCount: vf_counts as "vf_count", (HostId, String) => u16 [cascade Host(|(host, _), _| host)]
        secrets none, restore ended, servers none;
    DeviceMapping: device_mappings as "device_mapping", String => super::DeviceMapping []
        secrets none, restore limited, servers none;
    /// For each physical network, the device mappings of the NIC profiles that use VFs.
    VfProfiles: vf_profiles as "vf_profiles", String => std::collections::BTreeMap<String, String>
        [cascade PhysicalNetwork] secrets none, restore kept, servers none;
    DeviceBookings: device_assignments as "device_bookings", VmId => Vec<super::DeviceBooking> [cascade Permit]
        secrets none, restore ended, servers none;
    HostCapabilities: host_capabilities as "host_capabilities", HostId => Vec<super::HostCapability> [cascade Host]
        secrets none, restore ended, servers none;
    /// The disks that a restore or a standby update has filled under their original ID. Level 13.
    RecreatedDisk: recreated_disks as "recreated_disk", DiskId => () [cascade Disk]
        secrets none, restore kept, servers none;
    /// Absent while all settings have their defaults.
    RepositorySettings: repository_settings as "repository_settings", String => crate::backup::RepositorySettings
        [cascade Repository] secrets none, restore limited, servers denied;
    /// By the repository that gets the copies.
    CopyStatus: copy_statuses as "copy_status", String => crate::backup::CopyStatus [cascade Repository]
        secrets none, restore kept, servers none;
    // Removed when its task ends.
    BackupTaskOption: backup_task_options as "backup_task_option", Seq => crate::backup::BackupTaskOption []
        secrets none, restore kept, servers none;
    /// By object and repository.
    // Removed when its object is deleted, but not when it is lost with its storage domain.
    ObjectProtection: object_protections as "object_protection",
        (crate::backup::BackupObject, String) => crate::backup::ObjectProtection
        [cascade Repository(|(_, repository), _| repository)] secrets none, restore kept, servers none;
    // Removed when the last of its ended tasks is evicted.
    BackupGroup: backup_groups as "backup_group", Seq => crate::backup::BackupGroup [outlives Repository]
        secrets none, restore kept, servers none;
    /// The backup schedules that back up their VMs as a group.
    // Removed with its schedule.
    GroupSchedule: group_schedules as "group_schedule", String => () [] secrets none, restore limited, servers none;
    // A VM that is not replicated any more needs no repository.
    UnplannedFailover: unplanned_failovers as "unplanned_failover", VmId => crate::backup::UnplannedFailover
        [cascade Vm, outlives Repository] secrets none, restore kept, servers none;
    /// The repositories whose last verification could not run. Their backups protect no VM.
    UnreadableRepository: unreadable_repositories as "unreadable_repository", String => () [cascade Repository]
        secrets none, restore kept, servers none;
    /// Of the hosts that have any. The next report drops those of a deleted network.
    PathFailures: path_failures as "path_failures", HostId => crate::network::PathFailures [cascade Host]
        secrets none, restore ended, servers none;
    /// On all interfaces, unlike those of the inventory.
    HostAddresses: host_addresses as "host_addresses", HostId => std::collections::BTreeSet<Ipv4Addr> [cascade Host]
        secrets none, restore ended, servers none;
    /// By VNI, unless they are the default.
    DhcpOptions: dhcp_options as "dhcp_options", u32 => crate::network::DhcpOptions [cascade Network]
        secrets none, restore kept, servers none;
    HostNetworkOptions: host_network_options as "host_network_options", HostId => crate::network::HostOptionsRecord
        [cascade Host] secrets none, restore ended, servers none;
    /// The rules that deny connections or refer to an address set, for each security group that has any. Level 13.
    ExtendedRules: extended_rules as "extended_rules", String => BTreeSet<crate::network::FilterRule>
        [requires Object(|group, _| &OwnedObject::security_group(group))] secrets none, restore limited, servers none;
    /// Level 13.
    AddressSet: address_sets as "address_set", String => crate::network::AddressSet []
        secrets none, restore limited, servers none;
    /// By VNI, unless they are the default.
    OverlayOptions: overlay_options as "overlay_options", u32 => crate::network::OverlayOptions [cascade Network]
        secrets none, restore limited, servers none;
    /// By physical network and profile, unless they are the default.
    ProfileOptions: profile_options as "profile_options",
        String => std::collections::BTreeMap<String, crate::network::ProfileOptions> [cascade PhysicalNetwork]
        secrets none, restore limited, servers none;
    /// By VM and NIC id.
    FurtherAddresses: further_addresses as "further_addresses", (VmId, String) => crate::network::AdditionalAddresses
        [requires Vm(|(vm, _), _| vm)] secrets none, restore limited, servers none;
    /// The seqs of the newest external events, by origin and custom id.
    ExternalEventId: external_event_ids as "external_event_id", (String, i32) => Seq []
        secrets none, restore kept, servers none;
    /// Level 13.
    // Removed with its VM, but the importer creates it before the VM.
    VmImport: vm_imports as "vm_import", VmId => super::VmImportRecord [outlives Vm]
        secrets redacted, restore limited, servers denied;
    /// The seq of each disk's last overwrite in place, which changes its content but not its top. Level 13.
    DiskOverwrite: disk_overwrites as "disk_overwrite", DiskId => Seq [cascade Disk]
        secrets none, restore kept, servers none;
    /// The failover profile, unless it is the default. Level 13.
    FailoverSetting: failover_settings as "failover_setting", SiteId => super::FailoverSetting []
        secrets none, restore kept, servers none;
    /// For the current setting and the current boot of each host. Level 13.
    FailoverConfirmation: failover_confirmations as "failover_confirmation", HostId => super::FailoverConfirmation
        [cascade Host] secrets none, restore kept, servers none;
    /// The domains that use persistent reservations, with the seq of that setting. Level 13.
    DomainReservations: domain_reservations as "domain_reservations", DomainId => Seq [cascade Domain]
        secrets none, restore kept, servers none;
    /// Only a grant remains while a domain uses no reservations. Level 13.
    Registration: registrations as "registration", (DomainId, HostId) => crate::storage::reservation::Registration
        [cascade Domain(|(domain, _), _| domain), cascade Host(|(_, host), _| host)]
        secrets none, restore kept, servers none;
    /// Level 13.
    Lun: luns as "lun", DiskId => crate::storage::RegisteredLun [] secrets redacted, restore limited, servers denied;
    /// By name. Level 13.
    ImageSource: image_sources as "image_source", String => crate::storage::ImageSource
        [cascade Domain(|_, it| &it.settings.domain)] secrets redacted, restore ended, servers denied;
    /// Level 13.
    ImageVersion: image_versions as "image_version", DiskId => crate::storage::ImageVersion [cascade Disk]
        secrets none, restore kept, servers none;
    /// Level 13.
    PowerSavingSettings: power_saving_settings as "power_saving_settings", ClusterId => super::PowerSavingSettings
        [cascade Cluster] secrets none, restore kept, servers none;
    /// The hosts that power saving has powered off and not activated again. Level 13.
    PowerSavingHost: power_saving_hosts as "power_saving_host", HostId => super::PowerSavingHost [cascade Host]
        secrets none, restore kept, servers none;
    /// The domains that encrypt new disks by default. Level 13.
    EncryptingDomain: encrypting_domains as "encrypting_domain", DomainId => () [cascade Domain]
        secrets none, restore ended, servers none;
    /// A key outlives its domain, whose data stays on the storage and may be imported again. Level 13.
    DomainKey: domain_keys as "domain_key", DomainId => crate::storage::DomainKey []
        secrets redacted, restore limited, servers none;
    /// The disks that were ordered as encrypted. Others can be encrypted too. Level 13.
    EncryptedDisk: encrypted_disks as "encrypted_disk", DiskId => () [cascade Disk]
        secrets none, restore ended, servers none;
    /// The users other than its creator who issued the tokens with which a token was created. Level 14.
    TokenIssuers: token_issuers as "token_issuers", TokenId => BTreeSet<Account> [cascade Token]
        secrets none, restore limited, servers none;
    /// Level 14.
    ShutdownOptions: shutdown_options as "shutdown_options", VmId => super::ShutdownOptions [cascade Permit]
        secrets none, restore kept, servers none;
    /// An entry stays until the desired state changes or the guest exits. Level 14.
    FailedShutdown: failed_shutdowns as "failed_shutdown", VmId => super::FailedShutdown [cascade Permit]
        secrets none, restore kept, servers none;
    /// The hosts that have reported a copy of the keys that decrypt the site's secrets. Level 14.
    SealingKeyHolder: sealing_key_holders as "sealing_key_holder", HostId => () [cascade Host]
        secrets none, restore ended, servers none;
    /// The fingerprint of the key that an administrator has a copy of. Like the key, it outlives its domain. Level 14.
    ConfirmedDomainKey: confirmed_domain_keys as "confirmed_domain_key", DomainId => String []
        secrets none, restore kept, servers none;
    /// Of the VMs that have started or migrated at level 14; [`State::path_bindings_of`] covers the others.
    PathBindings: path_bindings as "path_bindings", VmId => super::PathBindings [cascade Vm]
        secrets none, restore kept, servers none;
    /// Those that differ from their defaults. Level 14.
    DiskSettings: disk_settings as "disk_settings", DiskId => Vec<crate::settings::DiskSetting> [cascade Disk]
        secrets none, restore kept, servers none;
}

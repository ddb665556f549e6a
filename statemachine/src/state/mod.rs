//! What the cluster believes: the fold of all events.
//!
//! `State` is a handful of ordered persistent maps, so a consistent read, a speculative copy or a
//! fork costs O(1). Derived numbers that the scheduler needs ([`HostUsage`]) are kept beside their
//! source by `evolve` and checked against it by [`crate::invariants`].

mod affinity;
mod directory;
mod former_image;
mod guest_facts;
mod host;
mod host_machine;
mod image;
mod loss;
mod migration;
mod people;
mod plugs;
mod power;
mod probe;
mod processor;
mod scheduling;
mod session;
mod setback;
mod site;
mod standstill;
mod suspension;
mod upgrade;
mod vm;
mod volumes;
mod webhook;

pub use affinity::*;
pub use directory::*;
pub use former_image::*;
pub use guest::*;
pub use guest_facts::*;
pub use host::*;
pub use host_machine::*;
pub use image::*;
pub use loss::*;
pub use migration::*;
pub use people::*;
pub use plugs::*;
pub use power::*;
pub use probe::*;
pub use processor::*;
pub use scheduling::*;
pub use session::*;
pub use setback::*;
pub use site::*;
pub use standstill::*;
pub use suspension::*;
pub use upgrade::*;
pub use vm::*;
pub use volumes::*;
pub use webhook::*;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

use crate::digest::{Digest, DigestMap};
use crate::ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, HostId, Seq, SiteId, TokenId};
use crate::storage::{
    Attempt, DiskId, Domain, DomainFacts, DomainId, EndedJob, Job, JobId, PoolMember, Snapshot, SnapshotId,
    SnapshotSchedule, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
};

/// A new map has a line here, one in `default`, and one in [`image`], which writes it to snapshots and counts it into the digest.
#[derive(Debug, Clone, PartialEq)]
pub struct State {
    /// `None` until the first batch.
    pub site: Option<Site>,
    pub data_centers: DigestMap<DataCenterId, DataCenter>,
    pub clusters: DigestMap<ClusterId, Cluster>,
    pub hosts: DigestMap<HostId, Host>,
    /// Hosts that were removed, and when: a valid certificate of one of these is refused by name.
    pub removed_hosts: DigestMap<HostId, Seq>,
    pub tokens: DigestMap<TokenId, Token>,
    pub vms: DigestMap<VmId, Vm>,
    /// VM names are unique; the index makes that rule O(log n).
    pub vm_names: DigestMap<String, VmId>,
    /// What the agents of guests that hold a permit said last. Level 3.
    pub guests: DigestMap<VmId, Arc<GuestFacts>>,
    /// Guests on their way, and those that have not come up at their target yet. Level 3.
    pub migrations: DigestMap<VmId, Migration>,
    /// What users said last about standing still, of guests that hold a permit. Level 3.
    pub pauses: DigestMap<VmId, Pause>,
    /// Errors of disks that hold guests. Level 3.
    pub disk_faults: DigestMap<VmId, DiskFault>,
    /// Devices that come and leave while their guests run. Level 3.
    pub plugs: DigestMap<VmId, Plugs>,
    /// What users want guests that run to make do with, in MiB. Level 3.
    pub memory_targets: DigestMap<VmId, u64>,
    /// What hosts' processors can be to guests. Level 3.
    pub processors: DigestMap<HostId, HostProcessor>,
    /// How the guests of clusters may be moved. Level 3.
    pub migration_policies: DigestMap<ClusterId, MigrationPolicy>,
    /// Guests that are being suspended, are suspended, or resume. Level 3.
    pub suspensions: DigestMap<VmId, Suspension>,
    /// Hosts that shut down, each in the incarnation that does. Level 4.
    pub shutdowns: DigestMap<HostId, BootId>,
    /// Guests that end though nobody wants it, one time soon after the other. Level 4.
    pub setbacks: DigestMap<VmId, Setback>,
    /// Hosts that are unreachable, and what became of that. Level 5.
    pub losses: DigestMap<HostId, Loss>,
    /// The site, since when it fences nobody. Level 5.
    pub disarmed: DigestMap<SiteId, Seq>,
    /// What can switch hosts off and on. Level 5.
    pub fence_devices: DigestMap<HostId, Vec<FenceDevice>>,
    /// The last order to those, of hosts that were not heard since. Level 5.
    pub power_orders: DigestMap<HostId, PowerOrder>,
    /// Level 5.
    pub affinity_groups: DigestMap<AffinityGroupId, AffinityGroup>,
    /// What VMs ask of the scheduler, where it is anything. Level 5.
    pub vm_scheduling: DigestMap<VmId, VmScheduling>,
    /// What hosts offer to VMs that ask for it. Level 5.
    pub host_labels: DigestMap<HostId, BTreeSet<String>>,
    /// What clusters do about their guests beside placing them. Level 5.
    pub cluster_options: DigestMap<ClusterId, ClusterOptions>,
    /// Hosts whose processors have been busy for minutes, and since when. Level 5.
    pub busy_hosts: DigestMap<HostId, Seq>,
    /// Guests that were moved out of hosts that were to be empty, while they run elsewhere. Level 5.
    pub evacuees: DigestMap<VmId, Evacuee>,
    /// The last upgrade of the site, host by host. Level 6.
    pub upgrades: DigestMap<HostId, HostUpgrade>,
    /// Stamps of the last times that hosts were fenced. Level 6.
    pub fencings: DigestMap<HostId, Vec<u64>>,
    /// What hosts are. Level 7.
    pub machines: DigestMap<HostId, HostMachine>,
    /// The site, and who led it last. Level 7.
    pub leaders: DigestMap<SiteId, HostId>,
    /// Who is sent events, by name. Level 7.
    pub webhooks: DigestMap<String, Webhook>,
    /// What each of them has taken. Level 7.
    pub webhook_cursors: DigestMap<String, Seq>,
    /// VMs with UEFI that have run, and when that was seen first: what it keeps of them is somewhere. Level 8.
    pub begun: DigestMap<VmId, Seq>,
    /// Which tokens are those of browsers that signed in. Level 9.
    pub sessions: DigestMap<TokenId, Session>,
    /// Level 10.
    pub users: DigestMap<Account, User>,
    /// Whose the tokens of purpose `user` are. Level 10.
    pub token_users: DigestMap<TokenId, Account>,
    /// Who has which role on what. Level 10.
    pub roles: DigestMap<(Principal, Scope), UserRole>,
    /// Who vouches for people, by name. Level 10.
    pub directories: DigestMap<String, Arc<Directory>>,
    /// Level 11, as all of storage.
    pub domains: DigestMap<DomainId, Domain>,
    pub domain_facts: DigestMap<DomainId, DomainFacts>,
    /// Why hosts do not reach domains.
    pub domain_troubles: DigestMap<(HostId, DomainId), String>,
    pub disks: DigestMap<DiskId, StoredDisk>,
    pub disk_names: DigestMap<String, DiskId>,
    pub volumes: DigestMap<VolumeId, StoredVolume>,
    pub snapshots: DigestMap<(VmId, SnapshotId), Snapshot>,
    pub snapshot_schedules: DigestMap<VmId, SnapshotSchedule>,
    pub templates: DigestMap<TemplateId, Template>,
    pub pools: DigestMap<String, VmPool>,
    pub pool_members: DigestMap<VmId, PoolMember>,
    pub jobs: DigestMap<JobId, Job>,
    /// By their tokens.
    pub attempts: DigestMap<Seq, Attempt>,
    pub ended_jobs: DigestMap<JobId, EndedJob>,
    pub remembered: DigestMap<RememberedKey, Remembered>,
    /// Insertion order of `remembered`, so that it can be bounded. An index: neither digested nor written down.
    pub remembered_order: OrdMap<Seq, RememberedKey>,
    /// What guests that run may have open. An index too.
    pub open_volumes: OpenVolumes,
}

impl Default for State {
    fn default() -> Self {
        State {
            site: None,
            data_centers: DigestMap::new("data_center"),
            clusters: DigestMap::new("cluster"),
            hosts: DigestMap::new("host"),
            removed_hosts: DigestMap::new("removed_host"),
            tokens: DigestMap::new("token"),
            vms: DigestMap::new("vm"),
            vm_names: DigestMap::new("vm_name"),
            guests: DigestMap::new("guest"),
            migrations: DigestMap::new("migration"),
            pauses: DigestMap::new("pause"),
            disk_faults: DigestMap::new("disk_fault"),
            plugs: DigestMap::new("plugs"),
            memory_targets: DigestMap::new("memory_target"),
            processors: DigestMap::new("processor"),
            migration_policies: DigestMap::new("migration_policy"),
            suspensions: DigestMap::new("suspension"),
            shutdowns: DigestMap::new("shutdown"),
            setbacks: DigestMap::new("setback"),
            losses: DigestMap::new("loss"),
            disarmed: DigestMap::new("disarmed"),
            fence_devices: DigestMap::new("fence_devices"),
            power_orders: DigestMap::new("power_order"),
            affinity_groups: DigestMap::new("affinity_group"),
            vm_scheduling: DigestMap::new("vm_scheduling"),
            host_labels: DigestMap::new("host_labels"),
            cluster_options: DigestMap::new("cluster_options"),
            busy_hosts: DigestMap::new("busy_host"),
            evacuees: DigestMap::new("evacuee"),
            begun: DigestMap::new("begun"),
            sessions: DigestMap::new("session"),
            users: DigestMap::new("user"),
            token_users: DigestMap::new("token_user"),
            roles: DigestMap::new("role"),
            directories: DigestMap::new("directory"),
            upgrades: DigestMap::new("upgrade"),
            fencings: DigestMap::new("fencings"),
            machines: DigestMap::new("machine"),
            leaders: DigestMap::new("leader"),
            webhooks: DigestMap::new("webhook"),
            webhook_cursors: DigestMap::new("webhook_cursor"),
            domains: DigestMap::new("domain"),
            domain_facts: DigestMap::new("domain_fact"),
            domain_troubles: DigestMap::new("domain_trouble"),
            disks: DigestMap::new("disk"),
            disk_names: DigestMap::new("disk_name"),
            volumes: DigestMap::new("volume"),
            snapshots: DigestMap::new("snapshot"),
            snapshot_schedules: DigestMap::new("snapshot_schedule"),
            templates: DigestMap::new("template"),
            pools: DigestMap::new("pool"),
            pool_members: DigestMap::new("pool_member"),
            jobs: DigestMap::new("job"),
            attempts: DigestMap::new("attempt"),
            ended_jobs: DigestMap::new("ended_job"),
            remembered: DigestMap::new("remembered"),
            remembered_order: OrdMap::new(),
            open_volumes: OpenVolumes::default(),
        }
    }
}

impl State {
    /// Of a VM whose first start was seen by hosts of an earlier release, its last exit tells.
    pub fn has_run(&self, vm: VmId) -> bool {
        let exit = self.vms.get(&vm).and_then(|vm| vm.last_exit.as_ref());
        self.begun.contains(&vm) || exit.is_some_and(|exit| exit.reason != ExitReason::StartFailed)
    }

    /// The digest that every host must agree on at equal seq.
    pub fn digest(&self) -> Digest {
        self.sum_digests(false)
    }

    /// The same, from every entity again; differs from [`Self::digest`] only when memory or code lies.
    pub fn recompute_digest(&self) -> Digest {
        self.sum_digests(true)
    }

    fn sum_digests(&self, again: bool) -> Digest {
        let mut total = Digest::of("site", &self.site);
        // Without entries a map adds nothing, so one of a later level is not seen before that level.
        total.add(self.sum_of_maps(again));
        total
    }

    pub fn vm_by_name(&self, name: &str) -> Option<(VmId, &Vm)> {
        let vm = *self.vm_names.get(name)?;
        Some((vm, self.vms.get(&vm)?))
    }

    /// In capitals or not: names of hosts are those of DNS.
    pub fn host_by_name(&self, name: &str) -> Option<(HostId, &Host)> {
        self.hosts.iter().find(|(_, host)| host.name.eq_ignore_ascii_case(name)).map(|(id, host)| (*id, host))
    }

    pub fn feature_level(&self) -> u32 {
        self.site.as_ref().map_or(0, |site| site.feature_level)
    }

    /// Ordinary memory that a guest takes from its host, MiB. Huge pages are set aside on the host before, and are no part of what it
    /// offers; sites below level 4 count them all the same.
    pub fn booked_mib(&self, spec: &VmSpec) -> u64 {
        let apart = spec.pages != MemoryPages::Any && self.feature_level() >= 4;
        if apart { 0 } else { spec.memory_mib }
    }

    /// From here on the guest may have open what is in `spec`, and nothing else.
    pub(crate) fn reopen(&mut self, vm: VmId, spec: Option<&VmSpec>) {
        if let Some(before) = self.vms.get(&vm).and_then(|vm| vm.granted_spec.as_ref()) {
            self.open_volumes.close(vm, before);
        }
        if let Some(spec) = spec {
            self.open_volumes.open(vm, spec);
        }
    }

    /// May guests go there, as far as its state says?
    pub fn takes_guests(&self, host: HostId) -> bool {
        let up = |it: &Host| it.administrative == Administrative::Active && it.liveness == Liveness::Alive;
        self.hosts.get(&host).is_some_and(up) && !self.shutdowns.contains(&host) && self.lacks_storage(host).is_none()
    }

    pub fn priority(&self, vm: VmId) -> u8 {
        self.vm_scheduling.get(&vm).map_or(VmScheduling::MEDIUM, |scheduling| scheduling.priority)
    }

    /// VMs that hold a run permit on this host.
    pub fn permits_on(&self, host: HostId) -> impl Iterator<Item = (VmId, &Vm, Permit)> {
        self.vms.iter().filter_map(move |(id, vm)| match vm.permit {
            Some(permit) if permit.host == host => Some((*id, vm, permit)),
            _ => None,
        })
    }

    /// The migration of a guest that its source still runs.
    pub fn moving(&self, vm: VmId) -> Option<&Migration> {
        self.migrations.get(&vm).filter(|migration| migration.is_moving())
    }

    /// All of those.
    pub fn all_moving(&self) -> impl Iterator<Item = (VmId, &Migration)> {
        self.migrations.iter().filter(|(_, migration)| migration.is_moving()).map(|(vm, migration)| (*vm, migration))
    }

    /// What a guest may have open, or relies on while it is suspended: nobody else may write to its volumes, or have the addresses of its cards.
    pub fn held_spec<'a>(&'a self, id: &VmId, vm: &'a Vm) -> Option<&'a Arc<VmSpec>> {
        let suspended = || Some(&self.suspensions.get(id)?.suspended()?.spec);
        vm.granted_spec.as_ref().or_else(suspended)
    }

    /// How this VM may be moved: as it says itself, or its cluster, or as everybody's guests.
    pub fn migration_policy(&self, vm: &Vm) -> MigrationPolicy {
        let cluster = self.migration_policies.get(&vm.cluster).copied().unwrap_or_default();
        let own = vm.granted_spec.as_ref().unwrap_or(&vm.spec).migration;
        own.or(cluster).or(MigrationPolicy::DEFAULT)
    }

    /// The processor that a guest of this model gets where it starts now. Of a cluster none of whose hosts has said what it can run,
    /// nothing is known, and the model stays as it is: with `cluster` such a guest gets what its host has.
    pub fn settled_model(&self, cluster: ClusterId, model: CpuModel) -> CpuModel {
        let members = self.hosts.iter().filter(|(_, host)| host.cluster == cluster);
        let known: Vec<_> = members.filter_map(|(id, _)| self.processors.get(id)).collect();
        settled(model, known.iter().copied())
    }

    pub fn token_by_hash(&self, secret_hash: &[u8; 32]) -> Option<(TokenId, &Token)> {
        self.tokens.iter().find(|(_, token)| &token.secret_hash == secret_hash).map(|(id, token)| (*id, token))
    }
}

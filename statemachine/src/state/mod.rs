//! The replicated state of a site: the fold of all events.
//!
//! `State` is a set of ordered persistent maps, so a consistent read, a speculative copy or a fork costs O(1). Derived
//! numbers that the scheduler needs ([`HostUsage`]) are maintained by `evolve` and checked against their source by
//! [`crate::invariants`].

mod affinity;
mod annotations;
mod cpu_model;
mod custom_role;
mod device_offer;
mod directory;
mod failover;
mod former_image;
mod guest_facts;
pub mod history;
mod history_hosts;
mod host;
mod host_capability;
mod host_device;
mod host_inventory;
mod hotplug;
mod image;
mod inventory;
mod loss;
mod memory;
mod migration;
mod owner;
mod path_binding;
mod pause;
mod permit_change;
mod permit_index;
mod pinning;
mod power;
mod power_saving;
mod probe;
mod restart_backoff;
mod run_once;
mod scheduling;
mod session;
mod shutdown;
mod site;
mod site_certificate;
mod suspension;
mod token_limit;
mod totp;
mod upgrade;
mod users;
mod vm;
mod vm_import;
mod volumes;
mod webhook;

pub use affinity::*;
pub use annotations::*;
pub use cpu_model::*;
pub use custom_role::*;
pub use device_offer::DeviceCandidates;
pub use directory::*;
pub use failover::*;
pub use former_image::*;
pub use guest::*;
pub use guest_facts::*;
pub use history_hosts::*;
pub use host::*;
pub use host_capability::*;
pub use host_device::*;
pub use host_inventory::*;
pub use hotplug::*;
pub use image::*;
pub use inventory::*;
pub use loss::*;
pub use memory::*;
pub use migration::*;
pub(crate) use owner::EntryOwner;
pub use path_binding::*;
pub use pause::*;
pub use permit_index::PermitIndex;
pub use pinning::*;
pub use power::*;
pub use power_saving::*;
pub use probe::*;
pub use restart_backoff::*;
pub use run_once::*;
pub use scheduling::*;
pub use session::*;
pub use shutdown::*;
pub use site::*;
pub use site_certificate::*;
pub use suspension::*;
pub use token_limit::TOKEN_LIMIT_LEVEL;
pub use totp::*;
pub use upgrade::*;
pub use users::*;
pub use vm::*;
pub use vm_import::*;
pub use volumes::*;
pub use webhook::*;

use std::sync::Arc;

use crate::digest::Digest;
use crate::ids::{ClusterId, HostId, TokenId};

const HUGE_PAGE_ACCOUNTING_LEVEL: u32 = 4;

impl State {
    /// Whether the VM has ever run. If an earlier release observed its first start, its last exit is used instead.
    pub fn has_run(&self, vm: VmId) -> bool {
        let exit = self.vms.get(&vm).and_then(|vm| vm.last_exit.as_ref());
        self.uefi_first_runs.contains(&vm) || exit.is_some_and(|exit| exit.reason != ExitReason::StartFailed)
    }

    /// The digest that every host must agree on at equal seq.
    pub fn digest(&self) -> Digest {
        self.total_digest(false)
    }

    /// Recomputes the digest from every entity. Differs from [`Self::digest`] only after memory corruption or a bug.
    pub fn recompute_digest(&self) -> Digest {
        self.total_digest(true)
    }

    fn total_digest(&self, recompute: bool) -> Digest {
        let mut total = Digest::of("site", &self.site);
        // An empty map adds nothing, so a map of a later level does not affect the digest before that level.
        total.add(self.digest_of_maps(recompute));
        total
    }

    pub fn vm_by_name(&self, name: &str) -> Option<(VmId, &Vm)> {
        let vm = *self.vm_names.get(name)?;
        Some((vm, self.vms.get(&vm)?))
    }

    /// Host names are case-insensitive, as in DNS.
    pub fn host_by_name(&self, name: &str) -> Option<(HostId, &Host)> {
        self.hosts.iter().find(|(_, host)| host.name.eq_ignore_ascii_case(name)).map(|(id, host)| (*id, host))
    }

    pub fn feature_level(&self) -> u32 {
        self.site.as_ref().map_or(0, |site| site.feature_level)
    }

    /// The regular memory that a guest uses on its host, in MiB. Huge pages are reserved in advance and are not part of
    /// the host's capacity; sites below level 4 count them anyway.
    pub fn allocated_mib(&self, spec: &VmSpec) -> u64 {
        let uses_huge_pages = spec.pages != MemoryPages::Any && self.feature_level() >= HUGE_PAGE_ACCOUNTING_LEVEL;
        if uses_huge_pages { 0 } else { spec.memory_mib }
    }

    /// Updates the index of open volumes: the guest may now have exactly those of `spec` open.
    pub(crate) fn update_open_volumes(&mut self, vm: VmId, spec: Option<&VmSpec>) {
        if let Some(old_spec) = self.vms.get(&vm).and_then(|vm| vm.granted_spec.as_ref()) {
            self.open_volumes.close(vm, old_spec);
        }
        if let Some(spec) = spec {
            self.open_volumes.open(vm, spec);
            self.mark_disks_opened(spec);
        }
    }

    /// Whether the host's state allows placing guests on it.
    pub fn accepts_guests(&self, host: HostId) -> bool {
        let is_up = |it: &Host| it.administrative == AdministrativeState::Active && it.liveness == Liveness::Alive;
        self.hosts.get(&host).is_some_and(is_up)
            && !self.is_witness(host)
            && !self.host_shutdowns.contains(&host)
            && self.required_storage_problem(host).is_none()
            && self.required_network_problem(host).is_none()
    }

    pub fn is_witness(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(Host::is_witness)
    }

    /// Whether the restrictions of a witness apply (docs/adr/0062-a-witness-can-only-vote.md). They end when
    /// `quorate site recover` has made it the only host.
    pub fn is_restricted_witness(&self, host: HostId) -> bool {
        self.is_witness(host) && self.hosts.len() > 1
    }

    /// Whether root on a witness created this browser session, which release 0.3 allowed.
    pub fn is_witness_session(&self, token: TokenId) -> bool {
        let signed_in_by = self.sessions.get(&token).map(|session| session.by);
        matches!(signed_in_by, Some(SignedInBy::Root(host)) if self.is_restricted_witness(host))
    }

    pub fn priority(&self, vm: VmId) -> u8 {
        self.vm_scheduling.get(&vm).map_or(VmScheduling::MEDIUM_PRIORITY, |scheduling| scheduling.priority)
    }

    /// The VM's migration, if it is not committed yet.
    pub fn active_migration(&self, vm: VmId) -> Option<&Migration> {
        self.migrations.get(&vm).filter(|migration| migration.is_in_progress())
    }

    /// All uncommitted migrations.
    pub fn active_migrations(&self) -> impl Iterator<Item = (VmId, &Migration)> {
        self.migrations
            .iter()
            .filter(|(_, migration)| migration.is_in_progress())
            .map(|(vm, migration)| (*vm, migration))
    }

    /// The spec of a running or suspended guest. No other VM may write its volumes or use its MAC addresses.
    pub fn active_or_suspended_spec<'a>(&'a self, id: &VmId, vm: &'a Vm) -> Option<&'a Arc<VmSpec>> {
        let suspended = || Some(&self.suspensions.get(id)?.saved_file()?.spec);
        vm.granted_spec.as_ref().or_else(suspended)
    }

    /// The VM's effective migration policy: its own settings, then its cluster's, then the defaults.
    pub fn migration_policy(&self, vm: &Vm) -> MigrationPolicy {
        let cluster = self.migration_policies.get(&vm.cluster).copied().unwrap_or_default();
        // Not the spec that the guest started with: limits are changed in order to migrate a guest that runs.
        vm.spec.migration.or(cluster).or(MigrationPolicy::DEFAULT)
    }

    /// Resolves a CPU model for a guest that starts now. If no host of the cluster has reported its CPU, the model is
    /// unchanged, and a guest with `cluster` gets its host's CPU.
    pub fn resolved_cpu_model(&self, cluster: ClusterId, model: CpuModel) -> CpuModel {
        let cluster_settings = self.cluster_settings.get(&cluster).filter(|_| model == CpuModel::Cluster);
        let model = cluster_settings.map_or(model, |settings| settings.cpu_model);
        let members = self.hosts.iter().filter(|(_, host)| host.cluster == cluster && !host.is_witness());
        let cpus: Vec<_> = members.filter_map(|(id, _)| self.processors.get(id)).collect();
        resolve_model(model, cpus.iter().copied())
    }

    pub fn token_by_hash(&self, secret_hash: &[u8; 32]) -> Option<(TokenId, &Token)> {
        self.tokens.iter().find(|(_, token)| &token.secret_hash == secret_hash).map(|(id, token)| (*id, token))
    }
}

//! The servers that hosts connect to, as the entries of the state specify them.

use std::sync::Arc;

use serde::Serialize;

use crate::backup::{Repository, RepositoryLocation, RepositorySettings};
use crate::digest::{Digest, DigestMap, MapValue};
use crate::state::{Directory, DirectoryProtocol, FenceDevice, State, VmImportRecord, Webhook};
use crate::storage::{Domain, DomainPlace, ImageSource, Iscsi, RegisteredLun};

/// The fence agent options that locate a device.
const DEVICE_OPTIONS: [&str; 4] = ["ip", "ipaddr", "host", "hostname"];

/// A server, by how much of it guests are denied.
pub(super) enum Server<'a> {
    /// Storage or a fence device: the whole address, because these have further ports that trust the hosts.
    Dedicated(&'a str),
    /// The URL of an S3 endpoint: the whole address, unless it is a public service.
    ObjectStore(&'a str),
    /// The URL of a service whose machine often serves guests too: only its port, unless it is a public service.
    Service(&'a str),
}

pub(super) trait ServerMap {
    fn digest(&self) -> Digest;
    fn servers(&self) -> Vec<Server<'_>>;
}

trait HasServers {
    fn servers(&self) -> Vec<Server<'_>>;
}

impl<K: Ord + Clone + Serialize, V: MapValue + HasServers> ServerMap for DigestMap<K, V> {
    fn digest(&self) -> Digest {
        DigestMap::digest(self)
    }

    fn servers(&self) -> Vec<Server<'_>> {
        self.values().flat_map(HasServers::servers).collect()
    }
}

impl HasServers for Domain {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.place {
            DomainPlace::Nfs { export, .. } => vec![nfs_server(export)],
            DomainPlace::Block { iscsi, .. } => iscsi_portals(iscsi.as_ref()),
            DomainPlace::Cephfs { ceph, .. } | DomainPlace::Rbd { ceph, .. } => {
                ceph.monitors.iter().map(|monitor| Server::Dedicated(monitor)).collect()
            }
            // Each host finds the server of a directory in its own mounts.
            DomainPlace::Local { .. } | DomainPlace::Shared { .. } => Vec::new(),
        }
    }
}

impl HasServers for RegisteredLun {
    fn servers(&self) -> Vec<Server<'_>> {
        iscsi_portals(self.iscsi.as_ref())
    }
}

impl HasServers for Vec<FenceDevice> {
    fn servers(&self) -> Vec<Server<'_>> {
        let options = self.iter().flat_map(|device| &device.options);
        let servers = options.filter_map(|(option, value)| match DEVICE_OPTIONS.contains(&option.as_str()) {
            true => Some(Server::Dedicated(value)),
            // Such as `auth_url` of `fence_openstack`.
            false => value.contains("://").then_some(Server::Service(value)),
        });
        servers.collect()
    }
}

/// Copy targets and the repositories that are shared with another site are entries of this kind too.
impl HasServers for Repository {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.location {
            RepositoryLocation::S3 { url, .. } => vec![Server::ObjectStore(url)],
            RepositoryLocation::Nfs { export, .. } => vec![nfs_server(export)],
            RepositoryLocation::Directory { .. } => Vec::new(),
        }
    }
}

/// A proxy would relay a guest's requests to the repository.
impl HasServers for RepositorySettings {
    fn servers(&self) -> Vec<Server<'_>> {
        self.proxy.iter().map(|url| Server::Service(url)).collect()
    }
}

impl HasServers for Arc<Directory> {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.protocol {
            DirectoryProtocol::Ldap(ldap) => ldap.urls.iter().map(|url| Server::Service(url)).collect(),
            DirectoryProtocol::Oidc(provider) => vec![Server::Service(&provider.issuer)],
        }
    }
}

impl HasServers for Webhook {
    fn servers(&self) -> Vec<Server<'_>> {
        vec![Server::Service(&self.shown_url)]
    }
}

impl HasServers for ImageSource {
    fn servers(&self) -> Vec<Server<'_>> {
        let urls = self.settings.checksum_url.iter().chain([&self.settings.url]);
        urls.map(|url| Server::Service(&url.shown)).collect()
    }
}

impl HasServers for VmImportRecord {
    fn servers(&self) -> Vec<Server<'_>> {
        vec![Server::Service(&self.source)]
    }
}

fn nfs_server(export: &str) -> Server<'_> {
    Server::Dedicated(export.split_once(":/").map_or(export, |(server, _)| server))
}

fn iscsi_portals(iscsi: Option<&Iscsi>) -> Vec<Server<'_>> {
    iscsi.into_iter().flat_map(|iscsi| iscsi.portal.split(',')).map(Server::Dedicated).collect()
}

/// The maps whose entries specify servers. The pattern has no `..`, so a new map does not compile until its author has
/// decided whether it has an address that guests must not reach.
pub(super) fn server_maps(state: &State) -> [&dyn ServerMap; 9] {
    let State {
        domains,
        luns,
        fence_devices,
        repositories,
        repository_settings,
        directories,
        webhooks,
        image_sources,
        vm_imports,
        // The addresses of the hosts, which `Infrastructure::of` takes from their reports.
        hosts: _,
        machines: _,
        host_addresses: _,
        host_networks: _,
        api_addresses: _,
        overlay_options: _,
        // Routers, name servers and subnets, which guests share with the hosts.
        host_network_options: _,
        network_roles: _,
        dhcp_options: _,
        floating_ranges: _,
        // The addresses of guests and of their peers.
        vms: _,
        guests: _,
        networks: _,
        addresses: _,
        vm_addresses: _,
        address_cursors: _,
        further_addresses: _,
        floating_ips: _,
        floating_attachments: _,
        security_groups: _,
        extended_rules: _,
        address_sets: _,
        // No server.
        site: _,
        data_centers: _,
        clusters: _,
        removed_hosts: _,
        tokens: _,
        vm_names: _,
        remembered: _,
        migrations: _,
        pauses: _,
        disk_faults: _,
        plugs: _,
        memory_targets: _,
        processors: _,
        migration_policies: _,
        suspensions: _,
        shutdowns: _,
        setbacks: _,
        losses: _,
        disarmed: _,
        power_orders: _,
        affinity_groups: _,
        vm_scheduling: _,
        host_labels: _,
        cluster_options: _,
        busy_hosts: _,
        evacuees: _,
        upgrades: _,
        fencings: _,
        leaders: _,
        webhook_cursors: _,
        begun: _,
        sessions: _,
        users: _,
        token_users: _,
        roles: _,
        domain_facts: _,
        domain_troubles: _,
        disks: _,
        disk_names: _,
        volumes: _,
        snapshots: _,
        snapshot_schedules: _,
        templates: _,
        pools: _,
        pool_members: _,
        jobs: _,
        attempts: _,
        ended_jobs: _,
        fence_device_checks: _,
        histories: _,
        vm_generations: _,
        failing_fence_devices: _,
        stopped_services: _,
        token_creators: _,
        directory_entries: _,
        suspended_watchdogs: _,
        directory_filters: _,
        exact_groups: _,
        run_once: _,
        last_vnis: _,
        host_overlays: _,
        former_gateways: _,
        physical_networks: _,
        mac_pools: _,
        port_forwards: _,
        cluster_settings: _,
        quotas: _,
        disk_clusters: _,
        vm_metadata: _,
        vm_times: _,
        reboots: _,
        memory_policies: _,
        explicit_guarantees: _,
        instance_types: _,
        custom_roles: _,
        custom_grants: _,
        job_owners: _,
        site_certificates: _,
        totp: _,
        topologies: _,
        pinnings: _,
        repository_health: _,
        backup_schedules: _,
        backup_tasks: _,
        ended_backup_tasks: _,
        protections: _,
        backup_volumes: _,
        drills: _,
        last_drills: _,
        site_backups: _,
        restored_sites: _,
        replicas: _,
        claim_checks: _,
        annotations: _,
        projects: _,
        owners: _,
        project_objects: _,
        required_groups: _,
        tpm_resets: _,
        lost_template_domains: _,
        pool_tpm_resets: _,
        host_devices: _,
        vf_counts: _,
        device_mappings: _,
        vf_profiles: _,
        device_bookings: _,
        host_capabilities: _,
        recreated_disks: _,
        copy_statuses: _,
        backup_task_options: _,
        object_protections: _,
        backup_groups: _,
        group_schedules: _,
        unplanned_failovers: _,
        unreadable_repositories: _,
        path_failures: _,
        profile_options: _,
        external_event_ids: _,
        disk_overwrites: _,
        failover_settings: _,
        failover_confirmations: _,
        domain_reservations: _,
        registrations: _,
        image_versions: _,
        power_saving_settings: _,
        power_saving_hosts: _,
        encrypting_domains: _,
        domain_keys: _,
        encrypted_disks: _,
        token_issuers: _,
        shutdown_options: _,
        failed_shutdowns: _,
        sealing_key_holders: _,
        confirmed_domain_keys: _,
        path_bindings: _,
        remembered_order: _,
        open_volumes: _,
        permit_index: _,
    } = state;
    [domains, luns, fence_devices, repositories, repository_settings, directories, webhooks, image_sources, vm_imports]
}

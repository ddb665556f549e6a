//! The state as a snapshot holds it: one [`StateEntry`] for each entry of each map, so that whoever writes, sends or reads a state
//! of any size needs no more than a piece of it at a time (ADR 0017).

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Account, AffinityGroup, Cluster, ClusterOptions, DataCenter, Directory, DiskFault, Evacuee, FenceDevice,
    GuestFacts, Host, HostMachine, HostProcessor, HostUpgrade, Loss, Migration, MigrationPolicy, Pause, Plugs,
    PowerOrder, Principal, Remembered, RememberedKey, Scope, Session, Setback, Site, State, Suspension, Token, User,
    UserRole, Vm, VmScheduling, Webhook,
};
use crate::digest::Digest;
use crate::ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, HostId, Seq, SiteId, TokenId, VmId};
use crate::storage::{
    Attempt, DiskId, Domain, DomainFacts, DomainId, EndedJob, Job, JobId, PoolMember, Snapshot, SnapshotId,
    SnapshotSchedule, StoredDisk, StoredVolume, Template, TemplateId, VmPool, VolumeId,
};

macro_rules! maps {
    ($($variant:ident: $field:ident, $key:ty => $value:ty;)*) => {
        /// A variant's number and fields never change; what a value holds is versioned where it lies (ADR 0015).
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum StateEntry {
            Site(Box<Site>),
            $($variant($key, $value),)*
        }

        impl StateEntry {
            #[cfg(test)]
            const NUMBERED: &[&str] = &["site", $(stringify!($field)),*];
        }

        impl State {
            /// All that the state is, in an order that is the same on every host. The site comes first: its feature level says
            /// whether a build can know the rest.
            pub fn entries(&self) -> impl Iterator<Item = StateEntry> + '_ {
                let State { site, $($field,)* remembered_order: _, open_volumes: _ } = self;
                let entries = site.iter().map(|site| StateEntry::Site(Box::new(site.clone())));
                $(
                    let entry = |(key, value): (&$key, &$value)| StateEntry::$variant(key.clone(), value.clone());
                    let entries = entries.chain($field.iter().map(entry));
                )*
                entries
            }

            /// Puts one of [`Self::entries`] back.
            pub fn restore(&mut self, entry: StateEntry) {
                if let StateEntry::Remembered(key, remembered) = &entry {
                    self.remembered_order.insert(remembered.seq, *key);
                }
                if let StateEntry::Vm(vm, Vm { granted_spec: Some(spec), .. }) = &entry {
                    self.open_volumes.open(*vm, spec);
                }
                match entry {
                    StateEntry::Site(site) => self.site = Some(*site),
                    $(StateEntry::$variant(key, value) => self.$field.insert(key, value),)*
                }
            }

            /// What the entries of all maps take when they are written down.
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

// The place of a line is the number that snapshots hold: a new map is a new last line, and none is ever moved or taken away.
maps! {
    DataCenter: data_centers, DataCenterId => DataCenter;
    Cluster: clusters, ClusterId => Cluster;
    Host: hosts, HostId => Host;
    RemovedHost: removed_hosts, HostId => Seq;
    Token: tokens, TokenId => Token;
    Vm: vms, VmId => Vm;
    VmName: vm_names, String => VmId;
    Remembered: remembered, RememberedKey => Remembered;
    Guest: guests, VmId => Arc<GuestFacts>;
    Migration: migrations, VmId => Migration;
    Pause: pauses, VmId => Pause;
    DiskFault: disk_faults, VmId => DiskFault;
    Plugs: plugs, VmId => Plugs;
    MemoryTarget: memory_targets, VmId => u64;
    Processor: processors, HostId => HostProcessor;
    MigrationPolicy: migration_policies, ClusterId => MigrationPolicy;
    Suspension: suspensions, VmId => Suspension;
    Shutdown: shutdowns, HostId => BootId;
    Setback: setbacks, VmId => Setback;
    Loss: losses, HostId => Loss;
    Disarmed: disarmed, SiteId => Seq;
    FenceDevices: fence_devices, HostId => Vec<FenceDevice>;
    PowerOrder: power_orders, HostId => PowerOrder;
    AffinityGroup: affinity_groups, AffinityGroupId => AffinityGroup;
    VmScheduling: vm_scheduling, VmId => VmScheduling;
    HostLabels: host_labels, HostId => BTreeSet<String>;
    ClusterOptions: cluster_options, ClusterId => ClusterOptions;
    BusyHost: busy_hosts, HostId => Seq;
    Evacuee: evacuees, VmId => Evacuee;
    Upgrade: upgrades, HostId => HostUpgrade;
    Fencings: fencings, HostId => Vec<u64>;
    Machine: machines, HostId => HostMachine;
    Leader: leaders, SiteId => HostId;
    Webhook: webhooks, String => Webhook;
    WebhookCursor: webhook_cursors, String => Seq;
    Begun: begun, VmId => Seq;
    Session: sessions, TokenId => Session;
    User: users, Account => User;
    TokenUser: token_users, TokenId => Account;
    Role: roles, (Principal, Scope) => UserRole;
    Directory: directories, String => Arc<Directory>;
    Domain: domains, DomainId => Domain;
    DomainFacts: domain_facts, DomainId => DomainFacts;
    DomainTrouble: domain_troubles, (HostId, DomainId) => String;
    Disk: disks, DiskId => StoredDisk;
    DiskName: disk_names, String => DiskId;
    Volume: volumes, VolumeId => StoredVolume;
    Snapshot: snapshots, (VmId, SnapshotId) => Snapshot;
    SnapshotSchedule: snapshot_schedules, VmId => SnapshotSchedule;
    Template: templates, TemplateId => Template;
    Pool: pools, String => VmPool;
    PoolMember: pool_members, VmId => PoolMember;
    Job: jobs, JobId => Job;
    Attempt: attempts, Seq => Attempt;
    EndedJob: ended_jobs, JobId => EndedJob;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_number_in_a_snapshot_ever_gets_another_meaning() {
        let released = [
            "site",
            "data_centers",
            "clusters",
            "hosts",
            "removed_hosts",
            "tokens",
            "vms",
            "vm_names",
            "remembered",
            "guests",
            "migrations",
            "pauses",
            "disk_faults",
            "plugs",
            "memory_targets",
            "processors",
            "migration_policies",
            "suspensions",
        ];
        assert!(StateEntry::NUMBERED.starts_with(&released), "{:?}", StateEntry::NUMBERED);
    }
}

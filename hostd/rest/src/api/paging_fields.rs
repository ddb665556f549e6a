//! The fields by which each list is sorted, filtered and searched.

use hostd_api::backup::{BackupTaskView, BackupView, LedgerEntryView, StandbyView, VmBackupStatus};
use hostd_api::host::HostView;
use hostd_api::network::{FloatingIpView, NetworkView, PortForwardView, SecurityGroupView};
use hostd_api::project::ProjectObjectView;
use hostd_api::role::RoleAssignment;
use hostd_api::storage::{DiskView, JobView, TemplateView};
use hostd_api::task::TaskView;
use hostd_api::vm::VmView;
use serde::Serialize;
use serde_json::{Value, json};

/// Returns null, a boolean, an unsigned integer, a text or a list of texts.
pub(super) type Getter<T> = fn(&T) -> Value;

pub(super) trait Pageable: Serialize + Send + Sized + 'static {
    /// The first field breaks ties.
    const FIELDS: &'static [(&'static str, Getter<Self>)];
}

macro_rules! pageable {
    (@get $field:ident) => { |it| json!(it.$field) };
    (@get $field:ident $get:expr) => { $get };
    ($($view:ident: $($field:ident $(= $get:expr)?),+;)+) => {$(
        impl Pageable for $view {
            const FIELDS: &'static [(&'static str, Getter<Self>)] =
                &[$((stringify!($field), pageable!(@get $field $($get)?))),+];
        }
    )+};
}

// Times are in milliseconds, because their texts have fractions of varying length.
pageable! {
    BackupTaskView: id, repository, status, host, detail, ordered = |it| json!(it.ordered.as_millisecond());
    BackupView: at = |it| json!(it.at.as_millisecond()),
        id, vm, vm_id, consistency, schedule, size_bytes, added_bytes, damaged;
    DiskView: name, id, content, storage, status, bytes, shareable, with_vm, vms, template, job;
    FloatingIpView: ip, network, vm, vm_name, host_name;
    HostView: name, address, status, cluster_name, failure_domain, version, labels;
    JobView: id, kind, subject, vm, status, host, ordered = |it| json!(it.ordered.as_millisecond());
    LedgerEntryView: at = |it| json!(it.backup.at.as_millisecond()),
        id = |it| json!(it.backup.id),
        vm = |it| json!(it.backup.vm),
        vm_id = |it| json!(it.backup.vm_id),
        consistency = |it| json!(it.backup.consistency),
        schedule = |it| json!(it.backup.schedule),
        size_bytes = |it| json!(it.backup.size_bytes),
        added_bytes = |it| json!(it.backup.added_bytes),
        damaged = |it| json!(it.backup.damaged),
        note, protected, missing;
    NetworkView: name, mtu;
    PortForwardView: port, protocol, vm, vm_name, network, target_port;
    ProjectObjectView: name, kind, id;
    RoleAssignment: user, group, role, scope, object;
    SecurityGroupView: name, nic_count;
    StandbyView: name, id, state, repository, rpo_minutes, error,
        recovery_point = |it| json!(it.recovery_point.map(|at| at.as_millisecond()));
    TaskView: started = |it| json!(it.started.map(|at| at.as_millisecond())),
        id, kind, state, subject, vm, host, actor, detail,
        ended = |it| json!(it.ended.map(|at| at.as_millisecond()));
    TemplateView: name, version, note, vcpus, memory_mib, ready;
    VmBackupStatus: name, id, coverage, schedules, error, has_lost_disks, live_restore, excluded_disks,
        last = |it| json!(it.last.as_ref().map(|last| last.at.as_millisecond()));
    VmView: name, id, status, cluster_name, host_name,
        vcpus = |it| json!(it.spec.vcpus),
        memory_mib = |it| json!(it.spec.memory_mib),
        tags = |it| json!(it.metadata.tags),
        created = |it| json!(it.created.map(|at| at.as_millisecond())),
        started = |it| json!(it.started.map(|at| at.as_millisecond()));
}

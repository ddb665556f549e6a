//! oVirt's permits, and the permissions of Quorate's custom roles that they add up to.

use std::collections::BTreeSet;

use hostd_api::role::ScopeKind;
use serde_json::{Value, json};
use statemachine::state::Permission;

use crate::wire::Tree;

const CREATE_VM: u16 = 1;
const DELETE_VM: u16 = 2;
const EDIT_VM_PROPERTIES: u16 = 3;
const CHANGE_VM_CD: u16 = 5;
const MIGRATE_VM: u16 = 6;
const CONNECT_TO_VM: u16 = 7;
const CONFIGURE_VM_NETWORK: u16 = 9;
const CONFIGURE_VM_STORAGE: u16 = 10;
const MANIPULATE_VM_SNAPSHOTS: u16 = 12;
const RECONNECT_TO_VM: u16 = 13;
const EDIT_ADMIN_VM_PROPERTIES: u16 = 15;
const CREATE_INSTANCE: u16 = 16;
const REBOOT_VM: u16 = 17;
const STOP_VM: u16 = 18;
const SHUT_DOWN_VM: u16 = 19;
const HIBERNATE_VM: u16 = 21;
const RUN_VM: u16 = 22;
const RESET_VM: u16 = 23;
const MANIPULATE_HOST: u16 = 103;
const CREATE_TEMPLATE: u16 = 200;
const DELETE_TEMPLATE: u16 = 202;
const MANIPULATE_PERMISSIONS: u16 = 502;
const CREATE_DISK: u16 = 1100;
const ATTACH_DISK: u16 = 1101;
const EDIT_DISK_PROPERTIES: u16 = 1102;
const DELETE_DISK: u16 = 1104;
const BACKUP_DISK: u16 = 1110;
const CONNECT_TO_SERIAL_CONSOLE: u16 = 1664;
const CONSUME_QUOTA: u16 = 901;
const ATTACH_DISK_PROFILE: u16 = 1563;
const CONFIGURE_MAC_POOL: u16 = 1663;
const ASSIGN_CPU_PROFILE: u16 = 1668;

pub(super) type Permits = BTreeSet<u16>;

pub(super) const LOGIN: u16 = 1300;
/// `ID:NAME`, with `!` for an administrative permit.
const PERMIT_TABLE: &str = "1:create_vm 2:delete_vm 3:edit_vm_properties 5:change_vm_cd 6:migrate_vm 7:connect_to_vm \
    8!import_export_vm 9:configure_vm_network 10:configure_vm_storage 11:move_vm 12:manipulate_vm_snapshots \
    13:reconnect_to_vm 14!change_vm_custom_properties 15!edit_admin_vm_properties 16:create_instance 17:reboot_vm \
    18:stop_vm 19:shut_down_vm 21:hibernate_vm 22:run_vm 23:reset_vm 100!create_host 101!edit_host_configuration \
    102!delete_host 103!manipulate_host 104!configure_host_network 200:create_template 201:edit_template_properties \
    202:delete_template 203:copy_template 204:configure_template_network 205!edit_admin_template_properties \
    300:create_vm_pool 301:edit_vm_pool_configuration 302:delete_vm_pool 303:vm_pool_basic_operations \
    400!create_cluster 401!edit_cluster_configuration 402!delete_cluster 403!configure_cluster_network \
    404!assign_cluster_network 500!manipulate_users 501!manipulate_roles 502:manipulate_permissions \
    503:add_users_and_groups_from_directory 504:edit_profile 600!create_storage_domain \
    601!edit_storage_domain_configuration 602!delete_storage_domain 603!manipulate_storage_domain \
    700!create_storage_pool 701!delete_storage_pool 702!edit_storage_pool_configuration \
    703!configure_storage_pool_network 704!create_storage_pool_network 705!delete_storage_pool_network \
    800!configure_engine 900!configure_quota 901:consume_quota 1000!create_gluster_volume \
    1001!manipulate_gluster_volume 1002!delete_gluster_volume 1003!manipulate_gluster_hook \
    1004!manipulate_gluster_service 1100:create_disk 1101:attach_disk 1102:edit_disk_properties \
    1103:configure_disk_storage 1104:delete_disk 1105!configure_scsi_generic_io 1106:access_image_storage \
    1107:disk_live_storage_migration 1108:sparsify_disk 1109!reduce_disk 1110!backup_disk \
    1203!configure_network_vnic_profile 1204!create_network_vnic_profile 1205!delete_network_vnic_profile 1300:login \
    1301!tag_management 1302!bookmark_management 1303!event_notification_management 1304!audit_log_management \
    1400!inject_external_events 1500!inject_external_tasks 1550!manipulate_affinity_groups \
    1560!configure_storage_disk_profile 1561!create_storage_disk_profile 1562!delete_storage_disk_profile \
    1563:attach_disk_profile 1660!create_mac_pool 1661!edit_mac_pool 1662!delete_mac_pool 1663!configure_mac_pool \
    1664:connect_to_serial_console 1665!delete_cpu_profile 1666!update_cpu_profile 1667!create_cpu_profile \
    1668!assign_cpu_profile";
/// Quorate requires no permission for signing in, or for using a quota, a profile or a MAC pool.
const ALWAYS_GRANTED: [u16; 5] = [LOGIN, CONSUME_QUOTA, ATTACH_DISK_PROFILE, CONFIGURE_MAC_POOL, ASSIGN_CPU_PROFILE];
/// A permission, the permits of everything that it allows, and narrower permits that it then covers too.
const PERMISSION_PERMITS: [(Permission, &[u16], &[u16]); 11] = [
    (Permission::VmPower, &[REBOOT_VM, STOP_VM, SHUT_DOWN_VM, HIBERNATE_VM, RUN_VM], &[RESET_VM]),
    (Permission::VmMigrate, &[MIGRATE_VM], &[]),
    (Permission::VmConsole, &[CONNECT_TO_VM, CONNECT_TO_SERIAL_CONSOLE], &[RECONNECT_TO_VM]),
    (Permission::VmSnapshot, &[MANIPULATE_VM_SNAPSHOTS], &[]),
    (
        Permission::VmEdit,
        &[EDIT_VM_PROPERTIES, CHANGE_VM_CD, CONFIGURE_VM_NETWORK, CONFIGURE_VM_STORAGE, RUN_VM, ATTACH_DISK],
        &[],
    ),
    (Permission::VmCreate, &[CREATE_VM], &[CREATE_INSTANCE]),
    (Permission::VmDelete, &[DELETE_VM], &[]),
    (Permission::DiskManage, &[CREATE_DISK, EDIT_DISK_PROPERTIES, DELETE_DISK], &[]),
    (Permission::TemplateManage, &[CREATE_TEMPLATE, DELETE_TEMPLATE], &[]),
    (Permission::HostMaintenance, &[MANIPULATE_HOST], &[]),
    (Permission::HostPower, &[MANIPULATE_HOST], &[]),
];

fn known_permits() -> impl Iterator<Item = (u16, &'static str, bool)> {
    PERMIT_TABLE.split(' ').filter_map(|entry| {
        let (id, name) = entry.split_once([':', '!'])?;
        Some((id.parse().ok()?, name, entry.contains('!')))
    })
}

pub(super) fn render(permits: &Permits) -> Vec<Value> {
    let rows = known_permits().filter(|(id, ..)| permits.contains(id));
    rows.map(|(id, name, is_admin)| json!({"id": id.to_string(), "name": name, "administrative": is_admin})).collect()
}

pub(super) fn render_all() -> Vec<Value> {
    render(&known_permits().map(|(id, ..)| id).collect())
}

/// Reads ids and ranges such as `1-3 7`.
pub(super) fn parse_id_ranges(text: &str) -> Permits {
    let ranges = text.split(' ').filter_map(|word| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    let ranges: Vec<_> = ranges.collect();
    known_permits().map(|(id, ..)| id).filter(|id| ranges.iter().any(|range| range.contains(id))).collect()
}

/// The permit that an element names by id or name.
pub(super) fn find_id(permit: &Value) -> Option<u16> {
    let row = match permit["id"].scalar() {
        Some(requested_id) => known_permits().find(|(id, ..)| id.to_string() == requested_id),
        None => known_permits().find(|(_, name, _)| name.eq_ignore_ascii_case(permit.text("name"))),
    };
    row.map(|(id, ..)| id)
}

/// The permissions that allow nothing beyond the permits.
pub(super) fn to_permissions(permits: &Permits) -> BTreeSet<Permission> {
    PERMISSION_PERMITS
        .iter()
        .filter(|(_, needed, _)| needed.iter().all(|id| permits.contains(id)))
        .map(|(permission, ..)| *permission)
        .collect()
}

/// The fewest permits that give the permissions.
pub(super) fn from_permissions(permissions: &BTreeSet<Permission>) -> Permits {
    let rows = PERMISSION_PERMITS.iter().filter(|(permission, ..)| permissions.contains(permission));
    rows.flat_map(|(_, needed, _)| *needed).copied().chain([LOGIN]).collect()
}

/// Names the permits that have no effect on an object, each with those that it needs besides. `None` if there are none.
pub(super) fn describe_ineffective(permits: &Permits, scope: ScopeKind) -> Option<String> {
    let applies = |permission: &Permission| match permission {
        Permission::TemplateManage | Permission::HostMaintenance | Permission::HostPower => scope == ScopeKind::Site,
        Permission::VmCreate | Permission::DiskManage => scope != ScopeKind::Vm,
        _ => true,
    };
    let (granted, permit_name) = (to_permissions(permits), |id: &u16| {
        known_permits().find(|(permit_id, ..)| permit_id == id).map_or("", |(_, name, _)| name)
    });
    // In oVirt too, a permit for hosts or clusters does nothing on a VM.
    let is_relevant = |id: &u16| {
        scope != ScopeKind::Vm
            || matches!(*id, CREATE_VM..=EDIT_ADMIN_VM_PROPERTIES | REBOOT_VM..=RESET_VM | MANIPULATE_PERMISSIONS)
            || matches!(*id, ATTACH_DISK..=BACKUP_DISK | CONNECT_TO_SERIAL_CONSOLE)
    };
    let ineffective = permits.iter().filter(|id| is_relevant(id) && !ALWAYS_GRANTED.contains(id)).filter_map(|id| {
        let mut rows = PERMISSION_PERMITS.iter().filter(|(permission, needed, implied)| {
            applies(permission) && (needed.contains(id) || implied.contains(id))
        });
        if rows.clone().any(|(permission, ..)| granted.contains(permission)) {
            return None;
        }
        let missing = rows.next().into_iter().flat_map(|(_, needed, _)| *needed).filter(|id| !permits.contains(id));
        Some(match missing.map(permit_name).collect::<Vec<_>>().join(" and ") {
            missing if missing.is_empty() => permit_name(id).to_owned(),
            missing => format!("{} (needs {missing})", permit_name(id)),
        })
    });
    Some(ineffective.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_needs_the_permits_of_all_that_it_allows() {
        let of =
            |names: &str| names.split(' ').map(|name| find_id(&json!({"name": name})).unwrap()).collect::<Permits>();
        let start = of("login run_vm reboot_vm shut_down_vm hibernate_vm");
        assert!(to_permissions(&start).is_empty());
        assert!(describe_ineffective(&start, ScopeKind::Vm).unwrap().contains("run_vm (needs stop_vm)"));
        let power = &start | &of("stop_vm reset_vm manipulate_host");
        assert_eq!(
            to_permissions(&power),
            [Permission::VmPower, Permission::HostMaintenance, Permission::HostPower].into()
        );
        let lost =
            [ScopeKind::Site, ScopeKind::Cluster, ScopeKind::Vm].map(|scope| describe_ineffective(&power, scope));
        assert_eq!(lost, [None, Some("manipulate_host".to_owned()), None]);
    }

    #[test]
    fn the_longest_list_of_lost_permits_fits_into_an_event() {
        assert_eq!(render_all().len(), PERMIT_TABLE.split(' ').count());
        let worst = &parse_id_ranges("1-2000") - &parse_id_ranges("1 7 17 103 200 1100 1101");
        assert!(describe_ineffective(&worst, ScopeKind::Site).unwrap().len() < 3500);
    }
}

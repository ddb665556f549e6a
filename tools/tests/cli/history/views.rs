//! Compares oVirt's views in PostgreSQL with the record of the long script.

use serde_json::json;

use super::record::ModelVmState::{Unknown, Up};
use super::record::{Comparison, Range, Record};
use super::rig::{HOSTS, Rig, wait_for};

/// A `v4_5_latest_*` view, the columns and joins of a query on it, and the expected rows.
type Expectation = (&'static str, &'static str, &'static str, Vec<String>);

fn expectations(rig: &Rig, record: &Record) -> Vec<Expectation> {
    let flag = |is_set: bool| if is_set { "t" } else { "f" };
    let (mut hosts, mut host_nics) = (Vec::new(), Vec::new());
    for name in HOSTS {
        // The hardware is not the script's doing, so its description comes from the API.
        let machine = &rig.show(&format!("host show {name}"))["machine"];
        hosts.push(format!("{name} Default {} {} {}", machine["sockets"], machine["cores"], machine["memory_mib"]));
        let nics = machine["nics"].as_array().into_iter().flatten();
        host_nics.extend(nics.map(|nic| format!("{name} {}", nic["name"].as_str().unwrap_or_default())));
    }
    let (mut vms, mut devices, mut vm_nics) = (Vec::new(), Vec::new(), Vec::new());
    let mut disks: Vec<String> = record.disks.iter().map(|(name, mib)| format!("- {name} {mib} data")).collect();
    for (name, vm) in record.existing_vms() {
        vms.push(format!("{name} Default {} {} {}", vm.vcpus, vm.memory_mib, flag(vm.is_ha)));
        disks.push(format!("{name} root {} data", vm.disk_mib));
        devices.push(format!("{name} disk"));
        if vm.has_nic {
            devices.push(format!("{name} interface"));
            vm_nics.push(format!("{name} eth0 br0"));
        }
    }
    let one = |row: &str| vec![row.to_owned()];
    vec![
        ("configuration_datacenters", "datacenter_name", "", one("Default")),
        (
            "configuration_clusters",
            "cluster_name, datacenter_name",
            "LEFT JOIN v4_5_latest_configuration_datacenters USING (datacenter_id)",
            one("Default Default"),
        ),
        (
            "configuration_hosts",
            "host_name, cluster_name, number_of_sockets, number_of_cores, memory_size_mb",
            "LEFT JOIN v4_5_latest_configuration_clusters USING (cluster_id)",
            hosts,
        ),
        (
            "configuration_hosts_interfaces",
            "host_name, host_interface_name",
            "LEFT JOIN v4_5_latest_configuration_hosts USING (host_id)",
            host_nics,
        ),
        ("configuration_storage_domains", "storage_domain_name, storage_type", "", one("data 6")),
        (
            "map_datacenters_storage_domains",
            "datacenter_name, storage_domain_name",
            "LEFT JOIN v4_5_latest_configuration_datacenters USING (datacenter_id) \
             LEFT JOIN v4_5_latest_configuration_storage_domains USING (storage_domain_id)",
            one("Default data"),
        ),
        (
            "configuration_vms",
            "vm_name, cluster_name, cpu_per_socket * number_of_sockets, memory_size_mb, high_availability",
            "LEFT JOIN v4_5_latest_configuration_clusters USING (cluster_id)",
            vms,
        ),
        (
            "configuration_vms_devices",
            "vm_name, type",
            "LEFT JOIN v4_5_latest_configuration_vms USING (vm_id)",
            devices,
        ),
        (
            "configuration_vms_disks",
            "COALESCE(vm_name, '-'), vm_disk_name, vm_disk_size_mb, storage_domain_name",
            "LEFT JOIN v4_5_latest_configuration_vms_devices ON device_id = vm_disk_id \
             LEFT JOIN v4_5_latest_configuration_vms USING (vm_id) \
             LEFT JOIN v4_5_latest_configuration_storage_domains USING (storage_domain_id)",
            disks,
        ),
        (
            "configuration_vms_interfaces",
            "vm_name, vm_interface_name, logical_network_name",
            "LEFT JOIN v4_5_latest_configuration_vms_devices ON device_id = vm_interface_id \
             LEFT JOIN v4_5_latest_configuration_vms USING (vm_id)",
            vm_nics,
        ),
        (
            "users_details",
            "username, domain, active",
            "",
            record.users.iter().map(|it| format!("{it} local t")).collect(),
        ),
        ("tags_details", "tag_name", "", Vec::new()),
        ("tags_relations", "entity_id", "", Vec::new()),
    ]
}

/// Compares every `v4_5_latest_*` view with the current state of the record, once dwhd has caught up.
pub(crate) fn compare_latest(rig: &Rig, record: &Record, label: &str, comparison: &mut Comparison) {
    let mut results = Vec::new();
    wait_for(|| {
        results.clear();
        for (view, columns, joins, mut expected) in expectations(rig, record) {
            expected.sort();
            let view = format!("v4_5_latest_{view}");
            let reported = rig.psql(&format!("SELECT {columns} FROM {view} {joins}"));
            results.push((view, expected, reported));
        }
        results.iter().all(|(_, expected, reported)| expected == reported)
    });
    let mut unchecked = rig.psql("SELECT viewname FROM pg_views WHERE viewname LIKE 'v4_5_latest_%'");
    for (view, expected, reported) in results {
        unchecked.retain(|name| *name != view);
        comparison.equal(&format!("{view} ({label})"), expected, reported);
    }
    comparison.equal(&format!("views without an expectation ({label})"), Vec::new(), unchecked);
}

/// Compares the time that the statistics have as up and as unknown: all minutes, and the hours that are over.
pub(crate) fn compare_statuses(rig: &Rig, record: &Record, period: Range, comparison: &mut Comparison) {
    let hosts = HOSTS.into_iter().map(|name| ("host", name));
    let subjects = hosts.chain(record.vms.keys().map(|name| ("vm", name.as_str())));
    // The last hour is left out if it ends with the period, because dwhd may not have written it yet.
    let hours = Range(period.0, ((period.1 - 1.0) / 3600.0).floor() * 3600.0);
    for (kind, name) in subjects {
        for (status, state) in [(1, Up), (-1, Unknown)] {
            // A row of the samples has the status at the end of its minute.
            let mut by_minute = Range(0.0, 0.0);
            for minute in (period.0 / 60.0).ceil() as i64..=(period.1 / 60.0) as i64 {
                let around = Range(minute as f64 * 60.0 - 15.0, minute as f64 * 60.0 + 15.0);
                let seconds = record.seconds(name, &[state], around);
                by_minute.0 += if seconds.0 > 29.9 { 60.0 } else { 0.0 };
                by_minute.1 += if seconds.1 > 0.0 { 60.0 } else { 0.0 };
            }
            let by_hour = record.seconds(name, &[state], hours).widened(record.tolerance_s(hours));
            for (grain, last_s, expected) in [("samples", period.1, by_minute), ("hourly", hours.1 - 1.0, by_hour)] {
                let view = format!("v4_5_statistics_{kind}s_resources_usage_{grain}");
                let rows = rig.psql(&format!(
                    "SELECT COALESCE(SUM(seconds_in_status), 0) FROM {view} \
                     JOIN v4_5_configuration_history_{kind}s AS c ON c.history_id = {kind}_configuration_version \
                     WHERE {kind}_name = '{name}' AND {kind}_status = {status} AND history_datetime <= to_timestamp({last_s})"
                ));
                let reported = rows.concat().parse::<f64>().map_or_else(|_| json!(rows), |seconds| json!(seconds));
                comparison.within(&format!("{view} {name} {state:?}"), expected, &reported);
            }
        }
    }
}

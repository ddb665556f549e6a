//! The values in the views with oVirt's names, after changes and after an upgrade.

use dwh::database::Database;
use statemachine::command::{Command, VmChange, VmSpecChange};
use statemachine::state::{Disk, Nic, NicModel, RunStrategy, VmSpec};

use super::log::{Log, site};
use super::postgres::Postgres;
use super::{block_on, merged, rows_of};

/// `db` is resized twice, and `gone` is created and deleted.
async fn changed_site(server: &Postgres) -> Database {
    let mut log = Log::new();
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/k".to_owned(), ..VmSpec::default() };
    log.root(Command::VmDefine { name: "gone".to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
    for memory_mib in [1024, 2048] {
        let spec = VmSpecChange { memory_mib: Some(memory_mib), ..VmSpecChange::default() };
        log.root(Command::VmChange { vm: log.vm(), change: VmChange { spec, ..VmChange::default() } });
    }
    log.root(Command::VmDelete { vm: log.fold.state.vm_by_name("gone").unwrap().0 });
    let database = Database::open(&server.url(), true).await.unwrap();
    database.ensure_site(site()).await.unwrap();
    database.write(&merged(&rows_of(&log))).await.unwrap();
    database
}

async fn lines(database: &Database, sql: &str) -> Vec<String> {
    database.query(sql).await.unwrap().iter().skip(1).map(|row| row.join(" ")).collect()
}

#[test]
fn the_latest_configuration_is_the_last_one_and_each_version_has_its_own_id() {
    let server = Postgres::start();
    block_on(async {
        let database = changed_site(&server).await;
        let latest = "SELECT vm_name, memory_size_mb FROM v4_5_latest_configuration_vms";
        assert_eq!(lines(&database, latest).await, ["db 2048"]);
        let history = "SELECT vm_name, memory_size_mb, delete_date IS NOT NULL AS deleted \
                       FROM v4_5_configuration_history_vms ORDER BY history_id";
        let mut history = lines(&database, history).await;
        history.dedup();
        assert_eq!(history, ["db 64 false", "gone 64 false", "db 1024 false", "db 2048 false", "gone 64 true"]);
        for things in ["vms", "hosts"] {
            let repeated =
                format!("SELECT COUNT(*) - COUNT(DISTINCT history_id) FROM v4_5_configuration_history_{things}");
            assert_eq!(lines(&database, &repeated).await, ["0"], "{things}");
        }

        // Each minute until 2096, for the smallest and the largest entity number, in each status.
        let (last_ms, largest) = (4_000_000_020_000_i64, i64::MAX);
        let ids = format!(
            "SELECT ovirt.id(at_ms, entity, status) AS id FROM unnest(ARRAY[0, 60000, {last_ms} - 60000, {last_ms}]) AS at_ms, \
             unnest(ARRAY[0, {largest}]) AS entity, generate_series(0, 3) AS status ORDER BY at_ms, entity, status"
        );
        let ids: Vec<i64> = lines(&database, &ids).await.iter().map(|id| id.parse().unwrap()).collect();
        assert!(ids.len() == 32 && ids[0] >= 0 && ids.is_sorted_by(|one, next| one < next), "{ids:?}");
    });
}

#[test]
fn each_version_of_a_nic_has_the_type_of_its_model() {
    let (mut log, server) = (Log::new(), Postgres::start());
    let (virtio, e1000e) = (Some(NicModel::Virtio), Some(NicModel::E1000e));
    for model in [virtio, e1000e, None] {
        let nics = model.map(|model| Nic { model, ..Nic::new("lan", "br0") }).into_iter().collect();
        let spec = VmSpecChange { nics: Some(nics), ..VmSpecChange::default() };
        log.root(Command::VmChange { vm: log.vm(), change: VmChange { spec, ..VmChange::default() } });
    }
    block_on(async {
        let database = super::inventory::upgraded(&server.url(), &log).await;
        let history = "SELECT vm_interface_type, vm_interface_speed_bps, delete_date IS NOT NULL AS deleted \
                       FROM v4_5_configuration_history_vms_interfaces ORDER BY history_id";
        assert_eq!(lines(&database, history).await, ["3 10000 false", "6 1000 false", "6 1000 true"]);
        let (expected, actual) = database.verify().await.unwrap();
        assert_eq!(expected, actual);
    });
}

#[test]
fn a_vm_has_the_template_and_the_disk_ids_of_the_api() {
    let (mut log, server) = (Log::new(), Postgres::start());
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/k".to_owned(), ..VmSpec::default() };
    log.root(Command::VmDefine { name: "web".to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
    let vm = log.fold.state.vm_by_name("web").unwrap().0;
    let spec = VmSpecChange { disks: Some(vec![Disk::raw("root", "/root.raw")]), ..VmSpecChange::default() };
    log.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    block_on(async {
        let database = super::inventory::upgraded(&server.url(), &log).await;
        let (admin, template) = (sqlx::AnyPool::connect(&server.url()).await.unwrap(), uuid::Uuid::from_u128(6));
        let insert = sqlx::query("INSERT INTO vm_template VALUES ($1, 1, $2, 'old'), ($1, 2, $2, 'base')");
        insert.bind(vm.to_string()).bind(template.to_string()).execute(&admin).await.unwrap();
        let vms = "SELECT vm_name, template_name, template_id::TEXT FROM v4_5_latest_configuration_vms ORDER BY 1";
        let expected = [format!("db Blank {}", uuid::Uuid::nil()), format!("web base {template}")];
        assert_eq!(lines(&database, vms).await, expected);

        let disks = "SELECT vm_disk_id::TEXT FROM v4_5_latest_configuration_vms_disks \
                     JOIN v4_5_latest_configuration_vms_devices ON device_id = vm_disk_id";
        let of_file = hostd_api::uuids::from_name(&format!("vm/{vm}/disk/root"));
        assert_eq!(lines(&database, disks).await, [of_file.to_string()]);
        let stored = uuid::Uuid::from_u128(7);
        sqlx::query("UPDATE vm_disk SET path = $1").bind(format!("disk:{stored}")).execute(&admin).await.unwrap();
        assert_eq!(lines(&database, disks).await, [stored.to_string()]);
    });
}

#[test]
fn an_upgrade_of_the_views_keeps_grants_and_the_views_of_users() {
    let server = Postgres::start();
    block_on(async {
        changed_site(&server).await;
        let admin = sqlx::AnyPool::connect(&server.url()).await.unwrap();
        for statement in [
            "CREATE ROLE grafana LOGIN",
            "GRANT SELECT ON v4_5_latest_configuration_vms TO grafana",
            "CREATE VIEW own AS SELECT SUM(memory_size_mb) AS total FROM v4_5_latest_configuration_vms",
            // An earlier release, whose ids were in another order.
            "CREATE OR REPLACE FUNCTION ovirt.version(seq BIGINT, entity BIGINT) RETURNS BIGINT LANGUAGE SQL AS 'SELECT -seq'",
            "UPDATE ovirt_views SET version = 'earlier'",
        ] {
            sqlx::query(statement).execute(&admin).await.unwrap();
        }

        let upgraded = Database::open(&server.url(), true).await.unwrap();
        assert_eq!(lines(&upgraded, "SELECT total FROM own").await, ["2048"]);
        let grafana = sqlx::AnyPool::connect(&server.url().replace("//postgres@", "//grafana@")).await.unwrap();
        let read = sqlx::query_as("SELECT memory_size_mb FROM v4_5_latest_configuration_vms").fetch_all(&grafana);
        let memory: Vec<(i32,)> = read.await.unwrap();
        assert_eq!(memory, [(2048,)]);
    });
}

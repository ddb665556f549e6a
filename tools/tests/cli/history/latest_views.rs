//! oVirt's `latest` views in PostgreSQL, after changes through the CLI.

use std::path::Path;

use super::postgres::Postgres;
use crate::site::TestDir;

#[test]
fn latest_views_have_resized_vms_host_cores_and_each_disk_on_its_domain() {
    let (dir, server) = (TestDir::new(), Postgres::start());
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    for line in [
        "storage add data --shared ~/one",
        "storage add archive --shared ~/two",
        "vm create web --image writer.raw --storage data --firmware bios --memory 64MiB",
        "vm create gone --size 8MiB --storage data --firmware bios --memory 64MiB",
        "disk create spare --size 24MiB --storage archive",
        "vm change web --memory 1GiB",
        "vm change web --memory 4GiB",
        "disk resize web-root 32MiB",
        "vm delete gone",
    ] {
        n1.when_idle(line);
    }
    let program = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("dwhd");
    let dwhd = format!("'{}' --database '{}'", program.display(), server.url());
    let rows = |sql: &str| -> Vec<String> {
        dir.sh(&format!("{dwhd} catchup --socket n1/run/hostd.sock"));
        let table = dir.sh(&format!("{dwhd} query '{sql} ORDER BY 1'"));
        table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    };

    assert_eq!(rows("SELECT vm_name, memory_size_mb FROM v4_5_latest_configuration_vms"), ["web 4096"]);
    let domains = "SELECT storage_domain_name, storage_type FROM v4_5_latest_configuration_storage_domains";
    assert_eq!(rows(domains), ["archive 6", "data 6"]);
    let disks = "SELECT vm_disk_name, vm_disk_size_mb, storage_domain_name FROM v4_5_latest_configuration_vms_disks \
                 LEFT JOIN v4_5_latest_configuration_storage_domains USING (storage_domain_id)";
    assert_eq!(rows(disks), ["root 32 data", "spare 24 archive"]);
    let cores = n1.json("host show n1")["item"]["machine"]["cores"].take();
    let hosts = rows("SELECT host_name, number_of_cores FROM v4_5_latest_configuration_hosts");
    assert_eq!(hosts, [format!("n1 {cores}"), format!("n2 {cores}")]);
}

//! oVirt domains whose metadata is stale or unusual.

use crate::site::{Host, SCRIPTS, TestDir};

/// Makes a domain in `one`, and edits it with the shell script `edit`. The script has `id NAME` for the id of a volume
/// or disk, and runs in the directory of the VM web's disk.
fn site_with_domain(dir: &TestDir, options: &str, edit: &str) -> Host {
    let domain = dir.sh(&format!("{SCRIPTS}/make-ovirt-domain one writer.raw {options}"));
    let id = format!("id() {{ python3 -c \"import uuid; print(uuid.uuid5(uuid.UUID('{domain}'), '$1'))\"; }}");
    dir.sh(&format!("{id}; cd one/{domain}/images/$(id web_Disk1); {edit}"));
    dir.site("n1")
}

#[test]
fn the_size_of_a_volume_comes_from_its_image() {
    for capacity in ["8388608", "0"] {
        let dir = TestDir::new();
        let host = site_with_domain(&dir, "", &format!("sed -i 's/^CAP=.*/CAP={capacity}/' ../*/*.meta"));
        let report = host.ok("storage import old --shared ~/one");
        host.ok("snapshot create web later");
        for (disk, value) in [("web_Disk1", 0x22), ("web_Disk1 --snapshot before-update", 0x11), ("base_Disk1", 0)] {
            let content = host.content(disk);
            assert_eq!((content.len(), content.get(12 << 20)), (16 << 20, Some(&value)), "{disk}");
        }
        assert!(report.contains("16 MiB in its image"), "{report}");
    }
}

#[test]
fn a_snapshot_that_was_merged_after_the_ovf_was_written_is_left_out() {
    // The volume of the snapshot is the top, or is below a snapshot that the OVF does not have yet.
    let merge = "qemu-img commit -q $(id new); mv $(id new).meta meta; rm $(id new)";
    let as_top = format!("{merge}; sed -i s/INTERNAL/LEAF/ $(id old).meta");
    let below_top =
        format!("{merge}; qemu-img create -q -f qcow2 -F qcow2 -b $(id old) $(id newer); mv meta $(id newer).meta");
    for edit in [as_top, below_top] {
        let dir = TestDir::new();
        let host = site_with_domain(&dir, "", &edit);
        let report = host.ok("storage import old --shared ~/one --force");
        assert_eq!(host.snapshots("web"), [""; 0]);
        assert!(report.contains("\"before update\" is not imported"), "{report}");
        host.when_idle("disk download web_Disk1 web.raw");
        assert_eq!(std::fs::read(dir.path("web.raw")).unwrap()[12 << 20], 0x22);
    }
}

#[test]
fn unusual_vms_are_adjusted_and_their_settings_are_imported_or_listed() {
    let dir = TestDir::new();
    let host = site_with_domain(&dir, "--unusual", ":");
    let report = host.ok("storage import old --shared ~/one");
    let [web, win] = ["web", "win"].map(|vm| host.json(&format!("vm show {vm}"))["item"]["spec"].take());
    assert_eq!(win["memory_mib"], 1026);
    assert_eq!(web["disks"][0]["serial"], host.json("disk show web_Disk1")["item"]["id"]);
    assert!(web["nics"][0]["mac"].is_string() && win["nics"][0]["mac"] != web["nics"][0]["mac"], "{web} {win}");
    assert_eq!(
        ["디스크-1", "web_Disk1"].map(|disk| host.json(&format!("disk show {disk}"))["item"]["wipe"].take()),
        [true, false]
    );
    for note in
        ["from 1025 to 1026 MiB", "is in use, so NIC nic1", "delete protection", "stateless", "Korea Standard Time"]
    {
        assert!(report.contains(note), "{note}: {report}");
    }
}

#[test]
fn the_dry_run_warns_if_the_import_breaks_the_chains_of_ovirt() {
    const WARNING: &str = "oVirt cannot open them afterwards";
    let dir = TestDir::new();
    let host = dir.site("n1");
    let first = dir.sh(&format!("{SCRIPTS}/make-ovirt-domain one writer.raw"));
    dir.sh(&format!("{SCRIPTS}/make-ovirt-domain two writer.raw --template-of {first}"));
    let chains_open = |domain: &str| {
        let check =
            format!("for meta in {domain}/*/images/*/*.meta; do qemu-img info -U --backing-chain ${{meta%.meta}}");
        dir.sh(&format!("{check} >/dev/null 2>&1 || echo broken; done")).is_empty()
    };
    for (domain, is_broken) in [("one", false), ("two", true)] {
        let import = format!("storage import {domain} --shared ~/{domain}");
        assert_eq!(host.ok(&format!("--dry-run {import}")).contains(WARNING), is_broken, "{domain}");
        assert!(chains_open(domain), "{domain}");
        host.ok(&import);
        assert_eq!(chains_open(domain), !is_broken, "{domain}");
    }
}

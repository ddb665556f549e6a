//! A signature that a guest has written never changes a known format, and a name never hides a missing one.

use std::fs;

use crate::site::TestDir;

/// Writes raw disks of 1 MiB that look like other formats, and returns their names.
fn disguised_disks(dir: &TestDir) -> [&'static str; 5] {
    dir.sh("qemu-img create -q -f qcow2 qcow 8M; echo text | gzip >gzip; tar -cf tar gzip
        printf '\\001CD001' | dd of=iso bs=1 seek=32768
        qemu-img create -q -f vpc -o subformat=fixed,force_size=on vhd 1048064
        truncate -s 1M qcow gzip tar iso");
    ["qcow", "gzip", "tar", "iso", "vhd"]
}

fn write_ovf(dir: &TestDir, file: &str, capacity: &str) {
    let envelope = format!(
        "<Envelope><References><File id='f' href='{file}'/></References>
        <DiskSection><Disk diskId='d' fileRef='f' volume-format='RAW' {capacity}/></DiskSection>
        <VirtualSystem id='a'><VirtualHardwareSection>
        <Item><ResourceType>3</ResourceType><VirtualQuantity>1</VirtualQuantity></Item>
        <Item><ResourceType>4</ResourceType><VirtualQuantity>64</VirtualQuantity></Item>
        <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/d</HostResource></Item>
        </VirtualHardwareSection></VirtualSystem></Envelope>"
    );
    fs::write(dir.path("a.ovf"), envelope).unwrap();
}

#[test]
fn a_raw_disk_keeps_its_bytes_through_import_download_and_upload() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    for name in disguised_disks(&dir) {
        write_ovf(&dir, name, "capacity='1048576'");
        assert!(host.warnings(&format!("import a.ovf --upload --name {name}")).contains("declared as raw"), "{name}");
        host.ok(&format!("disk download {name}-disk1 {name}.img"));
        host.ok(&format!("disk upload {name}.img"));
        assert!(host.content(name) == fs::read(dir.path(name)).unwrap(), "{name}");
    }
    dir.sh("gzip <gzip >packed.gz; gzip <qcow >named.raw.gz");
    write_ovf(&dir, "packed.gz", "capacity='1048576'");
    host.ok("import a.ovf --upload");
    host.ok("disk upload named.raw.gz");
    assert!(host.content("a-disk1") == host.content("gzip") && host.content("named") == host.content("qcow"));
}

#[test]
fn a_raw_disk_below_its_capacity_is_rejected_unless_ovirt_has_rounded_that() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh("truncate -s 1M short");
    write_ovf(&dir, "short", "capacity='2097152'");
    host.rejects("import a.ovf --upload", "has 1048576 bytes, but the OVF declares a capacity of 2097152 bytes");
    write_ovf(&dir, "short", "capacity='1' capacityAllocationUnits='byte * 2^30'");
    assert!(host.warnings("import a.ovf --upload").contains("oVirt rounds to whole GiB"));
    assert_eq!(host.content("a-disk1").len(), 1 << 20);
}

#[test]
fn an_assumed_iso_image_is_reported_and_can_be_a_disk() {
    let dir = TestDir::new();
    let (host, _) = (dir.site("n1"), disguised_disks(&dir));
    assert!(host.warnings("vm create live --image iso --firmware bios").contains("add --format raw"));
    host.ok("vm create web --image iso --format raw --firmware bios");
    assert!(host.content("web-root") == fs::read(dir.path("iso")).unwrap());
}

#[test]
fn a_container_is_unpacked_or_rejected_with_the_next_step() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    dir.sh(r"seq 99999 | head -c 64K >data; cp data text.qcow2; tar --format=v7 -cf v7 data
        cat data | zstd --long=31 >long.img.zst; xz -0 -F lzma <data >legacy.img.lzma
        echo '<?xml?><Error/>' >error; echo 'version https://git-lfs.github.com/spec/v1' >pointer
        printf '\276\272\376\312\0\0\0\0' >sesparse; qemu-img create -q -f qcow old 1M
        qemu-img create -q -f qcow2 --object secret,id=k,data=x -o encrypt.format=aes,encrypt.key-secret=k aes 1M");
    for (file, error) in [
        ("text.qcow2", "--format raw"),
        ("v7", "tar archive"),
        ("error", "XML document"),
        ("pointer", "git lfs pull"),
        ("sesparse", "ESX snapshot"),
        ("old", "convert -f qcow -O qcow2"),
        ("aes", "it is encrypted"),
    ] {
        host.rejects(&format!("disk upload {file}"), error);
    }
    for file in ["long.img.zst", "legacy.img.lzma", "text.qcow2 --format raw"] {
        host.ok(&format!("disk upload {file}"));
        assert!(host.content(file.split('.').next().unwrap()) == fs::read(dir.path("data")).unwrap(), "{file}");
    }
}

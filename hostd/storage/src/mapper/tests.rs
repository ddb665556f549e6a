use statemachine::storage::MIB;

use super::*;
use crate::system::fake::FakeHost;

const VOLUME: VolumeId = VolumeId(uuid::Uuid::from_u128(1));

/// A volume of 4 MiB on `slave`, which is the path `sda` or the multipath map `dm-0`.
fn volume_on(slave: &str) -> (FakeHost, DeviceMapper) {
    let host = FakeHost::new(&format!(
        "disk sda naa.1; dm dm-0 mpatha mpath-31 8388608 sda; dm dm-1 q_{VOLUME} '' 8192 {slave}"
    ));
    host.install_program("dmsetup", "cat >>tables");
    let mapper = DeviceMapper { system: host.system.clone(), prefix: "q_".to_owned(), last_requested: BTreeMap::new() };
    (host, mapper)
}

fn pieces(device: &Path, bytes: u64) -> Vec<DeviceSegment<'_>> {
    vec![DeviceSegment { volume_offset: 0, bytes, device, device_offset: MIB }]
}

#[test]
fn a_volume_on_a_single_path_moves_to_the_map_and_keeps_its_size() {
    let (host, mapper) = volume_on("sda");
    let map = host.path("dev/mapper/mpatha");
    assert_eq!(mapper.retarget(|_, _| None).unwrap(), 0);
    assert_eq!(mapper.retarget(|_, bytes| Some(pieces(&map, bytes / 2))).unwrap(), 0);
    assert_eq!(mapper.retarget(|_, bytes| Some(pieces(&map, bytes))).unwrap(), 1);
    assert_eq!(host.read("tables"), format!("0 8192 linear {} 2048\n", map.display()));
    assert_eq!(
        host.calls(),
        ["load", "resume --nolockfs"].map(|verb| format!("dmsetup --noudevrules {verb} q_{VOLUME}"))
    );
}

#[test]
fn a_volume_on_the_map_is_left_alone() {
    let (host, mapper) = volume_on("dm-0");
    let map = host.path("dev/mapper/mpatha");
    assert_eq!(mapper.retarget(|_, bytes| Some(pieces(&map, bytes))).unwrap(), 0);
    assert_eq!(host.calls(), [""; 0]);
}

#[test]
fn extents_beyond_the_known_end_of_a_lun_cause_a_rescan() {
    let (host, mut mapper) = volume_on("dm-0");
    host.sh("put sys/class/block/sda/size 16777216");
    host.install_program("multipathd", "cp sys/class/block/sda/size sys/class/block/dm-0/size; echo ok");
    mapper.map(VOLUME, &pieces(&host.path("dev/mapper/mpatha"), 4096 * MIB)).unwrap();
    assert_eq!(host.calls()[..2], ["multipathd resize map mpatha", &format!("dmsetup --noudevrules load q_{VOLUME}")]);
}

#[test]
fn a_volume_is_never_left_suspended_or_moved_to_a_path_that_is_too_small() {
    let (host, mapper) = volume_on("dm-0");
    let path = host.path("dev/sda");
    host.sh("put sys/class/block/sda/size 8");
    assert!(mapper.retarget(|_, bytes| Some(pieces(&path, bytes))).unwrap_err().to_string().contains("after a rescan"));
    assert_eq!(host.calls(), [""; 0]);

    host.sh("put sys/class/block/sda/size 8388608");
    host.install_program("dmsetup", "case $2 in clear) touch cleared;; resume) test -e cleared;; esac");
    assert!(mapper.retarget(|_, bytes| Some(pieces(&path, bytes))).is_err());
    let verbs = ["load", "resume --nolockfs", "clear", "resume --nolockfs"];
    assert_eq!(host.calls(), verbs.map(|verb| format!("dmsetup --noudevrules {verb} q_{VOLUME}")));
}

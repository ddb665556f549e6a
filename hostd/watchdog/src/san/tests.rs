//! Outages on a mock sysfs tree, with the layout and the attributes of Linux 6.1.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};

use super::*;

const VMM_PID: i32 = 4242;
const SECOND_NS: u64 = 1_000_000_000;
/// When the guest must be quiesced.
const OVERDUE_S: u64 = 100;
const SESSION: &str = "sys/devices/host1/session1";

struct Host {
    root: tempfile::TempDir,
    /// The iSCSI target.
    portal: TcpListener,
    initiator: TcpStream,
    aborter: SanAborter,
}

impl Host {
    /// A host with one iSCSI session that has the LUN `sdb`.
    fn new() -> Host {
        let (root, portal) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let initiator = TcpStream::connect(portal.local_addr().unwrap()).unwrap();
        Suspension::new(root.path()).announce_support().unwrap();
        let host = Host { aborter: Host::aborter(root.path()), root, portal, initiator };
        host.write("proc/self/mountinfo", "22 1 254:1 / / rw - ext4 /dev/vda1 rw");
        host.write("vm/other/config.json", "{}");
        host.write("vm/other/no-ignored-disk-errors", "");
        host.write("vm/stopped/vmm.log", "");
        host.write("proc/net/tcp", "  sl  local_address rem_address   st");
        host.write("dmsetup", "#!/bin/sh\necho \"$*\" >>\"$0.log\"");
        fs::set_permissions(host.path("dmsetup"), fs::Permissions::from_mode(0o755)).unwrap();
        host.write("sys/class/scsi_host/host1/proc_name", "iscsi_tcp");
        host.link("sys/class/iscsi_session/session1/device", host.path(SESSION));
        host.write("sys/class/iscsi_session/session1/recovery_tmo", "20");
        host.set_session_state("LOGGED_IN");
        let (local_port, port) = (host.initiator.local_addr().unwrap().port(), host.portal_address().port());
        let connection = "sys/class/iscsi_connection/connection1:0";
        host.write(&format!("{connection}/address"), "127.0.0.1");
        for (name, value) in [("port", port), ("persistent_port", port), ("local_port", local_port)] {
            host.write(&format!("{connection}/{name}"), &value.to_string());
        }
        host.add_disk("sdb", SESSION);
        host
    }

    /// The guest has a volume directly on `sdb`.
    fn with_volume() -> Host {
        let host = Host::new();
        host.add_volume(&["sdb"]);
        host
    }

    /// The guest has a volume on a map of two Fibre Channel paths, which are blocked.
    fn with_fibre_channel_map() -> Host {
        let host = Host::new();
        for (disk, port) in [("sdx", "sys/devices/host5/rport-5:0-2"), ("sdy", "sys/devices/host6/rport-6:0-2")] {
            host.add_disk(disk, port);
            host.write(&format!("sys/class/block/{disk}/device/state"), "blocked");
        }
        host.add_mapped("dm-0", "guests", "mpath-3600a", &["sdx", "sdy"]);
        host.add_volume(&["dm-0"]);
        host
    }

    fn aborter(root: &Path) -> SanAborter {
        SanAborter::new(root.to_owned(), root)
    }

    fn path(&self, path: &str) -> PathBuf {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn write(&self, path: &str, content: &str) {
        fs::write(self.path(path), format!("{content}\n")).unwrap();
    }

    fn link(&self, path: &str, target: impl AsRef<Path>) {
        symlink(target, self.path(path)).unwrap();
    }

    fn portal_address(&self) -> SocketAddr {
        self.portal.local_addr().unwrap()
    }

    fn add_disk(&self, name: &str, endpoint: &str) {
        let lun = format!("{endpoint}/target0:0:0/0:0:0:{}", name.as_bytes()[2]);
        for (file, value) in [("state", "running"), ("device_busy", "1"), ("iodone_cnt", "0x1f")] {
            self.write(&format!("{lun}/{file}"), value);
        }
        self.write(&format!("{lun}/block/{name}/dev"), &format!("8:{}", name.as_bytes()[2]));
        self.link(&format!("{lun}/block/{name}/device"), self.path(&lun));
        self.link(&format!("sys/class/block/{name}"), self.path(&format!("{lun}/block/{name}")));
    }

    fn add_mapped(&self, device: &str, name: &str, uuid: &str, lower: &[&str]) {
        for (file, value) in [("dev", device.replace("dm-", "253:").as_str()), ("dm/name", name), ("dm/uuid", uuid)] {
            self.write(&format!("sys/class/block/{device}/{file}"), value);
        }
        for lower in lower {
            self.write(&format!("sys/class/block/{device}/slaves/{lower}"), "");
            self.write(&format!("sys/class/block/{lower}/holders/{device}"), "");
        }
    }

    fn add_volume(&self, lower: &[&str]) {
        self.add_mapped("dm-7", "quorate_d0_7", "", lower);
        self.link(&format!("proc/{VMM_PID}/fd/9"), "/dev/dm-7");
    }

    fn set_session_state(&self, state: &str) {
        self.write("sys/class/iscsi_session/session1/state", state);
    }

    async fn guest_is_expiring_at(&mut self, now_s: u64) {
        let guests =
            ExpiringGuests { first_name: "db".into(), overdue_at_ns: OVERDUE_S * SECOND_NS, pids: vec![VMM_PID] };
        self.aborter.step(Some(guests), now_s * SECOND_NS).await;
    }

    async fn guest_is_quiesced_at(&mut self, now_s: u64) {
        self.aborter.step(None, now_s * SECOND_NS).await;
    }

    /// Returns the effects of two seconds with an overdue guest: `recovery_tmo`, whether the connection is still open,
    /// and the number of `dmsetup` calls.
    async fn overdue_effects(&mut self) -> (String, bool, usize) {
        self.guest_is_expiring_at(OVERDUE_S).await;
        self.guest_is_expiring_at(OVERDUE_S + 1).await;
        (self.recovery_timeout(), self.is_connected(), self.dmsetup_calls().len())
    }

    fn recovery_timeout(&self) -> String {
        fs::read_to_string(self.path("sys/class/iscsi_session/session1/recovery_tmo")).unwrap().trim().to_owned()
    }

    fn is_connected(&mut self) -> bool {
        self.initiator.write_all(b"late write").is_ok()
    }

    fn dmsetup_calls(&self) -> Vec<String> {
        fs::read_to_string(self.path("dmsetup.log")).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn may_ping_at(&self, now_s: u64) -> bool {
        now_s * SECOND_NS < self.aborter.guest_and_safe_until_ns.borrow().1
    }
}

fn untouched() -> (String, bool, usize) {
    ("20".to_owned(), true, 0)
}

#[tokio::test]
async fn requests_fail_when_the_guest_is_overdue_and_the_timeout_is_restored_after_the_login() {
    let mut host = Host::with_volume();
    host.guest_is_expiring_at(87).await;
    assert_eq!(host.recovery_timeout(), "13");
    host.guest_is_expiring_at(94).await;
    assert_eq!(host.recovery_timeout(), "6");
    assert!(host.is_connected(), "the lease may still be renewed");

    host.set_session_state("FAILED");
    host.guest_is_expiring_at(95).await;
    host.guest_is_quiesced_at(101).await;
    assert_eq!(host.recovery_timeout(), "6", "the kernel would reject a write");
    assert!(host.may_ping_at(1000));

    host.aborter = Host::aborter(host.root.path());
    assert!(!host.may_ping_at(150), "a restarted process checks the sockets first");
    host.set_session_state("LOGGED_IN");
    host.guest_is_quiesced_at(160).await;
    host.guest_is_quiesced_at(161).await;
    assert_eq!(host.recovery_timeout(), "20");
    assert!(host.may_ping_at(1000));
    assert!(Host::aborter(host.root.path()).planner.changes().is_empty());
}

#[tokio::test]
async fn a_shorter_timeout_is_never_lengthened() {
    let mut host = Host::with_volume();
    for (original, expected) in [("5", "5"), ("off", "13")] {
        host.write("sys/class/iscsi_session/session1/recovery_tmo", original);
        host.guest_is_expiring_at(87).await;
        assert_eq!(host.recovery_timeout(), expected);
        host.guest_is_quiesced_at(88).await;
        assert_eq!(host.recovery_timeout(), original);
    }
}

#[tokio::test]
async fn only_a_stalled_connection_is_destroyed() {
    let mut host = Host::with_volume();
    host.guest_is_expiring_at(98).await;
    host.write("sys/class/block/sdb/device/iodone_cnt", "0x2f");
    host.guest_is_expiring_at(OVERDUE_S).await;
    assert!(host.is_connected(), "the storage is only slow");
    host.write("sys/class/block/sdb/device/device_busy", "0");
    assert_eq!(host.overdue_effects().await, ("0".to_owned(), true, 0), "no request waits for this session");
    host.write("sys/class/block/sdb/device/device_busy", "2");
    host.guest_is_expiring_at(102).await;
    assert_eq!(host.is_connected(), sockets::probe_destroy().await.is_err());
}

#[tokio::test]
async fn a_socket_that_outlives_its_session_resets_the_host_although_the_guest_has_quiesced() {
    let mut host = Host::with_volume();
    host.guest_is_expiring_at(90).await;
    let (local_port, port) = (host.initiator.local_addr().unwrap().port(), host.portal_address().port());
    host.write("proc/net/tcp", &format!("   0: 0100007F:{local_port:04X} 0100007F:{port:04X} 04 00001000:00000000"));
    host.set_session_state("FAILED");
    host.guest_is_expiring_at(95).await;
    assert_eq!(host.is_connected(), sockets::probe_destroy().await.is_err());
    host.guest_is_quiesced_at(101).await;
    assert_eq!([host.may_ping_at(99), host.may_ping_at(OVERDUE_S)], [true, false]);

    host.write("proc/net/tcp", "");
    host.guest_is_quiesced_at(102).await;
    assert!(host.may_ping_at(1000));
}

#[tokio::test]
async fn pings_resume_only_after_a_scan_that_began_when_the_guest_had_quiesced() {
    let mut host = Host::with_volume();
    host.guest_is_expiring_at(103).await;
    assert!(!host.may_ping_at(103), "the session may have failed since, and left a socket");
    host.guest_is_quiesced_at(103).await;
    assert!(host.may_ping_at(103));
}

#[tokio::test]
async fn a_failed_scan_stops_the_pings_when_the_guest_is_overdue() {
    let mut host = Host::with_volume();
    host.guest_is_expiring_at(90).await;
    host.set_session_state("FAILED");
    fs::remove_file(host.path("proc/net/tcp")).unwrap();
    host.guest_is_quiesced_at(101).await;
    assert!(!host.may_ping_at(101));
}

#[tokio::test]
async fn a_map_stops_queueing_only_for_an_overdue_guest_and_without_a_running_path() {
    let mut host = Host::with_fibre_channel_map();
    host.guest_is_expiring_at(99).await;
    host.write("sys/class/block/sdy/device/state", "running");
    assert_eq!(host.overdue_effects().await, untouched());
    host.write("sys/class/block/sdy/device/state", "transport-offline");
    host.guest_is_expiring_at(OVERDUE_S).await;
    assert_eq!(host.overdue_effects().await, ("20".to_owned(), true, 2), "once a second, and not for the iSCSI LUN");
    assert_eq!(host.dmsetup_calls()[0], "message guests 0 fail_if_no_path");
    assert!(host.may_ping_at(1000));
}

#[tokio::test]
async fn a_session_that_the_host_uses_too_is_left_alone() {
    let uses: [fn(&Host); 5] = [
        |host| host.write("sys/class/block/sda/sda1/partition", "1"),
        |host| host.add_mapped("dm-1", "vg-root", "LVM-x", &["sda"]),
        |host| host.write("proc/self/mountinfo", "22 1 8:97 / / rw - ext4 /dev/root rw"),
        |host| host.write("proc/swaps", "/dev/sda partition 1024 0 -2"),
        |host| {
            host.add_mapped("dm-1", "boot", "mpath-3600b", &["sda"]);
            host.write("proc/self/mountinfo", "22 1 0:31 / / rw - btrfs /dev/mapper/boot rw");
        },
    ];
    for add_use in uses {
        let mut host = Host::with_volume();
        host.add_disk("sda", SESSION);
        add_use(&host);
        assert_eq!(host.overdue_effects().await, untouched());
    }
    let mut host = Host::with_volume();
    host.add_disk("sda", SESSION);
    assert_eq!(host.overdue_effects().await.0, "0", "an unused LUN is no obstacle");
}

#[tokio::test]
async fn a_map_that_the_host_uses_too_keeps_queueing() {
    let mut host = Host::with_fibre_channel_map();
    host.add_mapped("dm-1", "guests-part1", "part1-mpath-3600a", &["dm-0"]);
    assert_eq!(host.overdue_effects().await, untouched());

    // The partitions of a direct LUN are the guest's.
    host.link(&format!("proc/{VMM_PID}/fd/10"), "/dev/dm-0");
    assert_eq!(host.overdue_effects().await.2, 2);
}

#[tokio::test]
async fn the_session_under_an_encrypted_volume_is_found() {
    let mut host = Host::new();
    host.add_mapped("dm-5", "quorate_domain_volume", "", &["sdb"]);
    host.add_volume(&["dm-5"]);
    host.guest_is_expiring_at(90).await;
    assert_eq!(host.recovery_timeout(), "10");
}

#[tokio::test]
async fn an_offload_adapter_is_left_alone() {
    let mut host = Host::new();
    host.add_mapped("dm-0", "guests", "mpath-3600a", &["sdb"]);
    host.add_volume(&["dm-0"]);
    host.write("sys/class/block/sdb/device/state", "blocked");
    host.write("sys/class/scsi_host/host1/proc_name", "be2iscsi");
    assert_eq!(host.overdue_effects().await, untouched());
    host.write("sys/class/scsi_host/host1/proc_name", "iscsi_tcp");
    let (timeout, _, dmsetup_calls) = host.overdue_effects().await;
    assert_eq!((timeout.as_str(), dmsetup_calls), ("0", 2));
}

#[tokio::test]
async fn nothing_is_aborted_while_a_guest_ignores_disk_errors() {
    let mut host = Host::with_volume();
    let disk = vmm_control::DiskConfig { on_error: vmm_control::OnError::Ignore, ..Default::default() };
    host.write("vm/other/config.json", &serde_json::json!({"disks": [disk]}).to_string());
    assert_eq!(host.overdue_effects().await, untouched());
}

#[tokio::test]
async fn nothing_is_aborted_while_the_error_policies_of_a_guest_are_unknown() {
    let causes: [fn(&Host); 3] = [
        // A hot plug of a disk that ignores errors, or a VMM that an older hostd has started.
        |host| fs::remove_file(host.path("vm/other/no-ignored-disk-errors")).unwrap(),
        |host| host.write("vm/other/config.json", "{"),
        |host| fs::remove_dir_all(host.path("vm")).unwrap(),
    ];
    for cause in causes {
        let mut host = Host::with_volume();
        host.guest_is_expiring_at(90).await;
        assert_eq!(host.recovery_timeout(), "10");
        cause(&host);
        assert_eq!(host.overdue_effects().await, untouched());
    }
}

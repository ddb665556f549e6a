//! Finds the iSCSI sessions and multipath maps below the disks that VMMs have open. Blocking, but does no disk I/O.
//!
//! Only transports on which a failed request is never delivered are reported: Fibre Channel, which has no
//! retransmission below SCSI, and `iscsi_tcp`, whose sockets can be checked. Those of an offload adapter cannot.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::plan::{Session, Snapshot};
use crate::files::read_json;
use crate::sockets::{Connection, closing_connections};

/// The prefix of the device-mapper devices that hostd creates for volumes (`hostd/storage/src/mapper.rs`).
const VOLUME_PREFIX: &str = "quorate_";
/// In a VM's run directory, while hostd knows that its VMM has no disk with `on-error=ignore`
/// (`hostd/agent/src/reconcile/run_dir.rs`).
const NO_IGNORED_ERRORS_MARKER: &str = "no-ignored-disk-errors";

#[derive(Clone)]
pub(super) struct Scanner {
    root: PathBuf,
    /// `<run_dir>/vm`.
    vms_dir: PathBuf,
}

/// Who uses which block devices.
struct DeviceUsers {
    /// The kernel names of the devices that the expiring guests have open.
    guest_devices: BTreeSet<String>,
    /// The fields of the mount and swap tables, among them the paths and numbers of their devices.
    mount_fields: BTreeSet<String>,
}

enum Transport {
    SoftwareIscsi { session: String },
    FibreChannel,
}

/// The relevant part of a VMM configuration.
#[derive(Deserialize)]
struct VmmDisks {
    #[serde(default)]
    disks: Vec<VmmDisk>,
}

#[derive(Deserialize)]
struct VmmDisk {
    on_error: Option<String>,
}

/// A missing attribute is empty, because devices disappear at any time.
fn read_attribute(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).trim().to_owned()
}

fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn file_name(path: impl AsRef<Path>) -> String {
    path.as_ref().file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Scanner {
    pub(super) fn new(root: PathBuf, run_dir: &Path) -> Scanner {
        Scanner { root, vms_dir: run_dir.join("vm") }
    }

    /// `pids` are the VMMs of the expiring guests. `tracked` names further sessions to read.
    pub(super) fn scan(
        &self,
        pids: &[i32],
        tracked: BTreeSet<String>,
        undrained: &BTreeSet<String>,
    ) -> io::Result<Snapshot> {
        let mut guest_devices: BTreeSet<_> = pids.iter().flat_map(|pid| self.open_devices(*pid)).collect();
        if !guest_devices.is_empty() && self.any_guest_may_ignore_errors() {
            guest_devices.clear();
        }
        let mut snapshot = Snapshot::default();
        if guest_devices.is_empty() && tracked.is_empty() {
            return Ok(snapshot);
        }
        let mounts = std::fs::read(self.root.join("proc/self/mountinfo"))?;
        let tables = format!("{}\n{}", String::from_utf8_lossy(&mounts), read_attribute(self.root.join("proc/swaps")));
        let users = DeviceUsers { guest_devices, mount_fields: tables.split_whitespace().map(str::to_owned).collect() };

        let luns = users.guest_devices.iter().flat_map(|it| self.luns_under(it));
        let mut guest_sessions = BTreeSet::new();
        for lun in luns.collect::<BTreeSet<_>>().iter().filter(|lun| !self.is_used_by_host(lun, &users)) {
            let paths = self.lower_devices(lun, self.is_multipath_map(lun));
            let transports: Option<Vec<_>> = paths.iter().map(|path| self.transport(path)).collect();
            let Some(transports) = transports else { continue };
            guest_sessions.extend(transports.into_iter().filter_map(|transport| match transport {
                Transport::SoftwareIscsi { session } => Some(session),
                Transport::FibreChannel => None,
            }));
            if self.is_multipath_map(lun)
                && paths.iter().all(|path| read_attribute(self.block_sysfs_path(path, "device/state")) != "running")
            {
                snapshot.failed_maps.insert(read_attribute(self.block_sysfs_path(lun, "dm/name")));
            }
        }

        let read_session =
            |name: &String| Some((name.clone(), self.read_session(name, guest_sessions.contains(name), &users)?));
        snapshot.sessions = guest_sessions.union(&tracked).filter_map(read_session).collect();
        let needs_check = |name: &String| undrained.contains(name) || !tracked.contains(name);
        if snapshot.sessions.iter().any(|(name, session)| !session.is_logged_in && needs_check(name)) {
            // A kernel without IPv6 has no second table.
            let ipv4 = std::fs::read_to_string(self.root.join("proc/net/tcp"))?;
            snapshot.closing_connections =
                closing_connections(&(ipv4 + &read_attribute(self.root.join("proc/net/tcp6"))));
        }
        Ok(snapshot)
    }

    pub(super) fn session_directory(&self, session: &str) -> PathBuf {
        self.root.join("sys/class/iscsi_session").join(session)
    }

    fn block_sysfs_path(&self, device: &str, path: &str) -> PathBuf {
        self.root.join("sys/class/block").join(device).join(path)
    }

    /// Reads only the links, because a `stat` of an open file would block on a hung NFS server.
    fn open_devices(&self, pid: i32) -> Vec<String> {
        let targets = entries(self.root.join(format!("proc/{pid}/fd"))).filter_map(|link| link.read_link().ok());
        let nodes = targets.filter(|target| target.parent() == Some(Path::new("/dev"))).map(file_name);
        nodes.filter(|name| self.block_sysfs_path(name, "dev").exists()).collect()
    }

    /// Such a guest would lose the aborted writes unnoticed, whereas a reset leaves its disk consistent.
    ///
    /// The configuration lacks hot-plugged disks, and no VMM reports its policies, so the marker is required. The
    /// configuration is checked too, because a downgraded hostd leaves the marker of an earlier VMM in place.
    fn any_guest_may_ignore_errors(&self) -> bool {
        let may_ignore = |vm: PathBuf| match read_json::<VmmDisks>(&vm.join("config.json")) {
            Ok(None) => false,
            Ok(Some(config)) => {
                !vm.join(NO_IGNORED_ERRORS_MARKER).exists()
                    || config.disks.iter().any(|disk| disk.on_error.as_deref() == Some("ignore"))
            }
            Err(error) => error.kind() != io::ErrorKind::NotADirectory,
        };
        let Ok(mut vms) = std::fs::read_dir(&self.vms_dir) else { return true };
        vms.any(|vm| vm.map_or(true, |vm| may_ignore(vm.path())))
    }

    fn is_volume(&self, device: &str) -> bool {
        read_attribute(self.block_sysfs_path(device, "dm/name")).starts_with(VOLUME_PREFIX)
    }

    fn is_multipath_map(&self, device: &str) -> bool {
        read_attribute(self.block_sysfs_path(device, "dm/uuid")).starts_with("mpath-")
    }

    /// An encrypted volume consists of two stacked devices.
    fn luns_under(&self, device: &str) -> Vec<String> {
        match self.is_volume(device) {
            true => self.lower_devices(device, true).iter().flat_map(|lower| self.luns_under(lower)).collect(),
            false => vec![device.to_owned()],
        }
    }

    /// The devices in the table of a stacked device, or else the device itself.
    fn lower_devices(&self, device: &str, is_stacked: bool) -> Vec<String> {
        if is_stacked {
            entries(self.block_sysfs_path(device, "slaves")).map(file_name).collect()
        } else {
            vec![device.to_owned()]
        }
    }

    /// Partitions and logical volumes count as a use, unless the whole device is a guest's disk.
    fn is_used_by_host(&self, device: &str, users: &DeviceUsers) -> bool {
        let mapper_node = format!("/dev/mapper/{}", read_attribute(self.block_sysfs_path(device, "dm/name")));
        let names = [read_attribute(self.block_sysfs_path(device, "dev")), format!("/dev/{device}"), mapper_node];
        if names.iter().any(|name| users.mount_fields.contains(name)) {
            return true;
        }
        let is_foreign = |holder: String| {
            !self.is_volume(&holder) && (!self.is_multipath_map(&holder) || self.is_used_by_host(&holder, users))
        };
        !users.guest_devices.contains(device)
            && (entries(self.block_sysfs_path(device, "")).any(|entry| entry.join("partition").exists())
                || entries(self.block_sysfs_path(device, "holders")).map(file_name).any(is_foreign))
    }

    /// A SCSI disk is at `hostN/sessionN/targetN/LUN` or `hostN/rport-N/targetN/LUN`.
    fn transport(&self, disk: &str) -> Option<Transport> {
        let lun = self.block_sysfs_path(disk, "device").canonicalize().ok()?;
        let endpoint = lun.ancestors().nth(2)?;
        let (name, host) = (file_name(endpoint), file_name(endpoint.parent()?));
        if name.starts_with("rport-") {
            return Some(Transport::FibreChannel);
        }
        let driver = read_attribute(self.root.join("sys/class/scsi_host").join(host).join("proc_name"));
        (driver == "iscsi_tcp").then_some(Transport::SoftwareIscsi { session: name })
    }

    fn read_session(&self, name: &str, has_expiring_guest: bool, users: &DeviceUsers) -> Option<Session> {
        let directory = self.session_directory(name);
        let state = Some(read_attribute(directory.join("state"))).filter(|state| !state.is_empty())?;
        let targets = entries(directory.join("device")).filter(|entry| file_name(entry).starts_with("target"));
        let luns: Vec<_> = targets.flat_map(entries).collect();
        let sum_attribute = |file: &str, radix| {
            let parse = |lun: &PathBuf| {
                u64::from_str_radix(read_attribute(lun.join(file)).trim_start_matches("0x"), radix).ok()
            };
            luns.iter().filter_map(parse).sum()
        };
        let mut disks = luns.iter().flat_map(|lun| entries(lun.join("block"))).map(file_name);
        let connection = format!("sys/class/iscsi_connection/connection{}:0", name.trim_start_matches("session"));
        let parameter = |file: &str| read_attribute(self.root.join(&connection).join(file));
        let endpoints = || {
            let remote = SocketAddr::new(parameter("address").parse().ok()?, parameter("port").parse().ok()?);
            Some(Connection { local_port: parameter("local_port").parse().ok()?, remote })
        };
        Some(Session {
            has_expiring_guest,
            has_host_disk: disks.any(|disk| self.is_used_by_host(&disk, users)),
            is_logged_in: state == "LOGGED_IN",
            recovery_timeout: Some(read_attribute(directory.join("recovery_tmo"))).filter(|value| !value.is_empty())?,
            connection: endpoints(),
            portal_port: parameter("persistent_port").parse().ok(),
            pending_commands: sum_attribute("device_busy", 10),
            completed_commands: sum_attribute("iodone_cnt", 16),
        })
    }
}

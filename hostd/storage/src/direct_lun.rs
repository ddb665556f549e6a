//! Resolves a direct LUN to a device of this host, and rejects one that a storage domain or the host itself uses.

pub mod login;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use rustix::io::Errno;
use statemachine::{State, reasons};

use crate::error::reject;
use crate::iscsi::Session;
use crate::lvm::Label;
use crate::medium::{Access, Medium};
use crate::system::{BlockDevice, System, read_attribute};
use crate::{PathContext, Result, lun, lvm, volume_group};

/// How long a preflight check waits for the result of a scan.
const PREFLIGHT_SCAN_TIMEOUT: Duration = Duration::from_millis(500);
const MOUNTINFO_DEVICE_FIELD: usize = 2;
const MOUNTINFO_MOUNT_POINT_FIELD: usize = 4;

/// [`Access::Inspect`] creates no multipath map, which can take longer than a preflight check may.
pub fn device_path(state: &State, wwid: &str, access: Access) -> Result<PathBuf> {
    resolve(&System::host(), state, wwid, access)
}

/// The size that the kernel has last read. It sends no request to the LUN.
pub fn size_bytes(wwid: &str) -> Option<u64> {
    top_devices(&lun::paths_with_wwid(&System::host(), wwid)).first().map(BlockDevice::size_bytes)
}

/// The [`size_bytes`] of each LUN, from one pass over the host's block devices.
pub fn sizes(wwids: &[&str]) -> Vec<Option<u64>> {
    if wwids.is_empty() { Vec::new() } else { sizes_on_system(&System::host(), wwids) }
}

fn sizes_on_system(system: &System, wwids: &[&str]) -> Vec<Option<u64>> {
    let mut paths: BTreeMap<String, Vec<BlockDevice>> = BTreeMap::new();
    for device in system.devices() {
        if let Some(wwid) = device.wwid() {
            paths.entry(wwid.to_ascii_lowercase()).or_default().push(device);
        }
    }
    let paths_of = |wwid: &str| paths.get(&wwid.to_ascii_lowercase());
    let size = |wwid: &&str| {
        let lun_paths = paths_of(wwid).or_else(|| paths_of(&lun::linked_wwid(system, wwid)?))?;
        top_devices(lun_paths).first().map(BlockDevice::size_bytes)
    };
    wwids.iter().map(size).collect()
}

/// Rejects the LUNs of a new or extended domain if one is registered or a VM has it, under any name.
pub fn check_not_attached(state: &State, medium: &Medium) -> Result {
    let Medium::Devices(devices) = medium else { return Ok(()) };
    let system = System::host();
    check_devices(&system, state.direct_luns().map(|(wwid, vm)| (wwid, vm.name.as_str())), devices)?;
    let registered = state.luns.values().map(|lun| (lun.wwid.as_str(), lun.name.as_str()));
    find_lun(&system, registered, devices).map_or(Ok(()), |(wwid, name)| reject(reasons::lun_registered(&wwid, &name)))
}

fn check_devices<'a>(system: &System, luns: impl Iterator<Item = (&'a str, &'a str)>, nodes: &[PathBuf]) -> Result {
    find_lun(system, luns, nodes).map_or(Ok(()), |(wwid, vm)| reject(reasons::lun_of_vm(&wwid, &vm)))
}

/// The first pair of a WWID and a name whose LUN is one of `nodes`.
fn find_lun<'a>(
    system: &System,
    mut luns: impl Iterator<Item = (&'a str, &'a str)>,
    nodes: &[PathBuf],
) -> Option<(&'a str, &'a str)> {
    let paths: Vec<_> = nodes.iter().filter_map(|node| system.device_at(node)).flat_map(|it| it.paths()).collect();
    luns.find(|(wwid, _)| paths.iter().any(lun::wwid_matcher(system, wwid)))
}

fn resolve(system: &System, state: &State, wwid: &str, access: Access) -> Result<PathBuf> {
    let paths = discover(system, wwid, access)?;
    let (mut readable, mut has_online_path) = (Vec::new(), false);
    for device in top_devices(&paths) {
        // A map without a path would queue the read.
        if device.paths().iter().any(BlockDevice::is_online) {
            has_online_path = true;
            // An ALUA standby path rejects reads.
            readable.extend(lvm::read_label(&device.node()).map(|label| (device, label)));
        }
    }
    let Some((first_device, label)) = readable.first() else {
        let cause = if has_online_path { "fail to read" } else { "are down" };
        return reject(format!("all paths to LUN {wwid} {cause}; check the array and the network to it"));
    };
    let identity =
        |device: &BlockDevice, label: &Option<Label>| (device.size_bytes(), label.as_ref().map(|it| it.id.clone()));
    if readable.iter().any(|(device, device_label)| identity(device, device_label) != identity(first_device, label)) {
        return reject(format!(
            "the devices with the WWID {wwid} differ in size or content; give each LUN a unique WWID, or rescan all \
             paths of an enlarged one"
        ));
    }
    if let Some(label) = label {
        check_no_domain(state, wwid, label, &first_device.node())?;
    }
    if let Some(usage) = top_devices(&paths).iter().find_map(|device| host_usage(system, device)) {
        return reject(format!(
            "this host uses LUN {wwid} ({usage}); end that use, and exclude the LUN from the host's LVM if the volumes \
             are the guest's"
        ));
    }
    match access {
        Access::Inspect => Ok(first_device.node()),
        Access::ReadWrite => lun::find(system, &sessions_for_paths(system, &paths), 0, wwid),
    }
}

/// Returns at least one path. A LUN that was mapped after the login or the boot appears only after a scan.
fn discover(system: &System, wwid: &str, access: Access) -> Result<Vec<BlockDevice>> {
    let mut paths = lun::paths_with_wwid(system, wwid);
    let (timeout, advice) = match access {
        _ if !paths.is_empty() => return Ok(paths),
        Access::ReadWrite => (scan(system).map(|()| lun::SCAN_TIMEOUT)?, ""),
        Access::Inspect => {
            scan_in_background(system)?;
            (PREFLIGHT_SCAN_TIMEOUT, "; if it was just mapped, try again, because the host is rescanning")
        }
    };
    // The kernel adds the disks after a scan has returned.
    let deadline = Instant::now() + timeout;
    loop {
        paths = lun::paths_with_wwid(system, wwid);
        if !paths.is_empty() {
            return Ok(paths);
        }
        if Instant::now() >= deadline {
            return reject(lun::not_found_message(&[], wwid) + advice);
        }
        std::thread::sleep(lun::POLL_INTERVAL);
    }
}

fn scan(system: &System) -> Result {
    for session in Session::list(system).iter().filter(|session| session.is_logged_in()) {
        // The LUN may be on another target.
        let _ = session.rescan();
    }
    lun::scan_fibre_channel(system)
}

/// A scan can take longer than a preflight check may, and the host would then count as unresponsive for other VMs too.
fn scan_in_background(system: &System) -> Result {
    static SCANS: Mutex<BTreeMap<System, JoinHandle<Result>>> = Mutex::new(BTreeMap::new());
    let mut scans = SCANS.lock().unwrap_or_else(PoisonError::into_inner);
    if scans.get(system).is_some_and(|running| !running.is_finished()) {
        return Ok(());
    }
    let thread_system = system.clone();
    let spawned = std::thread::Builder::new().name("lun-scan".to_owned()).spawn(move || scan(&thread_system));
    let previous = scans.insert(system.clone(), spawned.io_context("scan", &system.path("sys/class/scsi_host"))?);
    previous.and_then(|ended| ended.join().ok()).unwrap_or(Ok(()))
}

/// All sessions of the targets that expose these paths, so that those that lack the LUN are rescanned.
fn sessions_for_paths(system: &System, paths: &[BlockDevice]) -> Vec<Session> {
    let mut sessions = Session::list(system);
    let exposing_sessions =
        sessions.iter().filter(|session| session.disks().iter().any(|(_, disk)| paths.contains(disk)));
    let targets: Vec<_> = exposing_sessions.map(Session::target).collect();
    sessions.retain(|session| targets.contains(&session.target()));
    sessions
}

/// The multipath map, and the paths that are outside of it.
fn top_devices(paths: &[BlockDevice]) -> Vec<BlockDevice> {
    let mut devices: Vec<_> = paths.iter().map(|path| path.multipath_map().unwrap_or_else(|| path.clone())).collect();
    devices.sort();
    devices.dedup();
    devices
}

fn check_no_domain(state: &State, wwid: &str, label: &Label, node: &Path) -> Result {
    let id = label.id.as_str();
    if let Some(domain) = state.domains.values().find(|domain| domain.layout.luns.iter().any(|lun| lun.id == id)) {
        return reject(reasons::lun_of_domain(&wwid, &domain.name));
    }
    match id.starts_with(volume_group::PV_ID_PREFIX) || lvm::is_in_ovirt_domain(node, label)? {
        true => reject(format!(
            "LUN {wwid} contains a storage domain that is not in this site; import it with `quorate storage import`, or \
             specify another LUN"
        )),
        false => Ok(()),
    }
}

/// The kernel and kpartx expose the guest's partitions on the host, which is harmless until something uses one.
fn host_usage(system: &System, device: &BlockDevice) -> Option<String> {
    let name = device.display_name();
    if let Some(point) = mount_point(system, device) {
        return Some(format!("{name} is mounted at {point}"));
    }
    // A multipath map holds its paths already while multipathd builds it.
    let is_mapping =
        |holder: &BlockDevice| ["part", "mpath-"].iter().any(|it| holder.attribute("dm/uuid").starts_with(it));
    let (mapped, holders): (Vec<_>, Vec<_>) = device.holders().into_iter().partition(is_mapping);
    if let Some(holder) = holders.first() {
        return Some(format!("{name} is part of {}", holder.display_name()));
    }
    let entries = system.devices_in(&device.sysfs_path(""));
    let partitions = entries.iter().filter(|entry| device.sysfs_path(&entry.name).join("partition").exists());
    partitions.chain(&mapped).find_map(|partition| host_usage(system, partition)).or_else(|| {
        // A mapping claims the whole device.
        (mapped.is_empty() && is_opened_exclusively(&device.node()))
            .then(|| format!("{name} is swap space or open exclusively"))
    })
}

fn mount_point(system: &System, device: &BlockDevice) -> Option<String> {
    let (mounts, number) = (read_attribute(&system.path("proc/self/mountinfo")), device.attribute("dev"));
    let mut mounts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    mounts
        .find(|fields| fields.get(MOUNTINFO_DEVICE_FIELD) == Some(&number.as_str()))?
        .get(MOUNTINFO_MOUNT_POINT_FIELD)
        .map(|point| (*point).to_owned())
}

/// Finds users that sysfs does not show, such as ZFS and other mount namespaces.
fn is_opened_exclusively(node: &Path) -> bool {
    // Two checks of one LUN would otherwise find each other.
    static PROBE: Mutex<()> = Mutex::new(());
    let _probe = PROBE.lock().unwrap_or_else(PoisonError::into_inner);
    let flags = (OFlags::EXCL | OFlags::NONBLOCK).bits() as i32;
    let error = File::options().read(true).custom_flags(flags).open(node).err();
    error.is_some_and(|error| Errno::from_io_error(&error) == Some(Errno::BUSY))
}

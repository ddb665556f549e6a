//! Resolves a LUN name to the device that carries its I/O: its multipath map if it has one, otherwise one working path.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use statemachine::storage::extents::EXTENT_BYTES;
use statemachine::storage::{DomainPlace, LunName, format_size};

use crate::error::reject;
use crate::iscsi::Session;
use crate::medium::Medium;
use crate::program::Program;
use crate::store::Store;
use crate::system::{BlockDevice, System, file_name, sorted_entries};
use crate::{PathContext, Result, lvm};

const MULTIPATH: Program = Program { name: "multipath", package: distro::Package::Multipath };
const MULTIPATHD: Program = Program { name: "multipathd", package: distro::Package::Multipath };
/// The kernel scans for LUNs after the login has returned.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 15 });
const MAP_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The WWIDs whose map was waited for. A LUN that multipathd never claims must not delay every probe.
static MAPS_ALREADY_AWAITED: Mutex<BTreeSet<(System, Option<String>)>> = Mutex::new(BTreeSet::new());

impl BlockDevice {
    /// A map has no size until its first table is active.
    fn is_multipath_map(&self) -> bool {
        self.attribute("dm/uuid").starts_with("mpath-") && self.size_bytes() > 0
    }

    pub(crate) fn multipath_map(&self) -> Option<BlockDevice> {
        self.holders().into_iter().chain([self.clone()]).find(BlockDevice::is_multipath_map)
    }

    /// A SCSI disk without a connection is `blocked` or `transport-offline`. An NVMe controller is `live`, and virtio has no state.
    pub(crate) fn is_online(&self) -> bool {
        matches!(self.attribute("device/state").as_str(), "running" | "live" | "")
    }

    /// The paths of a multipath map, or the device itself.
    pub(crate) fn paths(&self) -> Vec<BlockDevice> {
        if self.is_multipath_map() { self.slaves() } else { vec![self.clone()] }
    }

    /// In multipath's notation, which has the designator's type where the kernel has its name.
    pub(crate) fn wwid(&self) -> Option<String> {
        let wwid = self.attribute("device/wwid");
        let (kind, designator) = wwid.split_once('.')?;
        let kind = ["t10", "eui", "naa"].iter().position(|name| *name == kind)? + 1;
        Some(format!("{kind}{}", designator.split_whitespace().collect::<Vec<_>>().join("_")))
    }

    /// Prefers the link of a map: the kernel gives the number of a removed map to the next device, which may be a volume.
    fn stable_node(&self, system: &System) -> PathBuf {
        let link = system.path("dev/mapper").join(self.attribute("dm/name"));
        if link.canonicalize().is_ok_and(|node| node == self.node()) { link } else { self.node() }
    }
}

/// For a LUN that is named by a path: the multipath map that has claimed that device, else the path as it is.
pub(crate) fn prefer_multipath_map(system: &System, path: &Path) -> PathBuf {
    let map = system.device_at(path).filter(|device| !device.is_multipath_map()).and_then(|it| it.multipath_map());
    map.map_or_else(|| path.to_owned(), |map| map.stable_node(system))
}

/// The kernel's WWID of the device that udev links as `wwid`. The two prefer different designators on some arrays.
pub(crate) fn linked_wwid(system: &System, wwid: &str) -> Option<String> {
    system.device_at(&system.path(&format!("dev/disk/by-id/scsi-{wwid}")))?.paths().first()?.wwid()
}

/// Returns a test for the paths to a LUN.
pub(crate) fn wwid_matcher<'a>(system: &System, wwid: &'a str) -> impl Fn(&BlockDevice) -> bool + use<'a> {
    let alias = linked_wwid(system, wwid);
    move |disk| disk.wwid().is_some_and(|it| it.eq_ignore_ascii_case(wwid) || Some(it) == alias)
}

pub(crate) fn paths_with_wwid(system: &System, wwid: &str) -> Vec<BlockDevice> {
    system.devices().into_iter().filter(wwid_matcher(system, wwid)).collect()
}

/// Finds a LUN by number or WWID, behind `sessions` or, without any, among all disks of the host. `portals` is the
/// number of paths that are configured.
pub(crate) fn find(system: &System, sessions: &[Session], portal_count: usize, name: &str) -> Result<PathBuf> {
    let lun = LunName::parse(name);
    let has_wwid = wwid_matcher(system, name);
    let disks_of = |session: &Session| -> Vec<BlockDevice> {
        let disks = session.disks().into_iter();
        disks.filter(|(number, disk)| lun == LunName::Number(*number) || has_wwid(disk)).map(|it| it.1).collect()
    };
    let paths = || -> Vec<BlockDevice> {
        match sessions {
            [] => system.devices().into_iter().filter(&has_wwid).collect(),
            _ => sessions.iter().flat_map(disks_of).collect(),
        }
    };

    let sessions_without_lun = sessions.iter().filter(|session| session.is_logged_in() && disks_of(session).is_empty());
    let rescans: Vec<_> = sessions_without_lun.map(Session::rescan).collect();
    if paths().is_empty() {
        rescans.into_iter().collect::<Result>()?;
        if sessions.is_empty() {
            scan_fibre_channel(system)?;
        }
    }
    let started = Instant::now();
    loop {
        let paths = paths();
        let map = || paths.iter().find_map(BlockDevice::multipath_map);
        let can_open = |path: &&BlockDevice| path.is_online() && File::open(path.node()).is_ok();
        let mut usable: Vec<_> = paths.iter().filter(can_open).collect();
        if map().is_none() {
            // An ALUA standby path opens, and rejects reads.
            usable.sort_by_cached_key(|path| lvm::read_label(&path.node()).is_err());
        }
        if map().is_none() && paths.len().max(portal_count) > 1 {
            // One path works without a map, and `path_count` reports the lack of redundancy.
            let _ = create_map(system, &usable);
        }
        if let Some(map) = map() {
            // As above, a path that stays outside is reported by `path_count`.
            let _ = add_resized_paths(system, &map, &usable);
        }
        if let Some(device) = map().or_else(|| usable.first().copied().cloned()) {
            return Ok(device.stable_node(system));
        }
        let is_down = !paths.is_empty() && !paths.iter().any(BlockDevice::is_online)
            || !sessions.is_empty() && !sessions.iter().any(Session::is_logged_in);
        if is_down {
            return reject(format!("all paths to LUN {name} are down; check the array and the network to it"));
        }
        if started.elapsed() >= SCAN_TIMEOUT {
            return reject(not_found_message(sessions, name));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn not_found_message(sessions: &[Session], name: &str) -> String {
    if sessions.is_empty() {
        return format!(
            "this host has no LUN with the WWID {name}; map it to this host, and compare `ls /dev/disk/by-id`"
        );
    }
    let describe = |(number, disk): (u16, BlockDevice)| format!("{number} ({})", disk.wwid().unwrap_or_default());
    let mut luns: Vec<_> = sessions.iter().flat_map(Session::disks).map(describe).collect();
    luns.sort();
    luns.dedup();
    format!("the target exposes no LUN {name} that this host can open; its LUNs are [{}]", luns.join(", "))
}

/// Finds LUNs that were mapped after the host booted.
pub(crate) fn scan_fibre_channel(system: &System) -> Result {
    sorted_entries(&system.path("sys/class/fc_host")).iter().try_for_each(|host| {
        let scan = system.path("sys/class/scsi_host").join(file_name(host)).join("scan");
        fs::write(&scan, "- - -").io_context("write", &scan)
    })
}

/// With its default `find_multipaths strict`, multipathd ignores a LUN until its WWID is registered. Volumes on a single
/// path do not get in the way: all device-mapper devices share one exclusive claim.
fn create_map(system: &System, paths: &[&BlockDevice]) -> Result {
    let Some(first_path) = paths.first() else { return Ok(()) };
    system.run(MULTIPATHD, &["show", "daemon"]).map_err(|error| match error {
        // Red Hat's multipathd does not start without /etc/multipath.conf, which its package does not create.
        crate::Error::ProgramFailed { message, .. } if distro::Family::current() == distro::Family::EnterpriseLinux => {
            MULTIPATHD.error(format!("{message}; run `mpathconf --enable --with_multipathd y`"))
        }
        error => error,
    })?;
    // An unused path still has the old size if the LUN has grown.
    paths.iter().try_for_each(|path| refresh_size(system, &path.node()))?;
    // Some software targets give unrelated LUNs the same WWID, and multipathd would spread writes over all of them.
    let identity =
        |disk: &BlockDevice| lvm::read_label(&disk.node()).map(|label| (disk.size_bytes(), label.map(|it| it.id)));
    let expected_identity = identity(first_path)?;
    let has_same_wwid =
        |disk: &BlockDevice| disk.wwid().is_some() && disk.wwid() == first_path.wwid() && disk.is_online();
    if system
        .devices()
        .iter()
        .filter(|disk| has_same_wwid(disk))
        .any(|disk| identity(disk).is_ok_and(|it| it != expected_identity))
    {
        return reject("another LUN has the same WWID");
    }
    system.run(MULTIPATH, &["-a", &first_path.node().display().to_string()])?;
    let added = paths.iter().try_for_each(|path| multipathd(system, &["add", "path", &path.name]));
    // The map of a new LUN can appear after that command has returned, and LVM rejects a path that is in a map.
    let is_first_attempt =
        MAPS_ALREADY_AWAITED.lock().unwrap_or_else(PoisonError::into_inner).insert((system.clone(), first_path.wwid()));
    let started = Instant::now();
    while is_first_attempt && paths.iter().all(|path| path.multipath_map().is_none()) && started.elapsed() < MAP_TIMEOUT
    {
        std::thread::sleep(POLL_INTERVAL);
    }
    added
}

/// A busy daemon responds with `timeout`, and its client exits with 0 all the same.
fn multipathd(system: &System, arguments: &[&str]) -> Result {
    match system.run(MULTIPATHD, arguments)?.trim() {
        "ok" => Ok(()),
        response => Err(MULTIPATHD.error(format!("`{}` returned {response:?}", arguments.join(" ")))),
    }
}

/// multipathd drops a path whose size differs from its map's, and does not add it later. That happens if only one of
/// them was scanned since the LUN was enlarged.
fn add_resized_paths(system: &System, map: &BlockDevice, paths: &[&BlockDevice]) -> Result {
    let members = map.slaves();
    let resized_paths: Vec<_> =
        paths.iter().filter(|path| !members.contains(path) && path.size_bytes() != map.size_bytes()).collect();
    for path in resized_paths {
        let [map_id, path_id] =
            [map, path].map(|device| Ok::<_, crate::Error>(lvm::read_label(&device.node())?.map(|it| it.id)));
        if map_id?.zip(path_id?).is_some_and(|(map_id, path_id)| map_id == path_id) {
            [path, map].into_iter().try_for_each(|device| refresh_size(system, &device.node()))?;
            multipathd(system, &["add", "path", &path.name])?;
        }
    }
    Ok(())
}

/// The multipath maps of a domain that queue I/O without limit while all paths are down. Such writes can reach the LUN
/// after their VM was restarted on another host.
pub fn maps_that_queue_forever(medium: &Medium) -> Result<Vec<String>> {
    let Medium::Devices(devices) = medium else { return Ok(Vec::new()) };
    find_queueing_maps(&System::host(), devices)
}

fn find_queueing_maps(system: &System, devices: &[PathBuf]) -> Result<Vec<String>> {
    let maps = devices.iter().filter_map(|node| system.device_at(node)).filter(BlockDevice::is_multipath_map);
    let mut names: Vec<_> = maps.map(|map| map.attribute("dm/name")).collect();
    if !names.is_empty() {
        // The other values are `off`, `-`, and a number of checks or seconds.
        let output = system.run(MULTIPATHD, &["show", "maps", "raw", "format", "%n %Q"])?;
        if output.trim() == "timeout" {
            return Err(MULTIPATHD.error("the daemon is busy"));
        }
        names.retain(|name| output.lines().any(|line| line.split_whitespace().eq([name.as_str(), "on"])));
    }
    Ok(names)
}

/// Makes the kernel read the size of a LUN again on each path, and resizes its multipath map.
pub(crate) fn refresh_size(system: &System, node: &Path) -> Result {
    let Some(device) = system.device_at(node) else { return Ok(()) };
    let paths = device.paths();
    // Other devices than SCSI disks notice a new size by themselves. A rescan of a path that is down would block.
    for rescan in paths.iter().filter(|path| path.is_online()).map(|path| path.sysfs_path("device/rescan")) {
        if rescan.exists() {
            fs::write(&rescan, "1").io_context("write", &rescan)?;
        }
    }
    let bytes = paths.iter().map(BlockDevice::size_bytes).max().unwrap_or(0);
    if bytes <= device.size_bytes() {
        return Ok(());
    }
    // multipathd 0.9.4 checks only the first path.
    if let Some(stale) = paths.iter().find(|path| (1..bytes).contains(&path.size_bytes())) {
        let cause = format!("its path {} still has the old size; restore that path (see `multipath -ll`)", stale.name);
        return Err(io::Error::other(cause)).io_context("resize", node);
    }
    multipathd(system, &["resize", "map", &device.attribute("dm/name")])
}

/// Rescans a LUN that has less than `bytes` on this host, as after another host has grown its domain.
pub(crate) fn require_size(system: &System, node: &Path, bytes: u64) -> Result {
    let size_if_too_small =
        || system.device_at(node).map(|device| device.size_bytes()).filter(|actual_bytes| *actual_bytes < bytes);
    if size_if_too_small().is_some() {
        refresh_size(system, node)?;
    }
    let Some(actual_bytes) = size_if_too_small() else { return Ok(()) };
    let [actual_bytes, bytes] = [actual_bytes, bytes].map(format_size);
    let cause =
        format!("it has {actual_bytes} on this host after a rescan, and its domain needs {bytes}; check the array");
    Err(io::Error::other(cause)).io_context("use", node)
}

/// Makes this host see all extents of a block domain.
pub fn require_sizes(store: &Store) -> Result {
    let Medium::Devices(devices) = &store.medium else { return Ok(()) };
    devices.iter().zip(&store.layout.luns).try_for_each(|(device, lun)| {
        require_size(&System::host(), device, lun.start + u64::from(lun.extents) * EXTENT_BYTES)
    })
}

/// Detects a path that leads to another LUN with the same WWID. multipathd adds such a path to a map that exists, and
/// would send writes there.
#[derive(Debug, Default)]
pub struct PathIdentityCheck {
    /// By the LUN's id. Paths are read again only when this list changes.
    verified_paths_by_lun: BTreeMap<String, Vec<String>>,
}

impl PathIdentityCheck {
    /// Removes such a path from its map, and fails.
    pub fn run(&mut self, store: &Store) -> Result {
        let Medium::Devices(devices) = &store.medium else { return Ok(()) };
        let mut luns = devices.iter().zip(&store.layout.luns);
        luns.try_for_each(|(device, lun)| self.verify(&System::host(), device, &lun.id))
    }

    fn verify(&mut self, system: &System, node: &Path, id: &str) -> Result {
        let Some(map) = system.device_at(node).filter(BlockDevice::is_multipath_map) else { return Ok(()) };
        let paths: Vec<_> = map.slaves().into_iter().filter(BlockDevice::is_online).collect();
        let names: Vec<_> = paths.iter().map(|path| path.name.clone()).collect();
        if self.verified_paths_by_lun.get(id) == Some(&names) {
            return Ok(());
        }
        // `None`: the path cannot be read now.
        let matches_label =
            |path: &BlockDevice| Some(lvm::read_label(&path.node()).ok()?.is_some_and(|label| label.id == id));
        let label_matches: Vec<_> = paths.iter().map(matches_label).collect();
        // If no path has the label, the name leads to another LUN altogether, which `Store::probe` reports.
        if let Some(index) =
            label_matches.iter().position(|it| *it == Some(false)).filter(|_| label_matches.contains(&Some(true)))
        {
            let outcome = match multipathd(system, &["del", "path", &names[index]]) {
                Ok(()) => "was removed from that map".to_owned(),
                Err(error) => format!("is still in that map ({error})"),
            };
            return reject(format!(
                "{} is another LUN with the same WWID as {}, and {outcome}; give each LUN its own WWID",
                names[index],
                node.display()
            ));
        }
        if label_matches.iter().all(|it| *it == Some(true)) {
            self.verified_paths_by_lun.insert(id.to_owned(), names);
        }
        Ok(())
    }
}

/// The paths from this host to a LUN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathCount {
    /// Connected, and available to the device that carries the I/O.
    pub active: usize,
    /// The portals of an iSCSI domain, else the paths of the multipath map.
    pub expected: usize,
}

impl PathCount {
    pub fn is_degraded(self) -> bool {
        self.active < self.expected
    }
}

/// The path count of the domain's most degraded LUN. Reads only sysfs.
pub fn path_count(place: &DomainPlace, medium: &Medium) -> Option<PathCount> {
    let (DomainPlace::Block { iscsi, .. }, Medium::Devices(devices)) = (place, medium) else { return None };
    let portals = iscsi.as_ref().map(|iscsi| iscsi.portals().count());
    let counts = devices.iter().map(|device| count_paths(&System::host(), device, portals));
    counts.max_by_key(|count| count.expected - count.active)
}

fn count_paths(system: &System, node: &Path, portals: Option<usize>) -> PathCount {
    let paths = system.device_at(node).map(|device| device.paths()).unwrap_or_default();
    let active = paths.iter().filter(|path| path.is_online()).count();
    PathCount { active, expected: portals.unwrap_or(paths.len()).max(active).max(1) }
}

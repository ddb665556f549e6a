//! Exposes the volumes of a block domain as device-mapper devices with linear tables. The packaged `56-quorate.rules`
//! stops udev from probing them, because they hold guest data, which may be a volume group.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use statemachine::storage::{DomainId, VolumeId};

use crate::program::Program;
use crate::store::DeviceSegment;
use crate::system::{BlockDevice, System};
use crate::{PathContext, Result, lun};

pub(crate) const DMSETUP: Program = Program { name: "dmsetup", package: distro::Package::DeviceMapper };
const SECTOR_BYTES: u64 = 512;

/// The devices of one domain on this host.
#[derive(Debug)]
pub(crate) struct DeviceMapper {
    system: System,
    prefix: String,
    /// When each device was last requested.
    last_requested: BTreeMap<VolumeId, Instant>,
}

/// Formats a table for `dmsetup create`.
pub(crate) fn linear_table(segments: &[DeviceSegment<'_>]) -> String {
    let line = |it: &DeviceSegment<'_>| {
        format!(
            "{} {} linear {} {}\n",
            it.volume_offset / SECTOR_BYTES,
            it.bytes / SECTOR_BYTES,
            it.device.display(),
            it.device_offset / SECTOR_BYTES
        )
    };
    segments.iter().map(line).collect()
}

fn total_bytes(segments: &[DeviceSegment<'_>]) -> u64 {
    segments.iter().map(|segment| segment.bytes).sum()
}

impl DeviceMapper {
    pub(crate) fn new(domain: DomainId) -> DeviceMapper {
        DeviceMapper {
            system: System::host(),
            prefix: format!("quorate_{}_", domain.0.simple()),
            last_requested: BTreeMap::new(),
        }
    }

    fn run(&self, arguments: &[&str], table: &str) -> Result {
        let input = common::program::stdin_from_bytes(table.as_bytes())
            .io_context("write", Path::new("a device-mapper table"))?;
        DMSETUP.execute(self.system.command(DMSETUP).arg("--noudevrules").args(arguments).stdin(input)).map(drop)
    }

    /// The kernel holds back I/O while it swaps the tables, so the device may be in use.
    fn reload(&self, id: VolumeId, segments: &[DeviceSegment<'_>]) -> Result {
        let name = format!("{}{id}", self.prefix);
        let resume = || self.run(&["resume", "--nolockfs", &name], "");
        self.require_sizes(segments)?;
        self.run(&["load", &name], &linear_table(segments))?;
        // The kernel leaves the device suspended if it rejects the new table. The second resume continues with the old one.
        resume().inspect_err(|_| drop(self.run(&["clear", &name], "").and_then(|()| resume())))
    }

    /// The log allocates the extents of a grown LUN immediately, but an unused path may still have the old size.
    fn require_sizes(&self, segments: &[DeviceSegment<'_>]) -> Result {
        segments.iter().try_for_each(|it| lun::require_size(&self.system, it.device, it.device_offset + it.bytes))
    }

    /// The existing devices. Not cached, because the kernel reuses the number of a removed device.
    fn devices(&self) -> impl Iterator<Item = (VolumeId, BlockDevice)> {
        let devices = self.system.devices().into_iter();
        devices.filter_map(|it| Some((it.attribute("dm/name").strip_prefix(&self.prefix)?.parse().ok()?, it)))
    }

    /// Creates or extends the device. Never shrinks it: the caller's state may lack extents that the guest already
    /// uses.
    pub(crate) fn map(&mut self, id: VolumeId, segments: &[DeviceSegment<'_>]) -> Result<PathBuf> {
        self.last_requested.insert(id, Instant::now());
        let (name, find) = (format!("{}{id}", self.prefix), || self.devices().find(|(it, ..)| *it == id));
        let existing = find();
        if let Some((_, device)) = existing.as_ref().filter(|(_, device)| device.size_bytes() >= total_bytes(segments))
        {
            return Ok(device.node());
        }
        match existing {
            Some(_) => self.reload(id, segments)?,
            None => {
                self.require_sizes(segments).and_then(|()| self.run(&["create", &name], &linear_table(segments)))?
            }
        }
        find().map(|(_, device)| device.node()).ok_or_else(|| DMSETUP.error(format!("{name} did not appear")))
    }

    /// Reloads the tables that point at other devices than `pieces` returns for a volume and its present size, as when
    /// multipathd has claimed a LUN since. Returns their number.
    pub(crate) fn retarget<'a>(
        &self,
        segments: impl Fn(VolumeId, u64) -> Option<Vec<DeviceSegment<'a>>>,
    ) -> Result<usize> {
        let stale = self.devices().filter_map(|(id, device)| {
            // The caller's state may lack extents that a guest already uses.
            let segments = segments(id, device.size_bytes())
                .filter(|it| !it.is_empty() && total_bytes(it) == device.size_bytes())?;
            let nodes: BTreeSet<_> = segments.iter().map(|segment| segment.device).collect();
            let expected: BTreeSet<_> = nodes.iter().map(|node| self.system.device_at(node)).collect::<Option<_>>()?;
            (expected != device.slaves().into_iter().collect()).then_some((id, segments))
        });
        // One failure must not leave the other volumes on a dead path.
        let results: Vec<_> = stale.map(|(id, segments)| self.reload(id, &segments)).collect();
        results.into_iter().try_fold(0, |count, result| result.map(|()| count + 1))
    }

    /// Disconnects a device whose extents are about to be reallocated. Processes that have it open get I/O errors, and
    /// it is removed when they close it.
    pub(crate) fn force_unmap(&mut self, id: VolumeId) -> Result {
        let (name, deleted_name) =
            (format!("{}{id}", self.prefix), format!("quorate_deleted_{}", uuid::Uuid::new_v4()));
        let steps = [
            ["wipe_table", "--nolockfs", &name],
            ["rename", &name, &deleted_name],
            ["remove", "--deferred", &deleted_name],
        ];
        self.unmap(id).or_else(|_| steps.iter().try_for_each(|arguments| self.run(arguments, "")))
    }

    /// Fails while the device is open.
    fn unmap(&mut self, id: VolumeId) -> Result {
        if self.devices().any(|(it, ..)| it == id) {
            self.run(&["remove", &format!("{}{id}", self.prefix)], "")?;
        }
        self.last_requested.remove(&id);
        Ok(())
    }

    /// Removes the devices that were not requested for `idle` and are not `kept`.
    pub(crate) fn unmap_idle(&mut self, idle_timeout: Duration, should_keep: &dyn Fn(VolumeId) -> bool) {
        for id in self.devices().map(|(id, ..)| id).filter(|id| !should_keep(*id)).collect::<Vec<_>>() {
            if self.last_requested.entry(id).or_insert_with(Instant::now).elapsed() >= idle_timeout
                && self.unmap(id).is_err()
            {
                self.last_requested.insert(id, Instant::now());
            }
        }
    }
}

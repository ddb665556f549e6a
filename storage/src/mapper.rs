//! Volumes of a block domain as devices: linear tables of the device mapper over their extents. The package's `56-quorate.rules` keeps udev out of them,
//! for what is in them is a guest's, and may be a volume group.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use statemachine::storage::{DomainId, VolumeId};

use crate::program::Program;
use crate::store::Piece;
use crate::{At, Result};

const DMSETUP: Program = Program { name: "dmsetup", package: "dmsetup" };
const SECTOR: u64 = 512;

/// The devices of one domain on this host.
#[derive(Debug)]
pub struct Mapper {
    prefix: String,
    /// When each was last asked for.
    wanted: BTreeMap<VolumeId, Instant>,
}

fn run(words: &[&str], table: &str) -> Result {
    let written = memfd_create("table", MemfdFlags::CLOEXEC).map(File::from).map_err(Into::into);
    let written =
        written.and_then(|mut file| file.write_all(table.as_bytes()).and_then(|()| file.rewind()).map(|()| file));
    let input = written.at("write", Path::new("a table"))?;
    DMSETUP.finish(DMSETUP.command().arg("--noudevrules").args(words).stdin(input)).map(drop)
}

/// As `dmsetup create` reads it.
pub fn table(pieces: &[Piece<'_>]) -> String {
    let line = |it: &Piece<'_>| {
        format!("{} {} linear {} {}\n", it.at / SECTOR, it.bytes / SECTOR, it.device.display(), it.offset / SECTOR)
    };
    pieces.iter().map(line).collect()
}

impl Mapper {
    pub fn of(domain: DomainId) -> Mapper {
        Mapper { prefix: format!("quorate_{}_", domain.0.simple()), wanted: BTreeMap::new() }
    }

    /// Those that exist, with their nodes and bytes. The kernel is asked each time: it gives the number of a device that is gone to the next.
    fn devices(&self) -> impl Iterator<Item = (VolumeId, PathBuf, u64)> {
        fs::read_dir("/sys/block").into_iter().flatten().flatten().filter_map(|entry| {
            let read = |name: &str| fs::read_to_string(entry.path().join(name)).ok();
            let id = read("dm/name")?.trim().strip_prefix(&self.prefix)?.parse().ok()?;
            Some((id, Path::new("/dev").join(entry.file_name()), read("size")?.trim().parse::<u64>().ok()? * SECTOR))
        })
    }

    /// Makes it, or makes it longer. Never shorter: whoever asks may know less than its guest has.
    pub fn map(&mut self, id: VolumeId, pieces: &[Piece<'_>]) -> Result<PathBuf> {
        self.wanted.insert(id, Instant::now());
        let (name, find) = (format!("{}{id}", self.prefix), || self.devices().find(|(it, ..)| *it == id));
        match find() {
            Some((_, node, bytes)) if bytes >= pieces.iter().map(|piece| piece.bytes).sum() => return Ok(node),
            Some(_) => {
                run(&["load", &name], &table(pieces)).and_then(|()| run(&["resume", "--nolockfs", &name], ""))?
            }
            None => run(&["create", &name], &table(pieces))?,
        }
        find().map(|(_, node, _)| node).ok_or_else(|| DMSETUP.failed(format!("{name} did not appear")))
    }

    /// Its extents are about to be another's. Whoever still has it open gets errors from here on, and it ends with them.
    pub fn cut_off(&mut self, id: VolumeId) -> Result {
        let (name, dead) = (format!("{}{id}", self.prefix), format!("quorate_deleted_{}", uuid::Uuid::new_v4()));
        let steps = [["wipe_table", "--nolockfs", &name], ["rename", &name, &dead], ["remove", "--deferred", &dead]];
        self.unmap(id).or_else(|_| steps.iter().try_for_each(|words| run(words, "")))
    }

    /// Fails while somebody has it open.
    fn unmap(&mut self, id: VolumeId) -> Result {
        if self.devices().any(|(it, ..)| it == id) {
            run(&["remove", &format!("{}{id}", self.prefix)], "")?;
        }
        self.wanted.remove(&id);
        Ok(())
    }

    /// Removes those that nobody has asked for in that time, and that are not `kept`.
    pub fn tidy(&mut self, idle: Duration, kept: &dyn Fn(VolumeId) -> bool) {
        for id in self.devices().map(|(id, ..)| id).filter(|id| !kept(*id)).collect::<Vec<_>>() {
            if self.wanted.entry(id).or_insert_with(Instant::now).elapsed() >= idle && self.unmap(id).is_err() {
                self.wanted.insert(id, Instant::now());
            }
        }
    }
}

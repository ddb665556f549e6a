//! Binds a state directory to one machine. A second machine with the same key, vote and log would run the host's guests
//! twice and vote twice.
//!
//! A record next to the identity stores the boot ID, the hardware IDs and the identity of the record file itself. A
//! reboot changes only the boot ID. Any other change indicates a cloned system disk, or a directory that was copied or
//! restored from a backup. Such a hostd stays out of the site until an operator confirms that it is the host
//! ([`adopt`]). Within one boot the directory may be moved freely, because hostd's lock prevents a second instance.
//! It may then be an older copy, so the store is marked, and the node checks its log before it votes (ADR 56).

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use rustix::fs::{AtFlags, StatxFlags};
use serde::{Deserialize, Serialize};
use statemachine::codec;
use statemachine::ids::BootId;
use thiserror::Error;

const MIN_DISTINCT_UUID_DIGITS: usize = 3;

const UUID_TEXT_BYTES: usize = 36;
const PLACEHOLDER_BOARD_UUID: &str = "03000200-0400-0500-0006-000700080009";
const NET_ADDR_PERM: &str = "0";

/// The file name in the identity directory.
const RECORD_FILE: &str = "machine";
/// The directory of the Raft store in a state directory.
const STORE_DIR: &str = "raft";
/// An empty file in the Raft store, from the detection of a copy until the node has caught up.
pub(crate) const RESTORED_MARKER: &str = "restored";
/// The timestamps that one write of a file sets differ by less than this.
const TIMESTAMP_TOLERANCE_NS: i128 = 1_000_000_000;

#[derive(Debug, Error)]
pub enum MachineError {
    #[error(
        "the state in {data_dir} belongs to host {name}, but this is another machine: {why}. A clone must not run \
         the guests of its original. To make it a separate host: `systemctl stop hostd && mv {data_dir} \
         {data_dir}.clone && systemctl start hostd`, then `quorate join TOKEN`. If the original is permanently off, \
         or this is the original with replaced hardware: `systemctl stop hostd && quorate host store adopt && \
         systemctl start hostd`. Adopt a restored backup only while all other voters are up, or if it is the last copy"
    )]
    DifferentMachine { data_dir: String, name: String, why: String },
    #[error("cannot {operation} {path}: {source}", path = path.display())]
    File { operation: &'static str, path: PathBuf, source: io::Error },
}

/// The hardware IDs of a machine, where available.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hardware {
    /// The SMBIOS UUID of the mainboard or VM.
    #[serde(rename = "board")]
    pub board_uuid: Option<String>,
    /// The permanent MAC addresses of the physical NICs.
    #[serde(rename = "cards")]
    pub mac_addresses: BTreeSet<String>,
}

/// Identifies a file, but not its copies: the inode and the creation time in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FileIdentity {
    inode: u64,
    #[serde(rename = "born_ns")]
    birth_time_ns: i128,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct MachineRecord {
    boot: BootId,
    #[serde(rename = "place")]
    file_identity: FileIdentity,
    hardware: Hardware,
}

impl Hardware {
    /// Reads the IDs from the sysfs mounted at `sys`.
    pub fn detect(sysfs: &Path) -> Hardware {
        let read = |path: PathBuf| fs::read_to_string(path).ok().map(|text| text.trim().to_lowercase());
        let board_uuid = read(sysfs.join("class/dmi/id/product_uuid")).filter(|board_uuid| is_unique_uuid(board_uuid));
        let links = fs::read_dir(sysfs.join("class/net")).into_iter().flatten().flatten().map(|entry| entry.path());
        // Bridges, taps and bonds have no device, and a random MAC address does not identify the machine.
        let physical_links = links.filter(|link| link.join("device").exists());
        let permanent_mac_links =
            physical_links.filter(|link| read(link.join("addr_assign_type")).as_deref() == Some(NET_ADDR_PERM));
        Hardware {
            board_uuid,
            mac_addresses: permanent_mac_links.filter_map(|link| read(link.join("address"))).collect(),
        }
    }

    /// Why `other` cannot be the same machine.
    fn difference_from(&self, other: &Hardware) -> Option<&'static str> {
        match (&self.board_uuid, &other.board_uuid) {
            (Some(board), Some(other_board)) => {
                (board != other_board).then_some("its board has a different SMBIOS UUID")
            }
            _ => {
                let both_known = !self.mac_addresses.is_empty() && !other.mac_addresses.is_empty();
                (both_known && self.mac_addresses.is_disjoint(&other.mac_addresses))
                    .then_some("it has none of the original NICs")
            }
        }
    }
}

/// Some vendors give all their boards the same UUID.
fn is_unique_uuid(board: &str) -> bool {
    let digits: BTreeSet<char> = board.chars().filter(char::is_ascii_hexdigit).collect();
    board.len() == UUID_TEXT_BYTES && digits.len() >= MIN_DISTINCT_UUID_DIGITS && board != PLACEHOLDER_BOARD_UUID
}

/// Fails if the state directory comes from another machine; otherwise records this machine. `name` is for the error
/// message.
pub fn check(data_dir: &Path, name: &str, boot: BootId, hardware: &Hardware) -> Result<(), MachineError> {
    let path = data_dir.join("identity").join(RECORD_FILE);
    let stored_record = match fs::read(&path) {
        Ok(bytes) => codec::decode::<MachineRecord>(&bytes).ok(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(MachineError::File { operation: "read", path, source }),
    };
    if let Some(stored_record) = stored_record {
        let file_id = file_id_of(&path)?;
        let is_restored = stored_record.file_identity != file_id || is_overwritten(data_dir, &path, file_id);
        if stored_record.boot == boot && !is_restored {
            return Ok(());
        }
        let copy_reason =
            (stored_record.file_identity != file_id).then_some("the directory was copied or restored from a backup");
        let reason =
            stored_record.hardware.difference_from(hardware).or(copy_reason).filter(|_| stored_record.boot != boot);
        if let Some(reason) = reason {
            let (data_dir, name, reason) = (data_dir.display().to_string(), name.to_owned(), reason.to_owned());
            return Err(MachineError::DifferentMachine { data_dir, name, why: reason });
        }
        if is_restored {
            mark_restored(&data_dir.join(STORE_DIR))?;
        }
    }
    write(&path, boot, hardware)
}

/// Detects a restore that kept the record's inode. A tool that preserves timestamps leaves the vote's file with a ctime
/// after its mtime. Any other tool modifies the record, which hostd writes only at its creation.
fn is_overwritten(data_dir: &Path, record: &Path, file_id: FileIdentity) -> bool {
    let to_ns = |seconds: i64, nanoseconds: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanoseconds);
    let modified_ns = |file: &fs::Metadata| to_ns(file.mtime(), file.mtime_nsec());
    let is_backdated =
        |file: fs::Metadata| to_ns(file.ctime(), file.ctime_nsec()) > modified_ns(&file) + TIMESTAMP_TOLERANCE_NS;
    let is_rewritten = |file: fs::Metadata| {
        file_id.birth_time_ns != 0 && modified_ns(&file) > file_id.birth_time_ns + TIMESTAMP_TOLERANCE_NS
    };
    fs::metadata(data_dir.join(STORE_DIR).join("meta.redb")).is_ok_and(is_backdated)
        || fs::metadata(record).is_ok_and(is_rewritten)
}

fn mark_restored(store: &Path) -> Result<(), MachineError> {
    let path = store.join(RESTORED_MARKER);
    let marked = fs::create_dir_all(store).and_then(|()| fs::File::create(&path)?.sync_all());
    let synced = marked.and_then(|()| fs::File::open(store)?.sync_all());
    synced.map_err(|source| MachineError::File { operation: "create", path, source })
}

/// Applies the operator's confirmation that no other machine will use this state again, and that the host may vote with
/// the log that it has.
pub fn adopt(data_dir: &Path) -> Result<(), MachineError> {
    let paths = [data_dir.join("identity").join(RECORD_FILE), data_dir.join(STORE_DIR).join(RESTORED_MARKER)];
    paths.into_iter().try_for_each(|path| match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(MachineError::File { operation: "remove", path, source })
        }
        _ => Ok(()),
    })
}

fn file_id_of(path: &Path) -> Result<FileIdentity, MachineError> {
    let stat_error = |source| MachineError::File { operation: "stat", path: path.to_owned(), source };
    let inode = fs::metadata(path).map_err(stat_error)?.ino();
    // If the file system has no creation time, only the inode is compared.
    let stat = rustix::fs::statx(rustix::fs::CWD, path, AtFlags::empty(), StatxFlags::BTIME).ok();
    let stat_with_btime = stat.filter(|stat| StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::BTIME));
    let birth_time_ns = stat_with_btime
        .map_or(0, |stat| i128::from(stat.stx_btime.tv_sec) * 1_000_000_000 + i128::from(stat.stx_btime.tv_nsec));
    Ok(FileIdentity { inode, birth_time_ns })
}

/// The record contains the identity of its own file, so create the file first and rename it last.
fn write(path: &Path, boot: BootId, hardware: &Hardware) -> Result<(), MachineError> {
    let temporary_path = path.with_extension("new");
    let fill = |file: &mut fs::File| -> io::Result<()> {
        let record = MachineRecord {
            boot,
            file_identity: file_id_of(&temporary_path).map_err(io::Error::other)?,
            hardware: hardware.clone(),
        };
        io::Write::write_all(file, &codec::encode(&record))?;
        // After a stall, or with a file left by a crash, the record would otherwise look overwritten.
        file.metadata().and_then(|it| it.created()).map_or(Ok(()), |created| file.set_modified(created))
    };
    let file = AtomicFile::new(path, Fsync::File).temporary(TemporaryName::Reused(&temporary_path)).mode(0o666);
    file.write_with(fill).map_err(|source| MachineError::File { operation: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn machine(board: Option<&str>, cards: &[&str]) -> Hardware {
        Hardware {
            board_uuid: board.map(str::to_owned),
            mac_addresses: cards.iter().map(|mac| (*mac).to_owned()).collect(),
        }
    }

    fn boot(n: u128) -> BootId {
        BootId(Uuid::from_u128(n))
    }

    fn state() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        fs::create_dir_all(data.join("identity")).unwrap();
        (root, data)
    }

    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to.join("identity")).unwrap();
        fs::copy(from.join("identity").join(RECORD_FILE), to.join("identity").join(RECORD_FILE)).unwrap();
    }

    #[test]
    fn a_reboot_or_a_replaced_nic_is_the_same_machine() {
        let (_root, data) = state();
        let with_nics = |cards: &[&str]| machine(None, cards);
        check(&data, "h1", boot(1), &with_nics(&["a", "b"])).unwrap();
        check(&data, "h1", boot(2), &with_nics(&["a", "b"])).unwrap();
        check(&data, "h1", boot(3), &with_nics(&["b", "c"])).unwrap();
        check(&data, "h1", boot(4), &with_nics(&["c", "d"])).unwrap();
        check(&data, "h1", boot(5), &Hardware::default()).unwrap();
    }

    #[test]
    fn a_clone_is_rejected_until_it_is_adopted() {
        let (_root, data) = state();
        let original = machine(Some("4c4c4544-0042"), &["a"]);
        check(&data, "h1", boot(1), &original).unwrap();
        let error = check(&data, "h1", boot(2), &machine(Some("4c4c4544-0043"), &["a"])).unwrap_err().to_string();
        assert!(error.contains("h1") && error.contains("board") && error.contains("store adopt"), "{error}");
        check(&data, "h1", boot(2), &original).expect("the original still starts");
        adopt(&data).unwrap();
        check(&data, "h1", boot(3), &machine(Some("4c4c4544-0043"), &["a"])).unwrap();
        check(&data, "h1", boot(4), &original).unwrap_err();
    }

    #[test]
    fn a_copied_directory_is_rejected_after_a_reboot_on_any_hardware() {
        let (root, data) = state();
        check(&data, "h1", boot(1), &Hardware::default()).unwrap();
        let copied = root.path().join("copied");
        copy(&data, &copied);
        let error = check(&copied, "h1", boot(2), &Hardware::default()).unwrap_err().to_string();
        assert!(error.contains("copied"), "{error}");
        // Moved to another disk while the machine runs.
        check(&copied, "h1", boot(1), &Hardware::default()).unwrap();
        check(&copied, "h1", boot(2), &Hardware::default()).unwrap();
    }

    #[test]
    fn a_restored_store_is_marked_until_it_is_adopted() {
        let restores = [
            "cp -r data copy && rm -r data && mv copy data",
            // What `rsync -a` and `cp -r` leave when they overwrite files in place.
            "touch -m -d '1 hour ago' data/raft/meta.redb",
            "touch -m -d '1 hour' data/identity/machine",
        ];
        for restore in restores {
            let (root, data) = state();
            fs::create_dir(data.join("raft")).unwrap();
            let is_marked_at_start = |number| {
                check(&data, "h1", boot(number), &Hardware::default()).unwrap();
                fs::write(data.join("raft/meta.redb"), "vote").unwrap();
                data.join("raft/restored").exists()
            };
            assert_eq!([1, 1, 2].map(is_marked_at_start), [false; 3]);
            if restore.ends_with("machine") && fs::metadata(&data).unwrap().created().is_err() {
                continue;
            }
            assert!(
                std::process::Command::new("sh").args(["-c", restore]).current_dir(&root).status().unwrap().success()
            );
            assert_eq!([2, 3].map(is_marked_at_start), [true; 2], "{restore}");
            adopt(&data).unwrap();
            assert!(!is_marked_at_start(3), "{restore}");
        }
    }

    #[test]
    fn a_slow_write_of_the_record_is_no_restore() {
        let (_root, data) = state();
        let new = data.join("identity/machine.new");
        let touch = || fs::write(&new, "partial").and_then(|()| fs::metadata(&new)?.modified()).unwrap();
        let late = touch() + std::time::Duration::from_nanos(TIMESTAMP_TOLERANCE_NS as u64);
        while touch() <= late {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        check(&data, "h1", boot(1), &Hardware::default()).unwrap();
        check(&data, "h1", boot(1), &Hardware::default()).unwrap();
        assert!(!data.join("raft/restored").exists());
    }

    #[test]
    fn placeholder_board_uuids_are_ignored() {
        let all = ["00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff", "not settable"];
        assert!(!all.into_iter().any(is_unique_uuid));
        assert!(!is_unique_uuid("03000200-0400-0500-0006-000700080009"));
        assert!(is_unique_uuid("4c4c4544-0042-3510-8057-c4c04f4d3532"));
    }
}

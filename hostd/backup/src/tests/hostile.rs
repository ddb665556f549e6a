//! Repository content that decrypts correctly, but that this release did not write.

use std::io::Cursor;
use std::path::PathBuf;

use backup_protocol::*;
use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{BackupOptions, FileType, ReadSource, ReadSourceEntry, RusticResult};
use serde_json::json;

use super::fixture::*;
use crate::store::checksum;
use crate::{index, tags};

struct Files(Vec<(PathBuf, Vec<u8>)>);

impl ReadSource for Files {
    type Open = Cursor<Vec<u8>>;
    type Iter = std::vec::IntoIter<RusticResult<ReadSourceEntry<Self::Open>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let entry = |(path, data): (PathBuf, Vec<u8>)| {
            let metadata = Metadata { size: data.len() as u64, ..Metadata::default() };
            let node = Node::new_node(path.file_name().unwrap(), NodeType::File, metadata);
            Ok(ReadSourceEntry { path, node, open: Some(Cursor::new(data)) })
        };
        self.0.iter().cloned().map(entry).collect::<Vec<_>>().into_iter()
    }
}

/// Stores a backup of a disk of 4 MiB and 512 bytes with the given parts and sizes. Returns its id.
fn forge(fixture: &Fixture, format: u64, part_count: u64, parts: &[(&str, usize)]) -> String {
    let manifest = Host::with(&[&Disk::new("root", 4 * MIB + 512)]).order(None).manifest;
    let mut files: Vec<_> =
        parts.iter().map(|(name, size)| (format!("/disks/root/{name}").into(), vec![1; *size])).collect();
    let json = json!({ "format": format, "manifest": manifest, "parts": { "root": part_count } });
    files.push(("/manifest.json".into(), json.to_string().into_bytes()));
    let snapshot = tags::new_snapshot(&manifest, Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH);
    let mut options = BackupOptions::default();
    options.parent_opts.force = true;
    let view = fixture.repository.open_with_backend(fixture.repository.backend()).unwrap().to_indexed().unwrap();
    view.archive(&options, &Files(files), snapshot, &["/".into()]).unwrap().id.to_hex().to_string()
}

#[test]
fn parts_that_contradict_the_manifest_are_rejected() {
    let fixture = Fixture::new();
    let valid = forge(&fixture, 1, 1, &[("00000/00000001", 512)]);
    assert_eq!(fixture.restore(&valid, "root").unwrap()[4 << 20..], [1; 512]);
    let mut forged = Vec::new();
    for (count, parts, text) in [
        (2, &[("00000/00000001", 512)][..], "1 parts instead of 2"),
        (u64::MAX, &[("00000/00000001", 512)], "parts instead of"),
        (2, &[("00000/00000001", 512), ("00000/00000001", 512)], "invalid"),
        (1, &[("00000/00000001", 1024)], "wrong position or size"),
        (1, &[("00000/00000000", 512)], "wrong position or size"),
        (1, &[("00000/00000002", 512)], "wrong position or size"),
        (1, &[("00001/00000001", 512)], "wrong position or size"),
        (1, &[("00000/+0000001", 512)], "unexpected entry"),
        (1, &[("00000/99999999999", 512)], "unexpected entry"),
        (1, &[("00000", 512)], "unexpected entry"),
    ] {
        forged.push(forge(&fixture, 1, count, parts));
        assert_fails(fixture.restore(forged.last().unwrap(), "root"), FailureKind::Damaged, text);
    }
    forged.sort();
    assert_eq!(fixture.verify().damaged_backups, forged);
}

#[test]
fn a_newer_format_is_rejected_but_is_not_damage() {
    let fixture = Fixture::new();
    let newer = forge(&fixture, 2, 1, &[("00000/00000001", 512)]);
    assert_fails(fixture.restore(&newer, "root"), FailureKind::Other, "format version 2");
    assert!(fixture.verify().damaged_backups.is_empty());
    assert_eq!(fixture.list(), [newer]);
}

#[test]
fn an_index_that_points_at_another_blob_is_detected() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let [first, second] = [0, 1].map(|chunk| checksum(&disk.bytes[chunk << 20..][..1 << 20]));
    let mut packs = fixture.live_packs();
    for blob in packs.iter_mut().flat_map(|pack| &mut pack.blobs).filter(|blob| [first, second].contains(&blob.id)) {
        blob.id = if *blob.id == first { second } else { first }.into();
    }
    std::fs::remove_file(&fixture.files(FileType::Index)[0]).unwrap();
    index::add_packs(&fixture.repository, &packs).unwrap();
    assert_fails(fixture.restore(&backup.info.id, "root"), FailureKind::Damaged, "wrong checksum");

    // The pack's header is right, so the verification indexes it correctly.
    assert_eq!(fixture.verify().problems.len(), 1);
    fixture.assert_restores(&backup, &disk);
}

#[test]
fn a_key_file_cannot_demand_unlimited_memory() {
    let fixture = Fixture::new();
    let path = fixture.files(FileType::Key).remove(0);
    let mut key: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    key["N"] = json!(1u32 << 24);
    std::fs::write(path.with_file_name(checksum(key.to_string().as_bytes()).to_hex().as_str()), key.to_string())
        .unwrap();
    std::fs::remove_file(path).unwrap();
    assert_fails(request(&fixture.access, Operation::List), FailureKind::Damaged, "is invalid");
}

#[test]
fn a_disk_id_cannot_leave_its_directory() {
    let fixture = Fixture::new();
    let host = Host::with(&[&Disk::new("../README", 512)]);
    assert_fails(fixture.try_backup(host, None), FailureKind::Other, "ASCII letters");
}

//! The domain metadata, stored on the domain. The metadata owner writes each record in full under its fencing token,
//! the generation. Readers use the highest generation, and in it the complete record with the highest number. So a
//! write by a former owner is never read as current, however late it arrives (S1).
//!
//! - **Files**: one directory per generation. A record is published with `link`, which never replaces a file. A new
//!   owner removes the directories of earlier generations, so the file server itself rejects stale writes.
//! - **LUNs**: each generation alternates between two dedicated slots, so no sector has two writers until eight more
//!   owners have followed.
//!
//! ```text
//! 0     "QUORREC1" | CRC32C of the rest of the block | length u32 | Head, position in the log, length and CRC32C of the body, as JSON
//! 4096  the Description and the leases in the log's encoding, deflated
//! ```

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use serde::{Deserialize, Serialize};
use statemachine::storage::{DomainId, DomainMetadata, MIB};
use statemachine::{SiteId, codec};

use crate::direct::{ALIGNMENT_BYTES, DirectFile};
use crate::error::{ignore_kind, reject};
use crate::leases::{Leases, LogPosition};
use crate::store::{self, Store};
use crate::{Error, PathContext, Result};

const SLOTS_PER_GENERATION: u64 = 2;
const MAGIC: &[u8; 8] = b"QUORREC1";
const SLOT_BYTES: u64 = 16 * MIB;
const SLOT_COUNT: u64 = 16;
/// The maximum size of an inflated description.
const INFLATED_BODY_BYTES_MAX: u64 = 1 << 30;
const MAGIC_AND_CRC_BYTES: usize = 12;
const BODY_BYTES_MAX: u32 = 256 << 20;
const LIST_ATTEMPTS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordVersion {
    pub domain: DomainId,
    pub site: SiteId,
    pub generation: u64,
    /// Unique within a generation.
    pub number: u64,
    /// The site has detached the domain.
    pub detached: bool,
}

#[derive(Serialize, Deserialize)]
struct RecordHeader {
    head: RecordVersion,
    as_of: LogPosition,
    body_bytes: u32,
    body_crc: u32,
}

/// A record with a valid header block.
struct Record {
    header: RecordHeader,
    file: DirectFile,
    offset: u64,
}

/// Encodes each item separately, because a large domain exceeds the size limit of the log's encoding.
fn encode(head: RecordVersion, domain_metadata: &DomainMetadata, leases: &Leases) -> Result<Vec<u8>> {
    let parts =
        std::iter::once(codec::encode(&(&domain_metadata.name, &domain_metadata.layout, &leases.active_epochs)))
            .chain(domain_metadata.items.iter().map(codec::encode));
    let plain = parts.map(|part| length_prefixed(&part)).collect::<Vec<_>>().concat();
    let (mut body, context) = (Vec::new(), Path::new("a metadata record"));
    DeflateEncoder::new(&plain[..], Compression::fast()).read_to_end(&mut body).io_context("deflate", context)?;
    let label =
        RecordHeader { head, as_of: leases.as_of, body_bytes: body.len() as u32, body_crc: crc32c::crc32c(&body) };
    let mut header_block = length_prefixed(&serde_json::to_vec(&label).io_context("encode", context)?);
    header_block.resize(ALIGNMENT_BYTES - MAGIC_AND_CRC_BYTES, 0);
    Ok([MAGIC, &crc32c::crc32c(&header_block).to_le_bytes()[..], &header_block, &body].concat())
}

fn length_prefixed(part: &[u8]) -> Vec<u8> {
    [&(part.len() as u32).to_le_bytes()[..], part].concat()
}

fn take_length_prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = bytes.split_first_chunk()?;
    let part;
    (part, *bytes) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some(part)
}

impl Record {
    fn open(path: &Path, offset: u64) -> Result<Option<Record>> {
        let file = DirectFile::open(path, false)?;
        let block = file.read(offset, ALIGNMENT_BYTES)?;
        let checked_block = block.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
        let checked_block = checked_block.filter(|(crc, rest)| u32::from_le_bytes(**crc) == crc32c::crc32c(rest));
        let header =
            checked_block.and_then(|(_, mut rest)| serde_json::from_slice(take_length_prefixed(&mut rest)?).ok());
        Ok(header.map(|header| Record { header, file, offset }))
    }

    /// `None` if the body was not written completely.
    fn read_body(&self) -> Result<Option<(DomainMetadata, Leases)>> {
        let body = self
            .file
            .read(self.offset + ALIGNMENT_BYTES as u64, self.header.body_bytes.min(BODY_BYTES_MAX) as usize)?;
        if crc32c::crc32c(&body) != self.header.body_crc {
            return Ok(None);
        }
        let decode = || {
            let mut plain = Vec::new();
            DeflateDecoder::new(&body[..]).take(INFLATED_BODY_BYTES_MAX).read_to_end(&mut plain).ok()?;
            let (mut rest, mut items) = (&plain[..], Vec::new());
            let (name, layout, active_epochs) = codec::decode(take_length_prefixed(&mut rest)?).ok()?;
            while !rest.is_empty() {
                items.push(codec::decode(take_length_prefixed(&mut rest)?).ok()?);
            }
            Some((DomainMetadata { name, layout, items }, Leases { as_of: self.header.as_of, active_epochs }))
        };
        decode().map(Some).ok_or_else(|| {
            Error::Rejected("this domain was written by a newer release of Quorate; upgrade this host".to_owned())
        })
    }
}

fn slot_location(store: &Store, number: u64) -> Result<(PathBuf, u64)> {
    match store.device_segments(&store.layout.reserved, SLOT_COUNT * SLOT_BYTES)?.first() {
        Some(area) if area.bytes == SLOT_COUNT * SLOT_BYTES => {
            Ok((area.device.to_owned(), area.device_offset + number * SLOT_BYTES))
        }
        _ => reject("the volume group has no metadata area for Quorate"),
    }
}

fn generation_dir(root: &Path, head: RecordVersion) -> PathBuf {
    root.join(format!("rec/{:016x}", head.generation))
}

fn numbered_entries(dir: &Path) -> Result<Vec<(u64, PathBuf)>> {
    Ok(store::list_directory(dir)?
        .iter()
        .filter_map(|name| Some((u64::from_str_radix(name, 16).ok()?, dir.join(name))))
        .collect())
}

/// All records, newest first.
fn list_records(store: &Store) -> Result<Vec<Record>> {
    let mut found = Vec::new();
    // The metadata owner may replace all listed records before they are opened.
    for _ in 0..LIST_ATTEMPTS {
        let mut locations = Vec::new();
        match store.root() {
            Some(root) => {
                for (_, generation) in numbered_entries(&root.join("rec"))? {
                    locations.extend(numbered_entries(&generation)?.into_iter().map(|(_, path)| (path, 0)));
                }
            }
            None => locations = (0..SLOT_COUNT).map(|number| slot_location(store, number)).collect::<Result<_>>()?,
        }
        for (path, offset) in locations {
            found.extend(
                Record::open(&path, offset).or_else(|error| if error.is_missing() { Ok(None) } else { Err(error) })?,
            );
        }
        // A LUN may still hold the records of a previous domain.
        found.retain(|found| found.header.head.domain == store.id);
        if !found.is_empty() {
            break;
        }
    }
    found.sort_by_key(|found| std::cmp::Reverse((found.header.head.generation, found.header.head.number)));
    Ok(found)
}

pub fn newest_version(store: &Store) -> Result<Option<RecordVersion>> {
    Ok(list_records(store)?.first().map(|record| record.header.head))
}

/// The position in the log at which the newest record was written.
pub(crate) fn newest_position(store: &Store) -> Result<LogPosition> {
    Ok(list_records(store)?.first().map(|record| record.header.as_of).unwrap_or_default())
}

/// The newest head, with the newest complete description.
pub fn read(store: &Store) -> Result<Option<(RecordVersion, DomainMetadata)>> {
    let records = list_records(store)?;
    let body = records.iter().find_map(|record| record.read_body().transpose()).transpose()?;
    Ok(records.first().map(|record| record.header.head).zip(body.map(|(domain_metadata, _)| domain_metadata)))
}

/// The newest complete record of the generations below `below`, with its own head.
pub(crate) fn newest_complete(store: &Store, generation_limit: u64) -> Result<Option<(RecordVersion, DomainMetadata)>> {
    let read =
        |record: Record| Ok(record.read_body()?.map(|(domain_metadata, _)| (record.header.head, domain_metadata)));
    let mut earlier_records =
        list_records(store)?.into_iter().filter(|record| record.header.head.generation < generation_limit);
    earlier_records.find_map(|record| read(record).transpose()).transpose()
}

/// The site that owns the domain, and the leases if they are newer than `known`. Otherwise no body is read.
pub fn leases_after(store: &Store, known_position: LogPosition) -> Result<Option<(SiteId, Leases)>> {
    let records = list_records(store)?;
    let Some(site) = records.first().map(|newest| newest.header.head.site) else { return Ok(None) };
    let mut later_records =
        records.iter().take_while(|record| record.header.head.site == site && record.header.as_of > known_position);
    let body = later_records.find_map(|record| record.read_body().transpose()).transpose()?;
    Ok(Some((site, body.map(|(_, leases)| leases).unwrap_or_default())))
}

/// Writes a record as the metadata owner. Returns [`Error::Stale`] if the domain has a newer owner or belongs to
/// another site, before or after the write.
pub fn publish(store: &Store, head: RecordVersion, domain_metadata: &DomainMetadata, leases: &Leases) -> Result {
    let is_stale = |newest: RecordVersion| newest.generation > head.generation || newest.site != head.site;
    write_unless_stale(store, is_stale, || write(store, head, domain_metadata, leases))?;
    prune(store, head)
}

/// Writes a site's first record, which takes ownership of the domain.
pub fn claim(store: &Store, head: RecordVersion, domain_metadata: &DomainMetadata) -> Result {
    let is_stale = |newest: RecordVersion| {
        newest.generation >= head.generation && RecordVersion { number: head.number, ..newest } != head
    };
    write_unless_stale(store, is_stale, || write(store, head, domain_metadata, &Leases::default()))
}

/// Returns the description to import. Call it after a [`claim`], once the previous site has had time to read the claim.
/// That site may have written one more record while the claim was in flight, and its guests relied on that record.
pub fn reconcile_claim(store: &Store, head: RecordVersion, claimed: DomainMetadata) -> Result<DomainMetadata> {
    match newest_complete(store, head.generation)? {
        Some((_, last)) if last != claimed => {
            claim(store, RecordVersion { number: head.number + 1, ..head }, &last).map(|()| last)
        }
        _ => Ok(claimed),
    }
}

fn write_unless_stale(
    store: &Store,
    is_stale: impl Fn(RecordVersion) -> bool,
    write: impl FnOnce() -> Result,
) -> Result {
    let check = || if newest_version(store)?.is_some_and(&is_stale) { Err(Error::Stale) } else { Ok(()) };
    check()?;
    let written = write();
    check().and(written)
}

fn write(store: &Store, head: RecordVersion, domain_metadata: &DomainMetadata, leases: &Leases) -> Result {
    let record = encode(head, domain_metadata, leases)?;
    let Some(root) = store.root() else {
        if record.len() as u64 > SLOT_BYTES {
            return reject("the metadata of this domain exceeds 16 MiB; move the disks of some VMs to another domain");
        }
        let (device, offset) = slot_location(
            store,
            head.generation % (SLOT_COUNT / SLOTS_PER_GENERATION) * SLOTS_PER_GENERATION
                + head.number % SLOTS_PER_GENERATION,
        )?;
        return DirectFile::open(&device, true)?.write(offset, &record);
    };
    let directory = generation_dir(&root, head);
    if head.number == 0 {
        store::create_directory(&directory)?;
    }
    let record_path = directory.join(format!("{:08x}", head.number));
    // An import takes the next generation, in which the former site may have left an unfinished record.
    let temporary_path = record_path.with_extension(format!("{}.part", head.site));
    let written = store::create_file(&temporary_path).and_then(|mut file| {
        file.write_all(&record).and_then(|()| file.sync_all()).io_context("write", &temporary_path)
    });
    // An existing link comes from a request whose response was lost, or from another site, which `guarded` detects.
    let linked = written.and_then(|()| {
        ignore_kind(
            ErrorKind::AlreadyExists,
            fs::hard_link(&temporary_path, &record_path).io_context("publish", &record_path),
        )
    });
    let _ = fs::remove_file(&temporary_path);
    linked.and_then(|()| store::sync_parent(&record_path))
}

/// Removes old records. Failures are retried with the next record.
fn prune(store: &Store, head: RecordVersion) -> Result {
    let Some(root) = store.root() else { return Ok(()) };
    for (_, old) in
        numbered_entries(&generation_dir(&root, head))?.into_iter().filter(|(number, _)| number + 1 < head.number)
    {
        let _ = fs::remove_file(old);
    }
    for (_, old) in
        numbered_entries(&root.join("rec"))?.into_iter().filter(|(generation, _)| *generation < head.generation)
    {
        let _ = fs::remove_dir_all(old);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use statemachine::storage::extents::Extents;
    use statemachine::storage::{BlockLayout, DomainRecord, Lun};
    use statemachine::{Epoch, Seq};

    use super::*;
    use crate::medium::Medium;

    fn stores(dir: &Path) -> [Store; 2] {
        let (id, lun) = (DomainId::default(), dir.join("lun"));
        fs::File::create(&lun).unwrap().set_len(1 << 30).unwrap();
        let luns = vec![Lun { id: String::new(), start: MIB, extents: 7 }];
        let layout = BlockLayout { luns, reserved: vec![Extents { lun: 0, first: 1, count: 2 }] };
        [
            Store::create(id, Medium::Directory(dir.to_owned())).unwrap(),
            Store { id, medium: Medium::Devices(vec![lun]), layout },
        ]
    }

    fn record(generation: u64, number: u64) -> (RecordVersion, DomainMetadata) {
        let head =
            RecordVersion { domain: DomainId::default(), site: SiteId::default(), generation, number, detached: false };
        (head, DomainMetadata { name: format!("{generation}.{number}"), ..DomainMetadata::default() })
    }

    fn leases(generation: u64) -> Leases {
        Leases {
            as_of: LogPosition { site_generation: 0, seq: Seq(generation) },
            active_epochs: [Epoch(generation)].into(),
        }
    }

    fn put(
        how: fn(&Store, RecordVersion, &DomainMetadata, &Leases) -> Result,
        store: &Store,
        generation: u64,
        number: u64,
    ) -> Result {
        let (head, domain_metadata) = record(generation, number);
        how(store, head, &domain_metadata, &leases(generation))
    }

    #[test]
    fn a_stale_owner_that_resumes_after_its_check_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        for store in stores(dir.path()) {
            (0..3).for_each(|number| put(publish, &store, 1, number).unwrap());
            put(publish, &store, 2, 0).unwrap();
            assert!(matches!(put(publish, &store, 1, 3), Err(Error::Stale)));
            assert_eq!(
                put(write, &store, 1, 4).is_err(),
                store.root().is_some(),
                "the file system itself rejects the stale write"
            );
            put(write, &store, 1, 0).unwrap();
            assert_eq!(read(&store).unwrap(), Some(record(2, 0)));
            assert_eq!(leases_after(&store, LogPosition::default()).unwrap().unwrap().1, leases(2));
        }
    }

    #[test]
    fn a_claim_succeeds_after_the_former_site_crashed_while_writing_that_generation() {
        let dir = tempfile::tempdir().unwrap();
        let [store, _] = stores(dir.path());
        put(publish, &store, 1, 0).unwrap();
        let (theirs, domain_metadata) = record(2, 0);
        let directory = generation_dir(&store.root().unwrap(), theirs);
        fs::create_dir(&directory).unwrap();
        for name in ["00000000.part".to_owned(), format!("00000000.{}.part", theirs.site)] {
            fs::write(directory.join(name), MAGIC).unwrap();
        }
        let ours = RecordVersion { site: SiteId(uuid::Uuid::from_u128(7)), ..theirs };
        claim(&store, ours, &domain_metadata).unwrap();
        assert!(matches!(put(publish, &store, 2, 0), Err(Error::Stale)));
        assert_eq!(read(&store).unwrap(), Some((ours, domain_metadata)));
    }

    /// The fixture is a domain with a VM, its snapshot and a template. Never change it: existing domains have this
    /// format.
    #[test]
    fn a_format_1_record_is_still_readable() {
        let found = Record::open(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/records/1")), 0).unwrap().unwrap();
        let (domain_metadata, _) = found.read_body().unwrap().unwrap();
        let name = |item: &DomainRecord| match item {
            DomainRecord::Volume(..)
            | DomainRecord::VmMetadata(..)
            | DomainRecord::DiskSettings(..)
            | DomainRecord::BackupVolume(..)
            | DomainRecord::Encryption { .. } => None,
            DomainRecord::Disk(_, disk) => Some(disk.name.clone()),
            DomainRecord::Template(_, template) => Some(template.name.clone()),
            DomainRecord::Vm { name, spec, .. } => Some(format!("{name}, {} MiB", spec.memory_mib)),
            DomainRecord::Snapshot(_, _, snapshot) => Some(snapshot.name.clone()),
        };
        let mut names: Vec<_> = domain_metadata.items.iter().filter_map(name).collect();
        names.sort();
        assert_eq!(names, ["template-nfs4", "template-nfs4.1-root", "vm-nfs4, 64 MiB", "vm-nfs4-root", "written"]);
    }

    #[test]
    fn a_torn_record_falls_back_to_the_previous_one() {
        let dir = tempfile::tempdir().unwrap();
        let [_, store] = stores(dir.path());
        (0..2).for_each(|number| put(publish, &store, 3, number).unwrap());
        let (device, offset) = slot_location(&store, 7).unwrap();
        DirectFile::open(&device, true).unwrap().write(offset + ALIGNMENT_BYTES as u64, b"torn").unwrap();
        assert_eq!(read(&store).unwrap().unwrap().1.name, "3.0");
        assert_eq!(leases_after(&store, LogPosition::default()).unwrap().unwrap().1, leases(3));
    }

    #[test]
    fn a_record_written_between_scan_and_claim_is_imported() {
        let dir = tempfile::tempdir().unwrap();
        for store in stores(dir.path()) {
            (0..2).for_each(|number| put(publish, &store, 1, number).unwrap());
            let (head, scanned) = (RecordVersion { site: SiteId(uuid::Uuid::max()), ..record(2, 0).0 }, record(1, 0).1);
            claim(&store, head, &scanned).unwrap();
            assert_eq!(reconcile_claim(&store, head, scanned).unwrap().name, "1.1");
            assert_eq!(read(&store).unwrap(), Some((RecordVersion { number: 1, ..head }, record(1, 1).1)));
        }
    }

    #[test]
    fn no_owner_overwrites_the_claim_of_another_site() {
        let dir = tempfile::tempdir().unwrap();
        for store in stores(dir.path()) {
            put(publish, &store, 1, 0).unwrap();
            let (head, domain_metadata) = record(2, 0);
            claim(&store, RecordVersion { site: SiteId(uuid::Uuid::max()), ..head }, &domain_metadata).unwrap();
            assert!(matches!(put(publish, &store, 5, 0), Err(Error::Stale)));
            assert!(matches!(claim(&store, head, &domain_metadata), Err(Error::Stale)));
        }
    }
}

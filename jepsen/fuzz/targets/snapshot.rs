//! Fuzzes snapshot transfer from a peer: the manifest, part names and parts, through to installation.
//!
//! The input is a list of offers. Hashes and the digest are valid, so that the content gets tested.
#![no_main]

use std::path::Path;
use std::sync::{Arc, LazyLock};

use consensus::platform::Disk;
use consensus::store::index::MemoryIndex;
use consensus::store::memory_disk::MemoryDisk;
use consensus::store::segments::file::{self, SegmentId};
use consensus::store::segments::{Segments, StoredBatch};
use consensus::store::snapshot::{
    IncomingSnapshot, MANIFEST_FORMAT, MANIFEST_FORMAT_ENTRIES, Manifest, Part, SnapshotError, Snapshots, StateId,
};
use consensus::types::{LogId, StoredMembership};
use fuzz::site::{self, SmallSite};
use fuzz::{Pieces, joined, log, payload, sealed, write_samples};
use libfuzzer_sys::fuzz_target;
use statemachine::batch::Head;
use statemachine::codec::{self, RecordKind};
use statemachine::digest::Digest;
use statemachine::state::LegacyStateSnapshot;
use statemachine::{Fold, Seq, Stamp, State};

/// The piece is the manifest, and also supplies the bytes of its parts.
const MANIFEST: u8 = 0;
/// The piece is the content of the state file.
const STATE: u8 = 1;
/// The piece is the content of the state file, and the site's events come with it.
const WITH_EVENTS: u8 = 2;
/// The piece is a part's name.
const NAME: u8 = 3;
/// The piece's nested pieces are the records of the state file: the head, then entries.
const ENTRIES: u8 = 4;
const KIND_COUNT: u8 = 5;

/// Size of a peer's chunks.
const CHUNK_BYTES: usize = 600;

type StateFile = (Head, Stamp, LegacyStateSnapshot);

static SITE: LazyLock<SmallSite> = LazyLock::new(SmallSite::new);
static EVENTS: LazyLock<(SegmentId, Vec<u8>)> = LazyLock::new(events);

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut host = Host::new();
    host.offer(data, &[]);
    for (tag, piece) in Pieces(data) {
        match tag % KIND_COUNT {
            MANIFEST => host.offer(&sealed(RecordKind::SnapshotManifest, piece), piece),
            NAME => name(piece),
            ENTRIES => host.offer_entries(piece),
            kind => host.offer_value(piece, kind == WITH_EVENTS),
        }
    }
});

/// A host that receives snapshots.
struct Host {
    disk: Arc<dyn Disk>,
    snapshots: Arc<Snapshots>,
}

impl Host {
    fn new() -> Host {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let index = Arc::new(MemoryIndex::default());
        let segments =
            Segments::open(disk.clone(), Path::new("/segments"), index, 1 << 20, &[]).expect("an empty folder");
        let snapshots =
            Snapshots::new(disk.clone(), Path::new("/snapshots"), Path::new("/incoming"), Arc::new(segments), None);
        Host { disk, snapshots: snapshots.expect("an empty folder") }
    }

    /// Offers a manifest, and sends `bytes` for each requested part.
    fn offer(&mut self, manifest: &[u8], bytes: &[u8]) {
        if let Ok(manifest) = Manifest::decode(manifest, Path::new("manifest")) {
            let round_tripped = Manifest::decode(&manifest.encode(), Path::new("manifest"));
            assert_eq!(round_tripped.expect("it was encoded"), manifest, "a manifest survives being written");
        }
        let Ok(incoming) = self.snapshots.receive(manifest) else { return };
        for _ in 0..8 {
            let Ok(Some((part, offset))) = incoming.next_missing_chunk() else { break };
            name(part.name().as_bytes());
            let chunk_len = part.size_bytes().saturating_sub(offset).min(bytes.len() as u64);
            if incoming.write(&part, offset, &bytes[..chunk_len as usize]).is_err() {
                break;
            }
        }
        self.install(&incoming);
    }

    fn offer_value(&mut self, content: &[u8], with_events: bool) {
        let record = sealed(RecordKind::SnapshotState, content);
        let (head, digest) = match codec::decode::<StateFile>(content) {
            Ok((head, _, image)) => (head, State::from(image).recompute_digest()),
            Err(_) => (Head::default(), Digest::default()),
        };
        self.offer_state(&record, MANIFEST_FORMAT, (head, digest), with_events);
    }

    fn offer_entries(&mut self, piece: &[u8]) {
        let mut payloads = Pieces(piece).map(|(_, payload)| payload);
        let head = payloads.next().unwrap_or_default();
        let mut file = sealed(RecordKind::StateHead, head);
        let mut state = State::default();
        for payload in payloads {
            file.extend(sealed(RecordKind::StateEntry, payload));
            codec::decode(payload).into_iter().for_each(|entry| state.restore(entry));
        }
        let head = codec::decode::<(Head, Stamp)>(head).map(|(head, _)| head).unwrap_or_default();
        self.offer_state(&file, MANIFEST_FORMAT_ENTRIES, (head, state.recompute_digest()), false);
    }

    fn offer_state(&mut self, record: &Vec<u8>, format: u16, (head, digest): (Head, Digest), with_events: bool) {
        let state = StateId { bytes: record.len() as u64, hash: *blake3::hash(record).as_bytes() };
        let (id, events) = &*EVENTS;
        let segments = with_events.then_some(*id).into_iter().collect();
        let last_applied = Some(LogId::new_term_index(log::TERM, 40));
        let membership = StoredMembership::default();
        let manifest = Manifest { format, last_applied, membership, head, digest, state, segments };
        let incoming = self.snapshots.receive(&manifest.encode());
        if with_events && id.last > head.seq {
            assert!(matches!(incoming, Err(SnapshotError::Implausible { .. })), "events beyond the head are rejected");
            return;
        }
        let incoming = incoming.expect("a manifest that was just written");
        let content_of = |part: &Part| if *part == Part::State(state) { record } else { events };
        // Partial data from an earlier offer may have to be discarded first.
        for _ in 0..2 * (record.len() + events.len()) / CHUNK_BYTES + 8 {
            match write_next_chunk(&incoming, content_of) {
                Ok(true) | Err(SnapshotError::PartDamaged { .. }) => {}
                Ok(false) => break,
                Err(error) => panic!("a valid part was rejected: {error}"),
            }
        }
        incoming.finish().expect("right parts arrive in the end");
        self.install(&incoming);
    }

    fn install(&mut self, incoming: &IncomingSnapshot) {
        let Ok(handle) = incoming.finish() else { return };
        let Ok(installed) = self.snapshots.install(handle) else { return };
        site::check_usable(&installed.fold);
        let loaded = Snapshots::load(self.disk.as_ref(), Path::new("/snapshots"));
        let (_, loaded) = loaded.expect("what was installed is read").expect("what was installed is there");
        assert_eq!(loaded.fold, installed.fold, "the next start has what was installed");
    }
}

/// Sends the requested chunk. Returns false if none is requested.
fn write_next_chunk<'a>(
    incoming: &IncomingSnapshot,
    content_of: impl Fn(&Part) -> &'a Vec<u8>,
) -> Result<bool, SnapshotError> {
    let Some((part, offset)) = incoming.next_missing_chunk()? else { return Ok(false) };
    let rest = content_of(&part).get(offset as usize..).unwrap_or_default();
    incoming.write(&part, offset, &rest[..rest.len().min(CHUNK_BYTES)])?;
    Ok(true)
}

fn name(name: &[u8]) {
    let Some(part) = std::str::from_utf8(name).ok().and_then(Part::from_name) else { return };
    assert_eq!(Part::from_name(&part.name()), Some(part), "a part survives being named");
}

/// The site's events, as one segment.
fn events() -> (SegmentId, Vec<u8>) {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let stored = SITE
        .batches
        .iter()
        .zip(1..)
        .map(|(sealed, seq)| StoredBatch { seq: Seq(seq), encoded: Arc::new(sealed.clone()) });
    let stored: Vec<StoredBatch> = stored.collect();
    let (segment, _) = file::write(&disk, Path::new("/"), Head::default(), &stored).expect("memory takes it");
    (segment.id, disk.read(&segment.path).expect("memory is read"))
}

fn samples() -> Vec<Vec<u8>> {
    let content = |fold: &Fold| codec::encode(&(fold.head, fold.stamp, LegacyStateSnapshot::from(&fold.state)));
    let (state, empty) = (content(&SITE.fold), content(&Fold::default()));
    let head = codec::encode(&(SITE.fold.head, SITE.fold.stamp));
    let entries = [head].into_iter().chain(SITE.fold.state.entries().map(|entry| codec::encode(&entry)));
    let entries: Vec<Vec<u8>> = entries.collect();
    let entries = joined(entries.iter().map(|payload| (0, payload.as_slice())));
    let id = StateId { bytes: 400, hash: [7; 32] };
    let manifest = Manifest {
        format: MANIFEST_FORMAT,
        last_applied: Some(LogId::new_term_index(log::TERM, 40)),
        membership: StoredMembership::default(),
        head: SITE.fold.head,
        digest: SITE.fold.state.digest(),
        state: id,
        segments: vec![EVENTS.0],
    };
    let (encoded_manifest, names) = (manifest.encode(), [Part::State(id).name(), Part::Segment(EVENTS.0).name()]);
    let mut samples = vec![
        joined([(MANIFEST, payload(&encoded_manifest))]),
        joined([(STATE, empty.as_slice())]),
        joined([(STATE, state.as_slice())]),
        joined([(WITH_EVENTS, state.as_slice())]),
        joined([(ENTRIES, entries.as_slice())]),
        joined([(STATE, empty.as_slice()), (WITH_EVENTS, state.as_slice())]),
        joined(names.iter().map(|name| (NAME, name.as_bytes()))),
    ];
    samples.push(encoded_manifest);
    samples
}

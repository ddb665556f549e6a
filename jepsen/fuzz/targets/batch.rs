//! Fuzzes event batches from the log or a peer: decoding, round trip and folding.
//!
//! The input is a history on top of the small site. Each piece is one batch, which gets the correct previous head. The
//! piece holds the batch's remaining bytes or, if the tag is an event kind, its only event.
#![no_main]

use std::sync::LazyLock;

use fuzz::site::{self, LEADER, SmallSite};
use fuzz::{Pieces, joined, payload, sealed, write_samples};
use hostd_api::event::EventView;
use libfuzzer_sys::fuzz_target;
use statemachine::batch::EncodedBatch;
use statemachine::codec::{self, RecordKind};
use statemachine::command::Actor;
use statemachine::event::EncodedEvent;
use statemachine::fold::Applied;
use statemachine::{Batch, Event, Fold, SiteId};

/// Tag for raw bytes; no event kind has this number.
const BYTES: u8 = 0;

static SITE: LazyLock<SmallSite> = LazyLock::new(SmallSite::new);

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    apply(&mut Fold::default(), &EncodedBatch::from_bytes(data.to_vec()));
    let mut fold = SITE.fold.clone();
    for (tag, piece) in Pieces(data) {
        let batch = match tag {
            BYTES => Some(batch_from_bytes(&fold, piece)),
            kind => batch_from_event(&fold, kind, piece),
        };
        if let Some(batch) = batch {
            apply(&mut fold, &batch);
        }
    }
    if fold.head != SITE.fold.head {
        site::check_usable(&fold);
    }
});

/// Prepends the current head, which is the first field of a batch.
fn batch_from_bytes(fold: &Fold, rest: &[u8]) -> EncodedBatch {
    let mut payload = codec::encode(&fold.head);
    payload.extend_from_slice(rest);
    EncodedBatch::from_bytes(sealed(RecordKind::Batch, &payload))
}

fn batch_from_event(fold: &Fold, kind: u8, payload: &[u8]) -> Option<EncodedBatch> {
    let encoded = EncodedEvent { kind: kind.into(), version: 1, payload: payload.to_vec() };
    let events = vec![Event::decode(&encoded).ok()?];
    let (actor, origin) = (Actor::Root(LEADER), LEADER);
    let stamp = fold.stamp.advance(site::WALL_MS);
    Some(Batch { previous: fold.head, stamp, actor, origin, idempotency: None, created: None, events }.encode())
}

fn apply(fold: &mut Fold, sealed: &EncodedBatch) {
    let opened = sealed.decode();
    if let Ok(batch) = &opened {
        assert_eq!(batch.encode().decode().as_ref(), Ok(batch), "a batch round-trips");
        serde_json::to_string(&EventView::of_batch(SiteId::default(), batch)).expect("a batch can be shown");
    }
    let before = fold.clone();
    match fold.apply_encoded(sealed) {
        Ok(Applied::Applied(seq)) => assert_eq!((fold.head.seq, fold.head.hash), (seq, sealed.hash())),
        Ok(Applied::Superseded) | Err(_) => assert_eq!(*fold, before, "a batch that is not applied changes nothing"),
    }
}

/// Every event kind that the state machine produces: as complete batches, as batches on top of the site, and alone.
fn samples() -> Vec<Vec<u8>> {
    let follow_ups = SITE.follow_up_samples();
    let mut samples = Vec::new();
    for sealed in SITE.batches.iter().chain(follow_ups.iter().map(|(_, sealed)| sealed)) {
        let batch = sealed.decode().expect("the site's batches open");
        let head_len = codec::encode(&batch.previous).len();
        let events: Vec<EncodedEvent> = batch.events.iter().map(Event::encode).collect();
        samples.push(sealed.as_bytes().to_vec());
        samples.push(joined([(BYTES, &payload(sealed.as_bytes())[head_len..])]));
        samples.push(joined(events.iter().map(|event| (event.kind as u8, event.payload.as_slice()))));
    }
    samples
}

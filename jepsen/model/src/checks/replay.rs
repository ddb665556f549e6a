//! All hosts agree: the leader, a follower that decodes the log, and hosts that load a snapshot. None of them applies a
//! repeated or damaged batch.

use statemachine::batch::EncodedBatch;
use statemachine::fold::{Applied, FoldSnapshot};
use statemachine::{Fold, codec};

use super::{Check, CheckResult, Finding};
use crate::random::Random;
use crate::world::World;

const BATCHES_PER_SNAPSHOT: usize = 50;

pub(crate) fn check(world: &World) -> CheckResult {
    compare(world, "a snapshot", &reload(&world.fold)?)?;
    let (mut follower, mut restarted) = (Fold::default(), Fold::default());
    let random = Random::new(world.fold.head.seq.0);
    for batches in world.log.chunks(BATCHES_PER_SNAPSHOT) {
        restarted = reload(&restarted)?;
        for batch in batches {
            let expected = Applied::Applied(follower.head.seq.next());
            apply(&mut follower, batch, expected)?;
            apply(&mut restarted, batch, expected)?;
        }
    }
    for batch in world.log.iter().filter(|_| random.one_in(10)) {
        apply(&mut follower, batch, Applied::Superseded)?;
        check_damage_is_detected(batch, &random)?;
    }
    compare(world, "the log", &follower)?;
    compare(world, "earlier snapshots and the log", &restarted)
}

fn apply(fold: &mut Fold, batch: &EncodedBatch, expected: Applied) -> CheckResult {
    match fold.apply_encoded(batch) {
        Ok(applied) if applied == expected => Ok(()),
        other => Check::Replay.fail(format!("applying a batch returns {other:?} instead of {expected:?}")),
    }
}

fn reload(fold: &Fold) -> Result<Fold, Finding> {
    let image = codec::decode::<FoldSnapshot>(&codec::encode(&FoldSnapshot::from(fold)));
    image.map(Fold::from).or_else(|error| Check::Replay.fail(error.to_string()))
}

fn compare(world: &World, source: &str, fold: &Fold) -> CheckResult {
    if *fold == world.fold && fold.state.recompute_digest() == world.state().digest() {
        return Ok(());
    }
    let entry =
        fold.state.entries().zip(world.state().entries()).find(|(replayed, leader_entry)| replayed != leader_entry);
    Check::Replay.fail(format!("the state from {source} differs from the leader's: {entry:?}"))
}

fn check_damage_is_detected(batch: &EncodedBatch, random: &Random) -> CheckResult {
    let mut changed = batch.as_bytes().to_vec();
    let offset = random.next_below(changed.len() as u64) as usize;
    let truncated = changed[..offset].to_vec();
    changed[offset] ^= 1 + random.next_below(255) as u8;
    for (damage, bytes) in [("changed", changed), ("truncated", truncated)] {
        if EncodedBatch::from_bytes(bytes).decode().is_ok() {
            return Check::Replay.fail(format!("a batch that is {damage} at byte {offset} still opens"));
        }
    }
    Ok(())
}

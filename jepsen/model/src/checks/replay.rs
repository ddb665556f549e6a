//! All hosts agree: the leader, a follower that decodes the log, and a host that loads a snapshot.

use statemachine::fold::FoldImage;
use statemachine::{Fold, codec};

use super::{Check, Checked};
use crate::world::World;

pub(crate) fn check(world: &World) -> Checked {
    let mut follower = Fold::default();
    for batch in &world.log {
        follower.apply_sealed(batch).or_else(|why| Check::Replay.fail(why.to_string()))?;
    }
    let image = codec::decode::<FoldImage>(&codec::encode(&FoldImage::from(&world.fold)));
    let restored = Fold::from(image.or_else(|why| Check::Replay.fail(why.to_string()))?);
    for (source, fold) in [("the log", follower), ("a snapshot", restored)] {
        if fold != world.fold || fold.state.recompute_digest() != world.state().digest() {
            let entry = fold.state.entries().zip(world.state().entries()).find(|(theirs, own)| theirs != own);
            return Check::Replay.fail(format!("the state from {source} differs from the leader's: {entry:?}"));
        }
    }
    Ok(())
}

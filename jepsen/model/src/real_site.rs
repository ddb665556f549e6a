//! Runs the generators on the log of real hosts, for `jepsen/site`.

use anyhow::{Context, ensure};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use statemachine::batch::{EncodedBatch, MAX_BATCH_LEN};
use statemachine::codec::{self, RecordKind};
use statemachine::fold::Decision;

use crate::random::Random;
use crate::world::World;
use crate::{generators, kinds, names, script};

const DRAWS_PER_COMMAND: usize = 500;

/// `log` is the concatenated responses of `GET /v1/log`.
pub(crate) fn load(mut log: &[u8]) -> anyhow::Result<World> {
    let mut world = World { is_real_site: true, ..World::default() };
    while !log.is_empty() {
        let seq = world.fold.head.seq.next();
        let (_, length) =
            codec::unframe_prefix(RecordKind::Batch, log, MAX_BATCH_LEN).context(format!("cannot read batch {seq}"))?;
        let sealed = EncodedBatch::from_bytes(log[..length].to_vec());
        let batch = sealed.decode_if_follows(world.fold.head)?;
        world.append(&batch.context(format!("batch {seq} is missing; read the log from its start"))?, sealed);
        log = &log[length..];
    }
    ensure!(world.state().site.is_some(), "the log is empty");
    world.clock_ms = world.fold.stamp.at_ms;
    Ok(world)
}

/// Up to `count` commands of users, each of which the current state accepts. An empty `only` allows all safe kinds.
pub(crate) fn next_commands(
    world: &World,
    seed: u64,
    count: usize,
    kind_filter: &[String],
) -> anyhow::Result<Vec<Value>> {
    let safe_generators = || generators::all().filter(|it| it.is_safe_on_real_hosts());
    for kind in kind_filter {
        ensure!(
            safe_generators().any(|it| it.kind == kind),
            "{kind} is not generated for real hosts; see `jepsen-model kinds --real`"
        );
    }
    let choices = script::repeat_by_weight(
        safe_generators().filter(|it| kind_filter.is_empty() || kind_filter.iter().any(|kind| kind == it.kind)),
    );
    let (state, random) = (world.state(), Random::new(seed));
    let draw_command = |_| {
        let user = random.pick(state.users.iter().map(|(it, _)| it.name()).chain(["root"]))?;
        let request = random.pick(&choices)?.generate(world, user, random.next_u64())?;
        let Decision::Batch { .. } = world.fold.decide(&request, world.clock_ms) else { return None };
        let (kind, fields) = kinds::split(&request.command);
        let encoded = HEXLOWER.encode(&codec::encode(&request));
        let names = names::mentioned_in(state, &fields.to_string());
        Some(json!({"kind": kind, "actor": request.actor, "command": fields, "names": names, "request": encoded}))
    };
    Ok((0..count.saturating_mul(DRAWS_PER_COMMAND)).filter_map(draw_command).take(count).collect())
}

//! A single host with a long log: the speed of deciding, storing, restarting, reading the stream and folding it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{CellAlignment, Table};
use consensus::decider::session::MAX_ENTRY_COMMANDS;
use consensus::platform::Platform;
use consensus::store::Store;
use consensus::types::{Entry, LeaderId, LogId, Payload, Proposal, TokioRuntime, TypeConfig};
use openraft::storage::{IOFlushed, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use statemachine::batch::EncodedBatch;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Decision;
use statemachine::{Fold, Seq};

use super::process::resident_mib;
use super::site::TARGET_VM_COUNT;
use super::synthetic::{self, FIRST_HOST};

type RaftConfig = TypeConfig<TokioRuntime>;

const READ_BATCHES: usize = 4096;
const READ_BYTES: usize = 4 << 20;
/// Batches between snapshots, after which the log is purged as on a real host.
const SNAPSHOT_INTERVAL: u64 = 20_000;

#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// Batches of one event each
    #[arg(long, default_value_t = 1_000_000)]
    events: u64,
    /// Payload bytes per event
    #[arg(long, default_value_t = 256)]
    bytes: usize,
}

/// The result table.
struct ResultTable(Table);

impl ResultTable {
    fn new() -> ResultTable {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN).set_header(["what", "took", "rate", "resident MiB"]);
        ResultTable(table)
    }

    fn row(&mut self, label: &str, count: u64, duration: Duration) {
        let seconds = duration.as_secs_f64();
        let rate = if count == 0 { String::new() } else { format!("{:.0}/s", count as f64 / seconds) };
        let resident = resident_mib(std::process::id()).map_or(String::new(), |mib| format!("{mib:.0}"));
        self.0.add_row([label.to_owned(), format!("{seconds:.2} s"), rate, resident]);
    }

    fn print(mut self) {
        for column in 1..4 {
            if let Some(column) = self.0.column_mut(column) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        println!("{}", self.0);
    }
}

/// A site of one host and some VMs, and commands that change one after the other.
struct BatchGenerator {
    fold: Fold,
    vms: Vec<statemachine::ids::VmId>,
    payload_bytes: usize,
    command_count: u64,
}

impl BatchGenerator {
    fn decide(&mut self, command: Command, actor: Actor) -> anyhow::Result<EncodedBatch> {
        let request = Request { actor, origin: FIRST_HOST, idempotency: None, command };
        self.command_count += 1;
        match self.fold.decide(&request, self.command_count) {
            Decision::Batch { batch, encoded, .. } => {
                self.fold.append(&batch, &encoded);
                Ok(encoded)
            }
            Decision::NoChange(_) => bail!("a command that changes nothing"),
            Decision::Rejected(why) => bail!("rejected: {why}"),
        }
    }

    fn start(payload_bytes: usize) -> anyhow::Result<(BatchGenerator, Vec<EncodedBatch>)> {
        let mut writer = BatchGenerator { fold: Fold::default(), vms: Vec::new(), payload_bytes, command_count: 0 };
        let mut sealed = vec![writer.decide(synthetic::site_init(), Actor::Root(FIRST_HOST))?];
        for number in 0..TARGET_VM_COUNT {
            sealed.push(writer.decide(synthetic::vm_define(number), Actor::Root(FIRST_HOST))?);
        }
        writer.vms = writer.fold.state.vms.iter().map(|(vm, _)| *vm).collect();
        Ok((writer, sealed))
    }

    fn next_batch(&mut self) -> anyhow::Result<EncodedBatch> {
        let vm = *self.vms.get(self.command_count as usize % TARGET_VM_COUNT).context("a VM")?;
        self.decide(synthetic::vm_change(vm, self.command_count, self.payload_bytes), Actor::Root(FIRST_HOST))
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId::new(1, 1).to_committed(), index)
}

async fn append_and_apply(store: &mut Store, index: u64, batches: Vec<EncodedBatch>) -> anyhow::Result<()> {
    let entry = Entry { log_id: log_id(index), payload: Payload::Normal(Proposal::new(batches)) };
    let (flushed_tx, flushed_rx) = RaftConfig::oneshot();
    let callback: IOFlushed<RaftConfig> = IOFlushed::signal(flushed_tx);
    RaftLogStorage::<RaftConfig>::append(&mut store.log, vec![entry.clone()], callback).await?;
    flushed_rx.await.context("the writer has stopped")??;
    let items = futures::stream::iter([Ok((entry, None))]);
    RaftStateMachine::<RaftConfig>::apply(&mut store.state_machine, items).await?;
    Ok(())
}

async fn snapshot(store: &mut Store, upto: u64) -> anyhow::Result<()> {
    let mut builder = RaftStateMachine::<RaftConfig>::get_snapshot_builder(&mut store.state_machine).await;
    RaftSnapshotBuilder::<RaftConfig>::build_snapshot(&mut builder).await?;
    RaftLogStorage::<RaftConfig>::purge(&mut store.log, log_id(upto)).await?;
    Ok(())
}

pub async fn run(args: &ReplayArgs, dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?.join("replay");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    let mut rows = ResultTable::new();
    let (mut writer, mut batches) = BatchGenerator::start(args.bytes)?;
    let began = Instant::now();
    let mut sample = Vec::new();
    for _ in 0..args.events.min(50_000) {
        sample.push(writer.next_batch()?);
    }
    rows.row("decide and seal, in memory", sample.len() as u64, began.elapsed());
    drop(sample);

    let (mut store_writer, mut written) = (BatchGenerator::start(args.bytes)?.0, batches.len() as u64);
    let mut store = Store::open(Platform::real(), &dir).await?;
    let (began, mut index, mut last_snapshot_at) = (Instant::now(), 1, 0);
    append_and_apply(&mut store, index, std::mem::take(&mut batches)).await?;
    while written < args.events {
        let count = (args.events - written).min(MAX_ENTRY_COMMANDS as u64);
        let next_batches = (0..count).map(|_| store_writer.next_batch()).collect::<anyhow::Result<Vec<_>>>()?;
        written += count;
        index += 1;
        append_and_apply(&mut store, index, next_batches).await?;
        if written - last_snapshot_at >= SNAPSHOT_INTERVAL {
            snapshot(&mut store, index).await?;
            last_snapshot_at = written;
        }
    }
    rows.row("decide, append with fdatasync, apply, snapshots", args.events, began.elapsed());
    store.close().await;

    let began = Instant::now();
    let mut store = Store::open(Platform::real(), &dir).await?;
    let mut reader = store.log.reader();
    // Reapply the entries after the snapshot, as openraft does at startup.
    let applied =
        RaftStateMachine::<RaftConfig>::applied_state(&mut store.state_machine).await?.0.map_or(0, |last| last.index);
    let unapplied_entries =
        openraft::storage::RaftLogReader::<RaftConfig>::try_get_log_entries(&mut reader, applied + 1..).await?;
    let items = futures::stream::iter(unapplied_entries.into_iter().map(|entry| Ok((entry, None))));
    RaftStateMachine::<RaftConfig>::apply(&mut store.state_machine, items).await?;
    rows.row("restart and catch up", 0, began.elapsed());

    let (began, mut after, mut bytes) = (Instant::now(), Seq(0), 0);
    while after.0 < args.events {
        let stored_batches = store.events.read(after, READ_BATCHES, READ_BYTES).await?;
        bytes += stored_batches.iter().map(|batch| batch.encoded.as_bytes().len()).sum::<usize>();
        after = stored_batches.last().context("the stream ends early")?.seq;
    }
    rows.row(&format!("read the whole stream ({:.0} MiB)", bytes as f64 / 1048576.0), args.events, began.elapsed());

    let (mut fold, mut evolve_time) = (Fold::default(), Duration::ZERO);
    while fold.head.seq.0 < args.events {
        let stored_batches = store.events.read(fold.head.seq, READ_BATCHES, READ_BYTES).await?;
        let began = Instant::now();
        for batch in &stored_batches {
            fold.apply_encoded(&batch.encoded)?;
        }
        evolve_time += began.elapsed();
    }
    rows.row("decode, verify the chain and evolve", args.events, evolve_time);
    if fold.state.digest() != store.fold.borrow().state.digest() {
        bail!("folding the stream gives a different state than the host's");
    }
    store.close().await;
    rows.print();
    Ok(())
}

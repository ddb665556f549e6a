//! `lab show failover`: repeatedly powers off the leader or hangs its disk, and measures the time to the next commit.
//! `--delay-ms` adds link latency.

use std::time::Duration;

use anyhow::Result;

use super::ScenarioOptions;
use super::probe::CommitProbe;
use super::stage::{ScenarioContext, first_line};
use super::table::ResultTable;
use crate::control::{LinkChange, PowerAction};
use crate::nbd::LOCAL_DISK;
use crate::state::HostId;

const MAX_LAG_BATCHES: u64 = 500;

/// `election_min_ms` of `SHORT_TIMERS`, minus clock skew.
const ELECTION_MIN_NS: u64 = 500_000_000;

/// How the leader is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    PowerOff,
    /// Its system disk hangs (a gray leader).
    DiskHangs,
}

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32, options: &ScenarioOptions) -> Result<()> {
    let fault = if options.hang { Fault::DiskHangs } else { Fault::PowerOff };
    stage.form_cluster().await?;
    if options.delay_ms > 0 {
        let timers = Timers::for_link_delay(options.delay_ms);
        stage.log_step(&format!("every link is {} ms slower, one way; timers {timers}", options.delay_ms));
        for host in stage.hosts() {
            stage.set_timers(host, timers.settings()).await?;
            stage.change_link(host, LinkChange::Delay { ms: options.delay_ms }).await?;
        }
    }
    let probe = CommitProbe::start(stage).await?;
    stage.echo_commands = false;
    let (mut seconds, mut emulator_hangs) = (Vec::new(), 0);
    while seconds.len() < runs as usize {
        match lose_the_leader(stage, &probe, fault).await {
            Ok(Failover { old_leader, new_leader, duration_s }) => {
                seconds.push(duration_s);
                println!(
                    "  run {:2}: {old_leader} lost, {new_leader} leads, next commit after {duration_s:.2} s",
                    seconds.len()
                );
            }
            // Known emulator hang, see docs/development/lab.md. If all hosts respond, the failure is real.
            Err(error) if emulator_hangs < runs / 5 && stage.recover_hung_hosts(None).await? => {
                emulator_hangs += 1;
                println!("  this run does not count: {}", first_line(&error));
            }
            Err(error) => return Err(error),
        }
        stage.wait_for_voters(stage.host_count()).await?;
        wait_until_caught_up(stage).await?;
    }
    let mut table = ResultTable::default();
    let label = match fault {
        Fault::PowerOff => "leader power-off -> next commit",
        Fault::DiskHangs => "leader's disk hangs: largest gap between commits",
    };
    table.add_durations_with_target(label, &mut seconds, 1.5);
    table.row("total commits acknowledged", probe.commit_count().to_string(), "");
    table.row("runs discarded after an emulator hang", emulator_hangs.to_string(), "");
    table.print();
    Ok(())
}

/// Raft timers for slow links, as hostd's log recommends: a heartbeat is three round trips, and three elections fit
/// into one lease.
struct Timers {
    heartbeat_ms: u32,
}

impl Timers {
    /// `heartbeat_ms` of `SHORT_TIMERS`, and the base round-trip time between emulated hosts.
    const MIN_HEARTBEAT_MS: u32 = 200;
    const BASE_ROUND_TRIP_MS: u32 = 60;

    fn for_link_delay(delay_ms: u32) -> Timers {
        Timers { heartbeat_ms: Self::MIN_HEARTBEAT_MS.max(3 * (2 * delay_ms + Self::BASE_ROUND_TRIP_MS)) }
    }

    fn settings(&self) -> [(&'static str, u32); 3] {
        let heartbeat = self.heartbeat_ms;
        [("heartbeat_ms", heartbeat), ("election_min_ms", 2 * heartbeat), ("election_max_ms", 4 * heartbeat)]
    }
}

impl std::fmt::Display for Timers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [heartbeat, election_min, election_max] = self.settings().map(|(_, ms)| ms);
        write!(f, "{heartbeat}/{election_min}/{election_max} ms")
    }
}

struct Failover {
    old_leader: HostId,
    new_leader: HostId,
    /// Time from power-off to the next commit or, for a hung disk, the largest gap between commits.
    duration_s: f64,
}

/// Injects the fault on the leader, waits for the next commit and leader, and restores the host.
async fn lose_the_leader(stage: &ScenarioContext, probe: &CommitProbe, fault: Fault) -> Result<Failover> {
    let started_ns = stage.now_ns();
    stage.wait_until("commits", Duration::from_secs(30), async || Ok(probe.first_commit_after(started_ns))).await?;
    let old_leader = stage.leader(stage.hosts().next().expect("a lab has hosts")).await?;
    let off_ns = stage.now_ns();
    match fault {
        Fault::PowerOff => stage.power(old_leader, PowerAction::Off).await?,
        Fault::DiskHangs => stage.hang_disk(old_leader, LOCAL_DISK, true).await?,
    }
    // Skips responses that were in flight at power-off. No follower campaigns sooner than this.
    let earliest_election_ns = stage.now_ns() + ELECTION_MIN_NS;
    let next_commit = async |after_ns| {
        stage
            .wait_until("the next commit", Duration::from_secs(30), async || Ok(probe.first_commit_after(after_ns)))
            .await
    };
    let next_ns = next_commit(earliest_election_ns).await;
    let via = stage.hosts().find(|host| *host != old_leader).expect("a lab has hosts");
    let new_leader = stage
        .wait_until("another leader", Duration::from_secs(30), async || {
            Ok(Some(stage.leader(via).await?).filter(|new_leader| *new_leader != old_leader))
        })
        .await;
    // A leader with a hung disk can still commit through its followers, so the gap occurs at the leadership transfer.
    let took_ns = match (fault, next_ns) {
        (Fault::PowerOff, next_ns) => next_ns.map(|next_ns| next_ns - off_ns),
        (Fault::DiskHangs, _) => next_commit(stage.now_ns()).await.map(|last_ns| probe.largest_gap_ns(off_ns, last_ns)),
    };
    if fault == Fault::DiskHangs {
        stage.power(old_leader, PowerAction::Off).await?;
        stage.hang_disk(old_leader, LOCAL_DISK, false).await?;
    }
    stage.power(old_leader, PowerAction::On).await?;
    stage.wait_for_hostd(old_leader).await?;
    Ok(Failover { old_leader, new_leader: new_leader?, duration_s: took_ns? as f64 / 1e9 })
}

/// Waits until the restored host has nearly caught up.
async fn wait_until_caught_up(stage: &ScenarioContext) -> Result<()> {
    stage
        .wait_until("every host applies what is committed", Duration::from_secs(60), async || {
            let mut applied = Vec::new();
            for host in stage.hosts() {
                let status = stage.quorate_json(host, &["status"]).await?;
                applied.push(status["member"]["applied_seq"].as_u64().unwrap_or(0));
            }
            let (min_seq, max_seq) = (applied.iter().min().copied(), applied.iter().max().copied());
            let is_caught_up = min_seq
                .zip(max_seq)
                .is_some_and(|(min_seq, max_seq)| min_seq > 0 && max_seq - min_seq < MAX_LAG_BATCHES);
            Ok(is_caught_up.then_some(()))
        })
        .await
}

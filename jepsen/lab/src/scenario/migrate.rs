//! `lab show migrate`: migrates a guest back and forth while it writes to a shared disk, responds to pings and dirties
//! memory faster than it can be copied. Verifies a single writer, no lost stamps and the use of direct channels,
//! and measures the downtime.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

use super::guest::{Guest, GuestSpec};
use super::stage::{CounterSample, DiskWrite, ScenarioContext, first_line};
use super::table::{ResultTable, format_median_and_max};
use crate::state::HostId;

const DISK: &str = "shared1";
const ADDRESS: &str = "10.77.0.104";
const PING_INTERVAL_MS: u32 = 100;
/// Bandwidth limits. The next one applies after the guest was too slow to outrun the current one.
const BANDWIDTH_CAPS: [&str; 3] = ["4MiB/s", "2MiB/s", "1MiB/s"];
/// Rewrites 8 MiB in a loop, 4 MiB at a time, with random data because zero pages are free to migrate.
const DIRTY_MEMORY_SCRIPT: &str = "dd if=/dev/urandom of=/run/pattern bs=1M count=4 2>/dev/null; \
    (i=0; while :; do dd if=/run/pattern of=/run/dirt bs=1M count=4 seek=$((i * 4)) conv=notrunc 2>/dev/null; \
    i=$(((i + 1) % 2)); usleep 20000; done) </dev/null >/dev/null 2>&1 & echo writes";
/// Runs the CLI and ping, and never the guest.
const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOSTS: [HostId; 2] = [HostId(2), HostId(3)];
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    stage.form_ready_cluster().await?;
    let guest_spec =
        GuestSpec { vcpus: stage.cpus.min(2), disks: &[DISK], address: Some(ADDRESS), has_agent: false, is_ha: true };
    let guest = Guest::define(stage, CLIENT_HOST, "web1", &guest_spec).await?;
    stage.quorate(CLIENT_HOST, &["vm", "change", &guest.name, "--migrate-bandwidth", BANDWIDTH_CAPS[0]]).await?;
    let boot_line = guest.start(stage, CLIENT_HOST, GUEST_HOSTS[0]).await?;
    println!("  {} | {}", GUEST_HOSTS[0], boot_line.line);

    let (mut migration_stats, mut observations, mut emulator_hangs) = (Vec::new(), MigrationObservations::default(), 0);
    while needs_more_migrations(&migration_stats, runs as usize) {
        start_load(stage, &guest).await?;
        let (since_ns, count_before) = (stage.now_ns(), migration_stats.len());
        let result = migrate_back_and_forth(stage, &guest, runs as usize, &mut migration_stats).await;
        if let Some(last) = migration_stats[count_before..].last() {
            observations = observations.merge(
                MigrationObservations::collect(
                    stage,
                    &guest,
                    since_ns..last.collected_ns,
                    migration_stats.len() - count_before,
                )
                .await?,
            );
        }
        match result {
            Ok(()) => {}
            // Known emulator hang, see docs/development/lab.md. If all hosts respond, the failure is real.
            Err(error) if emulator_hangs < runs / 5 + 1 && stage.recover_hung_hosts(None).await? => {
                emulator_hangs += 1;
                println!("  this migration does not count: {}", first_line(&error));
                wait_for_recovery(stage, &guest).await?;
            }
            Err(error) => return Err(error),
        }
    }

    stage.log_step("verify the disk and shut the guest down");
    let output = guest.run_on_console(stage, CLIENT_HOST, &["disk-check"]).await?;
    ensure!(output.contains("disk-check ok"), "the disk is not as it was written: {output}");
    guest.stop(stage, CLIENT_HOST).await?;
    let throttled = migration_stats.iter().filter(|stats| stats.was_throttled()).count();
    summary_table(&migration_stats, throttled, runs, &observations, emulator_hangs).print();
    ensure!(throttled == runs as usize, "in some migrations the dirty rate did not exceed the copy rate");
    Ok(())
}

fn summary_table(
    migration_stats: &[MigrationStats],
    throttled: usize,
    runs: u32,
    observations: &MigrationObservations,
    emulator_hangs: u32,
) -> ResultTable {
    let mut table = ResultTable::default();
    table.row("migrations", migration_stats.len().to_string(), "");
    let mut column = |name: &str, metric: fn(&MigrationStats) -> f64| {
        table.row(name, format_median_and_max(&mut migration_stats.iter().map(metric).collect::<Vec<_>>()), "");
    };
    column("vm migrate --wait", |stats| stats.duration_s);
    column("  pause: vCPUs, disks, device state", |stats| stats.quiesce_s);
    column("  final memory copy", |stats| stats.final_copy_s);
    column("  until the commit", |stats| stats.to_commit_s);
    column("  until it resumed", |stats| stats.to_resume_s);
    let span = |metric: fn(&MigrationStats) -> u64| {
        let values = || migration_stats.iter().map(metric);
        format!("{} to {}", values().min().unwrap_or_default(), values().max().unwrap_or_default())
    };
    table.row("rounds", span(|stats| stats.rounds), "at least 3");
    table.row("final throttle, %", span(|stats| stats.throttle_percent), "more than 0");
    table.row("migrations with throttling", throttled.to_string(), &runs.to_string());
    table.row(
        "times that the disk's writer changed",
        observations.writer_changes.to_string(),
        &migration_stats.len().to_string(),
    );
    table.row("most consecutive stamps missing", observations.stamps_missing.to_string(), "");
    table.add_duration("longest time between two writes (one a second)", observations.max_write_gap_s);
    table.row("counter values seen, none repeated", observations.counter_values.to_string(), "");
    table.row("  lines split by a migration", observations.lost_counter_lines.to_string(), "");
    table.row("longest ping outage", format!("{:.1} s", observations.max_ping_outage_s), "");
    table.row("migrations discarded after an emulator hang", emulator_hangs.to_string(), "");
    table
}

/// Starts the memory writer in the guest, and ping.
async fn start_load(stage: &ScenarioContext, guest: &Guest) -> Result<()> {
    wait_for_ping(stage).await?;
    guest.run_on_console(stage, CLIENT_HOST, &[&format!("sh {DIRTY_MEMORY_SCRIPT}")]).await?;
    let interval = f64::from(PING_INTERVAL_MS) / 1000.0;
    let ping = format!("rm -f /tmp/pings; (ping -i {interval} {ADDRESS} >/tmp/pings 2>&1 </dev/null &)");
    stage.sh(CLIENT_HOST, &ping).await.map(drop)
}

/// A migration without throttling is repeated.
fn needs_more_migrations(migration_stats: &[MigrationStats], runs: usize) -> bool {
    migration_stats.iter().filter(|stats| stats.was_throttled()).count() < runs
        && unthrottled_count(migration_stats) < BANDWIDTH_CAPS.len()
}

fn unthrottled_count(migration_stats: &[MigrationStats]) -> usize {
    migration_stats.iter().filter(|stats| !stats.was_throttled()).count()
}

/// Migrates until there are enough runs or one fails.
async fn migrate_back_and_forth(
    stage: &mut ScenarioContext,
    guest: &Guest,
    runs: usize,
    migration_stats: &mut Vec<MigrationStats>,
) -> Result<()> {
    while needs_more_migrations(migration_stats, runs) {
        let from = guest.current_host(stage, CLIENT_HOST).await?;
        let to = if from == GUEST_HOSTS[0] { GUEST_HOSTS[1] } else { GUEST_HOSTS[0] };
        stage.log_step(&format!("migration {} of {runs}, to {to}", migration_stats.len() + 1));
        let started = Instant::now();
        let output = migrate_to(stage, guest, to).await?;
        let duration_s = started.elapsed().as_secs_f64();
        wait_for_write_from(stage, DISK, to).await?;
        let stats = MigrationStats::collect(stage, guest, from, to, parse_command_seq(&output)?).await?;
        println!("  {stats}");
        if !stats.was_throttled()
            && let Some(cap) = BANDWIDTH_CAPS.get(unthrottled_count(migration_stats) + 1)
        {
            stage.quorate(CLIENT_HOST, &["vm", "change", &guest.name, "--migrate-bandwidth", cap]).await?;
        }
        migration_stats.push(MigrationStats { duration_s, ..stats });
    }
    Ok(())
}

/// Migrates the guest, waits for the result, and returns the command's output.
pub(crate) async fn migrate_to(stage: &ScenarioContext, guest: &Guest, to: HostId) -> Result<String> {
    let line = ["/usr/bin/quorate", "vm", "migrate", &guest.name, "--to", &to.to_string(), "--wait", "--timeout=6m"];
    let output = stage.run_with_timeout(CLIENT_HOST, &line, 380).await?;
    ensure!(output.code == 0, "the migration to {to} failed: {}", output.stderr.trim());
    Ok(output.stdout)
}

/// Waits until the guest is up again on one of its two hosts.
async fn wait_for_recovery(stage: &ScenarioContext, guest: &Guest) -> Result<()> {
    stage.wait_for_voters(stage.host_count()).await?;
    stage.wait_until_hosts_up().await?;
    stage.sh(CLIENT_HOST, "kill -INT $(pidof ping); true").await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Up", TIMEOUT).await?;
    if !GUEST_HOSTS.contains(&guest.current_host(stage, CLIENT_HOST).await?) {
        let to = GUEST_HOSTS[0].to_string();
        stage.quorate(CLIENT_HOST, &["vm", "migrate", &guest.name, "--to", &to, "--wait"]).await?;
    }
    Ok(())
}

/// Statistics of one migration, from both hosts' logs.
struct MigrationStats {
    rounds: u64,
    throttle_percent: u64,
    sent_mib: u64,
    /// Duration of the whole command.
    duration_s: f64,
    /// Time from the pause request until the device state was read, and from then to the end of the stream.
    quiesce_s: f64,
    final_copy_s: f64,
    to_commit_s: f64,
    to_resume_s: f64,
    /// When it was over.
    collected_ns: u64,
}

impl MigrationStats {
    /// Whether the guest dirtied memory faster than it was copied.
    fn was_throttled(&self) -> bool {
        self.rounds >= 3 && self.throttle_percent > 0
    }

    async fn collect(
        stage: &ScenarioContext,
        guest: &Guest,
        from: HostId,
        to: HostId,
        migration: u64,
    ) -> Result<MigrationStats> {
        // A fallback to the relay would pass every other check.
        let channels_line = log_line(stage, from, "migrating over direct channels", migration).await?;
        let channels = field_value(&channels_line, "channels").and_then(|count| count.parse::<u16>().ok());
        ensure!(channels.is_some_and(|count| count > 1), "the migration did not use several channels: {channels_line}");
        let sent_line = log_line(stage, from, "sent the whole guest state", migration).await?;
        let resumed_line = log_line(stage, to, "the incoming guest now runs on this host", migration).await?;
        let events =
            stage.sh(CLIENT_HOST, &format!("quorate -o json events --entity vm/{} --from oldest", guest.name)).await?;
        let events = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut commits = events.filter(|event| {
            event["kind"] == "MigrationCommitted" && event["data"]["migration"].as_u64() == Some(migration)
        });
        let commit = commits.next().context("no MigrationCommitted event")?;
        let committed: Timestamp = commit["at"].as_str().context("the commit has no time")?.parse()?;
        let number = |name: &str| field_value(&sent_line, name).and_then(|value| value.parse::<u64>().ok());
        let number = |name: &str| number(name).with_context(|| format!("{sent_line:?} has no {name}"));
        let seconds = |from: Timestamp, to: Timestamp| to.duration_since(from).as_secs_f64();
        Ok(MigrationStats {
            rounds: number("rounds")?,
            throttle_percent: number("throttle_percent")?,
            sent_mib: number("sent_mib")?,
            duration_s: 0.0,
            quiesce_s: number("settled_us")? as f64 / 1e6,
            final_copy_s: number("stood_us")?.saturating_sub(number("settled_us")?) as f64 / 1e6,
            to_commit_s: seconds(parse_timestamp(&sent_line)?, committed),
            to_resume_s: seconds(committed, parse_timestamp(&resumed_line)?),
            collected_ns: stage.now_ns(),
        })
    }
}

impl fmt::Display for MigrationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MigrationStats {
            rounds,
            throttle_percent,
            sent_mib,
            quiesce_s,
            final_copy_s,
            to_commit_s,
            to_resume_s,
            ..
        } = self;
        write!(
            f,
            "{rounds} rounds, {sent_mib} MiB, final throttle {throttle_percent} %; state {quiesce_s:.3} s, memory \
             {final_copy_s:.3} s, commit {to_commit_s:.3} s, resume {to_resume_s:.3} s"
        )
    }
}

/// The line of a host's log about this migration.
async fn log_line(stage: &ScenarioContext, host: HostId, message: &str, migration: u64) -> Result<String> {
    let find = format!("grep '{message}' /var/log/hostd.log | grep -w 'migration={migration}' | tail -n 1");
    let line = stage.sh(host, &find).await?;
    ensure!(!line.trim().is_empty(), "{host} does not log {message:?} of migration {migration}");
    Ok(line.trim().to_owned())
}

fn parse_timestamp(line: &str) -> Result<Timestamp> {
    let first_field = line.split_whitespace().next().context("an empty line of a log")?;
    first_field.parse().with_context(|| format!("{first_field:?} is not a time"))
}

/// `name=value` in a line of a log.
pub(crate) fn field_value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// `... (seq 17)`.
pub(crate) fn parse_command_seq(output: &str) -> Result<u64> {
    let seq = output.rsplit_once("(seq ").and_then(|(_, end)| end.split(')').next());
    seq.and_then(|seq| seq.parse().ok()).with_context(|| format!("{output:?} has no seq"))
}

async fn wait_for_ping(stage: &ScenarioContext) -> Result<()> {
    let responds = async || {
        let output = stage.run(CLIENT_HOST, &["ping", "-c", "1", "-W", "2", ADDRESS]).await?;
        Ok((output.code == 0).then_some(()))
    };
    stage.wait_until("the guest answers pings", TIMEOUT, responds).await
}

/// Waits until a write of `host` has reached the disk.
pub(crate) async fn wait_for_write_from(stage: &ScenarioContext, disk: &str, host: HostId) -> Result<()> {
    let since_ns = stage.now_ns();
    let what = format!("{host} writes for the guest");
    stage
        .wait_until(&what, TIMEOUT, async || {
            let writes = stage.disk_writes(disk)?;
            Ok(writes.iter().any(|write| write.host == host.0 && write.t_ns >= since_ns).then_some(()))
        })
        .await
}

/// `64 bytes from 10.77.0.104: seq=12 ttl=64 time=1.2 ms`.
fn parse_ping_seq(line: &str) -> Option<u32> {
    line.split_whitespace().find_map(|word| word.strip_prefix("seq="))?.parse().ok()
}

/// External observations of consecutive migrations.
#[derive(Debug, Default, Clone, Copy)]
struct MigrationObservations {
    /// How often the disk's writer changed.
    writer_changes: usize,
    stamps_missing: u64,
    /// Longest time between two writes.
    max_write_gap_s: f64,
    counter_values: usize,
    /// Console lines split across two hosts.
    lost_counter_lines: usize,
    /// Longest time without an answer to a ping.
    max_ping_outage_s: f64,
}

impl MigrationObservations {
    fn merge(self, other: MigrationObservations) -> MigrationObservations {
        MigrationObservations {
            writer_changes: self.writer_changes + other.writer_changes,
            stamps_missing: self.stamps_missing.max(other.stamps_missing),
            max_write_gap_s: self.max_write_gap_s.max(other.max_write_gap_s),
            counter_values: self.counter_values + other.counter_values,
            lost_counter_lines: self.lost_counter_lines + other.lost_counter_lines,
            max_ping_outage_s: self.max_ping_outage_s.max(other.max_ping_outage_s),
        }
    }

    async fn collect(
        stage: &ScenarioContext,
        guest: &Guest,
        time_range: Range<u64>,
        migrations: usize,
    ) -> Result<MigrationObservations> {
        let mut writes = stage.disk_writes(DISK)?;
        writes.retain(|write| time_range.contains(&write.t_ns));
        let mut counters: Vec<CounterSample> = Vec::new();
        for host in GUEST_HOSTS {
            counters.extend(stage.counter_samples(host, &guest.id, time_range.start)?);
        }
        counters.retain(|counter| time_range.contains(&counter.t_ns));
        let max_ping_outage_s = longest_ping_outage(stage, &time_range).await?;
        let (counter_values, lost_counter_lines) = check_counters(&counters, migrations)?;
        Ok(MigrationObservations {
            max_ping_outage_s,
            counter_values,
            lost_counter_lines,
            ..check_single_writer(writes, migrations)?
        })
    }
}

/// Checks that the disk's writer changed exactly once per migration.
fn check_single_writer(mut writes: Vec<DiskWrite>, migrations: usize) -> Result<MigrationObservations> {
    writes.sort_by_key(|write| write.t_ns);
    let writer_changes = writes.windows(2).filter(|pair| pair[0].host != pair[1].host).count();
    ensure!(
        writer_changes == migrations,
        "the disk's writer changed {writer_changes} times in {migrations} migrations"
    );
    let stamps: Vec<u64> =
        writes.iter().filter_map(|write| write.epoch_boot_and_counter()).map(|(_, _, n)| n).collect();
    ensure!(stamps.windows(2).all(|pair| pair[0] <= pair[1]), "an older stamp came after a newer one");
    let stamps_missing = stamps.windows(2).map(|pair| pair[1].saturating_sub(pair[0] + 1)).max().unwrap_or_default();
    let gap_ns = writes.windows(2).map(|pair| pair[1].t_ns - pair[0].t_ns).max().unwrap_or_default();
    Ok(MigrationObservations {
        writer_changes,
        stamps_missing,
        max_write_gap_s: gap_ns as f64 / 1e9,
        ..MigrationObservations::default()
    })
}

/// Checks for a single boot and for no repeated or missing counter value, except a line split across two hosts by a
/// migration. Returns the numbers of values and of split lines.
fn check_counters(counters: &[CounterSample], migrations: usize) -> Result<(usize, usize)> {
    let boots: BTreeSet<&str> = counters.iter().map(|counter| counter.boot_id.as_str()).collect();
    ensure!(boots.len() == 1, "the guest booted again: {boots:?}");
    let numbers: BTreeSet<u64> = counters.iter().map(|counter| counter.value).collect();
    ensure!(numbers.len() == counters.len(), "it counted a number twice");
    let span = numbers.last().zip(numbers.first()).map_or(0, |(last, first)| last - first + 1);
    let missing = usize::try_from(span)? - numbers.len();
    ensure!(missing <= migrations, "{missing} numbers are lost in {migrations} migrations");
    Ok((numbers.len(), missing))
}

/// The longest ping outage in seconds. The ping log is lost if its host was reset.
async fn longest_ping_outage(stage: &ScenarioContext, time_range: &Range<u64>) -> Result<f64> {
    let output = stage.sh(CLIENT_HOST, "kill -INT $(pidof ping); cat /tmp/pings; true").await.unwrap_or_default();
    let sent = (time_range.end - time_range.start) / 1_000_000 / u64::from(PING_INTERVAL_MS);
    let replied: BTreeSet<u32> =
        output.lines().filter_map(parse_ping_seq).filter(|seq| u64::from(*seq) <= sent).collect();
    let sequence_numbers: Vec<u32> = replied.into_iter().collect();
    let max_consecutive_lost = sequence_numbers.windows(2).map(|pair| pair[1] - pair[0] - 1).max().unwrap_or_default();
    println!("  {} ping replies, at most {max_consecutive_lost} lost in a row", sequence_numbers.len());
    Ok(f64::from(max_consecutive_lost * PING_INTERVAL_MS) / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_a_log_has_a_time_and_values() {
        let line = "2026-11-22T17:17:12.510427Z  INFO hostd: sent vm=7 migration=14 rounds=3 stood_us=12000";
        assert_eq!((field_value(line, "rounds"), field_value(line, "round")), (Some("3"), None));
        assert_eq!(parse_timestamp(line).unwrap().as_second(), 1_795_367_832);
        assert_eq!(parse_command_seq("vm web1 is Up on host host3 (seq 17)\n").unwrap(), 17);
        assert!(parse_command_seq("vm web1").is_err());
    }

    #[test]
    fn a_second_writer_and_a_lost_number_are_found() {
        let write = |t_ns: u64, host: u8, value: u64| DiskWrite {
            t_ns,
            host,
            data_prefix: format!("epoch=1 boot=a n={value}"),
        };
        let good = vec![write(1, 2, 1), write(2, 3, 2), write(3, 3, 4)];
        let observations = check_single_writer(good.clone(), 1).unwrap();
        assert_eq!((observations.writer_changes, observations.stamps_missing), (1, 1));
        assert!(check_single_writer(good.clone(), 2).is_err());
        assert!(check_single_writer([good, vec![write(4, 2, 5)]].concat(), 1).is_err());
        assert!(check_single_writer(vec![write(1, 2, 5), write(2, 3, 4)], 1).is_err());
        let counter = |t_ns: u64, boot: &str, value: u64| CounterSample { t_ns, boot_id: boot.to_owned(), value };
        assert_eq!(check_counters(&[counter(2, "a", 8), counter(1, "a", 7)], 1).unwrap(), (2, 0));
        assert_eq!(check_counters(&[counter(1, "a", 7), counter(2, "a", 9)], 1).unwrap(), (2, 1));
        assert!(check_counters(&[counter(1, "a", 7), counter(2, "a", 10)], 1).is_err());
        assert!(check_counters(&[counter(1, "a", 7), counter(2, "a", 7)], 1).is_err());
        assert!(check_counters(&[counter(1, "a", 7), counter(2, "b", 8)], 1).is_err());
    }

    #[test]
    fn the_number_of_an_answered_ping() {
        assert_eq!(parse_ping_seq("64 bytes from 10.77.0.104: seq=12 ttl=64 time=1.234 ms"), Some(12));
        assert_eq!(parse_ping_seq("PING 10.77.0.104 (10.77.0.104): 56 data bytes"), None);
    }
}

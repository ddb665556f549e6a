//! `lab show migrate-failures`: powers off the source, the target or the leader during a migration. The disk must have
//! one writer at a time, and the guest must continue or restart within a minute.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::guest::{Guest, GuestSpec, find_field};
use super::stage::{DiskWrite, ScenarioContext, first_line};
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::state::HostId;

const DISK: &str = "shared1";
/// The guaranteed recovery time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Source,
    Target,
    Leader,
}

/// When the victim loses power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailurePoint {
    /// Right after the migration is in the log.
    Started,
    /// While memory is copied.
    Copying,
    /// As soon as the source has sent everything.
    Sent,
    /// As soon as the log gives the guest to its target.
    Committed,
}

const VICTIMS: [Victim; 3] = [Victim::Source, Victim::Target, Victim::Leader];
const FAILURE_POINTS: [FailurePoint; 4] =
    [FailurePoint::Started, FailurePoint::Copying, FailurePoint::Sent, FailurePoint::Committed];

/// The outcome of one run.
struct Outcome {
    /// From the loss to the next write of the guest.
    write_gap_s: f64,
    is_on_target: bool,
    restarted: bool,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.is_on_target { "at its target" } else { "at its source, or elsewhere" };
        let restart_note = if self.restarted { "started from its disk" } else { "without a restart" };
        write!(f, "next write after {:.1} s, {place}, {restart_note}", self.write_gap_s)
    }
}

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    stage.form_ready_cluster().await?;
    let guest_spec = GuestSpec { vcpus: 1, disks: &[DISK], address: None, has_agent: false, is_ha: true };
    let first_host = HostId(1);
    let guest = Guest::define(stage, first_host, "web1", &guest_spec).await?;
    // Slow enough to inject a fault during the copy.
    stage.quorate(first_host, &["vm", "change", &guest.name, "--migrate-bandwidth", "12MiB/s"]).await?;
    guest.start(stage, first_host, HostId(2)).await?;
    wait_for_recovery(stage, &guest).await?;
    stage.echo_commands = false;
    let since_ns = stage.now_ns();
    let (mut write_gaps_s, mut restarts, mut emulator_hangs, mut completed) = (Vec::new(), 0, 0, 0);
    while completed < runs {
        let victim = VICTIMS[completed as usize % VICTIMS.len()];
        // The two lengths are coprime, so twelve runs cover all pairs.
        let failure_point = FAILURE_POINTS[completed as usize % FAILURE_POINTS.len()];
        match inject_fault(stage, &guest, victim, failure_point).await {
            Ok(outcome) => {
                completed += 1;
                println!("  run {completed:3}: {victim:?} lost when {failure_point:?}: {outcome}");
                write_gaps_s.push(outcome.write_gap_s);
                restarts += u32::from(outcome.restarted);
            }
            // Known emulator hang, see docs/development/lab.md. If all hosts respond, the failure is real.
            Err(error) if emulator_hangs < runs / 5 + 1 && stage.recover_hung_hosts(None).await? => {
                emulator_hangs += 1;
                println!("  this run does not count: {}", first_line(&error));
            }
            Err(error) => return Err(error),
        }
        wait_for_recovery(stage, &guest).await?;
    }
    let changes = check_single_writer(&stage.disk_writes(DISK)?, since_ns)?;
    let mut table = ResultTable::default();
    table.row("migrations on which a host was lost", completed.to_string(), "");
    table.add_durations_with_target("loss -> next write of the guest", &mut write_gaps_s, 60.0);
    table.row("guests that started again from their disk", restarts.to_string(), "");
    table.row("disk writer changes (never back to an older epoch)", changes.to_string(), "");
    table.row("runs discarded after an emulator hang", emulator_hangs.to_string(), "");
    table.print();
    let via = surviving_host(stage, None).await?;
    let output = guest.run_on_console(stage, via, &["disk-check"]).await?;
    ensure!(output.contains("disk-check ok"), "the disk is not as it was written: {output}");
    Ok(())
}

/// A host other than the one that is lost.
async fn surviving_host(stage: &ScenarioContext, lost: Option<HostId>) -> Result<HostId> {
    stage.hosts().find(|host| Some(*host) != lost).context("a lab has hosts")
}

async fn inject_fault(
    stage: &ScenarioContext,
    guest: &Guest,
    victim: Victim,
    failure_point: FailurePoint,
) -> Result<Outcome> {
    let source = guest.current_host(stage, HostId(1)).await?;
    let leader = stage.leader(HostId(1)).await?;
    // If the leader is the victim, avoid it as the target.
    let target = stage.hosts().find(|host| *host != source && (victim != Victim::Leader || *host != leader));
    let target = target.context("a lab has three hosts")?;
    let lost_host = match victim {
        Victim::Source => source,
        Victim::Target => target,
        Victim::Leader => leader,
    };
    let via = surviving_host(stage, Some(lost_host)).await?;
    let boot = last_boot_id(stage, guest).await?;
    stage.quorate(via, &["vm", "migrate", &guest.name, "--to", &target.to_string(), "--no-wait"]).await?;
    wait_for_failure_point(stage, guest, via, failure_point, source, target).await;
    stage.power(lost_host, PowerAction::Off).await?;
    // Any later write comes from another host.
    let lost_ns = stage.now_ns();
    // The host's new incarnation releases its guests sooner than lease expiry would.
    stage.power(lost_host, PowerAction::On).await?;
    let writes = async || {
        let writes = stage.disk_writes(DISK)?;
        Ok(writes.into_iter().find(|write| write.t_ns > lost_ns))
    };
    let next_write = stage.wait_until("the guest writes again", RECOVERY_TIMEOUT, writes).await?;
    stage.wait_for_hostd(lost_host).await?;
    let restarted =
        next_write.epoch_boot_and_counter().is_some_and(|(_, stamp_boot, _)| Some(stamp_boot) != boot.as_deref());
    Ok(Outcome {
        write_gap_s: (next_write.t_ns - lost_ns) as f64 / 1e9,
        is_on_target: next_write.host == target.0,
        restarted,
    })
}

/// Waits until the migration reaches `moment` or ends. The exact point of the fault varies between runs.
async fn wait_for_failure_point(
    stage: &ScenarioContext,
    guest: &Guest,
    via: HostId,
    failure_point: FailurePoint,
    source: HostId,
    target: HostId,
) {
    if failure_point == FailurePoint::Started {
        return;
    }
    let started = Instant::now();
    let count_sent_command = "grep -c 'sent the whole guest state' /var/log/hostd.log; true";
    let sent_before = stage.sh(source, count_sent_command).await.unwrap_or_default();
    while started.elapsed() < Duration::from_secs(40) {
        let Ok(vm_view) = guest.show(stage, via).await else { continue };
        let migration = find_field(&vm_view, "migration").filter(|migration| !migration.is_null());
        let is_on_target = find_field(&vm_view, "host_name").and_then(Value::as_str) == Some(&target.to_string());
        let is_reached = match failure_point {
            FailurePoint::Started => true,
            FailurePoint::Copying => migration.is_some_and(|migration| !migration["progress"].is_null()),
            FailurePoint::Sent => {
                stage.sh(source, count_sent_command).await.is_ok_and(|sent_now| sent_now != sent_before)
            }
            FailurePoint::Committed => is_on_target,
        };
        if is_reached || is_on_target || migration.is_none() && started.elapsed() > Duration::from_secs(2) {
            return;
        }
    }
}

async fn last_boot_id(stage: &ScenarioContext, guest: &Guest) -> Result<Option<String>> {
    let writes = stage.disk_writes(DISK)?;
    let stamp =
        writes.iter().rev().find_map(|write| write.epoch_boot_and_counter().map(|(_, boot, _)| boot.to_owned()));
    ensure!(stamp.is_some(), "{} has never written to its disk", guest.name);
    Ok(stamp)
}

/// Waits until all hosts vote and are up, and the guest is up and not migrating.
async fn wait_for_recovery(stage: &ScenarioContext, guest: &Guest) -> Result<()> {
    stage.wait_for_voters(stage.host_count()).await?;
    stage.wait_until_hosts_up().await?;
    stage
        .wait_until("the guest is up and stays where it is", SETTLE_TIMEOUT, async || {
            let vm_view = guest.show(stage, HostId(1)).await?;
            let is_up = find_field(&vm_view, "status").and_then(Value::as_str) == Some("Up");
            let is_not_migrating = find_field(&vm_view, "migration").is_none_or(Value::is_null);
            Ok((is_up && is_not_migrating).then_some(()))
        })
        .await?;
    let since_ns = stage.now_ns();
    stage
        .wait_until("the guest writes", SETTLE_TIMEOUT, async || {
            Ok(stage.disk_writes(DISK)?.iter().any(|write| write.t_ns > since_ns).then_some(()))
        })
        .await
}

/// Checks for a single writer: stamps increase within a boot, and no boot writes after a later one has.
pub(super) fn check_single_writer(writes: &[DiskWrite], since_ns: u64) -> Result<usize> {
    let mut writes: Vec<&DiskWrite> = writes.iter().filter(|write| write.t_ns >= since_ns).collect();
    writes.sort_by_key(|write| write.t_ns);
    let (mut boots, mut last_stamp): (Vec<&str>, u64) = (Vec::new(), 0);
    for (_, boot, n) in writes.iter().filter_map(|write| write.epoch_boot_and_counter()) {
        match boots.last() {
            Some(current_boot) if *current_boot == boot => {
                ensure!(n >= last_stamp, "stamp {n} of boot {boot} came after {last_stamp}")
            }
            _ => {
                ensure!(!boots.contains(&boot), "boot {boot} wrote again after another had begun");
                boots.push(boot);
            }
        }
        last_stamp = n;
    }
    Ok(writes.windows(2).filter(|pair| pair[0].host != pair[1].host).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(t_ns: u64, host: u8, boot: &str, n: u64) -> DiskWrite {
        DiskWrite { t_ns, host, data_prefix: format!("epoch=1 boot={boot} n={n}") }
    }

    #[test]
    fn an_older_writer_after_a_newer_one_is_found() {
        let good = [write(1, 2, "a", 1), write(2, 2, "a", 2), write(3, 3, "a", 3), write(4, 1, "b", 0)];
        assert_eq!(check_single_writer(&good, 0).unwrap(), 2);
        let older_stamp = [write(1, 2, "a", 1), write(2, 3, "a", 2), write(3, 2, "a", 1)];
        assert!(check_single_writer(&older_stamp, 0).is_err());
        let older_boot = [write(1, 2, "a", 1), write(2, 3, "b", 0), write(3, 2, "a", 2)];
        assert!(check_single_writer(&older_boot, 0).is_err());
        assert!(check_single_writer(&older_boot, 2).is_ok(), "what was before does not count");
    }
}

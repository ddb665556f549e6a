//! This host's part in a rolling upgrade ([`statemachine::upgrade`]): it runs the upgrade command from its `hostd.toml`
//! and reports the result.
//!
//! ```text
//! HostUpgradeBegan names this host -> the command, which outlives hostd -> hostd restart or reboot -> ReportUpgrade
//! ```
//!
//! The command's progress is stored in files in the data directory, because the hostd process that sees it finish is
//! rarely the one that started it.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command as Program, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::Command;
use statemachine::fold::Fold;
use statemachine::ids::{BootId, HostId, Seq};
use statemachine::state::UpgradeStep;
use tokio::sync::watch;

use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::lease::record::ConfirmedGrant;
use crate::text;

const OUTPUT_LINE_MAX_BYTES: usize = 300;

/// There is no notification when the command exits, so its files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of the command in seconds, and the exit code after a timeout.
const TIMEOUT_S: u32 = 3600;
const TIMEOUT_EXIT_CODE: i32 = 124;
/// `$1` is the path prefix of the files and `$2` the timeout in seconds. The script and the command are passed as files
/// because systemd would expand `$` in arguments.
const WRAPPER_SCRIPT: &str =
    r#"timeout "$2" sh "$1.command" >"$1.log" 2>&1; echo $? >"$1.new"; sync "$1.new"; mv "$1.new" "$1.exit""#;
/// The exit code recorded for a command that could not be started.
const NOT_STARTED_EXIT_CODE: &str = "127";
/// A command with no output and no exit code for this long has died.
const IDLE_TIMEOUT: Duration = Duration::from_secs(TIMEOUT_S as u64 + 60);

/// An upgrade order for this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct UpgradeOrder {
    seq: Seq,
    /// The boot in which the order was issued.
    boot: BootId,
    reboot: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum UpgradeAction {
    Begin,
    Wait,
    Reboot,
    /// The failure, or `None` on success.
    Report(Option<String>),
}

/// The state of the command, read from its files.
#[derive(Debug, Default)]
struct CommandState {
    /// Time since the last output. `None` if the command has not started.
    idle_time: Option<Duration>,
    exit_code: Option<i32>,
    last_output: String,
}

impl UpgradeOrder {
    fn next_action(self, command_state: &CommandState, boot: BootId) -> UpgradeAction {
        let has_booted = boot != self.boot;
        match command_state.exit_code {
            Some(0) if self.reboot && !has_booted => UpgradeAction::Reboot,
            Some(0) => UpgradeAction::Report(None),
            Some(TIMEOUT_EXIT_CODE) => {
                UpgradeAction::Report(Some(format!("its upgrade command timed out after {TIMEOUT_S} s")))
            }
            Some(code) => UpgradeAction::Report(Some(format!(
                "its upgrade command exited with {code}: {}",
                command_state.last_output
            ))),
            None => match command_state.idle_time {
                None => UpgradeAction::Begin,
                Some(_) if has_booted => {
                    UpgradeAction::Report(Some("it rebooted before its upgrade command finished".to_owned()))
                }
                Some(idle) if idle > IDLE_TIMEOUT => {
                    UpgradeAction::Report(Some("its upgrade command disappeared without an exit code".to_owned()))
                }
                Some(_) => UpgradeAction::Wait,
            },
        }
    }
}

pub struct Upgrades {
    /// The command from `hostd.toml`.
    pub command: String,
    /// Holds the files of the last command.
    pub directory: PathBuf,
    pub boot: BootId,
}

struct OrderExecutor {
    upgrades: Upgrades,
    cluster: Arc<dyn Cluster>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    is_rebooting: bool,
}

impl OrderExecutor {
    async fn pass(&mut self) -> PassResult {
        let (cluster, fold) = (self.cluster.as_ref(), self.cluster.fold());
        // hostd starts from its last snapshot, whose orders may be obsolete.
        if self.grant.borrow().as_ref().is_none_or(|grant| fold.head.seq < grant.applied) {
            return Ok(Pass::Skipped);
        }
        let Some(order) = pending_order(&fold, cluster.host()) else { return Ok(Pass::Done) };
        match order.next_action(&self.upgrades.read_command_state(order.seq), self.upgrades.boot) {
            UpgradeAction::Begin => {
                let script = self.upgrades.path(order.seq, "command");
                tracing::warn!(script = %script.display(), "upgrading this host");
                if let Err(error) = self.upgrades.begin(order.seq) {
                    report(cluster, order.seq, Some(format!("its upgrade command failed to start: {error}"))).await?;
                }
            }
            UpgradeAction::Wait => {}
            // The reboot takes a while, because the guests are evacuated first.
            UpgradeAction::Reboot if self.is_rebooting => {}
            UpgradeAction::Reboot => {
                // Another voter may have failed while the command ran.
                let restart_check = cluster.check_restart().await;
                restart_check.map_err(|why| format!("the reboot after the upgrade is postponed: {why}"))?;
                reboot()?;
                self.is_rebooting = true;
            }
            UpgradeAction::Report(failure) => return report(cluster, order.seq, failure).await,
        }
        Ok(Pass::Done)
    }
}

impl Upgrades {
    /// Executes the upgrade orders for this host.
    pub fn task(self, cluster: Arc<dyn Cluster>, grant: watch::Receiver<Option<ConfirmedGrant>>) -> Task {
        let (local_host, folds) = (cluster.host(), cluster.watch_fold());
        let executor = OrderExecutor { upgrades: self, cluster, grant, is_rebooting: false };
        Task::new("upgrade", POLL_INTERVAL, executor, |executor| executor.pass().boxed())
            .on_change_of(folds, move |fold| pending_order(fold, local_host))
    }

    fn path(&self, order: Seq, extension: &str) -> PathBuf {
        self.directory.join(format!("{order}.{extension}"))
    }

    fn read_command_state(&self, order: Seq) -> CommandState {
        let log = self.path(order, "log");
        let exit_code = fs::read_to_string(self.path(order, "exit")).ok();
        let exit_code = exit_code.map(|code| code.trim().parse().unwrap_or(1));
        // A clock that was set back does not count as idle time.
        let modified = log.metadata().and_then(|log| log.modified()).ok();
        let idle_time = modified.map(|modified| modified.elapsed().unwrap_or_default());
        CommandState { idle_time, exit_code, last_output: exit_code.map(|_| last_output(&log)).unwrap_or_default() }
    }

    /// Starts the command. Under systemd it gets a separate unit, so that a restart of hostd does not kill it.
    fn begin(&self, order: Seq) -> io::Result<()> {
        let _ = fs::remove_dir_all(&self.directory);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let path_prefix = self.directory.join(order.to_string());
        let (script, exit_file) = (self.directory.join("run"), self.path(order, "exit"));
        fs::write(&script, WRAPPER_SCRIPT)?;
        fs::write(self.path(order, "command"), &self.command)?;
        fs::write(self.path(order, "log"), "")?;
        let mut args: Vec<String> = match Path::new("/run/systemd/system").is_dir() {
            true => {
                let unit = format!("--unit=quorate-upgrade-{order}");
                let args = ["systemd-run", "--quiet", "--collect", "--description=Quorate upgrades this host"];
                args.iter().map(|arg| (*arg).to_owned()).chain([unit, "--".to_owned()]).collect()
            }
            false => Vec::new(),
        };
        args.push("sh".to_owned());
        args.extend([script.display().to_string(), path_prefix.display().to_string(), TIMEOUT_S.to_string()]);
        let mut program = Program::new(args.remove(0));
        program.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let spawn_result = program.spawn();
        std::thread::spawn(move || {
            // Write the exit file on behalf of the script.
            if !spawn_result.and_then(|mut child| child.wait()).is_ok_and(|status| status.success()) {
                let _ = fs::write(exit_file, NOT_STARTED_EXIT_CODE);
            }
        });
        Ok(())
    }
}

fn pending_order(fold: &Fold, host: HostId) -> Option<UpgradeOrder> {
    let upgrade = fold.state.upgrades.get(&host)?;
    match upgrade.step {
        UpgradeStep::InProgress { started_seq, boot } => {
            Some(UpgradeOrder { seq: started_seq, boot, reboot: upgrade.reboot })
        }
        _ => None,
    }
}

fn last_output(log: &Path) -> String {
    let output = fs::read(log).unwrap_or_default();
    let output = String::from_utf8_lossy(&output);
    let line = output.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no output");
    format!("{}; the full output is in {}", text::one_line(line, OUTPUT_LINE_MAX_BYTES), log.display())
}

fn reboot() -> Result<(), String> {
    tracing::warn!("rebooting this host for its upgrade");
    let result = Program::new("reboot").status();
    let failure = match result {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(format!("`reboot` failed: {failure}; reboot this host manually to continue the site upgrade"))
}

/// Reports the result. If the proposal fails, the next poll repeats it.
async fn report(cluster: &dyn Cluster, request_seq: Seq, failure: Option<String>) -> PassResult {
    let host = cluster.host();
    match &failure {
        None => tracing::info!(version = env!("CARGO_PKG_VERSION"), "upgrade of this host finished"),
        Some(why) => tracing::error!("upgrade of this host failed: {why}"),
    }
    let failure = failure.as_deref().map(text::detail);
    background::report(cluster, "the upgrade result", Command::ReportUpgrade { host, request_seq, failure }).await
}

#[cfg(test)]
mod default_command_tests;

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use uuid::Uuid;

    use super::*;

    fn boot(number: u128) -> BootId {
        BootId(Uuid::from_u128(number))
    }

    /// Runs the command as for an order and returns the final step.
    fn outcome(command: &str) -> UpgradeAction {
        let home = tempfile::tempdir().unwrap();
        let upgrades = Upgrades { command: command.to_owned(), directory: home.path().join("upgrade"), boot: boot(1) };
        let order = UpgradeOrder { seq: Seq(7), boot: boot(1), reboot: false };
        assert_eq!(order.next_action(&upgrades.read_command_state(order.seq), boot(1)), UpgradeAction::Begin);
        upgrades.begin(order.seq).unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            match order.next_action(&upgrades.read_command_state(order.seq), boot(1)) {
                UpgradeAction::Wait if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(10)),
                step => return step,
            }
        }
    }

    #[test]
    fn a_failed_command_is_reported_with_its_last_output_line() {
        assert_eq!(outcome("true"), UpgradeAction::Report(None));
        let UpgradeAction::Report(Some(why)) = outcome("one=1; echo $one; echo 'No space left' >&2; echo; exit 3")
        else {
            panic!("the command should have failed")
        };
        assert!(why.contains("exited with 3: No space left; ") && why.contains("7.log"), "{why}");
    }

    #[test]
    fn an_upgrade_with_reboot_finishes_after_the_reboot() {
        let order = UpgradeOrder { seq: Seq(7), boot: boot(1), reboot: true };
        let ended = CommandState { idle_time: Some(Duration::ZERO), exit_code: Some(0), last_output: String::new() };
        assert_eq!(order.next_action(&ended, boot(1)), UpgradeAction::Reboot);
        assert_eq!(order.next_action(&ended, boot(2)), UpgradeAction::Report(None));
        let cut_short = CommandState { idle_time: Some(Duration::ZERO), ..CommandState::default() };
        assert_eq!(order.next_action(&cut_short, boot(1)), UpgradeAction::Wait);
        assert!(matches!(order.next_action(&cut_short, boot(2)), UpgradeAction::Report(Some(_))));
        let gone = CommandState { idle_time: Some(2 * IDLE_TIMEOUT), ..CommandState::default() };
        assert!(matches!(order.next_action(&gone, boot(1)), UpgradeAction::Report(Some(_))));
    }
}

//! `quorate backup drill`.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::{ArgGroup, Args};
use hostd_api::backup::{DrillCreate, DrillPhase, DrillView};
use hostd_api::display::printable;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use statemachine::Seq;
use statemachine::backup::{DrillCheck, DrillSchedule};

use super::tables::short_backup_id;
use crate::args::parse_duration;
use crate::commands::Context;
use crate::commands::job::print_success;
use crate::exit::Failure;
use crate::output;
use crate::wait::{PollResult, spinner, until_without_retry};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("existing").args(["last", "cancel", "dismiss"])
    .conflicts_with_all(["backup", "repository", "console_text", "boot_timeout", "no_wait"])))]
pub(crate) struct DrillArgs {
    pub vm: String,
    /// ID of the backup [default: the last one]
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Only consider the backups in this repository
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,
    /// Pass when the serial console shows this text [default: when the guest agent responds]
    #[arg(long, value_name = "TEXT")]
    pub console_text: Option<String>,
    /// Fail this long after the guest has started, at most 2h [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub boot_timeout: Option<Duration>,
    /// Save the guest's display at the end of the drill as a PNG file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["no_wait", "cancel", "dismiss"])]
    pub screenshot: Option<PathBuf>,
    /// Start no drill; show the result of the last one, or wait for the one in progress
    #[arg(long)]
    pub last: bool,
    /// Cancel the drill in progress, which then counts as failed
    #[arg(long)]
    pub cancel: bool,
    /// Remove the result of the last drill, which clears its alarm
    #[arg(long)]
    pub dismiss: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DrillScheduleArgs {
    /// Time between the restore drills of each VM, at least 1h [default: no drills]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    drill: Option<Duration>,
    /// A drill passes when the serial console shows this text [default: when the guest agent responds]
    #[arg(long, value_name = "TEXT", requires = "drill")]
    console_text: Option<String>,
    /// A drill fails this long after its guest has started, at most 2h [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "drill")]
    boot_timeout: Option<Duration>,
}

fn seconds(duration: Duration) -> u32 {
    duration.as_secs().try_into().unwrap_or(u32::MAX)
}

pub(crate) fn drill_check(console_text: Option<String>, timeout: Option<Duration>) -> DrillCheck {
    DrillCheck { console_text, timeout_s: timeout.map_or(DrillCheck::default().timeout_s, seconds) }
}

impl DrillScheduleArgs {
    pub(crate) fn into_schedule(self) -> Option<DrillSchedule> {
        let check = drill_check(self.console_text, self.boot_timeout);
        Some(DrillSchedule { interval_minutes: seconds(self.drill?) / 60, check })
    }
}

/// The cleanup waits for a host that does not respond, but the result should not.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(context: &Context, args: DrillArgs) -> Result<(), Failure> {
    let (client, vm) = (&context.client, args.vm.as_str());
    if args.cancel {
        let response = client.call(routes::drills_cancel(vm)).await?;
        return print_success(context, &response, &format!("the drill of VM {vm} has ended"));
    }
    if args.dismiss {
        let response = client.call(routes::drills_dismiss(vm)).await?;
        return print_success(context, &response, &format!("the last drill of VM {vm} is dismissed"));
    }
    let mut request_seq = None;
    if !args.last {
        let check = drill_check(args.console_text, args.boot_timeout);
        let body = DrillCreate { repository: args.repository, backup: args.backup, check };
        let response = client.call(routes::drills_create(vm, &body)).await?;
        if context.wait_options.no_wait {
            return print_success(
                context,
                &response,
                &format!("drill queued; follow it with `quorate backup drill {vm} --last`"),
            );
        }
        request_seq = Some(response.seq);
    }
    let result = wait(context, vm, request_seq).await?;
    match &args.screenshot {
        Some(file) if result.has_screenshot => save_screenshot(context, vm, file).await?,
        Some(_) => output::warn("warning: no screenshot is saved, because the guest has no display or was not running"),
        None => {}
    }
    let subject = format!("the drill of backup {} of VM {vm}", short_backup_id(&result.backup));
    match &result.failure {
        Some(why) => Err(Failure::OperationFailed(printable(&format!("{subject} failed: {why}")))),
        None => output::print_result(
            context.format,
            &result,
            &format!("{subject} passed in {} s", result.duration_ms.div_ceil(1000)),
        ),
    }
}

/// Waits for the drill that was `ordered`, or else for the VM's current one.
async fn wait(context: &Context, vm: &str, request_seq: Option<Seq>) -> Result<DrillView, Failure> {
    let query = &ReadQuery { min_seq: request_seq, ..ReadQuery::default() };
    let (last_phase, phase_changed_at) = (&Cell::new(None::<DrillPhase>), &Cell::new(Instant::now()));
    let bar = &output::progress(context.format, spinner("the drill"));
    let poll = || async move {
        let Item { item, .. } = context.client.call(routes::drills_show(vm).query(query)).await?;
        if last_phase.replace(item.phase) != item.phase {
            phase_changed_at.set(Instant::now());
            if let (Some(DrillPhase::Booting), Some(guest)) = (item.phase, &item.guest) {
                bar.suspend(|| {
                    output::advise(context.format, &format!("booting the backup as the temporary VM {guest}"))
                });
            }
        }
        let has_ended = item
            .phase
            .is_none_or(|phase| phase == DrillPhase::Cleanup && phase_changed_at.get().elapsed() > CLEANUP_TIMEOUT);
        Ok(match (item.last, request_seq) {
            _ if !has_ended => PollResult::Pending(format!("its phase is {}", output::serialized_name(&item.phase))),
            (Some(last), Some(seq)) if last.id != seq.0 => PollResult::Failed(format!(
                "the last result of VM {vm} is that of another drill; see `quorate task show drill-{seq}`"
            )),
            (last, _) => PollResult::Done(last),
        })
    };
    let result = until_without_retry(bar, "the drill", context.wait_options.timeout, poll).await?;
    result.ok_or_else(|| Failure::NotFound(format!("VM {vm} has no drill result; run `quorate backup drill {vm}`")))
}

async fn save_screenshot(context: &Context, vm: &str, file: &Path) -> Result<(), Failure> {
    let Item { item, .. } = context.client.call(routes::drills_screenshot(vm)).await?;
    let saved = BASE64.decode(item.png_base64).map_err(std::io::Error::other).and_then(|png| std::fs::write(file, png));
    saved.map_err(|error| Failure::Local(format!("cannot save the screenshot to {}: {error}", file.display())))?;
    output::advise(context.format, &format!("screenshot saved to {}", file.display()));
    Ok(())
}

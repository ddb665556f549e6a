//! `quorate backup drill`, and the drill options of a schedule.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use statemachine::backup::{DrillCheck, DrillSchedule};

use super::parse_duration;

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

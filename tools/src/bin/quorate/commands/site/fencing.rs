//! `quorate site fencing ...`.

use std::time::Duration;

use clap::Subcommand;
use hostd_api::routes;
use hostd_api::site::SitePatch;
use statemachine::fencing::protection::WATCHDOG_ALARM_PREFIX;

use crate::commands::Context;
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

#[derive(Debug, Subcommand)]
pub(crate) enum FencingCommand {
    /// Enable automatic fencing and failover (the default)
    #[command(after_help = "Example:\n  quorate site fencing arm")]
    Arm,
    /// Disable automatic fencing and failover, such as during network or storage work
    ///
    /// The VMs of failed hosts wait, and watchdogs do not reset hosts. `quorate status` shows an alarm until fencing is
    /// armed again.
    #[command(after_help = "Example:\n  quorate site fencing disarm")]
    Disarm,
}

pub(crate) async fn run(context: &Context, command: FencingCommand) -> Result<(), Failure> {
    set_armed(context, matches!(command, FencingCommand::Arm)).await
}

const WATCHDOG_SUSPEND_TIMEOUT: Duration = Duration::from_secs(15);

/// Warns of hosts that do not suspend their watchdogs. Fencing is disarmed either way, so the command succeeds.
async fn wait_for_watchdogs(context: &Context) {
    let client = &context.client;
    let poll = || async move {
        let alarms = client.call(routes::status()).await?.member.map(|member| member.alarms).unwrap_or_default();
        let alarm = alarms.into_iter().find(|alarm| alarm.starts_with(WATCHDOG_ALARM_PREFIX));
        Ok(alarm.map_or(PollResult::Done(()), PollResult::Pending))
    };
    if let Err(failure) = wait::until(context.format, Some(WATCHDOG_SUSPEND_TIMEOUT), "the watchdogs", poll).await {
        output::warn(&failure.to_string());
    }
}

async fn set_armed(context: &Context, armed: bool) -> Result<(), Failure> {
    let patch = SitePatch { fencing_armed: Some(armed), ..SitePatch::default() };
    let response = context.client.call(routes::site_change(&patch)).await?;
    if !armed {
        wait_for_watchdogs(context).await;
    }
    let message = match armed {
        true => "fencing is armed: VMs of failed hosts restart on other hosts",
        false => "fencing is disarmed: VMs of failed hosts do not restart until `quorate site fencing arm`",
    };
    output::print_result(context.format, &response, &format!("{message} (seq {})", response.seq))
}

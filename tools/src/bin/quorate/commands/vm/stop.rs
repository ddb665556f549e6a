//! `quorate vm stop` and `quorate vm reboot`.

use std::num::NonZeroU32;
use std::time::Duration;

use hostd_api::read::Item;
use hostd_api::routes::{self, Request};
use hostd_api::vm::{DesiredView, ShutdownQuery, VmStop, VmView};
use hostd_api::write::WriteResponse;
use statemachine::Seq;
use statemachine::state::{Exit, ExitReason, ShutdownOptions, StopMode};
use statemachine::view::VmStatus;

use super::args::ShutdownArgs;
use super::tables::exit_line;
use super::{current_view, wait_for};
use crate::commands::Context;
use crate::commands::job::print_success;
use crate::exit::Failure;
use crate::output;
use crate::wait::{PollResult, format_duration};

/// The command outlasts the timeout of the shutdown by this, so that it sees the result.
const REPORT_MARGIN: Duration = Duration::from_secs(10);
/// A host of release 0.4 ignores the timeout of a request, and by default cuts the guest's power after this time.
const FORCED_POWER_OFF_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn stop(context: &Context, vm: &str, power_off: bool, options: ShutdownArgs) -> Result<(), Failure> {
    let (mode, query) = match power_off {
        true => (StopMode::PowerOff, ShutdownQuery { timeout_s: None }),
        false => (StopMode::Shutdown, shutdown_query(options)),
    };
    let request = routes::vms_stop(vm, &VmStop { mode }).query(&query);
    let response = match power_off {
        true => context.client.call(request).await?,
        false => request_shutdown(context, vm, options, request).await?,
    };
    if context.wait_options.no_wait {
        let view = current_view(context, vm, response.seq).await;
        let outcome = if view.is_some_and(|view| view.status == VmStatus::Down) { "Down" } else { "being stopped" };
        return output::print_result(
            context.format,
            &response,
            &format!("VM {vm} is {outcome} (seq {})", response.seq),
        );
    }
    let stopped = match power_off {
        true => wait_for(context, vm, &response, wait_timeout(options, Duration::ZERO), poll_down).await?,
        false => wait_for(
            context,
            vm,
            &response,
            wait_timeout(options, REPORT_MARGIN),
            with_timeout_note(options, poll_shut_down),
        )
        .await
        .map_err(|failure| with_power_off_advice(failure, vm))?,
    };
    output::print_result(context.format, &response, &format!("VM {} is Down (seq {})", stopped.name, response.seq))
}

pub(crate) async fn reboot(context: &Context, vm: &str, options: ShutdownArgs) -> Result<(), Failure> {
    let query = shutdown_query(options);
    let response = request_shutdown(context, vm, options, routes::vms_reboot(vm).query(&query)).await?;
    if context.wait_options.no_wait {
        return print_success(context, &response, &format!("VM {vm} is being rebooted"));
    }
    let running = wait_for(
        context,
        vm,
        &response,
        wait_timeout(options, REPORT_MARGIN),
        with_timeout_note(options, poll_rebooted),
    )
    .await;
    let running = running.map_err(|failure| with_power_off_advice(failure, vm))?;
    let host = running.host_name.as_deref().unwrap_or("-");
    print_success(context, &response, &format!("VM {} is Up on host {host}", running.name))
}

/// Sends `request`, unless the VM's host would cut the guest's power before the timeout.
async fn request_shutdown(
    context: &Context,
    vm: &str,
    options: ShutdownArgs,
    request: Request<WriteResponse>,
) -> Result<WriteResponse, Failure> {
    let client = &context.client;
    if !exceeds_forced_power_off(options) {
        return Ok(client.call(request).await?);
    }
    let Some(host) = client.call(routes::vms_show(vm)).await?.item.host_name else {
        return Ok(client.call(request).await?);
    };
    // The members of a project cannot read hosts.
    let level = client.call(routes::hosts_show(&host)).await.ok().map(|host| host.item.feature_level);
    if level.is_some_and(|level| level < ShutdownOptions::FEATURE_LEVEL) {
        return Err(Failure::Local(format!(
            "VM {vm} runs on host {host}, whose release ignores --timeout and cuts the power after 60 s by default; \
             upgrade that host, migrate the VM to an upgraded one, or shut it down from within the guest"
        )));
    }
    let response = client.call(request).await?;
    if let Ok(Item { item: view, .. }) = client.call(routes::vms_show(vm).min_seq(response.seq)).await
        && (view.rebooting || view.status == VmStatus::PoweringDown)
        && view.shutdown_timeout_s.is_none()
    {
        let consequence = match level {
            Some(ShutdownOptions::FEATURE_LEVEL..) => "it limits only the wait of this command".to_owned(),
            _ => format!("host {host} may cut the power of VM {vm} after 60 s"),
        };
        output::warn(&format!(
            "warning: the site ignores --timeout until all its hosts are upgraded, so {consequence}"
        ));
    }
    Ok(response)
}

fn exceeds_forced_power_off(options: ShutdownArgs) -> bool {
    options.timeout.is_some_and(|timeout| timeout > FORCED_POWER_OFF_TIMEOUT)
}

fn timeout_s(options: ShutdownArgs) -> Option<u32> {
    let timeout = options.timeout?;
    Some(u32::try_from(timeout.as_millis().div_ceil(1000)).unwrap_or(u32::MAX))
}

fn shutdown_query(options: ShutdownArgs) -> ShutdownQuery {
    ShutdownQuery { timeout_s: timeout_s(options).and_then(NonZeroU32::new) }
}

fn wait_timeout(options: ShutdownArgs, margin: Duration) -> Option<Duration> {
    options.timeout.map(|timeout| timeout.saturating_add(margin))
}

/// Explains why the shutdown outlasts the timeout of this command.
fn with_timeout_note(
    options: ShutdownArgs,
    check: fn(&VmView, Seq) -> PollResult<()>,
) -> impl Fn(&VmView, Seq) -> PollResult<()> {
    move |vm, since| match (check(vm, since), vm.shutdown_timeout_s) {
        (PollResult::Pending(status), Some(current_s)) if Some(current_s) > timeout_s(options) => {
            let timeout = format_duration(Duration::from_secs(current_s.into()));
            PollResult::Pending(format!("{status}, and another request has set the timeout to {timeout}"))
        }
        (result, _) => result,
    }
}

fn power_off_advice(vm: &str) -> String {
    format!("run `quorate vm stop {vm} --power-off`, which loses unsaved data")
}

fn with_power_off_advice(failure: Failure, vm: &str) -> Failure {
    match failure {
        Failure::WaitTimeout(why) => {
            Failure::WaitTimeout(format!("{why}; if the guest does not shut down, {}", power_off_advice(vm)))
        }
        failure => failure,
    }
}

/// Why the shutdown that was requested at `since` has failed, if it has.
fn shutdown_failure(vm: &VmView, since: Seq) -> Option<String> {
    let name = &vm.name;
    if let Some(failed) = vm.failed_shutdown.filter(|failed| failed.at > since) {
        return Some(format!(
            "VM {name} did not shut down within {} and is still running; repeat the command with a longer --timeout, \
             or {}",
            format_duration(Duration::from_millis(failed.timeout_ms)),
            power_off_advice(name)
        ));
    }
    let exit = vm.last_exit.as_ref().filter(|exit| exit.at > since)?;
    let has_run = exit.reason != ExitReason::StartFailed && exit.detail != Exit::NOT_STARTED;
    (has_run && exit.reason != ExitReason::GuestPoweredOff)
        .then(|| format!("VM {name} did not shut down cleanly, and may have lost unsaved data: {}", exit_line(exit)))
}

pub(crate) fn poll_down(vm: &VmView, _since: Seq) -> PollResult<()> {
    match vm.status {
        VmStatus::Down => PollResult::Done(()),
        status if vm.desired == DesiredView::Running => {
            PollResult::Failed(format!("VM {} was started by another command and is {status}", vm.name))
        }
        _ => pending_status(vm),
    }
}

fn pending_status(vm: &VmView) -> PollResult<()> {
    PollResult::Pending(match &vm.host_name {
        Some(host) if vm.status == VmStatus::Unknown => format!("its host {host} does not respond"),
        _ => format!("status is {}", vm.status),
    })
}

pub(crate) fn poll_shut_down(vm: &VmView, since: Seq) -> PollResult<()> {
    shutdown_failure(vm, since).map_or_else(|| poll_down(vm, since), PollResult::Failed)
}

fn poll_rebooted(vm: &VmView, since: Seq) -> PollResult<()> {
    if !vm.rebooting && vm.desired != DesiredView::Running {
        let exit = vm.last_exit.as_ref().filter(|exit| exit.at > since && exit.reason != ExitReason::PoweredOff);
        let why = exit.map_or_else(|| "another command has requested its stop".to_owned(), exit_line);
        return PollResult::Failed(format!("VM {} did not start again: {why}", vm.name));
    }
    if let Some(why) = shutdown_failure(vm, since) {
        return PollResult::Failed(why);
    }
    match vm.status == VmStatus::Up && vm.epoch.is_some_and(|epoch| Seq::from(epoch) > since) {
        true => PollResult::Done(()),
        false => pending_status(vm),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout(seconds: u64) -> ShutdownArgs {
        ShutdownArgs { timeout: Some(Duration::from_secs(seconds)) }
    }

    #[test]
    fn only_the_timeout_option_limits_the_wait() {
        assert_eq!(wait_timeout(ShutdownArgs { timeout: None }, REPORT_MARGIN), None);
        assert_eq!(wait_timeout(timeout(600), REPORT_MARGIN), Some(Duration::from_secs(610)));
    }

    #[test]
    fn only_a_timeout_above_a_minute_needs_an_upgraded_host() {
        let options = [ShutdownArgs { timeout: None }, timeout(60), timeout(61)];
        assert_eq!(options.map(exceeds_forced_power_off), [false, false, true]);
    }
}

//! `quorate host ...`.

mod add;
pub(crate) mod args;
mod check;
pub(crate) mod network;
pub(crate) mod setup;
mod store;
mod tables;

use std::cell::Cell;
use std::time::{Duration, Instant};

use hostd_api::host::{DrainView, DrainedGuest, HostFence, HostPatch, HostView};
use hostd_api::routes;
use hostd_api::status::task_alarm_prefix;
use hostd_api::support::LogLevel;
use hostd_api::update::HostUpdate;
use hostd_api::write::WriteResponse;
use statemachine::Seq;
use statemachine::state::Capacity;
use statemachine::view::HostStatus;

use self::args::HostCommand;
use self::tables::HostDetails;
use super::{Context, search_query};
use crate::args::Format;
use crate::commands::vm::args::scheduling::labels;
use crate::commands::{device_mapping, fence_device, job};
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

async fn show(context: &Context, name: &str) -> Result<(), Failure> {
    let host = context.client.call(routes::hosts_show(name)).await?;
    let reported = context.client.call(routes::hosts_capabilities(name)).await?;
    let capabilities = reported.item.capabilities;
    output::show(context.format, &HostDetails { host: &host, capabilities })?;
    // Alarms have no history.
    if context.format != Format::Table || context.reads_history {
        return Ok(());
    }
    let mut alarms =
        context.client.call(routes::status()).await?.member.map(|member| member.alarms).unwrap_or_default();
    alarms.retain(|alarm| alarm.starts_with(&task_alarm_prefix(&host.item.name)));
    alarms.iter().try_for_each(|alarm| output::print(&format!("ALARM: {alarm}\n")))
}

pub(crate) async fn run(context: &Context, command: HostCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        HostCommand::List { search } => {
            let hosts = client.call(routes::hosts_list().query(&search_query(&search))).await?;
            output::show(context.format, &hosts)
        }
        HostCommand::Show { host } => show(context, &host).await,
        HostCommand::Check(args) => check::run(context.format, args).await,
        HostCommand::Add(args) => add::run(context, args).await,
        HostCommand::AddStep => add::step::run().await,
        HostCommand::Devices { host } => device_mapping::list(context, &host).await,
        HostCommand::SetVfs { host, address, count } => device_mapping::set_vfs(context, &host, &address, count).await,
        HostCommand::Set { host, failure_domain, spm_priority, name, address, label, cluster } => {
            let labels = (!label.is_empty()).then(|| labels(label));
            let patch = HostPatch { spm_priority, failure_domain, name, address, labels };
            let settings = (patch != HostPatch::default()).then_some(patch);
            if settings.is_none() && cluster.is_none() {
                return Err(Failure::Usage("no change specified; see `quorate host set --help`".to_owned()));
            }
            let response = client.call(routes::hosts_update(&host, &HostUpdate { settings, cluster })).await?;
            job::print_success(context, &response, &format!("host {host} updated"))
        }
        HostCommand::Maintenance { host } => {
            let response = client.call(routes::hosts_maintenance(&host)).await?;
            finish_transition(context, &host, response, HostStatus::Maintenance, "is entering maintenance").await?;
            warn_of_quorum(context, &host).await;
            Ok(())
        }
        HostCommand::Activate { host, call_back } => {
            let response = match call_back {
                true => client.call(routes::hosts_call_back(&host)).await?,
                false => client.call(routes::hosts_activate(&host)).await?,
            };
            finish_transition(context, &host, response, HostStatus::Up, "is active").await
        }
        HostCommand::Fence { host, is_off } => {
            let response = client.call(routes::hosts_fence(&host, &HostFence { is_off })).await?;
            let message = format!("host {host} is fenced; its VMs can restart on other hosts (seq {})", response.seq);
            output::print_result(context.format, &response, &message)
        }
        HostCommand::Power { host, action } => fence_device::set_power(context, &host, action.into()).await,
        HostCommand::Network(command) => network::run(context, command).await,
        HostCommand::Store(command) => store::run(context, &command),
        HostCommand::Drain => drain(context).await,
        HostCommand::Log { host } => {
            let lines = client.call(routes::hosts_support_show(&host)).await?.log;
            lines.iter().try_for_each(|line| output::print(&format!("{line}\n")))
        }
        HostCommand::LogLevel { host, level, time } => {
            let log_level_response =
                client.call(routes::hosts_log_level(&host, &LogLevel { level, seconds: time.as_secs() })).await?;
            let message =
                format!("log level of host {host} changed for {} s; see `quorate host log {host}`", time.as_secs());
            output::print_result(context.format, &log_level_response, &message)
        }
        HostCommand::Delete { host } => {
            let response = client.call(routes::hosts_remove(&host)).await?;
            if client
                .call(routes::status())
                .await
                .is_ok_and(|status| status.member.is_some_and(|it| it.counts.hosts == 2))
            {
                let warning =
                    "two members remain and only one votes, so the site does not survive the loss of that host";
                output::advise(context.format, warning);
            }
            output::print_result(context.format, &response, &format!("host {host} removed (seq {})", response.seq))
        }
    }
}

/// systemd does not restart hostd during a shutdown, so a longer wait would only drain a UPS.
const HOSTD_RESTART_TIMEOUT: Duration = Duration::from_secs(30);

const VOTE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

/// In a site of two hosts, waits until `host`, or else the host of this connection, has passed its vote to the other.
async fn wait_for_vote_transfer(
    context: &Context,
    host: Option<&str>,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let client = &context.client;
    let poll = || async move {
        let Some(member) = client.call(routes::status()).await?.member else { return Ok(PollResult::Done(())) };
        if member.counts.hosts != 2 {
            return Ok(PollResult::Done(()));
        }
        let leaving_host = match host {
            Some(host) => client.call(routes::hosts_show(host)).await?.item.id,
            None => member.host,
        };
        let is_successor = |it: &HostView| {
            it.id != leaving_host
                && matches!(it.status, HostStatus::Up | HostStatus::NonOperational)
                && it.capacity != Capacity::WITNESS
        };
        Ok(match client.call(routes::hosts_list()).await?.items.into_iter().find(is_successor) {
            Some(successor) if member.voters.contains(&leaving_host) => {
                PollResult::Pending(format!("it is moving to host {}", successor.name))
            }
            _ => PollResult::Done(()),
        })
    };
    wait::until(context.format, timeout, "the vote", poll).await
}

/// Warns if powering this host off would cost the quorum. A failed query must not fail a command that has succeeded.
async fn warn_of_quorum(context: &Context, host: &str) {
    let client = &context.client;
    let (Ok(status), Ok(hosts), Ok(leaving_host)) = (
        client.call(routes::status()).await,
        client.call(routes::hosts_list()).await,
        client.call(routes::hosts_show(host)).await,
    ) else {
        return;
    };
    let Some(member) = status.member else { return };
    let is_other_up = |it: &&HostView| it.id != leaving_host.item.id && it.status != HostStatus::NonResponsive;
    let other_hosts: Vec<&HostView> = hosts.items.iter().filter(is_other_up).collect();
    let remaining_voters = other_hosts.iter().filter(|it| member.voters.contains(&it.id)).count();
    if hosts.items.len() == 1 || 2 * remaining_voters > member.voters.len() {
        return;
    }
    let warning = match context.wait_options.no_wait && member.voters.len() < 3 && other_hosts.len() == 1 {
        true => format!("host {host} still votes; repeat this without --no-wait before you power it off"),
        false => {
            format!("the site has no quorum while host {host} is down; see `quorate host list` before you power it off")
        }
    };
    output::advise(context.format, &warning);
}

async fn drain(context: &Context) -> Result<(), Failure> {
    let (client, last_response) = (&context.client, &Cell::new(Instant::now()));
    let poll = || async move {
        let DrainView { guests: remaining_guests, wait_reason } = match client.call(routes::drain()).await {
            Err(error) if error.is_unreachable() && last_response.get().elapsed() > HOSTD_RESTART_TIMEOUT => {
                return Ok(PollResult::Failed(format!("this host is not drained: {error}")));
            }
            Err(error) if error.is_unreachable() => return Err(error),
            response => {
                last_response.set(Instant::now());
                response?
            }
        };
        let describe = |guest: &DrainedGuest| match guest.shuts_down {
            true => format!("{} is shutting down", guest.name),
            false => format!("{} is migrating", guest.name),
        };
        Ok(match remaining_guests.is_empty() {
            true => wait_reason.map_or_else(|| PollResult::Done(DrainView::default()), PollResult::Pending),
            false => PollResult::Pending(remaining_guests.iter().map(describe).collect::<Vec<_>>().join(", ")),
        })
    };
    let drained = wait::until(context.format, context.wait_options.timeout, "this host", poll).await?;
    // The shutdown continues in any case, so the vote gets only a short time.
    if let Err(failure) = wait_for_vote_transfer(context, None, Some(VOTE_TRANSFER_TIMEOUT)).await {
        output::advise(context.format, &format!("the site has no quorum while this host is down: {failure}"));
    }
    output::print_result(context.format, &drained, "host drained; it is safe to shut down")
}

async fn finish_transition(
    context: &Context,
    host: &str,
    response: WriteResponse,
    status: HostStatus,
    outcome: &str,
) -> Result<(), Failure> {
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("host {host} {outcome} (seq {})", response.seq),
        );
    }
    wait_for_status(context, host, Some(response.seq), status).await?;
    if status == HostStatus::Maintenance {
        wait_for_vote_transfer(context, Some(host), context.wait_options.timeout).await?;
    }
    output::print_result(context.format, &response, &format!("host {host} is {status} (seq {})", response.seq))
}

pub(crate) async fn wait_for_status(
    context: &Context,
    host: &str,
    min_seq: Option<Seq>,
    status: HostStatus,
) -> Result<(), Failure> {
    let client = &context.client;
    let poll = || async move {
        let view = client.call(routes::hosts_show(host).min_seq(min_seq)).await?.item;
        Ok(match view.status == status {
            true => PollResult::Done(()),
            false if view.usage.vms > 0 && status == HostStatus::Maintenance => {
                let vm_count = output::pluralize(u64::from(view.usage.vms), "VM");
                let unmovable = view.leaving.iter().filter(|guest| guest.stays);
                let unmovable: String = unmovable.map(|guest| format!("; {}: {}", guest.vm, guest.how)).collect();
                PollResult::Pending(format!("status is {}, with {vm_count} remaining{unmovable}", view.status))
            }
            false => PollResult::Pending(format!("status is {}", view.status)),
        })
    };
    wait::until(context.format, context.wait_options.timeout, &format!("host {host}"), poll).await
}

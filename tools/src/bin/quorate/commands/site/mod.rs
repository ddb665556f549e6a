//! `quorate init`, `join`, `leave`, `status` and `site ...`.

pub(crate) mod args;
mod backup;
mod certificate;
mod diff;
mod fencing;
mod history;
mod recover;
pub(crate) mod restore;
pub(crate) mod tables;

use std::cell::Cell;
use std::collections::BTreeSet;

use hostd_api::diff::DiffQuery;
use hostd_api::failover::SiteFailoverBody;
use hostd_api::read::{Consistency, ReadQuery};
use hostd_api::routes;
use hostd_api::site::{InitRequest, JoinRequest, LeaveRequest, Membership, SitePatch, SiteUpgrade};
use hostd_api::write::WriteResponse;
use hostd_api::{JoinToken, SecretText, token_text};
use statemachine::state::{PowerSavingPhase, UpgradeStep};
use statemachine::view::HostStatus;

use self::args::{InitArgs, JoinArgs, SiteCommand, StateCommand};
use self::tables::{StatusDetails, first_divergent_seq};
use super::Context;
use crate::commands::host::{self, setup};
use crate::commands::network::{self, inbound};
use crate::common::lookup;
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

/// A token has about 200 characters, so much longer input is invalid.
const TOKEN_INPUT_MAX_BYTES: usize = 4096;

pub(crate) async fn run(context: &Context, command: SiteCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        SiteCommand::Certificate(command) => certificate::run(context, command).await,
        SiteCommand::History => {
            let warehouses = client.call(routes::warehouses()).await?;
            output::show(context.format, &warehouses)
        }
        SiteCommand::Fencing(command) => fencing::run(context, command).await,
        SiteCommand::Diff { from, to } => {
            output::show(context.format, &client.call(routes::diff().query(&DiffQuery { from, to })).await?)
        }
        SiteCommand::State(StateCommand::Digest) => compare_digests(context).await,
        SiteCommand::Recover { data_dir, all_other_hosts_are_off } => {
            recover::run(context, &data_dir, all_other_hosts_are_off).await
        }
        SiteCommand::Backup => backup::back_up(context).await,
        SiteCommand::Resume => backup::resume(context).await,
        SiteCommand::Restore(_) => {
            Err(Failure::Usage("`site restore` restores onto the machine that it runs on; omit --server".to_owned()))
        }
        SiteCommand::Set { failover_profile: Some(profile), .. } => {
            let body = SiteFailoverBody { profile: profile.into() };
            let response = client.call(routes::site_failover_set_failover(&body)).await?;
            let (profile, seq) = (body.profile.as_str(), response.seq);
            let message = format!("failover profile set to {profile} (seq {seq}); follow it with `quorate status`");
            output::print_result(context.format, &response, &message)
        }
        SiteCommand::Set { voters: None, .. } => {
            Err(Failure::Usage("no change specified; see `quorate site set --help`".to_owned()))
        }
        SiteCommand::Set { voters: Some(voters), .. } => {
            let response =
                client.call(routes::site_change(&SitePatch { voters: Some(voters), ..SitePatch::default() })).await?;
            output::print_result(
                context.format,
                &response,
                &format!("the site now has up to {voters} voters (seq {})", response.seq),
            )
        }
        SiteCommand::Address(command) => inbound::run_api_address(context, command).await,
        SiteCommand::Upgrade { stop: true, .. } => {
            let response = client.call(routes::site_upgrade_stop_upgrade()).await?;
            output::print_result(
                context.format,
                &response,
                &format!("upgrade stopped; no further host will be upgraded (seq {})", response.seq),
            )
        }
        SiteCommand::Upgrade { hosts, reboot, .. } => {
            let response = client.call(routes::site_upgrade(&SiteUpgrade { hosts, reboot })).await?;
            if !context.wait_options.no_wait {
                return wait_for_upgrade(context, response).await;
            }
            let seq = response.seq;
            let message =
                format!("rolling upgrade started (seq {seq}); follow each host with `quorate host show HOST`");
            output::print_result(context.format, &response, &message)
        }
    }
}

async fn wait_for_upgrade(context: &Context, response: WriteResponse) -> Result<(), Failure> {
    let (client, total) = (&context.client, &Cell::new(0));
    let poll = || async move {
        let hosts = client.call(routes::hosts_list()).await?.items;
        let steps: Vec<(&str, &UpgradeStep)> =
            hosts.iter().filter_map(|host| Some((host.name.as_str(), host.upgrade.as_ref()?))).collect();
        let done_count = steps.iter().filter(|(_, step)| **step == UpgradeStep::Done).count();
        total.set(steps.len().max(total.get()));
        if steps.len() < total.get() {
            return Ok(PollResult::Failed(format!(
                "the upgrade was stopped when {done_count} of {} hosts were done",
                total.get()
            )));
        }
        for (host, step) in &steps {
            match step {
                UpgradeStep::Failed(why) => {
                    return Ok(PollResult::Failed(format!(
                        "the upgrade failed on host {host}, and the remaining hosts were not upgraded: {why}"
                    )));
                }
                UpgradeStep::InProgress { .. } => {
                    return Ok(PollResult::Pending(format!("upgrading {host}, {done_count} of {} done", steps.len())));
                }
                UpgradeStep::Queued | UpgradeStep::Done => {}
            }
        }
        Ok(match done_count == steps.len() {
            true => {
                let upgraded = hosts.iter().filter(|host| host.upgrade.is_some());
                let versions: BTreeSet<&str> = upgraded.map(|host| host.version.as_str()).collect();
                PollResult::Done((done_count, versions.into_iter().collect::<Vec<_>>().join(" and ")))
            }
            false => {
                PollResult::Pending(format!("{done_count} of {} done; waiting until all hosts are up", steps.len()))
            }
        })
    };
    let (done_count, versions) = wait::until(context.format, context.wait_options.timeout, "the upgrade", poll).await?;
    let hosts = output::pluralize(done_count as u64, "host");
    output::print_result(
        context.format,
        &response,
        &format!("{hosts} upgraded, at version {versions} (seq {})", response.seq),
    )
}

pub(crate) async fn init(context: &Context, args: InitArgs) -> Result<(), Failure> {
    // hostd applies the same rule, but only after this machine has been configured.
    statemachine::names::check_host(&args.name)
        .map_err(|why| Failure::Local(format!("the site name {:?} is invalid: {why}", args.name)))?;
    setup::prepare(context, &args.settings, &[]).await?;
    let membership = context.client.call(routes::init(&InitRequest { name: args.name })).await?;
    if !args.no_network {
        network::create_default(context, &membership).await;
    }
    show_membership(context, &membership).await
}

pub(crate) async fn join(context: &Context, args: JoinArgs) -> Result<(), Failure> {
    let token = match args.token.as_str() {
        "-" => read_token_from_stdin()?,
        token => token.to_owned(),
    };
    // Catch a mistyped token locally. The site performs all other checks.
    let parsed = JoinToken::from_text(&token).map_err(|error| Failure::Local(error.to_string()))?;
    setup::prepare(context, &args.settings, &parsed.addresses).await?;
    let request = JoinRequest { token: SecretText::new(token_text::strip_quotes_and_blanks(&token)) };
    let membership = match args.witness {
        true => context.client.join_as_witness(&request).await?,
        false => context.client.join(&request).await?,
    };
    show_membership(context, &membership).await
}

async fn show_membership(context: &Context, membership: &Membership) -> Result<(), Failure> {
    if !context.wait_options.no_wait {
        let id = membership.host.to_string();
        host::wait_for_status(context, &id, None, HostStatus::Up).await?;
    }
    output::show(context.format, membership)
}

pub(crate) async fn status(context: &Context) -> Result<(), Failure> {
    let status = context.client.call(routes::status()).await?;
    let hosts = if status.member.is_some() { lookup::hosts(context).await } else { Vec::new() };
    let host_names = hosts.iter().map(|host| (host.id, host.name.clone())).collect();
    let powered_off_hosts =
        hosts.into_iter().filter(|host| host.power_saving.as_ref().is_some_and(|it| it.phase == PowerSavingPhase::Off));
    let powered_off = powered_off_hosts.map(|host| host.name).collect();
    // The status must also print without a leader.
    let query = ReadQuery { consistency: Some(Consistency::Local), ..ReadQuery::default() };
    let lookup = async { context.client.call_once(routes::site_failover().query(&query)).await.ok() };
    let failover = if status.member.is_some() { lookup::for_table(context, lookup).await } else { None };
    let failover = failover.map(|response| response.item);
    output::show(context.format, &StatusDetails { status, host_names, powered_off, failover })
}

pub(crate) async fn leave(context: &Context) -> Result<(), Failure> {
    let response = context.client.call(routes::leave(&LeaveRequest {})).await?;
    let message = match response.seq.0 {
        0 => "this host abandoned its incomplete join; if the site still lists it, run `quorate host maintenance` and \
              `quorate host delete` there before it joins again"
            .to_owned(),
        seq => format!("this host left its site (seq {seq}); use `quorate join TOKEN` to join one again"),
    };
    output::print_result(context.format, &response, &message)
}

async fn compare_digests(context: &Context) -> Result<(), Failure> {
    let digest = context.client.call(routes::state_digest_show()).await?;
    output::show(context.format, &digest)?;
    match first_divergent_seq(&digest) {
        None => Ok(()),
        Some(seq) => Err(Failure::OperationFailed(format!("two hosts have different state at seq {seq}"))),
    }
}

fn read_token_from_stdin() -> Result<String, Failure> {
    textfile::read_text(std::io::stdin().lock(), TOKEN_INPUT_MAX_BYTES)
        .map_err(|error| Failure::Local(format!("cannot read the token from standard input: {error}")))
}

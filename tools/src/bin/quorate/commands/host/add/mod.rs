//! `quorate host add`: checks, installs, configures and joins machines over SSH (ADR 76).
//!
//! Each [`target`] has one root [`shell`]. `remote.sh` handles the [`package`] there, and the package's own CLI runs
//! every other [`step`]. No progress is recorded: the [`plan`] follows from the state of the machine and of the site.

mod package;
mod plan;
mod shell;
pub(crate) mod step;
mod target;

use std::time::Duration;

use hostd_api::JoinToken;
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::token::{TokenCreate, TokenDetails, TokenState};
use serde::Serialize;
use statemachine::HostId;
use statemachine::state::{Capacity, TokenPurpose};
use statemachine::view::HostStatus;
use tokio::signal::unix::{SignalKind, signal};

use self::package::PackageFile;
use self::plan::{JoinPlan, KnownHost, SiteSummary};
use self::shell::RemoteShell;
use self::target::{HostPlan, TargetHost};
use super::args::HostAddArgs;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Show};
use crate::wait::{self, PollResult};

/// A token is created just before its use. This bounds its life if the CLI is killed in between.
const TOKEN_TTL_MS: u64 = 5 * 60 * 1000;
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Serialize)]
struct AddedHosts {
    items: Vec<AddedHost>,
}

#[derive(Serialize)]
struct AddedHost {
    name: String,
    address: String,
    /// `None` in a dry run.
    status: Option<HostStatus>,
    changes: Vec<String>,
}

impl AddedHost {
    fn planned(plan: &HostPlan) -> AddedHost {
        let (name, address) = plan.name_and_address.clone();
        AddedHost { name, address, status: None, changes: Vec::new() }
    }
}

impl Show for AddedHosts {
    fn table(&self) -> String {
        let lines = self.items.iter().map(|AddedHost { name, address, status, changes }| match status {
            None => format!("host {name} ({address}) passed the checks; nothing was changed\n"),
            Some(status) if changes.is_empty() => {
                format!("host {name} ({address}) is already a member, with status {status}; nothing was changed\n")
            }
            Some(status) => format!("host {name} ({address}) is a member, with status {status}\n"),
        });
        Vec::from_iter(lines).concat()
    }
}

pub(crate) async fn run(context: &Context, args: HostAddArgs) -> Result<(), Failure> {
    // A wildcard after --package can match several files.
    if let Some(file) = args.destinations.iter().find(|it| it.ends_with(".deb") || it.ends_with(".rpm")) {
        return Err(Failure::Usage(format!("{file} is not a host; put --package before each package file")));
    }
    if args.destinations.len() > 1 && !args.settings.is_empty() {
        return Err(Failure::Usage("--host-name and --address apply to one host; add each separately".to_owned()));
    }
    let packages = package::read_all(&args.package).map_err(Failure::Local)?;
    let mut targets = check_all(context, &args, &packages).await?;
    let items = if context.is_dry_run {
        for (target, plan) in &targets {
            target.warn(&plan.warnings);
        }
        targets.iter().map(|(_, plan)| AddedHost::planned(plan)).collect()
    } else {
        let added = tokio::select! {
            biased;
            Ok(()) = wait_for_termination() => {
                Err(Failure::Local("`host add` was interrupted; run it again to complete it".to_owned()))
            }
            added = add_all(context, &mut targets) => added,
        };
        let notes = Vec::from_iter(targets.iter().map(|(_, plan)| token_note(plan)));
        if let Err(error) = revoke_unused_tokens(context, &notes).await {
            output::warn(&format!("cannot revoke unused join tokens: {error}; they expire within 5 minutes"));
        }
        added?
    };
    close_all(targets).await;
    output::show(context.format, &AddedHosts { items })
}

/// Detects a missing site or permission before the first password prompt. It only reads, because the audit log records
/// every write that fails.
async fn check_permission(context: &Context) -> Result<(), Failure> {
    read_site(context).await?;
    let session = context.client.call(routes::session_show()).await?;
    if session.purpose == TokenPurpose::Admin {
        return Ok(());
    }
    Err(Failure::Local(format!("{} cannot add hosts; use an account with the role admin on the site", session.name)))
}

async fn read_site(context: &Context) -> Result<SiteSummary, Failure> {
    let no_site = || Failure::Local("this host belongs to no site; run `quorate init` first".to_owned());
    let member = context.client.call(routes::status()).await?.member.ok_or_else(no_site)?;
    let mut hosts = context.client.call(routes::hosts_list()).await?.items;
    // The addresses that a join token will contain.
    hosts.sort_by_key(|host| (host.id != member.host, host.status != HostStatus::Up));
    let contacts = hosts.iter().filter(|host| host.capacity != Capacity::WITNESS).take(JoinToken::ADDRESSES_MAX);
    let addresses = contacts.map(|host| host.address.clone()).collect();
    let known_hosts =
        hosts.into_iter().map(|host| KnownHost { id: Some(host.id), name: host.name, address: host.address });
    Ok(SiteSummary { id: member.site, feature_level: member.feature_level, addresses, hosts: known_hosts.collect() })
}

/// Checks one host at a time, because `ssh` and `sudo` may prompt, and reports the problems of all.
async fn check_all<'a>(
    context: &Context,
    args: &'a HostAddArgs,
    packages: &[PackageFile],
) -> Result<Vec<(TargetHost<'a>, HostPlan)>, Failure> {
    check_permission(context).await?;
    let run_id = rand::random::<u64>().to_string();
    let (mut connected, mut checked, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    for destination in &args.destinations {
        output::advise(context.format, &format!("{destination}: connecting"));
        match RemoteShell::connect(destination, &run_id).await {
            Ok(shell) => connected.push(TargetHost { destination, shell, args, format: context.format }),
            Err(error) => errors.push(format!("cannot add {destination}: {error}")),
        }
    }
    // The join of an interrupted run may have completed while the connection waited for it.
    let mut site = read_site(context).await?;
    for mut target in connected {
        match target.check(&site, packages).await {
            Ok(plan) => {
                let (name, address) = plan.name_and_address.clone();
                site.hosts.push(KnownHost { id: None, name, address });
                checked.push((target, plan));
            }
            Err(error) => {
                errors.push(format!("cannot add {}: {error}", target.destination));
                target.shell.close().await;
            }
        }
    }
    if errors.is_empty() {
        return Ok(checked);
    }
    close_all(checked).await;
    Err(Failure::Local(format!("{}\nno host was changed", errors.join("\n"))))
}

async fn close_all(targets: Vec<(TargetHost<'_>, HostPlan)>) {
    for (target, _) in targets {
        target.shell.close().await;
    }
}

async fn add_all(context: &Context, targets: &mut [(TargetHost<'_>, HostPlan)]) -> Result<Vec<AddedHost>, Failure> {
    let mut added = Vec::new();
    let destinations = Vec::from_iter(targets.iter().map(|(target, _)| target.destination));
    for (index, (target, plan)) in targets.iter_mut().enumerate() {
        let add_error = |error: String| {
            let (destination, unfinished) = (destinations[index], destinations[index..].join(", "));
            Failure::OperationFailed(format!(
                "cannot add {destination}: {error}\nrun the command again to continue with {unfinished}"
            ))
        };
        let mut changes = target.set_up(plan).await.map_err(add_error)?;
        let id = match plan.join {
            JoinPlan::AlreadyMember(id) => id,
            JoinPlan::Resume => target.join(None).await.map_err(add_error)?,
            JoinPlan::Join => {
                let request = TokenCreate { purpose: TokenPurpose::Join, ttl_ms: TOKEN_TTL_MS, note: token_note(plan) };
                let created = context.client.call(routes::tokens_create(&request)).await?;
                target.join(Some(created.token)).await.map_err(add_error)?
            }
        };
        if plan.join != JoinPlan::AlreadyMember(id) {
            changes.push("joined the site".to_owned());
        }
        target.report("waiting for its heartbeat");
        let status = wait_for_heartbeat(context, id, plan).await?;
        // A heartbeat proves only that the UDP port is open.
        let (name, address) = &plan.name_and_address;
        if let Err(error) = context.client.call(routes::hosts_support_show(name)).await {
            target.warn(&[format!("warning: migrations and consoles need TCP connections to {address}: {error}")]);
        }
        added.push(AddedHost { status: Some(status), changes, ..AddedHost::planned(plan) });
    }
    Ok(added)
}

/// Does not wait for `Up`, because a member may be in maintenance, and a new host may still lack a required network.
async fn wait_for_heartbeat(context: &Context, id: HostId, plan: &HostPlan) -> Result<HostStatus, Failure> {
    let (client, port) = (&context.client, plan.settings.address.port());
    let poll = || async move {
        let hosts = client.call(routes::hosts_list()).await?.items;
        Ok(match hosts.iter().find(|host| host.id == id).map(|host| host.status) {
            None | Some(HostStatus::Initializing | HostStatus::Connecting | HostStatus::NonResponsive) => {
                PollResult::Pending(format!("no heartbeat yet, which needs UDP port {port} in both directions"))
            }
            Some(status) => PollResult::Done(status),
        })
    };
    let (name, _) = &plan.name_and_address;
    wait::until(context.format, Some(HEARTBEAT_TIMEOUT), &format!("host {name}"), poll).await
}

/// Identifies the tokens for a host, including those of a run that was killed.
fn token_note(plan: &HostPlan) -> String {
    format!("quorate host add {}", plan.settings.name)
}

async fn revoke_unused_tokens(context: &Context, notes: &[String]) -> Result<(), Failure> {
    let tokens = context.client.call(routes::tokens_list().decode_as::<List<TokenDetails>>()).await?;
    for TokenDetails { token, .. } in tokens.items {
        if token.purpose == TokenPurpose::Join && token.status == TokenState::Valid && notes.contains(&token.note) {
            context.client.call(routes::tokens_revoke(&token.id.to_string())).await?;
        }
    }
    Ok(())
}

/// SIGHUP keeps its disposition, so that `nohup` works.
async fn wait_for_termination() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted,
        _ = terminate.recv() => Ok(()),
    }
}

//! `init`, `join`, `leave`, `site`, `state digest`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use hostd_api::site::{InitRequest, JoinRequest, Membership, SitePatch, SiteUpgrade};
use hostd_api::write::WriteAnswer;
use hostd_api::{JoinToken, SecretText, token_text};
use statemachine::state::UpgradeStep;
use statemachine::view::HostStatus;
use textfile::Text;

use super::{Context, host};
use crate::args::{InitArgs, JoinArgs, SiteCommand, Wait};
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, Look};

/// A token has about 200 characters; whatever is much longer on standard input is not one.
const TOKEN_INPUT_MAX_BYTES: usize = 4096;

pub async fn run(context: &Context, command: SiteCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        SiteCommand::Set { voters } => {
            let answer = client.site_change(&SitePatch { voters: Some(voters), ..SitePatch::default() }).await?;
            output::done(context.format, &answer, &format!("up to {voters} hosts vote (seq {})", answer.seq))
        }
        SiteCommand::Upgrade { stop: true, .. } => {
            let answer = client.site_upgrade_stop().await?;
            output::done(context.format, &answer, &format!("no other host is upgraded (seq {})", answer.seq))
        }
        SiteCommand::Upgrade { hosts, reboot, wait, .. } => {
            let answer = client.site_upgrade(&SiteUpgrade { hosts, reboot }).await?;
            if wait {
                return upgraded(context, answer).await;
            }
            let seq = answer.seq;
            let words = format!(
                "hosts are upgraded one after the other (seq {seq}); `quorate host show HOST` says how far each is"
            );
            output::done(context.format, &answer, &words)
        }
    }
}

/// A site of hundreds of hosts that boot takes days.
const UPGRADED_WITHIN: Duration = Duration::from_secs(30 * 24 * 3600);

async fn upgraded(context: &Context, answer: WriteAnswer) -> Result<(), Failure> {
    let (client, most) = (&context.client, &Cell::new(0));
    let look = || async move {
        let hosts = client.hosts().await?.items;
        let steps: Vec<(&str, &UpgradeStep)> =
            hosts.iter().filter_map(|host| Some((host.name.as_str(), host.upgrade.as_ref()?))).collect();
        let done = steps.iter().filter(|(_, step)| **step == UpgradeStep::Done).count();
        most.set(steps.len().max(most.get()));
        if steps.len() < most.get() {
            return Ok(Look::Never(format!("the upgrade was stopped when {done} of {} hosts were done", most.get())));
        }
        for (host, step) in &steps {
            match step {
                UpgradeStep::Failed(why) => {
                    return Ok(Look::Never(format!(
                        "host {host} was not upgraded, nor those that come after it: {why}"
                    )));
                }
                UpgradeStep::UnderWay { .. } => {
                    return Ok(Look::NotYet(format!("{host} is upgraded, {done} of {} are done", steps.len())));
                }
                UpgradeStep::Waits | UpgradeStep::Done => {}
            }
        }
        Ok(match done == steps.len() {
            true => {
                let upgraded = hosts.iter().filter(|host| host.upgrade.is_some());
                let versions: BTreeSet<&str> = upgraded.map(|host| host.version.as_str()).collect();
                Look::Done((done, versions.into_iter().collect::<Vec<_>>().join(" and ")))
            }
            false => Look::NotYet(format!("{done} of {} are done; the next waits until all hosts are up", steps.len())),
        })
    };
    let patience = Wait { wait: true, timeout: UPGRADED_WITHIN };
    let (done, versions) = wait::until(context.format, patience, "the upgrade", look).await?;
    let hosts = output::agree(done as u64, "host");
    output::done(context.format, &answer, &format!("{hosts} upgraded, at version {versions} (seq {})", answer.seq))
}

pub async fn init(context: &Context, args: InitArgs) -> Result<(), Failure> {
    let membership = context.client.init(&InitRequest { name: args.name }).await?;
    belongs(context, &membership, args.wait).await
}

pub async fn join(context: &Context, args: JoinArgs) -> Result<(), Failure> {
    let token = match args.token.as_str() {
        "-" => from_stdin()?,
        token => token.to_owned(),
    };
    // A typing error is told here; what only the site knows is told by the site.
    JoinToken::from_text(&token).map_err(|error| Failure::Local(error.to_string()))?;
    let request = JoinRequest { token: SecretText::new(token_text::tidied(&token)) };
    let membership = match args.witness {
        true => context.client.join_as_witness(&request).await?,
        false => context.client.join(&request).await?,
    };
    belongs(context, &membership, args.wait).await
}

async fn belongs(context: &Context, membership: &Membership, wait: Wait) -> Result<(), Failure> {
    if wait.wait {
        let id = membership.host.to_string();
        host::wait_for(context, &id, None, HostStatus::Up, wait).await?;
    }
    output::show(context.format, membership)
}

pub async fn leave(context: &Context) -> Result<(), Failure> {
    let answer = context.client.leave().await?;
    let sentence = format!("this host left its site (seq {}); `quorate join TOKEN` enters one again", answer.seq);
    output::done(context.format, &answer, &sentence)
}

pub async fn digest(context: &Context) -> Result<(), Failure> {
    let digest = context.client.state_digest().await?;
    output::show(context.format, &digest)?;
    match output::disagreement(&digest) {
        None => Ok(()),
        Some(seq) => Err(Failure::CameDifferently(format!("two hosts believe different things at seq {seq}"))),
    }
}

fn from_stdin() -> Result<String, Failure> {
    let failed = |error: String| Failure::Local(format!("cannot read the token from standard input: {error}"));
    let bytes =
        textfile::read(std::io::stdin().lock(), TOKEN_INPUT_MAX_BYTES).map_err(|error| failed(error.to_string()))?;
    textfile::decode(&bytes).and_then(Text::whole).map_err(|error| failed(error.to_string()))
}

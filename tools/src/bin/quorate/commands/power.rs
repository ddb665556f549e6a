//! `quorate fencing ...`, and `quorate host power`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use hostd_api::host::{DeviceAnswer, FenceDeviceBody, PowerRequest};
use hostd_api::site::SitePatch;
use statemachine::fencing::protection::WATCHDOG_ALARM_PREFIX;
use statemachine::state::{PowerAction, PowerOutcome};
use tools::client::ClientError;

use super::Context;
use crate::args::{FenceDeviceArgs, FencingCommand, Wait, unique_pairs};
use crate::exit::Failure;
use crate::wait::{self, Look};
use crate::{output, password};

pub async fn run(context: &Context, command: FencingCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        FencingCommand::Arm => switch(context, true).await,
        FencingCommand::Disarm => switch(context, false).await,
        FencingCommand::Add(device) => add(context, device).await,
        FencingCommand::Remove { host, name } => {
            let answer = client.fence_device_remove(&host, &name).await?;
            output::done(
                context.format,
                &answer,
                &format!("host {host} has no fence device {name} any more (seq {})", answer.seq),
            )
        }
        FencingCommand::Test { host } => test(context, &host).await,
    }
}

const SUSPENSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Warns of hosts that do not suspend their watchdogs. Fencing is disarmed either way, so the command succeeds.
async fn wait_for_watchdogs(context: &Context) {
    let client = &context.client;
    let poll = || async move {
        let alarms = client.status().await?.member.map(|member| member.alarms).unwrap_or_default();
        let alarm = alarms.into_iter().find(|alarm| alarm.starts_with(WATCHDOG_ALARM_PREFIX));
        Ok(alarm.map_or(Look::Done(()), Look::NotYet))
    };
    let limit = Wait { wait: true, timeout: SUSPENSION_TIMEOUT };
    if let Err(failure) = wait::until(context.format, limit, "the watchdogs", poll).await {
        output::warn(&failure.to_string());
    }
}

async fn switch(context: &Context, armed: bool) -> Result<(), Failure> {
    let patch = SitePatch { fencing_armed: Some(armed), ..SitePatch::default() };
    let answer = context.client.site_change(&patch).await?;
    if !armed {
        wait_for_watchdogs(context).await;
    }
    let words = match armed {
        true => "fencing is armed: guests of lost hosts start elsewhere",
        false => "fencing is disarmed: guests of lost hosts wait, until `quorate fencing arm`",
    };
    output::done(context.format, &answer, &format!("{words} (seq {})", answer.seq))
}

async fn add(context: &Context, args: FenceDeviceArgs) -> Result<(), Failure> {
    let FenceDeviceArgs { host, name, agent, option, password_file, secret_file, order } = args;
    let files = unique_pairs("--secret-file", secret_file).map_err(Failure::Usage)?;
    let files = files.into_iter().map(|(key, file)| (key, PathBuf::from(file)));
    let mut secrets = BTreeMap::new();
    for (key, path) in files.chain(password_file.map(|path| ("password".to_owned(), path))) {
        if secrets.insert(key, password::read(&path)?).is_some() {
            return Err(Failure::Usage("the password is given twice; keep only --password-file".to_owned()));
        }
    }
    let options = unique_pairs("--option", option)
        .map_err(|why| Failure::Usage(format!("{why}; list several plugs as plug=3,4")))?;
    let body = FenceDeviceBody { name: name.clone(), agent, options, secrets, order };
    // If the host cannot be read, the write reports why.
    let known = context.client.host(&host, None).await.map(|host| host.item.fence_devices).unwrap_or_default();
    let answer = context.client.fence_device_set(&host, &body).await;
    // A dry run ends with `Tried`.
    if matches!(answer, Ok(_) | Err(ClientError::Tried(_))) {
        let previous_secrets = known.iter().filter(|device| device.name == name).flat_map(|device| &device.secrets);
        let is_kept = |secret: &str| body.secrets.contains_key(secret) || body.options.contains_key(secret);
        for secret in previous_secrets.filter(|secret| !is_kept(secret)) {
            output::warn(&format!(
                "the new definition of fence device {name} of host {host} has no {secret} any more, because \
                 `fencing add` replaces the whole device; if it still needs that, repeat the command with --password-file or --secret-file"
            ));
        }
    }
    let answer = answer?;
    let words =
        format!("host {host} has fence device {name} (seq {}); verify it: `quorate fencing test {host}`", answer.seq);
    output::done(context.format, &answer, &words)
}

async fn test(context: &Context, host: &str) -> Result<(), Failure> {
    let answers = context.client.fence_devices_test(host).await?;
    output::show(context.format, &answers)?;
    let failure = |answer: &DeviceAnswer| {
        Some(format!("fence device {} of host {host} failed its test: {}", answer.device, answer.error.as_ref()?))
    };
    let failures: Vec<String> = answers.iter().filter_map(failure).collect();
    match (answers.is_empty(), failures.is_empty()) {
        (true, _) => {
            Err(Failure::CameDifferently(format!("host {host} has no fence device; `quorate fencing add {host} ...`")))
        }
        (_, false) => Err(Failure::CameDifferently(failures.join("\n"))),
        _ => Ok(()),
    }
}

/// `quorate host power`.
pub async fn power(context: &Context, host: &str, action: PowerAction, wait: Wait) -> Result<(), Failure> {
    let client = &context.client;
    let answer = client.host_power(host, &PowerRequest { action }).await?;
    let word = match action {
        PowerAction::Off => "off",
        PowerAction::On => "on",
    };
    if !wait.wait {
        return output::done(
            context.format,
            &answer,
            &format!("host {host} is to be switched {word} (seq {})", answer.seq),
        );
    }
    let seq = answer.seq;
    let look = || async move {
        let order = client.host(host, Some(seq)).await?.item.power_order;
        Ok(match order.filter(|order| order.seq == seq) {
            Some(order) => match order.outcome {
                None => Look::NotYet(format!("{} has it switched {word}", order.by)),
                Some(PowerOutcome::Done) => Look::Done(()),
                Some(PowerOutcome::Failed(why)) => Look::Never(format!("host {host} was not switched {word}: {why}")),
            },
            // Whoever is switched on is heard, and that ends the order.
            None if action == PowerAction::On => Look::Done(()),
            None => Look::Never(format!("host {host} was heard again, or got another order, and may be on")),
        })
    };
    wait::until(context.format, wait, &format!("host {host}"), look).await?;
    output::done(context.format, &answer, &format!("host {host} is switched {word} (seq {seq})"))
}

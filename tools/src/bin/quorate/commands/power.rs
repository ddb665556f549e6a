//! `quorate site fencing ...`, `quorate fence-device ...` and `quorate host power`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use hostd_api::host::{FenceDeviceBody, FenceDeviceTestResult, PowerRequest};
use hostd_api::read::{Item, List};
use hostd_api::site::SitePatch;
use hostd_client::client::ClientError;
use statemachine::fencing::protection::WATCHDOG_ALARM_PREFIX;
use statemachine::state::{PowerAction, PowerOutcome};

use super::Context;
use crate::args::{FenceDeviceArgs, FenceDeviceCommand, FencingCommand, unique_pairs};
use crate::exit::Failure;
use crate::output::HostFenceDevice;
use crate::wait::{self, PollResult};
use crate::{output, password};

pub(crate) async fn fencing(context: &Context, command: FencingCommand) -> Result<(), Failure> {
    set_armed(context, matches!(command, FencingCommand::Arm)).await
}

pub(crate) async fn device(context: &Context, command: FenceDeviceCommand) -> Result<(), Failure> {
    match command {
        FenceDeviceCommand::List { host } => {
            output::show(context.format, &list_devices(context, host.as_deref()).await?)
        }
        FenceDeviceCommand::Show { host, name } => {
            let List { applied_seq, items } = list_devices(context, Some(&host)).await?;
            let missing = format!("host {host} has no fence device {name}; see `quorate fence-device list`");
            let item = items.into_iter().find(|it| it.device.name == name).ok_or(Failure::NotFound(missing))?;
            super::listed::show_item(context, Item { applied_seq, item })
        }
        FenceDeviceCommand::Create(device) => add(context, device).await,
        FenceDeviceCommand::Delete { host, name } => {
            let response = context.client.fence_device_remove(&host, &name).await?;
            super::job::confirm(context, &response, &format!("host {host}: fence device {name} deleted"))
        }
        FenceDeviceCommand::Test { host } => test(context, &host).await,
    }
}

async fn list_devices(context: &Context, host: Option<&str>) -> Result<List<HostFenceDevice>, Failure> {
    let hosts = match host {
        Some(host) => {
            let Item { applied_seq, item } = context.client.host(host, None).await?;
            List { applied_seq, items: vec![item] }
        }
        None => context.client.hosts().await?,
    };
    let devices = hosts.items.iter().flat_map(|host| {
        host.fence_devices.iter().map(|device| HostFenceDevice { host: host.name.clone(), device: device.clone() })
    });
    Ok(List { applied_seq: hosts.applied_seq, items: devices.collect() })
}

const SUSPENSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Warns of hosts that do not suspend their watchdogs. Fencing is disarmed either way, so the command succeeds.
async fn wait_for_watchdogs(context: &Context) {
    let client = &context.client;
    let poll = || async move {
        let alarms = client.status().await?.member.map(|member| member.alarms).unwrap_or_default();
        let alarm = alarms.into_iter().find(|alarm| alarm.starts_with(WATCHDOG_ALARM_PREFIX));
        Ok(alarm.map_or(PollResult::Done(()), PollResult::Pending))
    };
    if let Err(failure) = wait::until(context.format, Some(SUSPENSION_TIMEOUT), "the watchdogs", poll).await {
        output::warn(&failure.to_string());
    }
}

async fn set_armed(context: &Context, armed: bool) -> Result<(), Failure> {
    let patch = SitePatch { fencing_armed: Some(armed), ..SitePatch::default() };
    let response = context.client.site_change(&patch).await?;
    if !armed {
        wait_for_watchdogs(context).await;
    }
    let message = match armed {
        true => "fencing is armed: VMs of failed hosts restart on other hosts",
        false => "fencing is disarmed: VMs of failed hosts do not restart until `quorate site fencing arm`",
    };
    output::done(context.format, &response, &format!("{message} (seq {})", response.seq))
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
    let response = context.client.fence_device_set(&host, &body).await;
    // A dry run ends with `Tried`.
    if matches!(response, Ok(_) | Err(ClientError::Tried(_))) {
        let previous_secrets = known.iter().filter(|device| device.name == name).flat_map(|device| &device.secrets);
        let is_kept = |secret: &str| body.secrets.contains_key(secret) || body.options.contains_key(secret);
        for secret in previous_secrets.filter(|secret| !is_kept(secret)) {
            output::warn(&format!(
                "the new definition of fence device {name} of host {host} has no {secret} any more, because \
                 `fence-device create` replaces the whole device; if it still needs that, repeat the command with \
                 --password-file or --secret-file"
            ));
        }
    }
    let response = response?;
    let message = format!(
        "host {host} has fence device {name} (seq {}); verify it with `quorate fence-device test {host}`",
        response.seq
    );
    output::done(context.format, &response, &message)
}

async fn test(context: &Context, host: &str) -> Result<(), Failure> {
    let results = context.client.fence_devices_test(host).await?;
    output::show(context.format, &results)?;
    let failure = |response: &FenceDeviceTestResult| {
        Some(format!("fence device {} of host {host} failed its test: {}", response.device, response.error.as_ref()?))
    };
    let failures: Vec<String> = results.iter().filter_map(failure).collect();
    match (results.is_empty(), failures.is_empty()) {
        (true, _) => Err(Failure::OperationFailed(format!(
            "host {host} has no fence device; add one with `quorate fence-device create {host} ...`"
        ))),
        (_, false) => Err(Failure::OperationFailed(failures.join("\n"))),
        _ => Ok(()),
    }
}

/// `quorate host power`.
pub(crate) async fn power(context: &Context, host: &str, action: PowerAction) -> Result<(), Failure> {
    let client = &context.client;
    let response = client.host_power(host, &PowerRequest { action }).await?;
    let state = match action {
        PowerAction::Off => "off",
        PowerAction::On => "on",
    };
    if context.waiting.no_wait {
        return output::done(
            context.format,
            &response,
            &format!("host {host} is being powered {state} (seq {})", response.seq),
        );
    }
    let seq = response.seq;
    let check = || async move {
        let order = client.host(host, Some(seq)).await?.item.power_order;
        let is_superseded = order.as_ref().is_some_and(|order| order.seq > seq);
        Ok(match order.filter(|order| order.seq == seq) {
            Some(order) => match order.outcome {
                None => PollResult::Pending(format!("{} is powering it {state}", order.by)),
                Some(PowerOutcome::Done) => PollResult::Done(()),
                Some(PowerOutcome::Failed(why)) => {
                    PollResult::Failed(format!("host {host} was not powered {state}: {why}"))
                }
            },
            None if action == PowerAction::On && is_superseded => {
                PollResult::Failed(format!("host {host} got another power request, and may still be off"))
            }
            // A heartbeat from a powered-on host clears the request.
            None if action == PowerAction::On => PollResult::Done(()),
            None => PollResult::Failed(format!(
                "host {host} sent a heartbeat or got another power request, and may still be on"
            )),
        })
    };
    wait::until(context.format, context.waiting.timeout, &format!("host {host}"), check).await?;
    output::done(context.format, &response, &format!("host {host} is powered {state} (seq {seq})"))
}

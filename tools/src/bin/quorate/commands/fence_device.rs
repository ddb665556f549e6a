//! `quorate fence-device ...` and `quorate host power`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::host::{FenceDeviceBody, FenceDeviceTestResult, FenceDeviceView, PowerRequest};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_client::client::ClientError;
use statemachine::state::{PowerAction, PowerOutcome};

use super::Context;
use crate::args::{parse_pair, unique_pairs};
use crate::commands::job;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, or_dash, serialized_name};
use crate::password;
use crate::wait::{self, PollResult};

#[derive(Debug, Subcommand)]
pub(crate) enum FenceDeviceCommand {
    /// List the fence devices of all hosts, or of one
    #[command(after_help = "Example:\n  quorate fence-device list")]
    List { host: Option<String> },
    /// Show a fence device, without its secrets
    #[command(after_help = "Example:\n  quorate fence-device show n2 ipmi")]
    Show { host: String, name: String },
    /// Add a fence device to a host; fence-agents must be installed on the other hosts
    ///
    /// A device with the same name is replaced, and none of its settings are kept: without --password-file, the new
    /// device has no password.
    #[command(after_help = "Examples:\n  \
         quorate fence-device create n2 ipmi --agent fence_ipmilan --option ip=192.0.2.102 --option username=admin \
         \\\n    \
         --option lanplus=1 --password-file ipmi.password\n  \
         quorate fence-device create n2 left --agent fence_apc --option ip=192.0.2.9 --option plug=4 --order 2")]
    Create(FenceDeviceArgs),
    /// Delete a fence device
    #[command(after_help = "Example:\n  quorate fence-device delete n2 ipmi")]
    Delete { host: String, name: String },
    /// Verify that a host's fence devices report it as powered on; does not change its power state
    ///
    /// The exit code is 1 if a device does not respond, reports a running host as off, or cannot be verified because
    /// the host is down.
    #[command(after_help = "Example:\n  quorate fence-device test n2")]
    Test { host: String },
}

#[derive(Debug, Args)]
pub(crate) struct FenceDeviceArgs {
    /// Host that the device controls
    pub host: String,
    /// Name of the device
    pub name: String,
    /// Fence agent, such as fence_ipmilan, fence_redfish or fence_apc
    #[arg(long, value_name = "PROGRAM")]
    pub agent: String,
    /// Fence agent option, repeatable: ip=ADDRESS, username=NAME, plug=N (`man fence_ipmilan`)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub option: Vec<(String, String)>,
    /// A file with the device's password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Another credential, read from a file, repeatable: snmp_priv_passwd=FILE, community=FILE
    #[arg(long, value_name = "KEY=FILE", value_parser = parse_pair)]
    pub secret_file: Vec<(String, String)>,
    /// Lower numbers are tried first; devices with the same number are switched together, as for dual power supplies
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub order: u8,
}

pub(crate) async fn run(context: &Context, command: FenceDeviceCommand) -> Result<(), Failure> {
    match command {
        FenceDeviceCommand::List { host } => {
            output::show(context.format, &list_devices(context, host.as_deref()).await?)
        }
        FenceDeviceCommand::Show { host, name } => {
            let List { applied_seq, items } = list_devices(context, Some(&host)).await?;
            let not_found_message = format!("host {host} has no fence device {name}; see `quorate fence-device list`");
            let item =
                items.into_iter().find(|it| it.device.name == name).ok_or(Failure::NotFound(not_found_message))?;
            listed::show_item(context, Item { applied_seq, item })
        }
        FenceDeviceCommand::Create(device) => add(context, device).await,
        FenceDeviceCommand::Delete { host, name } => {
            let response = context.client.call(routes::hosts_fence_devices_remove_device(&host, &name)).await?;
            job::print_success(context, &response, &format!("host {host}: fence device {name} deleted"))
        }
        FenceDeviceCommand::Test { host } => test(context, &host).await,
    }
}

async fn list_devices(context: &Context, host: Option<&str>) -> Result<List<HostFenceDevice>, Failure> {
    let hosts = match host {
        Some(host) => {
            let Item { applied_seq, item } = context.client.call(routes::hosts_show(host)).await?;
            List { applied_seq, items: vec![item] }
        }
        None => context.client.call(routes::hosts_list()).await?,
    };
    let devices = hosts.items.iter().flat_map(|host| {
        host.fence_devices.iter().map(|device| HostFenceDevice { host: host.name.clone(), device: device.clone() })
    });
    Ok(List { applied_seq: hosts.applied_seq, items: devices.collect() })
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
    let existing_devices =
        context.client.call(routes::hosts_show(&host)).await.map(|host| host.item.fence_devices).unwrap_or_default();
    let response = context.client.call(routes::hosts_fence_devices_set_device(&host, &body)).await;
    // A dry run ends with `DryRunResult`.
    if matches!(response, Ok(_) | Err(ClientError::DryRunResult(_))) {
        let previous_secrets =
            existing_devices.iter().filter(|device| device.name == name).flat_map(|device| &device.secrets);
        let is_still_set = |secret: &str| body.secrets.contains_key(secret) || body.options.contains_key(secret);
        for secret in previous_secrets.filter(|secret| !is_still_set(secret)) {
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
    output::print_result(context.format, &response, &message)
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
pub(crate) async fn set_power(context: &Context, host: &str, action: PowerAction) -> Result<(), Failure> {
    let client = &context.client;
    let response = client.call(routes::hosts_power_switch(host, &PowerRequest { action })).await?;
    let state = match action {
        PowerAction::Off => "off",
        PowerAction::On => "on",
    };
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            &response,
            &format!("host {host} is being powered {state} (seq {})", response.seq),
        );
    }
    let seq = response.seq;
    let check = || async move {
        let power_operation = client.call(routes::hosts_show(host).min_seq(seq)).await?.item.power_order;
        let is_superseded = power_operation.as_ref().is_some_and(|power_operation| power_operation.seq > seq);
        Ok(match power_operation.filter(|power_operation| power_operation.seq == seq) {
            Some(power_operation) => match power_operation.outcome {
                None => PollResult::Pending(format!("{} is powering it {state}", power_operation.by)),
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
    wait::until(context.format, context.wait_options.timeout, &format!("host {host}"), check).await?;
    output::print_result(context.format, &response, &format!("host {host} is powered {state} (seq {seq})"))
}

#[derive(serde::Serialize)]
pub(crate) struct HostFenceDevice {
    pub host: String,
    #[serde(flatten)]
    pub device: FenceDeviceView,
}

impl Tabular for List<HostFenceDevice> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["HOST", "NAME", "ORDER", "AGENT", "OPTIONS"]);
        for HostFenceDevice { host, device } in &self.items {
            let options: Vec<String> = device.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let order = device.order.to_string();
            table.row(vec![host.clone(), device.name.clone(), order, device.agent.clone(), options.join(" ")]);
        }
        table.sorted()
    }
}

impl Show for Vec<FenceDeviceTestResult> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["DEVICE", "POWER", "ERROR"]);
        for result in self {
            // Only `fence_kdump` returns neither a status nor an error.
            let kdump = result.error.is_none().then(|| "not checked (kdump agent is installed)".to_owned());
            let power = result.power.as_ref().map(serialized_name).or(kdump);
            table.row(vec![result.device.clone(), or_dash(power), or_dash(result.error.as_ref())]);
        }
        table.render()
    }
}

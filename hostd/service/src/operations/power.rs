//! Fence devices and the power of hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use hostd_api::host::{FenceDeviceBody, FenceDevicePatch, FenceDeviceTestResult, PowerRequest};
use hostd_api::problem::Code;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::Command;
use statemachine::state::FenceDevice;
use statemachine::{HostId, Rejection};

use super::{Requester, Writer};
use crate::auth::Right;
use crate::power::agents::FenceAgents;
use crate::power::secrets;

/// Options that select the machine that a device controls.
const DEVICE_SELECTOR_OPTIONS: [&str; 5] = ["ip", "ipaddr", "ipport", "plug", "port"];

/// The leader first encrypts the secrets, including credentials among the options, so that the log never has them in
/// plain text.
pub async fn set_device(writer: &Writer, host: &str, body: FenceDeviceBody) -> Result<WriteResponse, Problem> {
    let (member, host) = (&writer.host.member, writer.host(host).await?);
    let FenceDeviceBody { name, agent, mut options, secrets, order } = body;
    if let Some(option) = secrets.keys().find(|option| options.contains_key(*option)) {
        return Err(Problem::new(Code::BadRequest, format!("{option} is both an option and a secret; give it once"))
            .with_field("options"));
    }
    if let Some(option) = secrets.keys().find(|option| DEVICE_SELECTOR_OPTIONS.contains(&option.as_str())) {
        let why =
            format!("{option} cannot be a secret, because it shows whether two hosts share a device; use --option");
        return Err(Problem::new(Code::BadRequest, why).with_field("options"));
    }
    let mut plaintext_secrets: BTreeMap<_, _> =
        options.extract_if(.., |key, _| FenceDevice::is_credential(key)).collect();
    plaintext_secrets.extend(secrets.into_iter().map(|(option, secret)| (option, secret.expose().to_owned())));
    for (option, secret) in &plaintext_secrets {
        check_secret(option, secret)?;
    }
    let secrets = secrets::encrypt_via_leader(member, host, &name, plaintext_secrets).await?;
    write_device(writer, host, FenceDevice { name, agent, options, secrets, order }).await
}

/// The address cannot change, because the agent would then send the secrets to a machine of the caller's choice.
pub async fn change_device(
    writer: &Writer,
    host: &str,
    name: &str,
    patch: FenceDevicePatch,
) -> Result<WriteResponse, Problem> {
    let host = writer.host(host).await?;
    let fold = writer.current_fold().await?;
    let existing = fold.state.fence_devices.get(&host).into_iter().flatten().find(|it| it.name == name);
    let missing = || Problem::new(Code::NotFound, "the host has no fence device with this name");
    let mut device = existing.ok_or_else(missing)?.clone();
    if let Some(mut options) = patch.options {
        let has_new_address = ["ip", "ipaddr", "ipport"].iter().any(|it| options.get(*it) != device.options.get(*it));
        if has_new_address || options.keys().any(|it| FenceDevice::is_credential(it) || device.secrets.contains_key(it))
        {
            let why = "the address, the port and the credentials of a fence device cannot be changed separately";
            return Err(Problem::new(Code::BadRequest, why).action("replace the device, with its password"));
        }
        // Earlier releases stored credentials among the options, where clients do not see them.
        options.extend(device.options.extract_if(.., |key, _| FenceDevice::is_credential(key)));
        device.options = options;
    }
    device.order = patch.order.unwrap_or(device.order);
    write_device(writer, host, device).await
}

async fn write_device(writer: &Writer, host: HostId, device: FenceDevice) -> Result<WriteResponse, Problem> {
    let command = Command::FenceDeviceSet { host, device: Box::new(device.clone()) };
    // The rules authorize the caller and validate the agent's name before the agent runs.
    writer.host.member.dry_run_command(writer.actor(), command.clone()).await?;
    let invalid = |why| Problem::from(&Rejection::Invalid { field: "fence device".to_owned(), why });
    FenceAgents::default().check_definition(&device).await.map_err(invalid)?;
    writer.write(command).await
}

/// Validates a secret. Fence agents read one option per line.
fn check_secret(option: &str, secret: &str) -> Result<(), Problem> {
    let why = match secret.len() {
        0 => "is empty",
        length if length > FenceDevice::MAX_VALUE => "is longer than 256 bytes",
        _ if secret.chars().any(char::is_control) => "has a line break or another control character in it",
        _ => return Ok(()),
    };
    Err(Problem::new(Code::BadRequest, format!("the secret {option} {why}")).with_field(&format!("secret {option}")))
}

pub async fn remove_device(writer: &Writer, host: &str, name: String) -> Result<WriteResponse, Problem> {
    let host = writer.host(host).await?;
    writer.write(Command::FenceDeviceRemove { host, name }).await
}

pub async fn switch_power(writer: &Writer, host: &str, body: PowerRequest) -> Result<WriteResponse, Problem> {
    let host = writer.host(host).await?;
    writer.write(Command::HostPower { host, action: body.action, proxy_host: None }).await
}

/// Longer than the timeout of a fence agent plus the two probes of its host.
const DEVICE_TEST_TIMEOUT: Duration = Duration::from_secs(75);

/// Queries each fence device of a host for its power status, on the leader.
pub async fn test_devices(requester: &Requester, name: &str) -> Result<Vec<FenceDeviceTestResult>, Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    let member = &requester.host.member;
    let fold = member.current_fold();
    let host = find::host(&fold.state, name)?;
    match member.raft_view().leader {
        Some(leader) if leader == member.local_host_id() => {
            Ok(requester.host.fence_device_checks.check_devices(member, host).await)
        }
        Some(leader) if !requester.is_forwarded() => {
            let path = format!("/v1/hosts/{host}/fence-devices/test");
            member.peers().post_json(&fold, leader, &path, &EmptyBody {}, DEVICE_TEST_TIMEOUT).await
        }
        _ => Err(Problem::new(Code::NoLeader, "the leader has changed").action("try again in a second")),
    }
}

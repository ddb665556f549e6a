//! Requests to the guest agent of a VM. They are forwarded to the host that runs the VM.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hostd_api::Problem;
use hostd_api::guest::{
    AgentHealth, AgentView, DEFAULT_EXEC_WAIT_S, EmptyResponse, Exec, ExecResponse, FilesystemView, Freeze, Frozen,
    GuestPasswordBody, GuestSshKeys, GuestSshKeysBody, GuestUserBody, MAX_EXEC_WAIT_S, TRIM_WAIT_S, TrimResponse,
};
use hostd_api::problem::Code;
use hostd_api::vm::EmptyBody;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::command::{GuestOperation, InventoryCommand};
use statemachine::{HostId, VmId};
use tokio::time::Instant;

use super::Requester;
use super::access::WriteAccess;
use crate::auth::Right;
use crate::guest_agent::AgentError;
use crate::guest_agent::accounts::AccountRequest;
use crate::guest_agent::agents::GuestAgentProxy;
use crate::guest_agent::commands::ShutdownMode;
use crate::guest_agent::exec::{ExecRequest, ExecStatus};
use crate::guest_agent::freeze::MAX_FROZEN_DURATION;
use crate::guest_agent::task::Health;

/// How often the guest agent is polled for the exit of a process.
const EXEC_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The length to which the path of an executable is truncated in the log.
const MAX_LOGGED_PATH_BYTES: usize = 256;
const DEFAULT_FREEZE_S: u32 = 10;
/// Added to the timeout of a request that is forwarded to another host.
const FORWARD_MARGIN: Duration = Duration::from_secs(10);
/// The timeout of every command but `exec`. Freezing takes the longest.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(70);

pub async fn show(requester: &Requester, name: &str) -> Result<AgentView, Problem> {
    requester.caller.require(Right::Read)?;
    match locate_agent(requester, name)? {
        AgentLocation::Local(agent) => Ok(view(&agent)),
        AgentLocation::Remote { host, path } => {
            requester.host.member.peers().get_json(&requester.host.member.current_fold(), host, &path).await
        }
    }
}

pub async fn exec(requester: &Requester, name: &str, request: Exec) -> Result<ExecResponse, Problem> {
    let wait_s = request.wait_s.unwrap_or(DEFAULT_EXEC_WAIT_S).min(MAX_EXEC_WAIT_S);
    let wait = Duration::from_secs(wait_s.into());
    requester.require_unless_forwarded(Right::Administer)?;
    tracing::info!(
        vm = name,
        who = requester.host.member.caller_name(requester.caller),
        program = &request.path[..request.path.floor_char_boundary(MAX_LOGGED_PATH_BYTES)],
        "running a command in a guest"
    );
    call_agent(requester, name, "exec", &request, wait, async |agent| exec_and_wait(&agent, &request, wait).await).await
}

pub async fn freeze(requester: &Requester, name: &str, request: Freeze) -> Result<Frozen, Problem> {
    let seconds = request.seconds.unwrap_or(DEFAULT_FREEZE_S);
    if seconds == 0 || u64::from(seconds) > MAX_FROZEN_DURATION.as_secs() {
        let message =
            format!("a guest can be frozen for 1 to {} seconds, not {seconds}", MAX_FROZEN_DURATION.as_secs());
        return Err(Problem::new(Code::BadRequest, message));
    }
    let limit = Duration::from_secs(seconds.into());
    call_agent(requester, name, "freeze", &request, COMMAND_TIMEOUT, async |agent| {
        Ok(Frozen { filesystems: agent.freeze(limit).await? })
    })
    .await
}

pub async fn thaw(requester: &Requester, name: &str) -> Result<EmptyResponse, Problem> {
    call_agent(requester, name, "thaw", &EmptyBody {}, COMMAND_TIMEOUT, async |agent| {
        agent.thaw().await?;
        Ok(EmptyResponse {})
    })
    .await
}

pub async fn set_time(requester: &Requester, name: &str) -> Result<EmptyResponse, Problem> {
    call_agent(requester, name, "set-time", &EmptyBody {}, COMMAND_TIMEOUT, async |agent| {
        agent.handle.set_time().await?;
        Ok(EmptyResponse {})
    })
    .await
}

pub async fn reboot(requester: &Requester, name: &str) -> Result<EmptyResponse, Problem> {
    // An operator may also reset the VM, which is harsher.
    requester.require_unless_forwarded(Right::Operate)?;
    call_agent_authorized(requester, name, "reboot", &EmptyBody {}, COMMAND_TIMEOUT, async |agent| {
        agent.handle.shutdown(ShutdownMode::Reboot).await?;
        Ok(EmptyResponse {})
    })
    .await
}

pub async fn set_password(
    requester: &Requester,
    address: Option<IpAddr>,
    name: &str,
    body: GuestPasswordBody,
) -> Result<EmptyResponse, Problem> {
    let request = AccountRequest::set_password(&body.user, &body.password)?;
    record_access(requester, address, name, GuestOperation::SetPassword, Some(&body.user)).await?;
    call_agent(requester, name, "set-password", &body, COMMAND_TIMEOUT, async |agent| {
        agent.handle.manage_account(request).await?;
        Ok(EmptyResponse {})
    })
    .await
}

pub async fn list_ssh_keys(requester: &Requester, name: &str, body: GuestUserBody) -> Result<GuestSshKeys, Problem> {
    request_ssh_keys(requester, name, "list-ssh-keys", &body, AccountRequest::list_keys(&body.user)?).await
}

pub async fn add_ssh_keys(
    requester: &Requester,
    address: Option<IpAddr>,
    name: &str,
    body: GuestSshKeysBody,
) -> Result<GuestSshKeys, Problem> {
    let request = AccountRequest::add_keys(&body.user, &body.keys)?;
    record_access(requester, address, name, GuestOperation::AddSshKeys, Some(&body.user)).await?;
    request_ssh_keys(requester, name, "add-ssh-keys", &body, request).await
}

pub async fn remove_ssh_keys(
    requester: &Requester,
    address: Option<IpAddr>,
    name: &str,
    body: GuestSshKeysBody,
) -> Result<GuestSshKeys, Problem> {
    let request = AccountRequest::remove_keys(&body.user, &body.keys)?;
    record_access(requester, address, name, GuestOperation::RemoveSshKeys, Some(&body.user)).await?;
    request_ssh_keys(requester, name, "remove-ssh-keys", &body, request).await
}

async fn request_ssh_keys(
    requester: &Requester,
    name: &str,
    verb: &str,
    body: &impl Serialize,
    request: AccountRequest,
) -> Result<GuestSshKeys, Problem> {
    call_agent(requester, name, verb, body, COMMAND_TIMEOUT, async |agent| {
        Ok(GuestSshKeys { keys: agent.handle.manage_account(request).await? })
    })
    .await
}

pub async fn trim(requester: &Requester, address: Option<IpAddr>, name: &str) -> Result<TrimResponse, Problem> {
    record_access(requester, address, name, GuestOperation::Trim, None).await?;
    let wait = Duration::from_secs(TRIM_WAIT_S);
    call_agent(requester, name, "trim", &EmptyBody {}, wait, async |agent| {
        let result = tokio::time::timeout(wait, agent.handle.trim()).await;
        Ok(TrimResponse { filesystems: result.unwrap_or(Err(AgentError::Trimming))? })
    })
    .await
}

/// Requires an administrator and a running guest, and commits the audit event, so that no operation goes unrecorded.
/// Returns the VM and its host.
pub(super) async fn record_access(
    requester: &Requester,
    address: Option<IpAddr>,
    name: &str,
    operation: GuestOperation,
    guest_user: Option<&str>,
) -> Result<(VmId, HostId), Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    let (vm, host) = locate_guest(requester, name)?;
    if !requester.is_forwarded() {
        let command = InventoryCommand::GuestAccess { vm, operation, guest_user: guest_user.map(str::to_owned) };
        let permit = requester.clone().authorize_write(WriteAccess::Administer)?;
        permit.into_writer(address, None, [0; 32], false).write(command.into()).await?;
    }
    Ok((vm, host))
}

/// The host on which the guest agent is reached.
enum AgentLocation {
    Local(GuestAgentProxy),
    Remote { host: HostId, path: String },
}

/// Runs `here` on the host that runs the guest. Requires an administrator.
async fn call_agent<B: Serialize, T: Serialize + DeserializeOwned>(
    requester: &Requester,
    name: &str,
    verb: &str,
    body: &B,
    timeout: Duration,
    run_locally: impl AsyncFnOnce(GuestAgentProxy) -> Result<T, AgentError>,
) -> Result<T, Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    call_agent_authorized(requester, name, verb, body, timeout, run_locally).await
}

async fn call_agent_authorized<B: Serialize, T: Serialize + DeserializeOwned>(
    requester: &Requester,
    name: &str,
    verb: &str,
    body: &B,
    timeout: Duration,
    run_locally: impl AsyncFnOnce(GuestAgentProxy) -> Result<T, AgentError>,
) -> Result<T, Problem> {
    match locate_agent(requester, name)? {
        AgentLocation::Local(agent) => Ok(run_locally(agent).await?),
        AgentLocation::Remote { host, path } => {
            let (fold, path) = (requester.host.member.current_fold(), format!("{path}/{verb}"));
            requester.host.member.peers().post_json(&fold, host, &path, body, timeout + FORWARD_MARGIN).await
        }
    }
}

fn locate_guest(requester: &Requester, name: &str) -> Result<(VmId, HostId), Problem> {
    let fold = requester.host.member.current_fold();
    let (vm, vm_record) = requester.caller.authorized_vm(&fold.state, name)?;
    let permit = vm_record.permit.ok_or_else(|| {
        Problem::new(Code::NotRunning, format!("VM {name} is not running")).action(format!("`quorate vm start {name}`"))
    })?;
    if requester.is_forwarded() && permit.host != requester.host.member.local_host_id() {
        // The VM has migrated since the other host forwarded this request. Forwarding it again could loop.
        let message = format!("VM {name} no longer runs on this host");
        return Err(Problem::new(Code::NotRunning, message).action("try again in a second"));
    }
    Ok((vm, permit.host))
}

fn locate_agent(requester: &Requester, name: &str) -> Result<AgentLocation, Problem> {
    let (vm, host) = locate_guest(requester, name)?;
    if host != requester.host.member.local_host_id() {
        return Ok(AgentLocation::Remote { host, path: format!("/v1/vms/{vm}/agent") });
    }
    requester.host.agent.guest_agent(vm).map(AgentLocation::Local).ok_or_else(|| vmm_not_running(name))
}

pub(super) fn vmm_not_running(name: &str) -> Problem {
    Problem::new(Code::NotRunning, format!("the VMM of VM {name} is not running"))
        .action("it may be starting or stopping; try again in a second")
}

fn view(agent: &GuestAgentProxy) -> AgentView {
    let agent_state = agent.view.borrow().clone();
    let filesystem = |filesystem: &crate::guest_agent::responses::FilesystemUsage| FilesystemView {
        mountpoint: filesystem.mountpoint.clone(),
        used_bytes: Some(filesystem.used_bytes),
        total_bytes: Some(filesystem.total_bytes),
    };
    AgentView {
        health: match agent_state.health {
            Health::Absent => AgentHealth::Absent,
            Health::Up => AgentHealth::Up,
            Health::Unresponsive => AgentHealth::Silent,
        },
        version: agent_state.version,
        frozen: agent_state.frozen,
        filesystems: agent_state.filesystems.iter().map(filesystem).collect(),
    }
}

async fn exec_and_wait(agent: &GuestAgentProxy, body: &Exec, wait: Duration) -> Result<ExecResponse, AgentError> {
    let input = STANDARD.decode(&body.input).map_err(|_| AgentError::NotBase64)?;
    let request = ExecRequest {
        path: body.path.clone(),
        arguments: body.arguments.clone(),
        environment: body.environment.clone(),
        input,
    };
    let deadline = Instant::now() + wait;
    let program = agent.handle.exec(request).await?;
    loop {
        match agent.handle.exec_status(program).await? {
            ExecStatus::Exited(outcome) => {
                return Ok(ExecResponse {
                    ended: true,
                    code: outcome.exit_code,
                    signal: outcome.signal,
                    cut: outcome.stdout.is_truncated || outcome.stderr.is_truncated,
                    output: STANDARD.encode(&outcome.stdout.bytes),
                    errors: STANDARD.encode(&outcome.stderr.bytes),
                });
            }
            ExecStatus::Running if Instant::now() >= deadline => {
                let empty = String::new;
                let (output, errors) = (empty(), empty());
                return Ok(ExecResponse { ended: false, code: None, signal: None, output, errors, cut: false });
            }
            ExecStatus::Running => tokio::time::sleep(EXEC_POLL_INTERVAL).await,
        }
    }
}

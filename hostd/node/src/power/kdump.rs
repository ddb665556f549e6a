//! The wait for a crash dump before a power-off ([`statemachine::fencing::kdump`]). `fence_kdump` exits at the first
//! message of the crashed host, so it is run again until the messages stop.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use statemachine::fencing::kdump::{self, Timeouts};
use statemachine::ids::HostId;
use statemachine::state::{FenceDevice, PowerOperation, State};

use super::agents::{Device, FenceAgents};

/// Limits how often the agent is started, however fast the messages come.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// For the agent to start and to resolve a name, in addition to its own timeout.
const AGENT_MARGIN: Duration = Duration::from_secs(10);
/// The agent exits with 1 after a timeout and after an error; only its output distinguishes them.
const TIMEOUT_OUTPUT: &str = "timeout after";

#[derive(Debug, PartialEq, Eq)]
enum DumpWaitOutcome {
    NoMessage,
    MessagesStopped,
    TimedOut,
}

/// Returns when the order may be executed. A listener that fails does not prevent fencing.
pub(super) async fn wait_for_dump(agents: &FenceAgents, state: &State, host: HostId, order: &PowerOperation) {
    let (Some(device), Some(stored_host)) = (kdump::delaying_device(state, host, order), state.hosts.get(&host)) else {
        return;
    };
    let name = stored_host.name.as_str();
    match wait(agents, device, name, &stored_host.address).await {
        Ok(DumpWaitOutcome::NoMessage) => tracing::info!("host {name} sent no kdump message; powering it off"),
        Ok(DumpWaitOutcome::MessagesStopped) => {
            tracing::info!("the kdump messages of host {name} stopped; powering it off")
        }
        Ok(DumpWaitOutcome::TimedOut) => {
            tracing::warn!("the crash dump of host {name} exceeded dump_timeout; powering it off");
        }
        Err(why) => tracing::warn!(
            "cannot listen for kdump messages of host {name}: {why}; powering it off without waiting; give each \
             host's fence_kdump device an `ipport` that is free on all hosts"
        ),
    }
}

async fn wait(
    agents: &FenceAgents,
    device: &FenceDevice,
    name: &str,
    address: &str,
) -> Result<DumpWaitOutcome, String> {
    let timeouts = Timeouts::from_device(device)?;
    let listener = listener_device(device, address, timeouts);
    if !receive_message(agents, &listener, timeouts).await? {
        return Ok(DumpWaitOutcome::NoMessage);
    }
    tracing::warn!("host {name} is writing a crash dump; its power-off waits for up to {} s", timeouts.dump_s);
    let dump = wait_until_messages_stop(agents, &listener, timeouts);
    match tokio::time::timeout(Duration::from_secs(timeouts.dump_s), dump).await {
        Ok(result) => result.map(|()| DumpWaitOutcome::MessagesStopped),
        Err(_) => Ok(DumpWaitOutcome::TimedOut),
    }
}

async fn wait_until_messages_stop(agents: &FenceAgents, listener: &Device, timeouts: Timeouts) -> Result<(), String> {
    while receive_message(agents, listener, timeouts).await? {
        tokio::time::sleep(RESTART_DELAY).await;
    }
    Ok(())
}

/// Whether a message arrived within the message timeout.
async fn receive_message(agents: &FenceAgents, listener: &Device, timeouts: Timeouts) -> Result<bool, String> {
    let (code, output) =
        agents.run_with_timeout(listener, "off", Duration::from_secs(timeouts.message_s) + AGENT_MARGIN).await?;
    match code {
        0 => Ok(true),
        _ if output.contains(TIMEOUT_OUTPUT) => Ok(false),
        _ => Err(output),
    }
}

/// The agent accepts messages only from `nodename`, which is the host's address unless the device names another.
fn listener_device(device: &FenceDevice, address: &str, timeouts: Timeouts) -> Device {
    let mut options = device.options.clone();
    options.remove(kdump::DUMP_TIMEOUT_OPTION);
    options.insert(kdump::MESSAGE_TIMEOUT_OPTION.to_owned(), timeouts.message_s.to_string());
    if let Ok(address) = address.parse::<SocketAddr>() {
        options.entry("nodename".to_owned()).or_insert_with(|| address.ip().to_string());
    }
    let (name, agent) = (device.name.clone(), device.agent.clone());
    Device { name, agent, options, secrets: BTreeMap::new(), order: device.order }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::path::Path;

    use super::*;

    const SENDER: &str = "/usr/libexec/fence-agents/fence_kdump_send";

    #[tokio::test]
    async fn only_messages_of_the_lost_host_delay_the_power_off_and_only_up_to_the_limit() {
        let agents = FenceAgents::default();
        if agents.path(kdump::AGENT).is_none() || !Path::new(SENDER).exists() {
            eprintln!("skipped: fence_kdump or fence_kdump_send is not installed; `apt install fence-agents`");
            return;
        }
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port().to_string();
        let device = |timeout: &str| {
            let options = [("ipport", port.as_str()), ("timeout", timeout), ("dump_timeout", "1")];
            FenceDevice {
                name: "kdump".to_owned(),
                agent: kdump::AGENT.to_owned(),
                options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                secrets: BTreeMap::new(),
                order: 1,
            }
        };
        let result = wait(&agents, &device("2"), "n2", "127.0.0.1:7443").await;
        assert!(result.is_err(), "the port is in use: {result:?}");
        drop(socket);

        let mut sender = tokio::process::Command::new(SENDER);
        let _sender = sender.args(["-i", "1", "-p", port.as_str(), "127.0.0.1"]).kill_on_drop(true).spawn().unwrap();
        assert_eq!(wait(&agents, &device("2"), "n3", "127.0.0.3:7443").await, Ok(DumpWaitOutcome::NoMessage));
        assert_eq!(wait(&agents, &device("60"), "n2", "127.0.0.1:7443").await, Ok(DumpWaitOutcome::TimedOut));
    }
}

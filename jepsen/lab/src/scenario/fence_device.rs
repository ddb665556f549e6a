//! Simulated BMCs for the lab's hosts: one listener at the lab's address, used by the `fence_lab` agent, with
//! configurable faults.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::stage::ScenarioContext;
use crate::control::{self, PowerAction, Request};
use crate::net;
use crate::state::HostId;

const EXIT_FAILURE: u8 = 1;
const EXIT_POWER_IS_OFF: u8 = 2;

const ADDRESS: &str = "10.77.0.254";
const PORT: u16 = 6230;
const PASSWORD: &str = "lab-s3cret";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behavior {
    Healthy,
    /// Accepts the connection and never responds.
    Unresponsive,
    /// Each response takes several seconds.
    Slow,
    /// Reports success but does nothing.
    FalseSuccess,
    /// Rejects the password.
    LoginRejected,
}

pub(crate) struct FenceDevices {
    behavior: Arc<Mutex<Behavior>>,
}

impl FenceDevices {
    /// Starts the listener and configures a device for each host.
    pub(crate) async fn install(
        stage: &ScenarioContext,
        via: HostId,
        hosts: impl Iterator<Item = HostId>,
    ) -> Result<FenceDevices> {
        let netns = format!("quorate-lab-{}", stage.dir.path_hash());
        let listener = std::thread::spawn(move || listen_in_netns(&netns)).join();
        let listener = listener.map_err(|_| anyhow::anyhow!("the fence device thread panicked"))??;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let behavior = Arc::new(Mutex::new(Behavior::Healthy));
        let (socket, shared_behavior) = (stage.dir.control_socket(), behavior.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (socket, behavior) =
                    (socket.clone(), *shared_behavior.lock().unwrap_or_else(PoisonError::into_inner));
                tokio::spawn(async move {
                    if let Err(error) = serve_connection(stream, socket, behavior).await {
                        println!("  a fence device: {error:#}");
                    }
                });
            }
        });
        for host in hosts {
            let add = format!(
                "echo {PASSWORD} | quorate fence-device create {host} bmc --agent fence_lab --option ip={ADDRESS} --option plug={host} --password-file -"
            );
            stage.sh(via, &add).await?;
            verify(stage, via, host).await?;
        }
        Ok(FenceDevices { behavior })
    }

    pub(crate) fn set_behavior(&self, behavior: Behavior) {
        *self.behavior.lock().unwrap_or_else(PoisonError::into_inner) = behavior;
    }
}

/// Verifies the device of a running host now, instead of at the leader's next check.
pub(crate) async fn verify(stage: &ScenarioContext, via: HostId, host: HostId) -> Result<()> {
    stage.quorate(via, &["fence-device", "test", &host.to_string()]).await.map(drop)
}

/// Runs on its own thread. The socket stays in the network namespace in which it was created.
fn listen_in_netns(netns: &str) -> Result<TcpListener> {
    net::enter(netns)?;
    let listener = TcpListener::bind((ADDRESS, PORT)).context("listen for fence agents")?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

async fn serve_connection(mut stream: TcpStream, socket: PathBuf, behavior: Behavior) -> Result<()> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader).lines();
    let (mut action, mut plug, mut password) = (String::new(), String::new(), String::new());
    while let Some(line) = lines.next_line().await? {
        match line.split_once('=') {
            Some(("action", value)) => value.clone_into(&mut action),
            Some(("plug", value)) => value.clone_into(&mut plug),
            Some(("password", value)) => value.clone_into(&mut password),
            _ if line == "." => break,
            _ => {}
        }
    }
    let host: HostId = plug.parse().map_err(anyhow::Error::msg)?;
    let (code, message) = match behavior {
        Behavior::Unresponsive => {
            tokio::time::sleep(Duration::from_secs(60)).await;
            return Ok(());
        }
        Behavior::LoginRejected => (EXIT_FAILURE, "Unable to connect/login to fencing device"),
        _ if password != PASSWORD => (EXIT_FAILURE, "Unable to connect/login to fencing device"),
        Behavior::FalseSuccess => (if action == "status" { EXIT_POWER_IS_OFF } else { 0 }, "Success"),
        Behavior::Healthy | Behavior::Slow => {
            if behavior == Behavior::Slow {
                tokio::time::sleep(Duration::from_secs(4)).await;
            }
            (execute(&socket, host, &action).await?, "Success")
        }
    };
    writer.write_all(format!("{code}\n{message}\n").as_bytes()).await?;
    Ok(())
}

async fn execute(socket: &Path, host: HostId, action: &str) -> Result<u8> {
    let send = async |request| control::request(socket, &request, &mut |_| {}).await;
    let power = async |action| send(Request::Power { host, action, wait_s: None }).await;
    match action {
        "off" => power(PowerAction::Off).await.map(|_| 0),
        "on" => power(PowerAction::On).await.map(|_| 0),
        "status" => {
            let status = send(Request::Status).await?;
            let hosts = status["hosts"].as_array().context("the lab lists no hosts")?;
            let host_status =
                hosts.iter().find(|it| it["host"] == host.to_string()).context("the lab has no such host")?;
            Ok(if host_status["power"] == "off" { EXIT_POWER_IS_OFF } else { 0 })
        }
        other => bail!("unsupported fence action {other}"),
    }
}

//! Operations on the lab's hosts: power, network faults and status.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Progress, consoles};
use crate::agent::Agent;
use crate::control::{LinkChange, PowerAction, Reply};
use crate::image::Images;
use crate::nbd::BlockServer;
use crate::paths::LabDir;
use crate::process::ProcessId;
use crate::state::{HostId, HostState, LabState, Power};
use crate::witness::JsonLinesLog;
use crate::{machine, net, qmp};

const AGENT_PING_TIMEOUT: Duration = Duration::from_secs(2);
const AGENT_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const TC_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of log lines included in an error.
const TAIL_LINES: usize = 12;
/// Start attempts. QEMU crashes in about one of several dozen starts (docs/development/lab.md).
const MAX_START_ATTEMPTS: u32 = 3;

pub(crate) struct Hosts {
    dir: LabDir,
    pub block_server: Arc<BlockServer>,
    state: Mutex<LabState>,
    hosts: BTreeMap<HostId, Host>,
}

struct Host {
    agent: Agent,
    console_log: Arc<JsonLinesLog>,
    /// Serializes this host's power changes.
    power_lock: tokio::sync::Mutex<()>,
}

impl Hosts {
    pub(crate) fn new(dir: LabDir, state: LabState) -> Result<Self> {
        let block_server = BlockServer::start(&dir, &state.config)?;
        let mut hosts = BTreeMap::new();
        for id in state.config.host_ids() {
            let host = Host {
                agent: Agent::new(dir.host_socket(id, "agent")),
                console_log: Arc::new(JsonLinesLog::append_to(&dir.console_event_log(id))?),
                power_lock: tokio::sync::Mutex::new(()),
            };
            hosts.insert(id, host);
        }
        Ok(Self { dir, block_server, state: Mutex::new(state), hosts })
    }

    pub(crate) fn agent(&self, id: HostId) -> Result<&Agent> {
        self.host_state(id)?.expect_running(id)?;
        Ok(&self.host(id)?.agent)
    }

    pub(crate) async fn start_all(self: &Arc<Self>, timeout: Duration, progress: &Progress) -> Result<Value> {
        let ids: Vec<HostId> = self.hosts.keys().copied().collect();
        let start = Instant::now();
        let mut waits = tokio::task::JoinSet::new();
        for id in ids {
            self.start(id).await?;
            let (hosts, progress) = (Arc::clone(self), progress.clone());
            waits.spawn(async move { hosts.wait_until_up(id, timeout, &progress).await });
        }
        while let Some(wait) = waits.join_next().await {
            wait??;
        }
        Ok(json!({"seconds": start.elapsed().as_secs_f64()}))
    }

    pub(crate) async fn apply_power_action(
        self: &Arc<Self>,
        id: HostId,
        action: PowerAction,
        wait: Option<Duration>,
        progress: &Progress,
    ) -> Result<Value> {
        let host = self.host(id)?;
        let power_guard = host.power_lock.lock().await;
        let state = self.host_state(id)?;
        let qmp_socket = self.dir.host_socket(id, "qmp");
        let mut response = Value::Null;
        match action {
            PowerAction::Off => {
                let lost_bytes = self.block_server.lose_power(id);
                // Record this before killing the emulator, so that its exit is not handled as unexpected.
                self.set_power(id, Power::Off, None)?;
                if let Some(qemu) = state.qemu {
                    tokio::task::spawn_blocking(move || qemu.kill_and_wait()).await??;
                }
                host.agent.disconnect().await;
                response = json!({"unflushed_bytes_lost": lost_bytes});
            }
            PowerAction::On => {
                drop(power_guard);
                self.start(id).await?;
            }
            PowerAction::Reset => {
                state.expect_running(id)?;
                qmp::execute(&qmp_socket, "system_reset").await?;
                host.agent.disconnect().await;
                self.wait_until_agent_closed(id).await?;
                self.restore_delay_when_up(id);
            }
            PowerAction::Pause | PowerAction::Resume => {
                let (from, to, command) = match action {
                    PowerAction::Pause => (Power::On, Power::Paused, "stop"),
                    _ => (Power::Paused, Power::On, "cont"),
                };
                state.expect_power(id, from)?;
                qmp::execute(&qmp_socket, command).await?;
                self.set_power(id, to, state.qemu)?;
            }
            PowerAction::Stall | PowerAction::Unstall => {
                let (from, to, signal) = match action {
                    PowerAction::Stall => (Power::On, Power::Stalled, Signal::SIGSTOP),
                    _ => (Power::Stalled, Power::On, Signal::SIGCONT),
                };
                state.expect_power(id, from)?;
                state.qemu.context("the host is powered on but has no process")?.signal(signal)?;
                self.set_power(id, to, state.qemu)?;
            }
        }
        if let Some(timeout) = wait.filter(|_| matches!(action, PowerAction::On | PowerAction::Reset)) {
            self.wait_until_up(id, timeout, progress).await?;
        }
        Ok(response)
    }

    pub(crate) async fn change_link(&self, id: HostId, change: LinkChange) -> Result<Value> {
        let (netns, states, host) = {
            let mut state = self.state();
            let host = state.hosts.iter_mut().find(|host| host.id == id).with_context(|| unknown_host_message(id))?;
            match change {
                LinkChange::Cut => host.link.cut = true,
                LinkChange::Heal => host.link = Default::default(),
                LinkChange::Delay { ms } => host.link.delay_ms = ms,
                LinkChange::Loss { percent } => host.link.loss_percent = percent,
            }
            let host = host.clone();
            state.save(&self.dir)?;
            (state.config.netns.clone(), state.hosts.clone(), host)
        };
        net::apply_filter(&netns, &states)?;
        if matches!(change, LinkChange::Heal | LinkChange::Delay { .. }) {
            self.apply_delay(&netns, &host).await?;
        }
        Ok(serde_json::to_value(host.link)?)
    }

    pub(crate) async fn status(&self) -> Result<Value> {
        let state = self.state().clone();
        let mut rows = Vec::new();
        for host in &state.hosts {
            let agent_up = match (host.power, self.hosts.get(&host.id)) {
                (Power::On, Some(host_handle)) => host_handle.agent.is_responsive(AGENT_PING_TIMEOUT).await,
                _ => false,
            };
            rows.push(json!({
                "host": host.id.to_string(),
                "address": host.id.address(),
                "power": host.power,
                "agent": agent_up,
                "pid": host.qemu.map(|qemu| qemu.pid),
                "link": host.link,
                "unflushed_bytes": self.block_server.volatile_bytes(host.id),
                "hung_exports": self.block_server.hung_exports(host.id),
            }));
        }
        Ok(json!({"config": state.config, "hosts": rows}))
    }

    /// Starts a host's emulator unless it is already running.
    async fn start(self: &Arc<Self>, id: HostId) -> Result<()> {
        let host = self.host(id)?;
        let _power_guard = host.power_lock.lock().await;
        if self.host_state(id)?.qemu.is_some_and(|qemu| qemu.is_alive()) {
            return Ok(());
        }
        let config = self.state().config.clone();
        let images = Images::current(&self.dir)?;
        for kind in ["qmp", "serial", "agent", "console"] {
            // Remove the stale sockets of a killed emulator, so that no client connects to them instead of the new
            // ones.
            let _ = std::fs::remove_file(self.dir.host_socket(id, kind));
        }
        let log_path = self.dir.qemu_log(id);
        let log = OpenOptions::new().create(true).append(true).open(&log_path).context("open the emulator's log")?;
        // Add a marker, so that the log's last line is never from an earlier emulator.
        std::io::Write::write_all(&mut &log, b"power on\n").context("write the emulator's log")?;
        let mut command = net::command_in_netns(&config.netns, machine::EMULATOR);
        command.args(machine::arguments(&self.dir, &config, &images, id));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut child = tokio::process::Command::from(command).spawn().context("start the emulator")?;
        let qemu = ProcessId::from_pid(child.id().context("the emulator exited immediately")?)?;
        self.set_power(id, Power::On, Some(qemu))?;
        let hosts = Arc::clone(self);
        tokio::spawn(async move {
            let exit_status = child.wait().await;
            hosts.on_emulator_exit(id, qemu, exit_status.map(|status| status.to_string()));
        });
        let console_log = Arc::clone(&host.console_log);
        tokio::spawn(consoles::collect(id, self.dir.host_socket(id, "console"), console_log));
        self.restore_delay_when_up(id);
        Ok(())
    }

    /// Handles an emulator's exit. Whatever the cause (power off, poweroff on the host, a crash), its disks lose power.
    fn on_emulator_exit(&self, id: HostId, qemu: ProcessId, how: std::io::Result<String>) {
        let is_current = self.host_state(id).is_ok_and(|state| state.qemu == Some(qemu));
        tracing::info!(host = %id, pid = qemu.pid, ?how, is_current, "emulator exited");
        if is_current {
            self.block_server.lose_power(id);
            if let Err(error) = self.set_power(id, Power::Off, None) {
                tracing::error!(host = %id, error = format!("{error:#}"), "cannot save the state");
            }
        }
    }

    async fn wait_until_up(self: &Arc<Self>, id: HostId, timeout: Duration, progress: &Progress) -> Result<()> {
        let start = Instant::now();
        let host = self.host(id)?;
        let socket = self.dir.host_socket(id, "qmp");
        let mut start_attempts = 1;
        loop {
            let state = self.host_state(id)?;
            if state.qemu.is_none() {
                if start_attempts == MAX_START_ATTEMPTS || !machine::emulator_crashed(&self.dir, id) {
                    bail!("{id} exited before it was up\n{}", self.log_tails(id));
                }
                start_attempts += 1;
                let text = format!("the emulator of {id} crashed: {}; restarting it", self.last_emulator_line(id));
                let _ = progress.try_send(Reply::Progress { text });
                self.start(id).await?;
                continue;
            }
            let is_agent_port_open =
                state.power == Power::On && qmp::frontend_is_open(&socket, "agent").await.unwrap_or(false);
            if is_agent_port_open && host.agent.is_responsive(AGENT_PING_TIMEOUT).await {
                if let Some(Err(error)) = state.qemu.map(|qemu| machine::coalesce_timers(&self.state().config, qemu)) {
                    tracing::warn!(host = %id, %error, "cannot set the emulator's timer slack, so it runs more slowly");
                }
                let text = format!("{id} responds after {:.1} s", start.elapsed().as_secs_f64());
                let _ = progress.try_send(Reply::Progress { text });
                return Ok(());
            }
            if start.elapsed() > timeout {
                bail!("{id} is not up after {} s\n{}", timeout.as_secs(), self.log_tails(id));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// After a reset, the old agent's port may still appear open for a moment.
    async fn wait_until_agent_closed(&self, id: HostId) -> Result<()> {
        let socket = self.dir.host_socket(id, "qmp");
        let deadline = Instant::now() + AGENT_CLOSE_TIMEOUT;
        while qmp::frontend_is_open(&socket, "agent").await? && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Reapplies the delay after a boot, which clears a delay set inside the host.
    fn restore_delay_when_up(self: &Arc<Self>, id: HostId) {
        if self.host_state(id).is_ok_and(|state| state.link.delay_ms == 0) {
            return;
        }
        let hosts = Arc::clone(self);
        tokio::spawn(async move {
            let (progress, _) = tokio::sync::mpsc::channel(1);
            let restored = async {
                hosts.wait_until_up(id, BOOT_TIMEOUT, &progress).await?;
                let netns = hosts.state().config.netns.clone();
                hosts.apply_delay(&netns, &hosts.host_state(id)?).await
            };
            if let Err(error) = restored.await {
                tracing::error!(host = %id, error = format!("{error:#}"), "cannot reapply this host's network delay");
            }
        });
    }

    async fn apply_delay(&self, netns: &str, host: &HostState) -> Result<()> {
        let is_applied_on_tap = net::try_delay_on_tap(netns, host)?;
        if is_applied_on_tap && host.link.delay_ms > 0 {
            return Ok(());
        }
        // This machine has no netem, or the delay is being cleared; update the host's side.
        if host.power != Power::On {
            return Ok(());
        }
        let argv = net::host_delay_command(host.link.delay_ms);
        let result = self.host(host.id)?.agent.run(&argv, &[], TC_TIMEOUT).await?;
        if result.exit_code != 0 {
            bail!("tc on {} cannot set the delay: {}", host.id, String::from_utf8_lossy(&result.stderr).trim());
        }
        Ok(())
    }

    fn last_emulator_line(&self, id: HostId) -> String {
        let text = std::fs::read(self.dir.qemu_log(id)).unwrap_or_default();
        String::from_utf8_lossy(&text).lines().last().unwrap_or_default().to_owned()
    }

    /// The tails of the serial log and the emulator log, for error messages.
    fn log_tails(&self, id: HostId) -> String {
        let tail = |path: std::path::PathBuf| {
            let text = std::fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&text).into_owned();
            let lines: Vec<&str> = text.lines().collect();
            let from = lines.len().saturating_sub(TAIL_LINES);
            format!("last lines of {}:\n  {}", path.display(), lines[from..].join("\n  "))
        };
        format!("{}\n{}", tail(self.dir.serial_log(id)), tail(self.dir.qemu_log(id)))
    }

    fn host(&self, id: HostId) -> Result<&Host> {
        self.hosts.get(&id).with_context(|| unknown_host_message(id))
    }

    fn host_state(&self, id: HostId) -> Result<HostState> {
        let state = self.state();
        state.hosts.iter().find(|host| host.id == id).cloned().with_context(|| unknown_host_message(id))
    }

    fn set_power(&self, id: HostId, power: Power, qemu: Option<ProcessId>) -> Result<()> {
        let mut state = self.state();
        let host = state.hosts.iter_mut().find(|host| host.id == id).with_context(|| unknown_host_message(id))?;
        host.power = power;
        host.qemu = qemu;
        state.save(&self.dir)
    }

    fn state(&self) -> MutexGuard<'_, LabState> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl HostState {
    fn expect_running(&self, id: HostId) -> Result<()> {
        match self.power {
            Power::On => Ok(()),
            Power::Off => bail!("{id} is off: `lab power {id} on`"),
            Power::Paused => bail!("{id} is paused: `lab power {id} resume`"),
            Power::Stalled => bail!("{id} is stalled: `lab power {id} unstall`"),
        }
    }

    fn expect_power(&self, id: HostId, power: Power) -> Result<()> {
        if self.power != power {
            bail!("{id} is {:?}, not {power:?}: see `lab status`", self.power);
        }
        Ok(())
    }
}

fn unknown_host_message(id: HostId) -> String {
    format!("this lab has no {id}: see `lab status`")
}

//! Runs fence agents (`fence_ipmilan`, `fence_redfish`, ...). An agent reads its action and options as lines on
//! standard input and returns an exit code. For `status`, 0 is on and 2 is off.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use statemachine::state::{FenceDevice, PowerAction};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::Instant;

use crate::text::abridged;

const EXIT_CODE_POWER_OFF: i32 = 2;

/// BMCs are slow, but an agent that takes longer than this is hung.
const AGENT_TIMEOUT: Duration = Duration::from_secs(40);
/// Options for the seconds that an agent waits after it has sent its command.
const WAIT_OPTIONS: [&str; 2] = ["power_timeout", "power_wait"];
const MAX_SWITCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The agents' library prints this line after the cause of a usage error.
const USAGE_HINT: &str = "Please use '-h' for usage";
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(500);
const ERROR_MAX_BYTES: usize = 200;
/// The two names of one option each. An agent uses the last that it reads, which is the first here.
const PLUG_OPTIONS: [&str; 2] = ["port", "plug"];
const SEPARATOR_OPTIONS: [&str; 2] = ["plug_separator", "plug-separator"];

/// A fence device with its decrypted secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Device {
    pub name: String,
    pub agent: String,
    pub options: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, String>,
    pub order: u8,
}

impl Device {
    fn timeout(&self, action: &str) -> Duration {
        let waits = self.options.iter().filter(|(key, _)| WAIT_OPTIONS.contains(&key.replace('-', "_").as_str()));
        let parse_duration = |seconds: &String| Duration::try_from_secs_f64(seconds.parse().ok()?).ok();
        let waits = waits.filter_map(|(_, seconds)| parse_duration(seconds));
        // An agent sleeps for `delay` before it sends the command, whose order may be stale by then.
        let has_long_delay =
            self.options.get("delay").and_then(parse_duration).is_some_and(|delay| delay >= AGENT_TIMEOUT);
        match action == "status" || has_long_delay {
            true => AGENT_TIMEOUT,
            false => waits.fold(AGENT_TIMEOUT, Duration::saturating_add).min(MAX_SWITCH_TIMEOUT),
        }
    }
}

/// What a check of a device found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlugStatus {
    pub power: PowerAction,
    /// The plugs that are off, if the device has plugs.
    pub off_plugs: Vec<String>,
}

/// Locates and runs the installed fence agents.
#[derive(Debug, Clone)]
pub struct FenceAgents {
    pub(super) directories: Vec<PathBuf>,
    /// How long the device may take to report the new power state after a command.
    confirm_timeout: Duration,
}

impl Default for FenceAgents {
    fn default() -> FenceAgents {
        let directories = ["/usr/local/sbin", "/usr/sbin", "/usr/bin", "/sbin"].map(PathBuf::from).into();
        FenceAgents { directories, confirm_timeout: Duration::from_secs(20) }
    }
}

impl FenceAgents {
    /// Powers a host on or off. Devices with the same `order` form a level and run in parallel; levels are tried until
    /// one succeeds.
    pub async fn set_power(&self, devices: &[Device], action: PowerAction) -> Result<(), String> {
        self.set_power_by_level(action, || std::future::ready(Ok(devices.to_vec()))).await
    }

    /// As [`FenceAgents::set_power`], with the devices fetched again before each level.
    pub(super) async fn set_power_by_level<F>(
        &self,
        action: PowerAction,
        fetch_devices: impl Fn() -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<Vec<Device>, String>>,
    {
        let (mut next_level, mut errors) = (0, Vec::new());
        loop {
            let mut devices = fetch_devices().await?;
            devices.retain(|device| device.order >= next_level);
            let Some(level) = devices.iter().map(|device| device.order).min() else {
                errors.push("the host has no usable fence device left".to_owned());
                return Err(errors.join("; "));
            };
            let following_level = devices.iter().map(|device| device.order).filter(|order| *order > level).min();
            devices.retain(|device| device.order == level);
            let results = join_all(devices.iter().map(|device| self.set_device_power(device, action))).await;
            if results.iter().all(Result::is_ok) {
                return Ok(());
            }
            errors.extend(results.into_iter().filter_map(Result::err));
            let Some(following_level) = following_level else { return Err(errors.join("; ")) };
            next_level = following_level;
        }
    }

    /// Never uses the `reboot` action, which would not confirm the current power state.
    async fn set_device_power(&self, device: &Device, action: PowerAction) -> Result<(), String> {
        let with_device_name = |why: String| format!("{}: {why}", device.name);
        if self.status(device).await == Ok(action) {
            return Ok(());
        }
        let verb = match action {
            PowerAction::Off => "off",
            PowerAction::On => "on",
        };
        match self.run(device, verb).await.map_err(with_device_name)? {
            (0, _) => {}
            (_, message) => return Err(with_device_name(message)),
        }
        let deadline = Instant::now() + self.confirm_timeout;
        loop {
            match self.status(device).await {
                Ok(power) if power == action => return Ok(()),
                status if Instant::now() >= deadline => {
                    let cause = status.map_or_else(|why| why, |_| "the power state did not change".to_owned());
                    return Err(with_device_name(format!("sent power {verb}, but {cause}")));
                }
                _ => tokio::time::sleep(STATUS_POLL_INTERVAL).await,
            }
        }
    }

    pub async fn status(&self, device: &Device) -> Result<PowerAction, String> {
        match self.run(device, "status").await? {
            (0, _) => Ok(PowerAction::On),
            (EXIT_CODE_POWER_OFF, _) => Ok(PowerAction::Off),
            (_, message) => Err(message),
        }
    }

    /// The status for a check of the device: `on` only if every plug in its list is on. An agent reports a list as on
    /// if any plug is, which would hide a wrong outlet.
    pub(super) async fn status_of_each_plug(&self, device: &Device) -> Result<PlugStatus, String> {
        let Some((key, list)) = PLUG_OPTIONS.iter().find_map(|key| device.options.get_key_value(*key)) else {
            return Ok(PlugStatus { power: self.status(device).await?, off_plugs: Vec::new() });
        };
        let separator = SEPARATOR_OPTIONS.iter().find_map(|key| device.options.get(*key));
        let separator = separator.filter(|it| !it.is_empty()).map_or(",", String::as_str);
        let statuses = join_all(list.split(separator).map(async |plug| {
            let mut plug_device = device.clone();
            plug_device.options.insert(key.clone(), plug.to_owned());
            let power = self.status(&plug_device).await.map_err(|why| format!("plug {plug}: {why}"))?;
            Ok((power == PowerAction::Off).then(|| plug.to_owned()))
        }));
        let statuses: Vec<Result<Option<String>, String>> = statuses.await;
        // A plug that is off disqualifies the device even if another one did not respond.
        let off_plugs: Vec<String> = statuses.iter().flatten().flatten().cloned().collect();
        match statuses.into_iter().find_map(Result::err) {
            _ if !off_plugs.is_empty() => Ok(PlugStatus { power: PowerAction::Off, off_plugs }),
            Some(why) => Err(why),
            None => Ok(PlugStatus { power: PowerAction::On, off_plugs }),
        }
    }

    pub(super) fn path(&self, agent: &str) -> Option<PathBuf> {
        self.directories.iter().map(|directory| directory.join(agent)).find(|path| path.exists())
    }

    pub(super) fn installed_path(&self, agent: &str) -> Result<PathBuf, String> {
        self.path(agent).ok_or_else(|| {
            let (host, install) = (host_name(), distro::Package::FenceAgents.install_hint());
            format!("{agent} is not installed on {host}; check the agent's name, or {install} there")
        })
    }

    async fn run(&self, device: &Device, action: &str) -> Result<(i32, String), String> {
        self.run_with_timeout(device, action, device.timeout(action)).await
    }

    /// The agent's exit code, and the last line of its output.
    pub(super) async fn run_with_timeout(
        &self,
        device: &Device,
        action: &str,
        timeout: Duration,
    ) -> Result<(i32, String), String> {
        let path = self.installed_path(&device.agent)?;
        let outcome = tokio::time::timeout(timeout, run_agent(&path, device, action)).await;
        let (code, message) = match outcome {
            Ok(result) => result.map_err(|error| format!("cannot run {}: {error}", device.agent))?,
            Err(_) => return Err(format!("{} timed out after {} s", device.agent, timeout.as_secs())),
        };
        let cause = message.lines().rev().find(|line| !line.trim().is_empty() && !line.contains(USAGE_HINT));
        let cause = cause.unwrap_or("it failed without a message");
        // The library logs `2026-01-31 12:00:00,000 ERROR: ...`.
        let cause = cause.find(" ERROR: ").map_or(cause, |offset| &cause[offset + 1..]);
        Ok((code, abridged(&redact_secrets(device, cause), ERROR_MAX_BYTES)))
    }
}

async fn run_agent(path: &Path, device: &Device, action: &str) -> std::io::Result<(i32, String)> {
    let mut process = Command::new(path);
    // A timeout drops this future, which kills the agent.
    process.kill_on_drop(true).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = process.spawn()?;
    let mut request = format!("action={action}\n");
    for (key, value) in device.options.iter().chain(&device.secrets) {
        request.push_str(&format!("{key}={value}\n"));
    }
    if let Some(mut input) = child.stdin.take() {
        // An agent may succeed without reading all of its input.
        let _ = input.write_all(request.as_bytes()).await;
    }
    let output = child.wait_with_output().await?;
    // Exit code 2 means both "off" and "bad arguments" (EC_BAD_ARGS). With the first an agent prints the status.
    let is_error = !output.stderr.is_empty() && !String::from_utf8_lossy(&output.stdout).contains("Status: OFF");
    let code = output.status.code().filter(|code| *code != EXIT_CODE_POWER_OFF || !is_error).unwrap_or(1);
    let message = [output.stdout, output.stderr].concat();
    Ok((code, String::from_utf8_lossy(&message).into_owned()))
}

fn redact_secrets(device: &Device, message: &str) -> String {
    // Earlier releases stored some credentials among the options.
    let credentials = device.options.iter().filter(|(key, _)| FenceDevice::is_credential(key));
    let secrets = device.secrets.iter().chain(credentials).map(|(_, value)| value).filter(|secret| !secret.is_empty());
    // Agents also print command lines, with quotes escaped for a shell.
    let mut secrets: Vec<_> = secrets.flat_map(|secret| [secret.clone(), secret.replace('\'', r"'\''")]).collect();
    // The longest first, because one secret may contain another.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets.iter().fold(message.to_owned(), |message, secret| message.replace(secret, "***"))
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// A mock agent whose devices are files that contain `on` or `off`.
    fn agents(directory: &Path, script: &str) -> FenceAgents {
        let path = directory.join("fence_file");
        std::fs::write(
            &path,
            format!("#!/bin/sh\nwhile IFS= read -r line; do command export \"$line\" 2>&-; done\n{script}"),
        )
        .unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        FenceAgents { directories: vec![directory.to_owned()], confirm_timeout: Duration::from_secs(1) }
    }

    const WORKING_AGENT: &str = "[ \"$password\" = s3cret ] || { echo \"wrong: $password\" >&2; exit 1; }\n\
        case $action in status) [ \"$(cat \"$ip\")\" = on ] || exit 2 ;; *) echo \"$action\" >\"$ip\" ;; esac\n";

    fn device(directory: &Path, name: &str, order: u8, password: &str) -> Device {
        let file = directory.join(name);
        std::fs::write(&file, "on").unwrap();
        Device {
            name: name.to_owned(),
            agent: "fence_file".to_owned(),
            options: [("ip".to_owned(), file.display().to_string())].into(),
            secrets: [("password".to_owned(), password.to_owned())].into(),
            order,
        }
    }

    #[tokio::test]
    async fn devices_of_one_order_are_switched_together_and_the_next_when_they_fail() {
        let directory = tempfile::tempdir().unwrap();
        let agents = agents(directory.path(), WORKING_AGENT);
        let reads = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap().trim().to_owned();
        let mut devices = [("ipmi", 1, "guess"), ("left", 2, "s3cret"), ("right", 2, "s3cret")]
            .map(|(name, order, password)| device(directory.path(), name, order, password));
        agents.set_power(&devices, PowerAction::Off).await.unwrap();
        assert_eq!(["ipmi", "left", "right"].map(reads), ["on", "off", "off"]);
        agents.set_power(&devices, PowerAction::On).await.unwrap();
        assert_eq!(reads("left"), "on");

        devices[2].secrets.insert("password".to_owned(), "hunter2".to_owned());
        let why = agents.set_power(&devices, PowerAction::Off).await.unwrap_err();
        assert_eq!(why, "ipmi: wrong: ***; right: wrong: ***");
    }

    #[test]
    fn credentials_are_hidden_when_quoted_or_part_of_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let mut pdu = device(directory.path(), "pdu", 1, "private's123");
        pdu.options.insert("community".to_owned(), "private".to_owned());
        assert_eq!(redact_secrets(&pdu, r"snmpget -c 'private' -A 'private'\''s123'"), "snmpget -c '***' -A '***'");
    }

    #[tokio::test]
    async fn a_power_action_fails_if_the_status_does_not_confirm_it() {
        let directory = tempfile::tempdir().unwrap();
        let agents = agents(directory.path(), "exit 0\n");
        let why = agents.set_power(&[device(directory.path(), "ipmi", 1, "")], PowerAction::Off).await.unwrap_err();
        assert_eq!(why, "ipmi: sent power off, but the power state did not change");
    }

    #[tokio::test]
    async fn exit_code_2_with_an_error_is_not_the_status_off() {
        let directory = tempfile::tempdir().unwrap();
        let bmc = device(directory.path(), "ipmi", 1, "");
        let failing = agents(directory.path(), "echo 'ERROR: Failed: cannot read the key' >&2; exit 2\n");
        assert_eq!(failing.status(&bmc).await, Err("ERROR: Failed: cannot read the key".to_owned()));
        assert!(failing.set_power(std::slice::from_ref(&bmc), PowerAction::Off).await.is_err());
        let warning = agents(directory.path(), "echo 'WARNING: unknown option' >&2; echo 'Status: OFF'; exit 2\n");
        assert_eq!(warning.status(&bmc).await, Ok(PowerAction::Off));
    }

    #[tokio::test]
    async fn a_list_of_plugs_is_on_only_if_each_of_them_is() {
        let directory = tempfile::tempdir().unwrap();
        // As the agents' library does, the mock reports a list as on if any plug is. Only 3 and 4 are; 7 fails.
        let agents = agents(directory.path(), "case ${port:-$plug} in *[34]*) ;; 7) exit 1 ;; *) exit 2 ;; esac\n");
        for (options, expected) in [
            (&[("plug", "3,4")][..], PowerAction::On),
            (&[("plug", "3,9")], PowerAction::Off),
            (&[("port", "9, 4")], PowerAction::Off),
            (&[("plug", "7,9")], PowerAction::Off),
            (&[("plug", "3"), ("port", "4,9")], PowerAction::Off),
            (&[("plug", "3;9"), ("plug-separator", ";")], PowerAction::Off),
            (&[("plug", "3;9"), ("plug_separator", ";")], PowerAction::Off),
        ] {
            let mut pdu = device(directory.path(), "pdu", 1, "");
            pdu.options.extend(options.iter().map(|(key, value)| (key.to_string(), value.to_string())));
            let off_plugs = if expected == PowerAction::Off { vec!["9".to_owned()] } else { Vec::new() };
            assert_eq!(
                agents.status_of_each_plug(&pdu).await,
                Ok(PlugStatus { power: expected, off_plugs }),
                "{options:?}"
            );
        }
    }

    #[tokio::test]
    async fn an_agent_that_is_missing_is_named_with_what_to_install() {
        let directory = tempfile::tempdir().unwrap();
        let agents = FenceAgents { directories: vec![directory.path().to_owned()], ..FenceAgents::default() };
        let why = agents.status(&device(directory.path(), "ipmi", 1, "")).await.unwrap_err();
        assert!(why.contains("fence_file is not installed") && why.contains("install fence-agents"), "{why}");
    }
}

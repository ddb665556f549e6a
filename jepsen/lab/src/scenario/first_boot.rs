//! `lab show first-boot`: a Debian disk boots with UEFI and applies the hostname, user, SSH key, address and script
//! from its cloud-init seed. A later BIOS boot on another host must keep them without applying the seed again.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;
use tokio::process::Command;

use super::agent;
use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::stage::{ConsoleLine, ScenarioContext};
use super::table::ResultTable;
use crate::image::root_disk;
use crate::nbd::{ROOT_DISK, UEFI_VARIABLES_DISK};
use crate::net;
use crate::state::{HostId, LabState};

const NAME: &str = "web1";
const USER: &str = "alice";
const ADDRESS: &str = "10.77.0.105";
const CLIENT_HOST: HostId = HostId(1);
/// A blank display compresses to less than any display with text.
pub(crate) const MAX_BLANK_PNG_BYTES: u32 = 6000;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(150);
/// Per attempt. An attempt hangs if the emulator was stalled when its packets arrived.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Prints the hostname and appends a marker, which reveals a second run.
const USER_DATA: &str = "#!/bin/bash\necho \"$(hostname) is set up by bash\"\necho ran >>/var/lib/ran\n";
const USER_DATA_ON_HOST: &str = "/tmp/user-data";

/// Without `second_host` the scenario ends after the first boot.
pub(crate) async fn run(stage: &mut ScenarioContext, first_host: HostId, second_host: Option<HostId>) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    let keys = tempfile::tempdir().context("a directory for keys")?;
    let key = SshKey::generate(stage, &keys, "own").await?;
    let guest = define(stage, &keys, &key).await?;

    stage.log_step("boot a Debian disk with UEFI and a cloud-init seed");
    let requested_ns = stage.now_ns();
    guest.start(stage, CLIENT_HOST, first_host).await?;
    let first_boot = wait_for_line(stage, &guest, first_host, "quorate-guest first boot", requested_ns).await?;
    println!("  {first_host} | {}", first_boot.line);
    let expected = format!("host={NAME} key={} address={ADDRESS}/24", key.fingerprint);
    ensure!(first_boot.line.contains(&expected), "expected {expected} from the seed, got {}", first_boot.line);
    wait_for_line(stage, &guest, first_host, &format!("user-data: {NAME} is set up by bash"), requested_ns).await?;
    table.add_duration("vm start -> first boot done", (first_boot.t_ns - requested_ns) as f64 / 1e9);

    stage.log_step("the graphical console shows firmware and boot loader output");
    let screenshot = format!("quorate vm vnc {NAME} --screenshot /tmp/{NAME}.png && wc -c </tmp/{NAME}.png");
    let bytes = stage.sh(CLIENT_HOST, &screenshot).await?;
    println!("  {} bytes of PNG", bytes.trim());
    ensure!(bytes.trim().parse::<u32>().is_ok_and(|bytes| bytes > MAX_BLANK_PNG_BYTES), "the screenshot is blank");

    stage.log_step("log in with the right key, then try a wrong one");
    let started = Instant::now();
    let output = login(stage, &key).await?;
    ensure!(output == format!("{USER}@{NAME} ran"), "unexpected login output: {output}");
    table.add_duration("login with the key", started.elapsed().as_secs_f64());
    let wrong_key = SshKey::generate(stage, &keys, "other").await?;
    ensure!(ssh(stage, &wrong_key, "true").await?.is_none(), "the guest accepted a wrong key");

    stage.log_step("its agent reports the address");
    agent::check_guest_facts(stage, &guest, ADDRESS).await?;
    print!("{}", stage.quorate(second_host.unwrap_or(first_host), &["vm", "list"]).await?);

    guest.measure_vmm_overhead(stage, first_host).await?;
    let Some(second_host) = second_host else {
        table.print();
        return Ok(());
    };

    stage.log_step("boot with BIOS on another host: the disk is unchanged and the seed is not reapplied");
    guest.stop(stage, CLIENT_HOST).await?;
    stage.quorate(CLIENT_HOST, &["vm", "change", NAME, "--firmware", "bios"]).await?;
    let restarted_ns = stage.now_ns();
    guest.start(stage, CLIENT_HOST, second_host).await?;
    let second_boot = wait_for_line(stage, &guest, second_host, "quorate-guest later boot", restarted_ns).await?;
    println!("  {second_host} | {}", second_boot.line);
    ensure!(second_boot.line.contains(&expected), "unexpected output from the second boot: {}", second_boot.line);
    let output = login(stage, &key).await?;
    ensure!(output == format!("{USER}@{NAME} ran"), "the script ran again, or this is a different disk: {output}");
    table.row("cloud-init runs in two boots", "1", "1");
    guest.stop(stage, CLIENT_HOST).await?;
    table.print();
    Ok(())
}

async fn define(stage: &ScenarioContext, keys: &TempDir, key: &SshKey) -> Result<Guest> {
    let user_data = keys.path().join("user-data");
    std::fs::write(&user_data, USER_DATA).context("write the user data")?;
    stage.push(CLIENT_HOST, &user_data, USER_DATA_ON_HOST).await?;
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{ROOT_DISK}");
    let address = format!("lan={ADDRESS}/24");
    let variables = format!("/dev/disk/by-id/virtio-{UEFI_VARIABLES_DISK}");
    let mut arguments = vec!["vm", "create", NAME, "--vcpus", "1", "--memory", "256MiB", "--disk", &disk];
    arguments.extend(["--uefi-variables", &variables]);
    arguments.extend(["--nic", "id=lan,bridge=br0", "--address", &address, "--hostname", NAME]);
    arguments.extend(["--user", USER, "--ssh-key", &key.public_key, "--user-data", USER_DATA_ON_HOST]);
    stage.quorate(CLIENT_HOST, &arguments).await?;
    Guest::lookup(stage, CLIENT_HOST, NAME).await
}

/// Waits for a line of the guest's console, at or after `since_ns`.
async fn wait_for_line(
    stage: &ScenarioContext,
    guest: &Guest,
    host: HostId,
    text: &str,
    since_ns: u64,
) -> Result<ConsoleLine> {
    let what = format!("{} prints {text:?}", guest.name);
    let is_match = |line: &ConsoleLine| line.vm == guest.id && line.t_ns >= since_ns && line.line.contains(text);
    stage
        .wait_until(&what, GUEST_BOOT_TIMEOUT, async || Ok(stage.console_lines(host)?.into_iter().find(is_match)))
        .await
}

/// An SSH key pair.
struct SshKey {
    private_key_path: String,
    public_key: String,
    fingerprint: String,
}

impl SshKey {
    async fn generate(stage: &ScenarioContext, directory: &TempDir, name: &str) -> Result<SshKey> {
        let private_key_path = directory.path().join(name).display().to_string();
        let output = run_client_tool(stage, "usr/bin/dropbearkey", &["-t", "ed25519", "-f", &private_key_path]).await?;
        let output = output.context("dropbearkey made no key")?;
        let line = |start: &str| output.lines().find_map(|line| line.strip_prefix(start).map(str::to_owned));
        let public = line("ssh-ed25519 ").context("dropbearkey printed no public key")?;
        let fingerprint = line("Fingerprint: ").context("dropbearkey printed no fingerprint")?;
        Ok(SshKey { private_key_path, public_key: format!("ssh-ed25519 {public}"), fingerprint })
    }
}

/// Logs in once SSH is up. Returns the user, the hostname and the script's markers.
async fn login(stage: &ScenarioContext, key: &SshKey) -> Result<String> {
    let command = "echo \"$(id -un)@$(hostname) $(cat /var/lib/ran)\"";
    let output = stage.wait_until("SSH login succeeds", LOGIN_TIMEOUT, async || ssh(stage, key, command).await).await?;
    Ok(output.trim().to_owned())
}

/// Runs a command in the guest from outside the hosts. Returns `None` if the login or the connection fails.
async fn ssh(stage: &ScenarioContext, key: &SshKey, command: &str) -> Result<Option<String>> {
    let destination = format!("{USER}@{ADDRESS}");
    // `-y` twice skips the host key check: the guest generates its key at first boot.
    run_client_tool(stage, "usr/bin/dbclient", &["-y", "-y", "-i", &key.private_key_path, &destination, command]).await
}

/// Runs a program from the root disk in the lab's network. Returns its stdout on success.
async fn run_client_tool(stage: &ScenarioContext, program: &str, arguments: &[&str]) -> Result<Option<String>> {
    let Some(state) = LabState::load(&stage.dir)? else { bail!("the lab is gone") };
    let tool = root_disk::tool_command(&stage.dir, root_disk::Kind::Cloud, program)?;
    let (loader, loader_arguments) = tool.split_first().context("no program to run")?;
    let mut command = Command::from(net::command_in_netns(&state.config.netns, loader));
    command.args(loader_arguments).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let result = tokio::time::timeout(ATTEMPT_TIMEOUT, command.output()).await;
    let result = result.with_context(|| format!("{program} timed out"))?.with_context(|| format!("run {program}"))?;
    Ok(result.status.success().then(|| String::from_utf8_lossy(&result.stdout).into_owned()))
}

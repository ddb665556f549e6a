//! `lab show uefi`: a guest writes UEFI variables continuously while it migrates. The lab samples what a power loss
//! would leave, checks that each value is intact, and boots some samples in an emulator. Then the host loses power and
//! the guest boots elsewhere.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use vmm_control::variables::VariableFile;

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::control::PowerAction;
use crate::machine::EMULATOR;
use crate::nbd::{ROOT_DISK, UEFI_VARIABLES_DISK};
use crate::state::HostId;

const VARIABLE_START_ID: [u8; 2] = [0xaa, 0x55];

const VAR_ADDED: u8 = 0x3f;
const VAR_ADDED_AND_IN_DELETED_TRANSITION: u8 = 0x3e;

const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOSTS: [HostId; 2] = [HostId(2), HostId(3)];
/// A variable that `efivarfs` allows writing and that no firmware reads.
const VARIABLE_NAME: &str = "Quorate";
const VENDOR: &str = "cfc8fc79-be2e-4ddc-97f0-9f98bfe298a0";
const VALUE_BYTES: usize = 300;
/// Fills the whole value with each letter of the alphabet in turn.
const USER_DATA: &str = "#!/bin/bash
mount -t efivarfs none /sys/firmware/efi/efivars || exit 1
write() {
    for ((n = 0; ; n++)); do
        letter=$(printf \"\\\\x$(printf %x $((97 + n % 26)))\")
        { printf '\\x07\\0\\0\\0'; printf \"$letter%.0s\" {1..300}; } >/run/value
        dd if=/run/value of=/sys/firmware/efi/efivars/NAME-VENDOR bs=4k 2>/dev/null || echo \"no variable: $n\"
        ((n % 20)) || echo \"variables: $n\"
    done
}
write </dev/null >/dev/console 2>&1 &
";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Number of samples to boot. Each boot takes seconds.
const SAMPLES_TO_BOOT: usize = 3;

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    let guest = define(stage).await?;
    stage.log_step("a guest writes variables continuously");
    let started_ns = stage.now_ns();
    stage
        .quorate(CLIENT_HOST, &["vm", "start", &guest.name, "--host", &GUEST_HOSTS[0].to_string(), "--no-wait"])
        .await?;
    stage.wait_for_console(GUEST_HOSTS[0], "variables: 20", started_ns, GUEST_BOOT_TIMEOUT).await?;

    stage.log_step("sample the variables during migrations");
    let samples = sample_variables(stage, &guest, runs).await?;
    let values =
        samples.iter().filter_map(|image| test_variable_value(image).transpose()).collect::<Result<Vec<_>>>()?;
    ensure!(values.len() == samples.len(), "{} samples have no value", samples.len() - values.len());
    table.row("samples with an intact value", values.len().to_string(), &runs.to_string());
    let changes = values.windows(2).filter(|pair| pair[0] != pair[1]).count();
    // The value is constant while the guest is paused for migration or the emulator is slow.
    ensure!(changes >= values.len() / 10, "the value changed only {changes} times: nothing was seen");
    table.row("  that differ from the previous one", changes.to_string(), "");

    stage.log_step("writes continue on the target host");
    let disk = stage.dir.shared_disk(UEFI_VARIABLES_DISK);
    let before = test_variable_value(&read_variable_store(&disk)?)?;
    let changed = async || Ok((test_variable_value(&read_variable_store(&disk)?)? != before).then_some(()));
    stage.wait_until("the variable has another value", GUEST_BOOT_TIMEOUT, changed).await?;

    stage.log_step("boot some of the samples");
    for image in samples.iter().step_by((samples.len() / SAMPLES_TO_BOOT).max(1)) {
        check_store_boots(&stage.dir.shared_disk(ROOT_DISK), image).await?;
    }

    stage.log_step("the host loses its power, and the guest boots elsewhere");
    let lost_host = guest.current_host(stage, CLIENT_HOST).await?;
    stage.power(lost_host, PowerAction::Off).await?;
    let image = read_variable_store(&stage.dir.shared_disk(UEFI_VARIABLES_DISK))?;
    let value_at_power_loss = test_variable_value(&image)?.context("the variable is gone")?;
    let since_ns = stage.now_ns();
    // No watchdog resets an emulated host, so confirm manually that it is off.
    stage
        .wait_until("the host is fenced", GUEST_BOOT_TIMEOUT, async || {
            let result = stage.quorate(CLIENT_HOST, &["host", "fence", &lost_host.to_string(), "--confirm-off"]).await;
            Ok(result.is_ok().then_some(()))
        })
        .await?;
    let new_host = stage
        .wait_until("the guest has another host", GUEST_BOOT_TIMEOUT, async || {
            Ok(guest.current_host(stage, CLIENT_HOST).await.ok().filter(|home| *home != lost_host))
        })
        .await?;
    stage.wait_for_console(new_host, "quorate-guest up", since_ns, GUEST_BOOT_TIMEOUT).await?;
    let value_after_restart =
        test_variable_value(&self::read_variable_store(&stage.dir.shared_disk(UEFI_VARIABLES_DISK))?)?;
    ensure!(
        value_after_restart == Some(value_at_power_loss),
        "the variable was {value_at_power_loss:?} and is {value_after_restart:?}"
    );
    table.row("its value after the loss", format!("{value_at_power_loss:?}"), "as before");
    table.print();
    Ok(())
}

async fn define(stage: &ScenarioContext) -> Result<Guest> {
    let script = tempfile::NamedTempFile::new().context("a file for the user data")?;
    std::fs::write(&script, USER_DATA.replace("NAME", VARIABLE_NAME).replace("VENDOR", VENDOR))
        .context("write the user data")?;
    stage.push(CLIENT_HOST, script.path(), "/tmp/user-data").await?;
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{ROOT_DISK}");
    let variables = format!("/dev/disk/by-id/virtio-{UEFI_VARIABLES_DISK}");
    let arguments = ["vm", "create", "web1", "--vcpus", "1", "--memory", "256MiB", "--disk", &disk];
    let extra_arguments =
        ["--uefi-variables", &variables, "--hostname", "web1", "--user-data", "/tmp/user-data", "--ha"];
    stage.quorate(CLIENT_HOST, &[&arguments[..], &extra_arguments].concat()).await?;
    Guest::lookup(stage, CLIENT_HOST, "web1").await
}

/// Samples the stored variables while the guest migrates.
async fn sample_variables(stage: &ScenarioContext, guest: &Guest, runs: u32) -> Result<Vec<Vec<u8>>> {
    let disk = stage.dir.shared_disk(UEFI_VARIABLES_DISK);
    let mut samples = Vec::new();
    while samples.len() < runs as usize {
        let from = guest.current_host(stage, CLIENT_HOST).await?;
        let to = if from == GUEST_HOSTS[0] { GUEST_HOSTS[1] } else { GUEST_HOSTS[0] };
        let migration = async {
            stage
                .quorate(
                    CLIENT_HOST,
                    &["vm", "migrate", &guest.name, "--to", &to.to_string(), "--wait", "--timeout=3m"],
                )
                .await?;
            let since_ns = stage.now_ns();
            stage.wait_for_console(to, "variables: ", since_ns, GUEST_BOOT_TIMEOUT).await
        };
        tokio::pin!(migration);
        loop {
            tokio::select! {
                moved = &mut migration => {
                    moved?;
                    break;
                }
                () = tokio::time::sleep(SAMPLE_INTERVAL) => samples.push(read_variable_store(&disk)?),
            }
        }
    }
    Ok(samples)
}

/// What a guest that starts now would find.
pub(crate) fn read_variable_store(disk: &Path) -> Result<Vec<u8>> {
    let copy = tempfile::tempfile().context("a file for a copy")?;
    // Copy first, to get close to an atomic snapshot.
    let bytes = std::fs::read(disk).with_context(|| format!("read {}", disk.display()))?;
    std::io::Write::write_all(&mut &copy, &bytes).context("copy the variables")?;
    let (_, image) = VariableFile::open(copy).context("the variable file is corrupt")?;
    image.context("there are no variables")
}

/// The letter that the variable is made of.
fn test_variable_value(image: &[u8]) -> Result<Option<char>> {
    let Some(value) = find_variable(image, VARIABLE_NAME, VALUE_BYTES) else { return Ok(None) };
    ensure!(value.iter().all(|letter| *letter == value[0]), "a mixture of two values: {value:?}");
    Ok(Some(char::from(value[0])))
}

/// The first bytes of a variable, of the newest of its versions that are valid (`AUTHENTICATED_VARIABLE_HEADER` of edk2).
pub(crate) fn find_variable<'a>(image: &'a [u8], name: &str, bytes: usize) -> Option<&'a [u8]> {
    const HEADER_BYTES: usize = 60;
    let name: Vec<u8> = name.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect();
    let states = [VAR_ADDED, VAR_ADDED_AND_IN_DELETED_TRANSITION];
    for state in states {
        let starts =
            image.windows(3).enumerate().filter(|(_, start)| start[..2] == VARIABLE_START_ID && start[2] == state);
        for (offset, _) in starts {
            if image.get(offset + HEADER_BYTES..offset + HEADER_BYTES + name.len()) == Some(&name[..]) {
                return image.get(offset + HEADER_BYTES + name.len()..)?.get(..bytes);
            }
        }
    }
    None
}

/// Boots the disk with these variables in a local emulator. The variables control where firmware output goes, so only
/// the OS output is checked.
async fn check_store_boots(disk: &Path, image: &[u8]) -> Result<()> {
    let variables = tempfile::NamedTempFile::new().context("a file for variables")?;
    std::fs::write(&variables, image).context("write the variables")?;
    let flash = |path: &str, extra_options: &str| format!("if=pflash,format=raw,file={path}{extra_options}");
    let mut emulator = Command::new(EMULATOR);
    emulator.args(["-M", "q35", "-accel", "tcg", "-cpu", "max", "-m", "256", "-display", "none", "-nodefaults"]);
    emulator.args(["-serial", "stdio", "-no-reboot", "-snapshot"]);
    emulator.args(["-drive", &flash("/usr/share/OVMF/OVMF_CODE_4M.fd", ",readonly=on")]);
    emulator.args(["-drive", &flash(&variables.path().display().to_string(), "")]);
    emulator.args(["-drive", &format!("if=none,id=root,format=raw,file={}", disk.display())]);
    // In this machine the disk has another place than the boot entries name. As here, its order comes from outside.
    emulator.args(["-device", "virtio-blk-pci,drive=root,bootindex=0"]);
    emulator.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut emulator = emulator.spawn().context("start an emulator")?;
    let mut serial_lines = BufReader::new(emulator.stdout.take().context("no pipe")?).split(b'\n');
    let mut output = Vec::new();
    let wait_for_boot = async {
        while let Some(line) = serial_lines.next_segment().await? {
            output.extend_from_slice(&line);
            if String::from_utf8_lossy(&line).contains("quorate-guest up") {
                return Ok(());
            }
        }
        bail!("the emulator ended before the system was up")
    };
    let result = tokio::time::timeout(GUEST_BOOT_TIMEOUT, wait_for_boot)
        .await
        .context("no system is up with these variables")
        .flatten();
    result.with_context(|| format!("emulator output: {}", String::from_utf8_lossy(&output).escape_debug()))
}

//! `lab show screen`: a VNC client types into a UEFI guest while it migrates back and forth. The connection, display
//! contents, keyboard, UEFI variables, TPM state and clock must all survive.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::memory::MAX_OVERHEAD_MIB;
use super::stage::ScenarioContext;
use super::table::{ResultTable, format_median_and_max};
use super::uefi;
use super::viewer::Viewer;
use crate::image;
use crate::image::root_disk::Kind;
use crate::nbd::UEFI_VARIABLES_DISK;
use crate::state::HostId;

const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOSTS: [HostId; 2] = [HostId(2), HostId(3)];
const VM: &str = "web1";
/// Large enough for a root disk, and otherwise unused.
const DISK: &str = "shared";
const VARIABLE: &str = "Typed";
/// Starts a shell on tty1 and installs `v`, which writes its argument to a UEFI variable and extends PCR 16 with it.
const USER_DATA: &str = r#"#!/bin/bash
mount -t efivarfs none /sys/firmware/efi/efivars || exit 1
cat >/usr/bin/v <<'END'
#!/bin/bash
printf '\x07\0\0\0%s' "$1" >/run/value
dd if=/run/value of=/sys/firmware/efi/efivars/Typed-cfc8fc79-be2e-4ddc-97f0-9f98bfe298a0 bs=4k 2>/dev/null
measured() { cat /sys/class/tpm/tpm0/pcr-sha256/16; }
before=$(measured)
{
    printf '\x80\x02\0\0\0\x41\0\0\x01\x82\0\0\0\x10\0\0\0\x09\x40\0\0\x09\0\0\0\0\0\0\0\0\x01\0\x0b'
    printf %s "$1" | sha256sum | cut -c-64 | xxd -r -p
} >/run/command
exec 3<>/dev/tpm0
dd if=/run/command bs=4k >&3 2>/dev/null
dd bs=4k count=1 <&3 >/dev/null 2>&1
exec 3>&-
echo "typed $1 measured $before $(measured) at $(date +%s)" | tee /dev/console
END
chmod +x /usr/bin/v
echo 0 >/sys/class/graphics/fbcon/cursor_blink
setsid bash -i </dev/tty1 >/dev/tty1 2>&1 &
echo a shell is on the screen >/dev/console
"#;
/// The clock has whole seconds, and typing takes one.
const MAX_CLOCK_LAG_S: i64 = 5;
const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    stage.form_cluster().await?;
    let guest = define(stage).await?;
    let started_ns = stage.now_ns();
    stage.quorate(CLIENT_HOST, &["vm", "start", VM, "--host", &GUEST_HOSTS[0].to_string(), "--no-wait"]).await?;
    stage.wait_for_console(GUEST_HOSTS[0], "a shell is on the screen", started_ns, GUEST_BOOT_TIMEOUT).await?;
    let mut viewer = Viewer::open(stage, CLIENT_HOST, VM).await?;
    println!("  the VNC client is connected and has {} tiles", viewer.tiles);
    let overhead_mib = guest.measure_vmm_overhead(stage, GUEST_HOSTS[0]).await?;

    let (mut typing_latencies, mut clock_lags, mut last_pcr) = (Vec::new(), Vec::new(), None);
    for run in 1..=runs {
        let from = guest.current_host(stage, CLIENT_HOST).await?;
        let to = if from == GUEST_HOSTS[0] { GUEST_HOSTS[1] } else { GUEST_HOSTS[0] };
        stage.log_step(&format!("migration {run} of {runs}, to {to}"));
        let screenshot_before = screenshot(stage).await?;
        stage.quorate(CLIENT_HOST, &["vm", "migrate", VM, "--to", &to.to_string(), "--wait", "--timeout=3m"]).await?;
        ensure!(screenshot(stage).await? == screenshot_before, "the screenshot changed during the migration");

        let (tiles, since_ns, started) = (viewer.tiles, stage.now_ns(), Instant::now());
        let value = format!("{run:03}");
        viewer.type_line(&format!("v {value}")).await?;
        while viewer.tiles == tiles {
            viewer.read_update().await.context("the VNC client got no update after typing")?;
        }
        typing_latencies.push(started.elapsed().as_secs_f64());
        let console_line = stage.wait_for_console(to, &format!("typed {value} measured "), since_ns, TIMEOUT).await?;
        println!("  {to} | {}", console_line.line.trim());
        let pcr_values: Vec<&str> = console_line.line.split(' ').filter(|word| word.len() == 64).collect();
        ensure!(pcr_values.len() == 2 && pcr_values[0] != pcr_values[1], "the TPM has measured nothing");
        ensure!(last_pcr.is_none_or(|last| last == pcr_values[0]), "the TPM lost its PCR value");
        last_pcr = Some(pcr_values[1].to_owned());
        let clock = console_line.line.rsplit(' ').next().and_then(|seconds| seconds.trim().parse::<i64>().ok());
        let since_s = (stage.now_ns() - console_line.t_ns) / 1_000_000_000;
        let lag_s = jiff::Timestamp::now().as_second() - since_s as i64 - clock.context("the guest printed no time")?;
        ensure!(lag_s.abs() <= MAX_CLOCK_LAG_S, "the guest's clock is {lag_s} s behind");
        clock_lags.push(lag_s as f64);
        let disk = stage.dir.shared_disk(UEFI_VARIABLES_DISK);
        let is_written = async || {
            let image = uefi::read_variable_store(&disk)?;
            Ok((uefi::find_variable(&image, VARIABLE, value.len()) == Some(value.as_bytes())).then_some(()))
        };
        stage.wait_until("the variable that was typed is in its file", TIMEOUT, is_written).await?;
    }
    let mut table = ResultTable::default();
    let overhead_limit = format!("{MAX_OVERHEAD_MIB} MiB");
    table.row("memory overhead with a VNC client", format!("{overhead_mib:.2} MiB"), &overhead_limit);
    table.row("migrations with an open VNC session", runs.to_string(), "");
    table.row("tiles received", viewer.tiles.to_string(), "");
    table.row("typing a line until it is seen", format_median_and_max(&mut typing_latencies), "");
    table.row("the guest's clock behind ours", format_median_and_max(&mut clock_lags), "");
    table.print();
    Ok(())
}

async fn define(stage: &ScenarioContext) -> Result<Guest> {
    let disk = image::root_disk(&stage.dir, Kind::Desktop, &mut |text| println!("{text}"))?;
    stage.fill_shared_disk(DISK, &disk)?;
    let script = tempfile::NamedTempFile::new().context("a file for the user data")?;
    std::fs::write(&script, USER_DATA).context("write the user data")?;
    stage.push(CLIENT_HOST, script.path(), "/tmp/user-data").await?;
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{DISK}");
    let variables = format!("/dev/disk/by-id/virtio-{UEFI_VARIABLES_DISK}");
    let arguments = ["vm", "create", VM, "--vcpus", "1", "--memory", "512MiB", "--disk", &disk];
    let extra_arguments = ["--uefi-variables", &variables, "--tpm", "--hostname", VM, "--user-data", "/tmp/user-data"];
    stage.quorate(CLIENT_HOST, &[&arguments[..], &extra_arguments].concat()).await?;
    Guest::lookup(stage, CLIENT_HOST, VM).await
}

/// Hashes a screenshot. Equal pixels give equal PNG bytes.
async fn screenshot(stage: &ScenarioContext) -> Result<String> {
    stage.sh(CLIENT_HOST, &format!("quorate vm vnc {VM} --screenshot /tmp/{VM}.png && sha256sum </tmp/{VM}.png")).await
}

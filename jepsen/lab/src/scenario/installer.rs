//! Boots an installer ISO to its first prompt, on a small host or with the README's commands on a Debian host.

use std::time::Instant;

use anyhow::{Context, Result};

use super::first_boot::MAX_BLANK_PNG_BYTES;
use super::guest::Guest;
use super::install;
use super::readme::{self, RESPONSE_TIMEOUT};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::image::installer;
use crate::state::HostId;

const SECTION: &str = "## Your own disks and installers";
/// These match the README section.
const HOST: HostId = HostId(2);
const VM: &str = "db1";
const IMAGE: &str = "/var/lib/quorate/images/debian.iso";
const FIRST_PROMPT: &str = "Select a language";
const SCREENSHOT: &str = "/tmp/installer.png";
/// The shared disk for the ISO, which would take minutes to push.
const ISO_DISK: &str = "shared";

/// Boots the ISO with run once although the disk of `vm` is bootable, then the disk. Returns the seconds until the
/// installer's first prompt, and checks the graphical console too. `vm` must use BIOS, because the emulator may crash
/// during the long UEFI load.
pub(crate) async fn check_run_once(stage: &ScenarioContext, host: HostId, vm: &str) -> Result<f64> {
    stage.log_step("boot an installer ISO once, then the disk");
    let image = installer::build(&stage.dir, &mut |text| println!("{text}"))?;
    stage.fill_shared_disk(ISO_DISK, &image)?;
    let disc = format!("/dev/disk/by-id/virtio-{ISO_DISK}");
    stage.quorate(host, &["vm", "set", vm, "--memory", "1GiB"]).await?;
    let since_ns = stage.now_ns();
    let run_once = ["--cdrom", &disc, "--boot-order", "CD1"];
    stage
        .quorate(host, &[&["vm", "start", vm, "--host", &host.to_string(), "--no-wait"][..], &run_once].concat())
        .await?;
    let prompt = stage.wait_for_console(host, FIRST_PROMPT, since_ns, RESPONSE_TIMEOUT).await?;
    let screenshot = format!("quorate vm vnc {vm} --screenshot {SCREENSHOT} && wc -c <{SCREENSHOT}");
    let screenshot_size = async || {
        let bytes: u32 = stage.sh(host, &screenshot).await?.trim().parse().context("parse the screenshot size")?;
        Ok((bytes > MAX_BLANK_PNG_BYTES).then_some(bytes))
    };
    let bytes =
        stage.wait_until("the installer appears on the graphical console", RESPONSE_TIMEOUT, screenshot_size).await?;
    println!("  {bytes} bytes of PNG in {SCREENSHOT} on {host}");
    stage.quorate(host, &["vm", "stop", vm, "--power-off", "--wait"]).await?;
    Guest::lookup(stage, host, vm).await?.start(stage, host, host).await?;
    stage.quorate(host, &["vm", "stop", vm, "--power-off", "--wait"]).await?;
    Ok((prompt.t_ns - since_ns) as f64 / 1e9)
}

pub(crate) async fn run(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("copy an installer ISO to a host and boot it");
    let image = installer::build(&stage.dir, &mut |text| println!("{text}"))?;
    install::transfer(stage, [HOST], &image, IMAGE).await?;
    let started = Instant::now();
    readme::run(stage, SECTION).await?;
    let shows_prompt = async || {
        // Each session starts the CLI on the only CPU of the host that boots the installer.
        let output = stage.sh(HOST, &format!("timeout 60 quorate vm console {VM} --for 10s </dev/null; true")).await?;
        Ok(output.contains(FIRST_PROMPT).then_some(()))
    };
    stage.wait_until("the installer shows its first prompt", RESPONSE_TIMEOUT, shows_prompt).await?;
    table.add_duration("vm create -> the installer's first prompt", started.elapsed().as_secs_f64());
    stage.quorate(HOST, &["vm", "stop", VM, "--power-off", "--wait"]).await?;
    stage.quorate(HOST, &["vm", "delete", VM]).await.map(drop)
}

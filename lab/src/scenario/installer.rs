//! Boots an installer ISO to its first prompt, on a small host or with the README's commands on a Debian host.

use std::time::Instant;

use anyhow::{Context, Result};

use super::first_boot::DARK_PNG_BYTES;
use super::readme::{self, RESPONSE_TIMEOUT};
use super::stage::Stage;
use super::table::Table;
use crate::image::installer;
use crate::state::HostId;

const SECTION: &str = "## Your own disks and installers";
/// These match the README section.
const HOST: HostId = HostId(2);
const VM: &str = "db1";
const IMAGE: &str = "/var/lib/quorate/images/debian.iso";
const FIRST_PROMPT: &str = "Select a language";
const SCREENSHOT: &str = "/tmp/installer.png";
/// Shared disks: one for the ISO, which would take minutes to push, and one to install on.
const DISC: &str = "shared";
const DISK: &str = "shared1";

/// Returns the seconds until the first prompt, and checks the graphical console too. Uses BIOS, because the emulator
/// may crash during the long UEFI load.
pub async fn boots(stage: &Stage, host: HostId) -> Result<f64> {
    stage.log_step("boot an installer ISO");
    let image = installer::build(&stage.dir, &mut |text| println!("{text}"))?;
    stage.fill_shared_disk(DISC, &image)?;
    let shared = |export: &str| format!("/dev/disk/by-id/virtio-{export}");
    let (disk, disc) = (format!("id=root,path={}", shared(DISK)), shared(DISC));
    let words = ["vm", "create", "db2", "--memory", "1GiB", "--disk", &disk, "--firmware", "bios", "--cdrom", &disc];
    stage.quorate(host, &words).await?;
    let since_ns = stage.now_ns();
    stage.quorate(host, &["vm", "start", "db2", "--host", &host.to_string()]).await?;
    let prompt = stage.wait_for_console(host, FIRST_PROMPT, since_ns, RESPONSE_TIMEOUT).await?;
    let screenshot = format!("quorate vm screen db2 --picture {SCREENSHOT} && wc -c <{SCREENSHOT}");
    let shown = async || {
        let bytes: u32 = stage.sh(host, &screenshot).await?.trim().parse().context("parse the screenshot size")?;
        Ok((bytes > DARK_PNG_BYTES).then_some(bytes))
    };
    let bytes = stage.until("the installer appears on the graphical console", RESPONSE_TIMEOUT, shown).await?;
    println!("  {bytes} bytes of PNG in {SCREENSHOT} on {host}");
    stage.quorate(host, &["vm", "stop", "db2", "--power-off", "--wait"]).await?;
    Ok((prompt.t_ns - since_ns) as f64 / 1e9)
}

pub async fn run(stage: &Stage, table: &mut Table) -> Result<()> {
    stage.log_step("copy an installer ISO to a host and boot it");
    let image = installer::build(&stage.dir, &mut |text| println!("{text}"))?;
    stage.push(HOST, &image, IMAGE).await?;
    let begun = Instant::now();
    readme::run(stage, SECTION).await?;
    let shows_prompt = async || {
        let output = stage.sh(HOST, &format!("timeout 20 quorate vm console {VM} --for 1s </dev/null; true")).await?;
        Ok(output.contains(FIRST_PROMPT).then_some(()))
    };
    stage.until("the installer shows its first prompt", RESPONSE_TIMEOUT, shows_prompt).await?;
    table.seconds("vm create -> the installer's first prompt", begun.elapsed().as_secs_f64(), "");
    stage.quorate(HOST, &["vm", "stop", VM, "--power-off", "--wait"]).await?;
    stage.quorate(HOST, &["vm", "delete", VM]).await.map(drop)
}

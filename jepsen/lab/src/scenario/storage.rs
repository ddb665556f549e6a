//! `lab show storage`: a guest on a qcow2 overlay, and storage errors, which pause the guest or are reported to it
//! according to the disk's policy.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

use super::guest::{Guest, GuestSpec, find_field};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const BLOCKS_PER_MIB: u32 = 16;

const IMAGES: &str = "/var/lib/quorate/images";
const RUNNER: HostId = HostId(2);
const CLIENT_HOST: HostId = HostId(1);
const GUEST_SIZE: &str = "64M";
/// The host's longest retry interval, plus a margin.
const RETRY_TIMEOUT: Duration = Duration::from_secs(75);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.form_cluster().await?;
    check_qcow2_chain(stage, &mut table).await?;
    check_full_file_system(stage, &mut table).await?;
    table.print();
    Ok(())
}

/// A qcow2 image over a raw one: what the guest writes is in the image, the base is as it was, and `qemu-img` agrees.
async fn check_qcow2_chain(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("a guest on a qcow2 image over a base");
    let work_dir = tempfile::tempdir().context("a directory for images")?;
    let top = work_dir.path().join("top.qcow2");
    qemu_img(work_dir.path(), &["create", "-q", "-f", "raw", "base.raw", GUEST_SIZE])?;
    qemu_img(work_dir.path(), &["create", "-q", "-f", "qcow2", "-F", "raw", "-b", "base.raw", "top.qcow2"])?;
    stage.sh(RUNNER, &format!("mkdir -p {IMAGES} && truncate -s {GUEST_SIZE} {IMAGES}/base.raw")).await?;
    stage.push(RUNNER, &top, &format!("{IMAGES}/top.qcow2")).await?;

    let disk = format!("id=root,path={IMAGES}/top.qcow2,format=qcow2,backing={IMAGES}/base.raw:raw");
    let guest = define(stage, "chain", &disk).await?;
    guest.start(stage, CLIENT_HOST, RUNNER).await?;
    let output = guest.run_on_console(stage, HostId(3), &["disk-check"]).await?;
    let check =
        output.lines().find(|line| line.contains("disk-check ok")).context("the disk was not written and read")?;
    println!("  {check}");
    guest.stop(stage, CLIENT_HOST).await?;

    let encoded_image = stage.sh(RUNNER, &format!("base64 {IMAGES}/top.qcow2")).await?;
    let encoded_image: String = encoded_image.split_whitespace().collect();
    std::fs::write(&top, BASE64.decode(encoded_image).context("the image as base64")?)?;
    qemu_img(work_dir.path(), &["check", "-q", "top.qcow2"])?;
    table.row("image that the guest wrote, by `qemu-img check`", "no errors", "no errors");
    qemu_img(work_dir.path(), &["convert", "-f", "qcow2", "-O", "raw", "top.qcow2", "flat.raw"])?;
    let flat = std::fs::read(work_dir.path().join("flat.raw"))?;
    let header = flat.get(16 * 4096..16 * 4096 + 18);
    ensure!(header == Some(b"quorate-pattern v1"), "the image does not hold what the guest wrote");
    let nonzero_bytes = stage.sh(RUNNER, &format!("tr -d '\\000' <{IMAGES}/base.raw | wc -c")).await?;
    ensure!(nonzero_bytes.trim() == "0", "the base was written: {nonzero_bytes} bytes are not zero");
    table.row("bytes of the base that changed", "0", "0");
    Ok(())
}

/// A disk on a file system with too little space.
async fn check_full_file_system(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    let mount_point = format!("{IMAGES}/small");
    stage.sh(RUNNER, &format!("mkdir -p {mount_point} && mount -t tmpfs -o size=1m tmpfs {mount_point}")).await?;
    stage.sh(RUNNER, &format!("truncate -s {GUEST_SIZE} {mount_point}/disk.raw")).await?;
    let disk = format!("id=root,path={mount_point}/disk.raw");
    let guest = define(stage, "thin", &disk).await?;
    guest.start(stage, CLIENT_HOST, RUNNER).await?;

    stage.log_step("the file system is full: the guest pauses and the reason is reported");
    start_background_write(stage, &guest, 2, 16).await?;
    wait_for_enospc_pause(stage, &guest).await?;
    print!("{}", stage.quorate(HostId(3), &["vm", "show", &guest.name]).await?);
    stage.log_step("with more space it resumes automatically");
    stage.sh(RUNNER, &format!("mount -o remount,size=4m {mount_point}")).await?;
    let started = Instant::now();
    guest.wait_for_status(stage, CLIENT_HOST, "Up", RETRY_TIMEOUT).await?;
    table.add_duration_with_target("more space -> Up, by itself", started.elapsed().as_secs_f64(), 60.0);
    wait_until_written(stage, &guest, 2, 16).await?;

    stage.log_step("`vm resume` resumes it immediately");
    start_background_write(stage, &guest, 3, 64).await?;
    wait_for_enospc_pause(stage, &guest).await?;
    stage.sh(RUNNER, &format!("mount -o remount,size=12m {mount_point}")).await?;
    let started = Instant::now();
    stage.quorate(CLIENT_HOST, &["vm", "resume", &guest.name]).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Up", RETRY_TIMEOUT).await?;
    table.add_duration("vm resume -> Up", started.elapsed().as_secs_f64());
    wait_until_written(stage, &guest, 3, 64).await?;
    table.row("what it wrote meanwhile, 2 and 3 MiB", "checksums equal", "equal");

    stage.log_step("pause and resume by the user");
    stage.quorate(CLIENT_HOST, &["vm", "pause", &guest.name]).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Paused", RETRY_TIMEOUT).await?;
    stage.quorate(CLIENT_HOST, &["vm", "resume", &guest.name]).await?;
    guest.wait_for_status(stage, CLIENT_HOST, "Up", RETRY_TIMEOUT).await?;

    stage.log_step("with `on-error=report` the guest sees the error");
    guest.stop(stage, CLIENT_HOST).await?;
    stage.quorate(CLIENT_HOST, &["vm", "change", &guest.name, "--disk", &format!("{disk},on-error=report")]).await?;
    guest.start(stage, CLIENT_HOST, RUNNER).await?;
    let output = guest.run_on_console(stage, CLIENT_HOST, &[&write_zeros_command(16, 128)]).await?;
    let result_line =
        output.lines().find(|line| line.starts_with("wrote ")).context("no output from the guest")?.trim();
    ensure!(result_line != "wrote 0", "16 MiB were written where 12 fit");
    let status = guest.status(stage, CLIENT_HOST).await?;
    ensure!(status == "Up", "the guest is {status}");
    table.row("guest under `report`", "an error, and Up", "");
    guest.stop(stage, CLIENT_HOST).await
}

async fn define(stage: &ScenarioContext, name: &str, disk: &str) -> Result<Guest> {
    let guest_spec = GuestSpec { vcpus: 1, disks: &[], address: None, has_agent: false, is_ha: false };
    let guest = Guest::define(stage, CLIENT_HOST, name, &guest_spec).await?;
    stage.quorate(CLIENT_HOST, &["vm", "change", name, "--disk", disk]).await?;
    Ok(guest)
}

fn write_zeros_command(mib: u32, block_offset: u32) -> String {
    format!(
        "sh dd if=/dev/zero of=/dev/vda bs=64k count={} seek={block_offset} oflag=direct conv=notrunc,fsync 2>/dev/null; echo wrote $?",
        mib * BLOCKS_PER_MIB
    )
}

/// Makes the guest write random bytes to a file in memory, then to the disk in the background.
async fn start_background_write(stage: &ScenarioContext, guest: &Guest, mib: u32, block_offset: u32) -> Result<()> {
    let make = format!(
        "sh dd if=/dev/urandom of=/run/blob.{block_offset} bs=64k count={} 2>/dev/null; echo made",
        mib * BLOCKS_PER_MIB
    );
    let write = format!(
        "sh (dd if=/run/blob.{block_offset} of=/dev/vda bs=64k seek={block_offset} oflag=direct conv=notrunc,fsync) >/dev/null 2>&1 &"
    );
    guest.run_on_console(stage, CLIENT_HOST, &[&make, &write]).await?;
    Ok(())
}

/// What [`write`] wrote is on the disk.
async fn wait_until_written(stage: &ScenarioContext, guest: &Guest, mib: u32, block_offset: u32) -> Result<()> {
    let count = mib * BLOCKS_PER_MIB;
    let check = format!(
        "sh a=$(sha256sum </run/blob.{block_offset}); b=$(dd if=/dev/vda bs=64k skip={block_offset} count={count} iflag=direct 2>/dev/null | \
         sha256sum); [ \"$a\" = \"$b\" ] && echo same || echo other"
    );
    stage
        .wait_until("what the guest wrote is on its disk", Duration::from_secs(120), async || {
            let output = guest.run_on_console(stage, CLIENT_HOST, &[&check]).await?;
            Ok(output.lines().any(|line| line.trim() == "same").then_some(()))
        })
        .await
}

async fn wait_for_enospc_pause(stage: &ScenarioContext, guest: &Guest) -> Result<()> {
    guest.wait_for_status(stage, CLIENT_HOST, "Paused", RETRY_TIMEOUT).await?;
    let fault = stage
        .wait_until("the reason is known", RETRY_TIMEOUT, async || {
            let vm_view = guest.show(stage, HostId(3)).await?;
            Ok(find_field(&vm_view, "disk_fault").filter(|fault| !fault.is_null()).cloned())
        })
        .await?;
    ensure!(fault["no_space"] == Value::Bool(true) && fault["disk"] == "root", "another reason: {fault}");
    Ok(())
}

fn qemu_img(dir: &Path, arguments: &[&str]) -> Result<()> {
    let result = Command::new("qemu-img").current_dir(dir).args(arguments).output().context("run qemu-img")?;
    let output = String::from_utf8_lossy(&result.stderr).into_owned() + &String::from_utf8_lossy(&result.stdout);
    ensure!(result.status.success(), "`qemu-img {}` failed: {}", arguments.join(" "), output.trim());
    Ok(())
}

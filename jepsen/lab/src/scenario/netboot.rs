//! `lab show netboot`: a VM with an empty disk gets an address by DHCP and a boot loader by HTTP.

use std::process::Command;

use anyhow::{Context, Result};

use super::guest::GUEST_BOOT_TIMEOUT;
use super::stage::ScenarioContext;
use crate::image;
use crate::state::HostId;

const HOST: HostId = HostId(1);
const VM: &str = "bare1";
/// Of the boot loader, which is nowhere else.
const BANNER: &str = "Welcome to GRUB";
/// Neither of a host nor of another guest.
const ADDRESS: &str = "10.77.0.190";
const BOOT_SERVER_SCRIPT: &str = "mkdir -p /tmp/boot && mv /tmp/loader /tmp/boot/loader && httpd -p 8080 -h /tmp/boot && touch /tmp/leases && \
    printf '%s\\n' 'start ADDRESS' 'end ADDRESS' 'interface br0' 'lease_file /tmp/leases' 'option subnet 255.255.255.0' \
    'siaddr 10.77.0.1' 'boot_file http://10.77.0.1:8080/loader' >/tmp/udhcpd.conf && udhcpd /tmp/udhcpd.conf";

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    stage.form_cluster().await?;
    stage.push(HOST, build_pxe_loader()?.path(), "/tmp/loader").await?;
    stage.sh(HOST, &BOOT_SERVER_SCRIPT.replace("ADDRESS", ADDRESS)).await?;
    stage.sh(HOST, "mkdir -p /var/lib/quorate/images && truncate -s 8M /var/lib/quorate/images/bare1.raw").await?;
    let disk = "id=root,path=/var/lib/quorate/images/bare1.raw";
    let arguments = ["vm", "create", VM, "--firmware", "bios", "--memory", "128MiB", "--disk", disk];
    stage.quorate(HOST, &[&arguments[..], &["--nic", "id=lan,bridge=br0"]].concat()).await?;
    let since_ns = stage.now_ns();
    stage.quorate(HOST, &["vm", "start", VM, "--host", &HOST.to_string(), "--no-wait"]).await?;
    let banner = stage.wait_for_console(HOST, BANNER, since_ns, GUEST_BOOT_TIMEOUT).await?;
    println!("  {HOST} | {}", banner.line.trim());
    stage.quorate(HOST, &["vm", "stop", VM, "--power-off", "--wait"]).await.map(drop)
}

/// GRUB, as PXE loads it.
fn build_pxe_loader() -> Result<tempfile::NamedTempFile> {
    let image = tempfile::NamedTempFile::new().context("a file for a boot loader")?;
    let mut grub = Command::new("grub-mkimage");
    image::run(grub.args(["-O", "i386-pc-pxe", "-p", "/", "-o"]).arg(image.path()).arg("pxe")).map(|_| image)
}

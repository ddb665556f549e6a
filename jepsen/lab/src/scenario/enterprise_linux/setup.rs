//! Takes the bare hosts to a site. All hosts mount one disk at /srv/lab, with the repositories, scripts and images.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use super::{shell, tutorial};
use crate::image::{self, Images};
use crate::lifecycle;
use crate::scenario::domains::SLOW_TIMERS;
use crate::scenario::install::{PACKAGER, TRANSFER_DISK};
use crate::scenario::stage::ScenarioContext;
use crate::state::EL_HOSTS;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/enterprise-linux");
/// The devices are the lab's shared disks.
const SETTINGS: &str = r#"trust_clock = true
allowed_paths = ["/usr/share/quorate/images", "/dev/vdc", "/dev/vdg", "/dev/vdh"]
"#;

pub(crate) async fn form_site(stage: &ScenarioContext, has_upgrade: bool) -> Result<()> {
    stage.log_step("build the packages and their repositories");
    write_disk(stage, has_upgrade)?;
    // A host's agent responds before the boot has finished.
    let prepare = format!(
        "systemctl is-system-running --wait || systemctl --failed; \
         mount --mkdir -t ext4 -o ro /dev/disk/by-id/virtio-{TRANSFER_DISK} /srv/lab; /srv/lab/prepare"
    );
    try_join_all(stage.hosts().map(|host| shell(stage, host, &prepare))).await?;
    try_join_all(EL_HOSTS.map(|host| shell(stage, host, "/srv/lab/verify"))).await?;

    tutorial::add_hosts(stage).await?;
    stage.wait_for_voters(EL_HOSTS.len()).await?;
    stage.wait_until_hosts_up().await?;
    for host in EL_HOSTS {
        let libc = stage.sh(host, "grep -F /libc.so /proc/$(systemctl show -P MainPID hostd)/maps").await?;
        ensure!(libc.contains("/usr/lib64/libc.so.6"), "hostd on {host} does not run with EL's glibc: {libc}");
    }
    Ok(())
}

fn write_disk(stage: &ScenarioContext, has_upgrade: bool) -> Result<()> {
    let work = tempfile::tempdir_in(stage.dir.root()).context("create a directory for the hosts' files")?;
    let files = work.path();
    let now_s = jiff::Timestamp::now().as_second();
    build_repository(&files.join("old"), now_s - 60)?;
    if has_upgrade {
        build_repository(&files.join("new"), now_s)?;
    }
    fs::write(files.join("settings.toml"), [SETTINGS, SLOW_TIMERS].concat()).context("write settings.toml")?;
    let script = r#"cp "$1"/* .; cp "$2" guest-vmlinuz; cp "$3" guest-agent-initrd.gz
        qemu-img convert -f raw -O qcow2 "$4" debian-13.qcow2
        head -c 4M /dev/urandom >upload.raw; qemu-img convert -f raw -O vmdk upload.raw upload.vmdk
        chmod -R a+rX .; /sbin/mke2fs -q -F -t ext4 -O ^has_journal -d . "$5""#;
    let images = Images::current(&stage.dir)?;
    let paths =
        [images.guest_kernel, images.guest_agent_initrd, images.root_disk, stage.dir.shared_disk(TRANSFER_DISK)];
    image::run(Command::new("sh").args(["-ec", script, "sh", SCRIPTS]).args(paths).current_dir(files)).map(drop)
}

/// The time is part of the packages' version.
fn build_repository(directory: &Path, time_s: i64) -> Result<()> {
    let mut package = Command::new(PACKAGER);
    package.env("STRIP_OPTION", "--strip-all").env("SOURCE_DATE_EPOCH", time_s.to_string());
    image::run(package.args(["--format", "all"]).arg(lifecycle::binaries_directory()?).arg(directory))?;
    image::run(Command::new(Path::new(PACKAGER).with_file_name("repository")).arg(directory)).map(drop)
}

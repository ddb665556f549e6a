//! A site of EL hosts and a Debian host: migrations between them, and a rolling upgrade.

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::{ADMIN_HOST, DEBIAN_HOST, WAIT_TIMEOUT, boot, boot_id, host_status, shell, try_shell, wait_until_up};
use crate::nbd::{ROOT_DISK, UEFI_VARIABLES_DISK};
use crate::scenario::guest::{Guest, GuestSpec};
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

const EL_HOST: HostId = HostId(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Firmware {
    Bios,
    Uefi,
}

/// The Debian host has no sshd, so it joins with a token.
async fn join_debian_host(stage: &ScenarioContext) -> Result<()> {
    if host_status(stage, DEBIAN_HOST).await?.is_none() {
        shell(stage, DEBIAN_HOST, "apt-get -qq update; apt-get install -qy quorate").await?;
        stage.join(DEBIAN_HOST, &stage.new_token(ADMIN_HOST).await?).await?;
    }
    wait_until_up(stage, DEBIAN_HOST).await
}

pub(crate) async fn migrate(stage: &ScenarioContext, firmware: Firmware) -> Result<()> {
    let (name, el_file, debian_file) = match firmware {
        Firmware::Bios => ("bios", "seabios/bios-256k.bin", "seabios/bios-256k.bin"),
        Firmware::Uefi => ("uefi", "edk2/ovmf/OVMF_CODE.fd", "OVMF/OVMF_CODE_4M.fd"),
    };
    let el_checksum = stage.sh(EL_HOST, &format!("cksum </usr/share/{el_file}")).await?;
    let debian_checksum = stage.sh(DEBIAN_HOST, &format!("cksum </usr/share/{debian_file}")).await?;
    ensure!(el_checksum != debian_checksum, "both host images have the same {name} firmware");

    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{ROOT_DISK}");
    let variables = format!("/dev/disk/by-id/virtio-{UEFI_VARIABLES_DISK}");
    let mut create = vec!["vm", "create", name, "--vcpus", "1", "--memory", "256MiB", "--nic", "none"];
    create.extend(["--firmware", name, "--disk", &disk]);
    if firmware == Firmware::Uefi {
        create.extend(["--uefi-variables", &variables]);
        // Each timer tick of the firmware can crash the emulator, and a busy host spends many ticks there.
        stage.sh(EL_HOST, "echo 1000000 >/sys/module/kvm/parameters/min_timer_period_us").await?;
    }
    stage.quorate(ADMIN_HOST, &create).await?;
    let guest = Guest::lookup(stage, ADMIN_HOST, name).await?;
    let first_boot_id = boot(stage, &guest, EL_HOST).await?;
    let booted_firmware = guest.sh(stage, ADMIN_HOST, "[ -d /sys/firmware/efi ] && echo uefi || echo bios").await?;
    ensure!(booted_firmware.trim() == name, "the guest booted with {booted_firmware:?}, expected {name}");
    stage.log_step(&format!("the {name} guest runs on {EL_HOST}"));

    join_debian_host(stage).await?;
    for target in [DEBIAN_HOST, EL_HOST] {
        // The file crosses between the block I/O paths with and without io_uring.
        let written_checksum =
            guest.sh(stage, ADMIN_HOST, "head -c 65536 /dev/urandom | tee /data | md5sum && sync").await?;
        let migrate = format!("quorate vm migrate {name} --to {target} --wait --timeout 20m");
        // An emulated host stalls while it sets up its networks after the join.
        let request = async || {
            let output = try_shell(stage, ADMIN_HOST, &migrate).await?;
            let reports = |reason| output.stdout.contains(&format!("{target}: {reason}"));
            let is_stalled = reports("is not responding") || reports("does not respond");
            let was_lost = output.stdout.contains("the target host is unreachable");
            Ok((!is_stalled && !was_lost).then_some(output.code))
        };
        let code = stage.wait_until(&format!("{target} is eligible"), WAIT_TIMEOUT, request).await?;
        ensure!(code == 0, "the migration to {target} exited with {code}");
        ensure!(
            guest.current_host(stage, ADMIN_HOST).await? == target,
            "the guest is not on {target} after its migration"
        );
        ensure!(boot_id(stage, &guest).await? == first_boot_id, "the guest restarted in its migration to {target}");
        let read_checksum = guest.sh(stage, ADMIN_HOST, "dd if=/data bs=65536 iflag=direct | md5sum").await?;
        ensure!(read_checksum == written_checksum, "the guest reads other data on {target} than it wrote before");
    }
    Ok(())
}

pub(crate) async fn upgrade(stage: &ScenarioContext) -> Result<()> {
    join_debian_host(stage).await?;
    let spec = GuestSpec { vcpus: 1, disks: &[], address: None, has_agent: true, is_ha: false };
    let guests = try_join_all([EL_HOST, DEBIAN_HOST].map(async |host| {
        let guest = Guest::define(stage, ADMIN_HOST, &format!("on-{host}"), &spec).await?;
        let first_boot_id = boot(stage, &guest, host).await?;
        anyhow::Ok((guest, host, first_boot_id))
    }))
    .await?;
    let old_versions = try_join_all(stage.hosts().map(|host| running_version(stage, host))).await?;
    try_join_all(stage.hosts().map(|host| stage.sh(host, "ln -sfn lab/new /srv/quorate"))).await?;
    stage.wait_until_hosts_up().await?;
    shell(stage, ADMIN_HOST, "quorate site upgrade --wait").await?;
    stage.wait_until_hosts_up().await?;
    for (host, old_version) in stage.hosts().zip(old_versions) {
        ensure!(running_version(stage, host).await? > old_version, "{host} has no newer package than {old_version}");
    }
    for (guest, host, first_boot_id) in guests {
        ensure!(boot_id(stage, &guest).await? == first_boot_id, "{} restarted during the upgrade", guest.name);
        ensure!(guest.current_host(stage, ADMIN_HOST).await? == host, "{} left {host} during the upgrade", guest.name);
    }
    Ok(())
}

/// The version of the package. Fails if hostd still runs a replaced file.
async fn running_version(stage: &ScenarioContext, host: HostId) -> Result<String> {
    let query = if host == DEBIAN_HOST { "dpkg-query --show" } else { "rpm --query" };
    let line = format!("{query} quorate; test /proc/$(systemctl show -P MainPID hostd)/exe -ef /usr/bin/hostd");
    shell(stage, host, &line).await
}

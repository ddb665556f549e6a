//! `lab show domains`: storage domains on three Debian hosts with a kernel NFS server, shared LUNs and an iSCSI target.
//! The admin commands are in the scripts of `jepsen/lab/domains`. [`spm`] fails the SPM during jobs, and [`lease`] fails a
//! guest's host.

mod ceph;
mod direct_lun;
mod eviction;
mod guest_reservations;
mod lease;
mod multipath;
pub(crate) mod outage;
mod spm;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;

use super::install;
use super::stage::ScenarioContext;
use crate::control::PowerAction;
use crate::image::{self, Images};
use crate::state::HostId;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/domains");
const SCRIPT_TIMEOUT_S: u64 = 3600;
/// Added for each backup, because the default of 50 can take over an hour.
const BACKUP_TIMEOUT_S: u64 = 120;
/// The smoke test takes a few minutes.
const SMOKE_TIMEOUT_S: u64 = 1200;
/// Serves the exports and the iSCSI target. No fault is injected on it.
const SERVER: HostId = HostId(1);
const CLIENT_HOST: HostId = HostId(2);
/// Lines for hostd.toml: storage work starves an emulated host for longer than the default election timeout.
pub(crate) const SLOW_TIMERS: &str = "[timers]\nheartbeat_ms = 500\nelection_min_ms = 2500\nelection_max_ms = 3900\n";
/// Loading one stops an emulated host for seconds, so that is done before it is a member of a cluster.
const STORAGE_MODULES: &str = "nfsv3 nfsv4 rpcsec_gss_krb5 iscsi_tcp sd_mod dm_multipath dm_service_time";
/// Extracts what [`write_bundle_disk`] packed into /root/domains.
pub(crate) const UNPACK_BUNDLE: &str = "tar -xf /dev/disk/by-id/virtio-bundle -C /root";

/// The parts are independent and take an hour in total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// An iSCSI domain with two portals loses a path under a guest, gets it back, and its LUN grows.
    Multipath,
    /// A guest on a direct LUN migrates, and LUNs of a domain, a host or another VM are rejected.
    DirectLun,
    /// A stalled host is evicted from a reserved LUN, and its guest restarts elsewhere.
    Eviction,
    /// RBD and CephFS through snapshots, migrations, an outage and an eviction, and GlusterFS. Runs only if named.
    Ceph,
    /// One guest fences another with SCSI reservations on a multipath LUN.
    GuestReservations,
    /// Encrypted disks on NFS and on a LUN, which cryptsetup opens and which hold no plain text.
    Encryption,
    /// A deleted disk that is still open, and a guest whose host is falsely declared off.
    Leases,
    /// From create to delete on each type of domain.
    Types,
    /// A guest fills a thin disk and its LUN.
    Growth,
    /// The SPM is paused, partitioned and powered off during its jobs.
    Spm,
    /// Snapshots and merges under a busy guest.
    Snapshots,
    /// Backups of guests on NFS and on a LUN to a repository on NFS, with restores and a drill.
    Backup,
    /// Destroy the site, then import its domains and two oVirt domains into a new one.
    Import,
}

/// If `parts` is empty, runs all parts except [`Part::Ceph`], which needs other hosts. `runs` is the number of
/// snapshots, of backups, and of migrations on each Ceph domain.
pub(crate) async fn run(stage: &mut ScenarioContext, parts: &[Part], runs: Option<u32>) -> Result<()> {
    let (snapshots, migrations) = (runs.unwrap_or(50), runs.unwrap_or(20));
    prepare(stage, "").await?;
    // Each domain costs every host its setup and its probes, so a run gets only those that it needs.
    let has_any = |candidates: &[Part]| parts.is_empty() || candidates.iter().any(|part| parts.contains(part));
    if has_any(&[Part::Types, Part::Spm, Part::Import]) {
        run_script(stage, CLIENT_HOST, "add").await?;
    } else if has_any(&[Part::Leases, Part::Snapshots, Part::Backup, Part::Encryption]) {
        run_script(stage, CLIENT_HOST, "add basic").await?;
    }
    let is_wanted = |part: &&Part| parts.contains(part) || parts.is_empty() && **part != Part::Ceph;
    for part in Part::value_variants().iter().filter(is_wanted) {
        stage.wait_until_hosts_up().await?;
        match part {
            Part::Leases => {
                run_script(stage, spm::current_spm_and_seq(stage).await?.0, "held").await?;
                lease::run(stage).await?;
            }
            Part::Types => {
                for domain in ["local-host2", "nfs4", "nfs3", "san", "iscsi"] {
                    run_script(stage, CLIENT_HOST, &format!("life {domain}")).await?;
                }
            }
            Part::Encryption => {
                // As in `prepare`: loading a module stops a host for seconds.
                try_join_all(stage.hosts().map(|host| stage.sh(host, "modprobe -a dm_crypt loop xts aesni_intel")))
                    .await?;
                for domain in ["nfs4", "san"] {
                    run_script(stage, CLIENT_HOST, &format!("encryption {domain}")).await?;
                }
            }
            Part::Growth => run_script(stage, CLIENT_HOST, "fill").await?,
            Part::Spm => spm::run(stage).await?,
            Part::Snapshots => run_script(stage, CLIENT_HOST, &format!("load {snapshots}")).await?,
            Part::Multipath => multipath::run(stage).await?,
            Part::DirectLun => direct_lun::run(stage).await?,
            Part::Eviction => eviction::run(stage).await?,
            Part::Ceph => ceph::run(stage, migrations).await?,
            Part::GuestReservations => guest_reservations::run(stage).await?,
            Part::Backup => backup(stage, snapshots).await?,
            Part::Import => import(stage).await?,
        }
    }
    Ok(())
}

/// The short scenario on NFS and a LUN. `vm` runs on `runner` with a shell on its console, and migrates to `target`,
/// which is also the NFS server. Both hosts have extracted the bundle, and `lost` has no power.
pub(crate) async fn smoke_test(
    stage: &ScenarioContext,
    vm: &str,
    runner: HostId,
    target: HostId,
    lost: HostId,
) -> Result<()> {
    // The lost host may be the SPM, and no lease fences a host whose clock can stop, as an emulated one's can.
    spm::fence_from(stage, runner, lost).await?;
    let line = format!("smoke {vm} {target} {}", target.address());
    run_script_with_timeout(stage, runner, &line, SMOKE_TIMEOUT_S).await
}

async fn backup(stage: &ScenarioContext, count: u32) -> Result<()> {
    run_script(stage, CLIENT_HOST, "restore").await?;
    let timeout_s = SCRIPT_TIMEOUT_S + u64::from(count) * BACKUP_TIMEOUT_S;
    run_script_with_timeout(stage, CLIENT_HOST, &format!("backup {count}"), timeout_s).await
}

async fn import(stage: &ScenarioContext) -> Result<()> {
    run_script(stage, CLIENT_HOST, "stock").await?;
    stage.log_step("the site is destroyed");
    stage.sh(SERVER, "systemctl stop hostd; cd /root/domains; ./make-ovirt-domain /srv/nas/ovirt writer.raw").await?;
    stage.power(CLIENT_HOST, PowerAction::Off).await?;
    let successor = HostId(3);
    stage
        .sh(
            successor,
            "systemctl stop hostd; find /var/lib/quorate -mindepth 1 -maxdepth 1 ! -name images -exec rm -r {} +",
        )
        .await?;
    run_script(stage, successor, "import").await
}

async fn run_script(stage: &ScenarioContext, host: HostId, line: &str) -> Result<()> {
    run_script_with_timeout(stage, host, line, SCRIPT_TIMEOUT_S).await
}

async fn run_script_with_timeout(stage: &ScenarioContext, host: HostId, line: &str, timeout_s: u64) -> Result<()> {
    stage.log_step(line);
    // The host enforces the timeout, because its agent returns the output of a program only after its exit.
    let command = format!("timeout --verbose {timeout_s} /root/domains/{line} 2>&1");
    let output = stage.run_with_timeout(host, &["/bin/sh", "-c", &command], timeout_s + 60).await?;
    print!("{}", output.stdout);
    ensure!(output.code == 0, "`{line}` failed on {host} with exit code {}", output.code);
    Ok(())
}

/// Installs the package and forms the site. `settings` are top-level lines for hostd.toml.
async fn prepare(stage: &ScenarioContext, settings: &str) -> Result<()> {
    stage.log_step("copy the package, scripts and guest images to each host");
    write_bundle_disk(stage, &install::build_package(&stage.dir.root().join("package"))?)?;
    try_join_all(stage.hosts().map(async |host| {
        let address = host.address();
        let lines = format!(
            "set -e; systemctl is-system-running --wait || true; {UNPACK_BUNDLE}; cd /root/domains
             modprobe -a {STORAGE_MODULES}
             dpkg -i quorate.deb; mv guest-vmlinuz guest-initrd.gz /var/lib/quorate/images
             echo InitiatorName=iqn.2026-01.lab:{host} >/etc/iscsi/initiatorname.iscsi
             echo 'name = \"{host}\"\naddress = \"{address}:7443\"\nreserved_memory_mib = 512\n{settings}\n{SLOW_TIMERS}' >/etc/quorate/hostd.toml
             systemctl enable --now hostd; sync"
        );
        let output = stage.run_with_timeout(host, &["/bin/sh", "-c", &lines], 600).await?;
        ensure!(output.code == 0, "{host} cannot be set up: {}", output.stderr);
        Ok(())
    }))
    .await?;
    run_script(stage, SERVER, "serve").await?;
    stage.form_cluster().await?;
    stage.wait_until_hosts_up().await?;
    let hand_over = "set -e; quorate host set host1 --spm-priority=-1; quorate host maintenance host1 --no-wait
        while quorate storage spm | grep -q host1; do sleep 1; done; quorate host activate host1 --no-wait";
    stage.sh(SERVER, hand_over).await.map(drop)
}

/// Writes the bundle to a shared disk, which is faster than pushing it through the agents.
pub(crate) fn write_bundle_disk(stage: &ScenarioContext, package: &Path) -> Result<()> {
    let (work, images) = (package.parent().context("the package has no directory")?, Images::current(&stage.dir)?);
    let lines = r#"rm -rf domains; cp -r "$1" domains; cd domains; cp "$2" quorate.deb; cp "$3" guest-vmlinuz; cp "$4" guest-initrd.gz
        as --32 -o writer.o writer.s; objcopy -O binary writer.o writer.raw; truncate -s 16M writer.raw
        tar -cSf - -C .. domains | dd of="$5" bs=1M conv=notrunc status=none"#;
    let files = [package.to_owned(), images.guest_kernel, images.guest_agent_initrd, stage.dir.shared_disk("bundle")];
    image::run(Command::new("sh").args(["-ec", lines, "sh", SCRIPTS]).args(files).current_dir(work)).map(drop)
}

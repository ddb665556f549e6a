//! `lab show install`: runs the README's first cluster on three clean Debian hosts with systemd, then upgrades the
//! package and powers off the leader. `lab show reboot` adds an installer and a host reboot.
//!
//! [`readme`] runs the commands, and [`installer`] those that boot an ISO image.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use super::readme::{self, MIGRATION_TIMEOUT, RESPONSE_TIMEOUT, VM, wait_for_shell};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use super::{domains, installer, reboot};
use crate::control::PowerAction;
use crate::image;
use crate::lifecycle;
use crate::state::HostId;

const SECTION: &str = "## A first cluster";
pub(crate) const PACKAGER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hostd/packaging/package");
pub(crate) const TRANSFER_DISK: &str = "shared";

/// What else runs on the installed hosts, whose boot takes longer than most scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtraChecks {
    None,
    SharedStorage,
    InstallerAndReboot,
}

/// Installs the package and runs the README's first cluster. Returns the path of the package on the hosts.
async fn install_cluster(stage: &ScenarioContext, extra: ExtraChecks) -> Result<String> {
    let remote_package = copy_package(stage, extra).await?;
    // With the default timers, the README's migration starves three emulated hosts into repeated elections. Only the
    // shortest scenario tests them.
    let settings = if extra == ExtraChecks::None { "" } else { domains::SLOW_TIMERS };
    stage.log_step("run the README's commands");
    readme::run_while(stage, SECTION, settings, |_| true).await?;
    Ok(remote_package)
}

/// Sets up another scenario: runs the README's first cluster with slow timers, and stops before the first command that
/// contains `end`.
pub(crate) async fn install_cluster_until(stage: &ScenarioContext, extra: ExtraChecks, end: &str) -> Result<()> {
    copy_package(stage, extra).await?;
    stage.log_step("run the README's first commands");
    readme::run_while(stage, SECTION, domains::SLOW_TIMERS, |command| !command.contains(end)).await?;
    stage.wait_for_voters(stage.host_count()).await?;
    stage.wait_until_hosts_up().await
}

async fn copy_package(stage: &ScenarioContext, extra: ExtraChecks) -> Result<String> {
    // The host's agent responds before the boot has finished.
    for host in stage.hosts() {
        stage.sh(host, "systemctl is-system-running --wait || systemctl --failed").await?;
    }
    stage.log_step("build the package and copy it to each host");
    let package = build_package(&stage.dir.root().join("package"))?;
    let name = package.file_name().context("the package path has no file name")?.to_string_lossy().into_owned();
    let remote_package = format!("/root/{name}");
    if extra == ExtraChecks::SharedStorage {
        domains::write_bundle_disk(stage, &package)?;
        let unpack = format!("{} && mv /root/domains/quorate.deb {remote_package}", domains::UNPACK_BUNDLE);
        try_join_all(stage.hosts().map(|host| stage.sh(host, &unpack))).await?;
    } else {
        transfer(stage, stage.hosts(), &package, &remote_package).await?;
    }
    Ok(remote_package)
}

/// Copies a file to hosts through a shared disk, because their agents would take minutes.
pub(crate) async fn transfer(
    stage: &ScenarioContext,
    hosts: impl IntoIterator<Item = HostId>,
    source: &Path,
    target: &str,
) -> Result<()> {
    stage.fill_shared_disk(TRANSFER_DISK, source)?;
    let bytes = source.metadata().with_context(|| format!("read the size of {}", source.display()))?.len();
    let blocks = bytes.div_ceil(1 << 20);
    // A host's page cache may still have the previous file.
    let copy = format!(
        "dd if=/dev/disk/by-id/virtio-{TRANSFER_DISK} iflag=direct of={target} bs=1M count={blocks} \
         && truncate -s {bytes} {target} && chmod 644 {target}"
    );
    try_join_all(hosts.into_iter().map(|host| stage.sh(host, &copy))).await.map(drop)
}

pub(crate) async fn run(stage: &mut ScenarioContext, extra: ExtraChecks) -> Result<()> {
    let is_long = extra == ExtraChecks::InstallerAndReboot;
    let mut table = ResultTable::default();

    let remote_package = install_cluster(stage, extra).await?;
    if is_long {
        installer::run(stage, &mut table).await?;
    }

    stage.log_step("the guest after its migration, as its host sees it");
    let via = HostId(1);
    let runner = wait_for_guest_host(stage, via).await?;
    wait_for_shell(stage, runner, 2).await?;
    let scope = format!("systemctl show -p Description,MemoryMax,TasksMax 'quorate-vm-*.scope'; {OOM_SCORE_COMMAND}");
    let scope = stage.sh(runner, &scope).await?;
    scope.lines().for_each(|line| println!("  {line}"));
    ensure!(scope.contains(&format!("Description=Quorate guest {VM}")), "systemd does not know the guest by its name");
    ensure!(!scope.contains("MemoryMax=infinity"), "the guest's scope has no memory limit");
    ensure!(scope.lines().last() == Some("0"), "the guest inherited hostd's oom_score_adj");

    stage.log_step("upgrade all hosts: hostd restarts, the guest does not");
    let processes = "pidof hostd; pidof vmm";
    // The short variant reinstalls the package only on the guest's host.
    let upgrade = |host| match is_long || host == runner {
        true => format!("apt-get install -qy --reinstall {remote_package}"),
        false => "systemctl restart hostd".to_owned(),
    };
    try_join_all(stage.hosts().map(async |host| {
        let lines = format!("[upgrade]\\ncommand = \"{}\"\\n", upgrade(host));
        let lines = lines + reboot::SLOW_SHUTDOWN;
        stage.sh(host, &format!("printf '{lines}' >>/etc/quorate/hostd.toml && systemctl restart hostd")).await?;
        stage.wait_for_hostd(host).await
    }))
    .await?;
    stage.wait_until_hosts_up().await?;
    let before = stage.sh(runner, processes).await?;
    let started = Instant::now();
    stage.quorate(via, &["site", "upgrade", "--no-wait"]).await?;
    let upgrade_outcome = async || {
        let host_list = stage.quorate_json(via, &["host", "list"]).await?;
        let hosts = host_list["items"].as_array().context("`host list` lists nothing")?;
        let failed = hosts.iter().find_map(|host| host["upgrade"]["failed"].as_str());
        let has_ended = failed.is_some() || hosts.iter().all(|host| host["upgrade"] == "done");
        Ok(has_ended.then(|| failed.map(str::to_owned)))
    };
    let failed = stage.wait_until("all hosts are upgraded", RESPONSE_TIMEOUT, upgrade_outcome).await?;
    ensure!(failed.is_none(), "an upgrade failed: {failed:?}");
    table.add_duration("`quorate site upgrade` of three hosts", started.elapsed().as_secs_f64());
    let after = stage.sh(runner, processes).await?;
    let (before, after): (Vec<_>, Vec<_>) = (before.lines().collect(), after.lines().collect());
    ensure!(before.len() == 2 && after.len() == 2, "hostd or the guest is gone: {before:?}, {after:?}");
    ensure!(before[0] != after[0] && before[1] == after[1], "expected only hostd to restart: {before:?}, {after:?}");

    if is_long {
        let host = stage.hosts().find(|host| *host != runner).context("a lab of one host")?;
        reboot::reboot_with_guests(stage, host, runner, &mut table).await?;
    }

    stage.log_step("power off the leader");
    let leader = stage.leader(via).await?;
    if leader == runner {
        stage.quorate(runner, &["vm", "migrate", VM, "--wait", "--timeout", MIGRATION_TIMEOUT]).await?;
    }
    let runner = self::wait_for_guest_host(stage, runner).await?;
    let lost_at = Instant::now();
    stage.power(leader, PowerAction::Off).await?;
    let kernel = "/var/lib/quorate/images/vmlinuz";
    stage.echo_commands = false;
    let create = ["vm", "create", "web2", "--vcpus", "1", "--memory", "64MiB", "--kernel", kernel];
    stage
        .wait_until("the next commit", Duration::from_secs(60), async || {
            let output = stage.try_quorate(runner, &create).await?;
            Ok((output.code == 0 || output.stderr.contains("already exists")).then_some(()))
        })
        .await?;
    stage.echo_commands = true;
    table.add_duration("leader power-off -> next commit", lost_at.elapsed().as_secs_f64());
    wait_for_shell(stage, runner, 3).await?;
    stage.quorate(runner, &["vm", "list"]).await?;
    table.row("the guest", "responds on its console".to_owned(), "keeps running");

    stage.log_step("the remaining hosts have the history without any setup");
    for host in stage.hosts().filter(|host| *host != leader) {
        let has_all_hosts = async || {
            let report = stage.sh(host, "quorate report hosts -o json").await?;
            let rows: Vec<serde_json::Value> = serde_json::from_str(&report)?;
            Ok((rows.len() == stage.host_count()).then_some(()))
        };
        stage.wait_until("`quorate report hosts` lists every host", Duration::from_secs(120), has_all_hosts).await?;
    }

    // Last, because two emulated hosts on two cores are much faster than three.
    if extra == ExtraChecks::SharedStorage {
        let target = stage.hosts().find(|host| ![leader, runner].contains(host)).context("no third host")?;
        domains::smoke_test(stage, VM, runner, target, leader).await?;
    }
    table.print();
    Ok(())
}

const OOM_SCORE_COMMAND: &str = "cat /proc/$(pidof vmm)/oom_score_adj";

/// Builds the package from the product's binaries, without the symbols, which emulated hosts are slow to unpack.
pub(crate) fn build_package(output_dir: &Path) -> Result<PathBuf> {
    let output = image::run(
        Command::new(PACKAGER).env("STRIP_OPTION", "--strip-all").arg(lifecycle::binaries_directory()?).arg(output_dir),
    )?;
    output.lines().last().map(PathBuf::from).context("the packaging script printed no path")
}

/// The host on which the README's VM runs.
async fn wait_for_guest_host(stage: &ScenarioContext, via: HostId) -> Result<HostId> {
    stage
        .wait_until("the guest is up", Duration::from_secs(60), async || {
            let vm_view = stage.quorate_json(via, &["vm", "show", VM]).await?;
            let host = vm_view["item"]["host_name"].as_str().and_then(|name| name.parse().ok());
            Ok(host.filter(|_| vm_view["item"]["status"] == "Up"))
        })
        .await
}

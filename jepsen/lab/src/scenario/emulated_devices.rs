//! `lab show emulated-devices`: a guest without virtio drivers boots from a SATA disk with an e1000e NIC, with UEFI and
//! then with a BIOS, and live-migrates while it runs `fio --verify` and iperf3 (`jepsen/lab/guest-disk/load`).

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tokio::process::{Child, Command};

use super::guest::Guest;
use super::migrate::{field_value, migrate_to, wait_for_write_from};
use super::stage::ScenarioContext;
use super::table::{ResultTable, format_median_and_max};
use crate::image::root_disk::{self, Kind};
use crate::nbd::UEFI_VARIABLES_DISK;
use crate::state::{HostId, LabState};
use crate::{image, net};

const VM: &str = "legacy1";
const CLIENT_HOST: HostId = HostId(1);
const GUEST_HOSTS: [HostId; 2] = [HostId(2), HostId(1)];
/// The only shared disk that is large enough for a root disk with fio.
const BOOT_DISK: &str = "shared";
/// The guest finds this disk by its size.
const DATA_DISK: &str = "shared1";
/// The address that the guest's script configures.
const ADDRESS: &str = "10.77.0.106";
/// The iperf3 rate in each direction. It leaves an emulated guest CPU time for fio.
const BITRATE: &str = "2M";
/// The firmware and GRUB load the kernel through an emulated controller in an emulated host, which is slow.
const BOOT_TIMEOUT: Duration = Duration::from_secs(900);
const TIMEOUT: Duration = Duration::from_secs(480);

/// Splits `runs` migrations between the two firmware types.
pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    let disk = image::root_disk(&stage.dir, Kind::WithoutVirtio, &mut |text| println!("{text}"))?;
    stage.fill_shared_disk(BOOT_DISK, &disk)?;
    stage.form_ready_cluster().await?;
    let guest = define(stage).await?;
    let mut table = ResultTable::default();
    // UEFI comes first, because its boot can crash the emulator, and the run must then be repeated.
    boot_and_migrate(stage, &guest, "uefi", runs.div_ceil(2), &mut table).await?;
    stage.quorate(CLIENT_HOST, &["vm", "change", VM, "--firmware", "bios"]).await?;
    boot_and_migrate(stage, &guest, "bios", runs / 2, &mut table).await?;
    table.print();
    Ok(())
}

async fn define(stage: &ScenarioContext) -> Result<Guest> {
    let disk = |id: &str, export: &str| format!("id={id},path=/dev/disk/by-id/virtio-{export},bus=sata");
    let (root, data) = (disk("root", BOOT_DISK), disk("data", DATA_DISK));
    let variables = format!("/dev/disk/by-id/virtio-{UEFI_VARIABLES_DISK}");
    let mut arguments = vec!["vm", "create", VM, "--vcpus", "1", "--memory", "256MiB", "--uefi-variables", &variables];
    arguments.extend(["--disk", &root, "--disk", &data, "--nic", "id=lan,bridge=br0,model=e1000e"]);
    stage.quorate(CLIENT_HOST, &arguments).await?;
    Guest::lookup(stage, CLIENT_HOST, VM).await
}

async fn boot_and_migrate(
    stage: &ScenarioContext,
    guest: &Guest,
    firmware: &str,
    runs: u32,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step(&format!("boot from a SATA disk with {firmware}"));
    let (since_ns, started) = (stage.now_ns(), Instant::now());
    let [mut host, mut other_host] = GUEST_HOSTS;
    stage.quorate(CLIENT_HOST, &["vm", "start", VM, "--host", &host.to_string(), "--no-wait"]).await?;
    let ready_line = wait_for_workload(stage, "load: ready ", since_ns, BOOT_TIMEOUT).await?;
    expect_values(
        &ready_line,
        &[("firmware", firmware), ("disk", "ahci"), ("nic", "e1000e"), ("virtio_modules", "0")],
    )?;
    table.add_duration(&format!("{firmware}: vm start -> workload ready"), started.elapsed().as_secs_f64());

    let mut iperf = IperfClient::start(stage, firmware)?;
    iperf.wait_for_traffic(stage).await?;
    wait_for_workload(stage, "load: fio passed: disk", since_ns, TIMEOUT).await?;

    let mut durations = Vec::new();
    for number in 1..=runs {
        (host, other_host) = (other_host, host);
        stage.log_step(&format!("{firmware}: migration {number} of {runs}, to {host}"));
        let started = Instant::now();
        migrate_to(stage, guest, host).await?;
        durations.push(started.elapsed().as_secs_f64());
        check_workload(stage, since_ns)?;
        wait_for_write_from(stage, DATA_DISK, host).await?;
        iperf.wait_for_traffic(stage).await?;
    }

    stage.log_step("end the iperf3 connection, and let fio verify its last pass");
    iperf.stop().await?;
    let done_line = wait_for_workload(stage, "load: done ", since_ns, TIMEOUT).await?;
    expect_values(&done_line, &[("fio_errors", "0"), ("driver_errors", "0"), ("virtio_modules", "0")])?;
    guest.measure_vmm_overhead(stage, host).await?;
    guest.stop(stage, CLIENT_HOST).await?;
    table.row("  migrations with one iperf3 connection", format_median_and_max(&mut durations), "");
    table.row("  fio passes verified", field_value(&done_line, "passes").unwrap_or_default(), "");
    table.row("  fio errors, driver errors, virtio modules", "0", "0");
    Ok(())
}

/// Returns the workload's console lines from both hosts, or an error if one of them reports a failure.
fn check_workload(stage: &ScenarioContext, since_ns: u64) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for host in GUEST_HOSTS {
        for line in stage.console_lines(host)?.into_iter().filter(|line| line.t_ns >= since_ns) {
            let Some(start) = line.line.find("load: ") else { continue };
            let line = line.line[start..].trim_end();
            let log = stage.dir.console_event_log(host);
            ensure!(!line.contains(" failed: "), "the guest on {host} reports {line:?}: see {}", log.display());
            lines.push(line.to_owned());
        }
    }
    Ok(lines)
}

/// Waits for a line of the workload. A failure ends the wait, although [`ScenarioContext::wait_until`] retries errors.
async fn wait_for_workload(stage: &ScenarioContext, prefix: &str, since_ns: u64, timeout: Duration) -> Result<String> {
    let find = || check_workload(stage, since_ns).map(|lines| lines.into_iter().find(|line| line.starts_with(prefix)));
    let line =
        stage.wait_until(&format!("the guest prints {prefix:?}"), timeout, async || Ok(find().transpose())).await??;
    println!("  {line}");
    Ok(line)
}

fn expect_values(line: &str, expected: &[(&str, &str)]) -> Result<()> {
    for (name, value) in expected {
        ensure!(field_value(line, name) == Some(value), "expected {name}={value}, but the guest reports {line:?}");
    }
    Ok(())
}

/// An iperf3 client on the lab's machine. It never reconnects, and the guest accepts only one client.
struct IperfClient {
    process: Child,
    log: PathBuf,
}

impl IperfClient {
    fn start(stage: &ScenarioContext, firmware: &str) -> Result<Self> {
        let state = LabState::load(&stage.dir)?.context("cannot start iperf3: the lab is not running")?;
        let tool = root_disk::tool_command(&stage.dir, Kind::WithoutVirtio, "usr/bin/iperf3")?;
        let (loader, arguments) = tool.split_first().context("the iperf3 command line is empty")?;
        let log = stage.dir.logs().join(format!("iperf3-{firmware}.log"));
        let output = File::create(&log).with_context(|| format!("create {}", log.display()))?;
        let mut command = Command::from(net::command_in_netns(&state.config.netns, loader));
        command.args(arguments).args(["--client", ADDRESS, "--bidir", "--time", "0", "--bitrate", BITRATE]);
        command.arg("--forceflush").stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).kill_on_drop(true);
        Ok(Self { process: command.spawn().context("start iperf3")?, log })
    }

    fn output(&self) -> Result<String> {
        std::fs::read_to_string(&self.log).with_context(|| format!("read {}", self.log.display()))
    }

    fn ensure_running(&mut self) -> Result<()> {
        let Some(status) = self.process.try_wait().context("check the iperf3 process")? else { return Ok(()) };
        bail!("the iperf3 connection ended ({status}): see {}", self.log.display())
    }

    /// Waits for new traffic in both directions.
    async fn wait_for_traffic(&mut self, stage: &ScenarioContext) -> Result<()> {
        // The next report of each direction covers time before this call.
        let skipped = self.output()?.lines().count() + DIRECTIONS.len();
        let what = format!("iperf3 transfers data in both directions ({})", self.log.display());
        let poll = async || {
            if self.process.try_wait()?.is_some() {
                return Ok(Some(()));
            }
            Ok(has_traffic(&self.output()?.lines().skip(skipped).collect::<Vec<_>>()).then_some(()))
        };
        stage.wait_until(&what, TIMEOUT, poll).await?;
        self.ensure_running()
    }

    async fn stop(mut self) -> Result<()> {
        self.ensure_running()?;
        self.process.kill().await.context("stop iperf3")
    }
}

/// The tags of the client's reports for sent and received data.
const DIRECTIONS: [&str; 2] = ["[TX-C]", "[RX-C]"];

/// Whether each direction has a report like `[  5][TX-C]   3.00-4.00   sec   256 KBytes  2.10 Mbits/sec` with data.
fn has_traffic(reports: &[&str]) -> bool {
    let amount = |report: &str| report.split_once(" sec ")?.1.split_whitespace().next()?.parse::<f64>().ok();
    DIRECTIONS.iter().all(|direction| {
        reports.iter().any(|report| report.contains(direction) && amount(report).is_some_and(|amount| amount > 0.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_direction_is_not_traffic() {
        let sent = "[  5][TX-C]   3.00-4.00   sec   256 KBytes  2.10 Mbits/sec    0   65.0 KBytes";
        let received = "[  7][RX-C]   3.00-4.00   sec  1.25 MBytes  10.5 Mbits/sec";
        let stalled = "[  7][RX-C]   4.00-5.00   sec  0.00 Bytes  0.00 bits/sec";
        let connected = "[  7][RX-C] local 10.77.0.254 port 40000 connected to 10.77.0.106 port 5201";
        assert!(has_traffic(&[stalled, sent, received]));
        assert!(!has_traffic(&[connected, sent, stalled]));
        assert!(!has_traffic(&[received]));
    }
}

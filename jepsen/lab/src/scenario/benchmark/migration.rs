//! Live migration between two processes of the same program on this host, over a Unix socket.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::pipe::SpliceFlags;
use serde_json::{Value, json};

use super::peer::{self, EPOCHS, Hypervisor};
use super::wire::{self, ControlConnection};

/// For both; the vmm's default.
const DOWNTIME_MS: u64 = 300;
/// QEMU's default is 128 MiB a second, and the vmm's none.
const QEMU_BYTES_PER_SECOND: u64 = 1 << 40;
const QEMU_POLL_INTERVAL: Duration = Duration::from_millis(20);
const QEMU_TIMEOUT: Duration = Duration::from_secs(240);
/// A pipe's usual size.
const PIPE_BYTES: usize = 64 << 10;

pub(crate) struct MigrationTimes {
    pub total: Duration,
    pub downtime: Duration,
}

/// The directories identify the two ends. Times are taken when the programs' events arrive here.
pub(crate) fn migrate_guest(hypervisor: Hypervisor, from: &Path, to: &Path) -> Result<MigrationTimes> {
    match hypervisor {
        Hypervisor::Vmm => migrate_vmm(from, to),
        Hypervisor::Pc | Hypervisor::Q35 | Hypervisor::Microvm => migrate_qemu(from, to),
    }
}

fn migrate_vmm(from: &Path, to: &Path) -> Result<MigrationTimes> {
    let (source, target) = (peer::control_socket(from), peer::control_socket(to));
    let (mut source_control, mut target_control) =
        (ControlConnection::connect(&source)?, ControlConnection::connect(&target)?);
    let notice = |name: &'static str| move |message: &Value| message["notice"] == name;

    let started = Instant::now();
    let mut restore_stream = wire::attach(&target, json!({"method": "restore_attach"}))?;
    let live = json!({"downtime_ms": DOWNTIME_MS});
    let save_stream =
        wire::attach(&source, json!({"method": "save_attach", "params": {"migration": 1, "live": live}}))?;
    splice_stream(&save_stream, &restore_stream).context("carry the guest over")?;
    restore_stream.shutdown(Shutdown::Write).context("end the stream")?;
    // The target ends the connection when all is in its place.
    std::io::copy(&mut restore_stream, &mut std::io::sink()).context("hear the target")?;
    let marker = peer::started_marker(to, EPOCHS[1]);
    target_control.request(json!({"method": "run", "params": {"epoch": EPOCHS[1], "started_marker": marker}}))?;
    let (resumed, _) = target_control.wait_for_message("the guest to resume", notice("resumed"))?;
    let (paused, _) = source_control.wait_for_message("the guest's stop", notice("paused"))?;
    Ok(MigrationTimes { total: resumed - started, downtime: resumed - paused })
}

/// Two QEMU processes connect directly, so splice to avoid an extra copy for the VMM.
fn splice_stream(from: &UnixStream, to: &UnixStream) -> std::io::Result<()> {
    let (pipe_reader, pipe_writer) = rustix::pipe::pipe()?;
    loop {
        let mut buffered_bytes =
            rustix::pipe::splice(from, None, &pipe_writer, None, PIPE_BYTES, SpliceFlags::empty())?;
        if buffered_bytes == 0 {
            return Ok(());
        }
        while buffered_bytes > 0 {
            buffered_bytes -= rustix::pipe::splice(&pipe_reader, None, to, None, buffered_bytes, SpliceFlags::empty())?;
        }
    }
}

fn migrate_qemu(from: &Path, to: &Path) -> Result<MigrationTimes> {
    let (mut source, mut target) = (
        ControlConnection::connect(&peer::control_socket(from))?,
        ControlConnection::connect(&peer::control_socket(to))?,
    );
    let event = |name: &'static str| move |message: &Value| message["event"] == name;
    for control in [&mut source, &mut target] {
        control.request(json!({"execute": "qmp_capabilities"}))?;
    }
    let limits = json!({"downtime-limit": DOWNTIME_MS, "max-bandwidth": QEMU_BYTES_PER_SECOND});
    source.request(json!({"execute": "migrate-set-parameters", "arguments": limits}))?;

    let started = Instant::now();
    let uri = format!("unix:{}", peer::incoming_socket(to).display());
    source.request(json!({"execute": "migrate", "arguments": {"uri": uri}}))?;
    wait_until_sent(&mut source, started)?;
    let (resumed, _) = target.wait_for_message("the guest to resume", event("RESUME"))?;
    let (paused, _) = source.wait_for_message("the guest's stop", event("STOP"))?;
    Ok(MigrationTimes { total: resumed - started, downtime: resumed - paused })
}

fn wait_until_sent(source: &mut ControlConnection, started: Instant) -> Result<()> {
    loop {
        let state = source.request(json!({"execute": "query-migrate"}))?;
        match state["status"].as_str() {
            Some("completed") => return Ok(()),
            Some("failed" | "cancelled") => bail!("QEMU gave the migration up: {state}"),
            _ if started.elapsed() > QEMU_TIMEOUT => bail!("QEMU did not end the migration: {state}"),
            _ => std::thread::sleep(QEMU_POLL_INTERVAL),
        }
    }
}

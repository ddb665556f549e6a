//! A fake VMM for the agent's tests: a real process with the real lock, mark, control socket and exit report, but no
//! guest.
//!
//! The process is this test binary. A small script in place of the `vmm` binary runs the ignored test [`process`], with
//! the command line in [`ARGUMENTS_ENV`].

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use serde_json::json;
use vmm_control::protocol::{MIN_PROTOCOL_VERSION, PROTOCOL_VERSION};
use vmm_control::{Call, ExitReason, ExitReport, Hello, Message, Reply, Request, RunState, Status, VmmConfig};

const ARGUMENTS_ENV: &str = "QUORATE_FAKE_VMM";

/// A file with one `start EPOCH PID` line per process, followed by the calls that it received.
pub(crate) const JOURNAL: &str = "journal";

/// The VMM of the VM with this name reports an unsupported protocol version.
pub(crate) const UNSUPPORTED_VM: &str = "unsupported";

/// Writes the script that replaces the `vmm` binary.
pub(crate) fn install(dir: &Path) -> PathBuf {
    let path = dir.join("vmm");
    let binary = std::env::current_exe().expect("the path of the test binary");
    let test = "reconcile::fake_vmm::process";
    let script = format!(
        "#!/bin/sh\n{ARGUMENTS_ENV}=\"$*\" exec {} --exact {test} --ignored --nocapture --test-threads=1\n",
        binary.display()
    );
    std::fs::write(&path, script).expect("the script is written");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).expect("the script is made executable");
    path
}

#[test]
#[ignore = "the agent's tests run it as a separate process"]
fn process() {
    let Ok(arguments) = std::env::var(ARGUMENTS_ENV) else { return };
    let args: Vec<&str> = arguments.split(' ').collect();
    let ["run", "--config", config, "--control", control, "--lock-fd", _lock, "--sandbox", ..] = args[..] else {
        panic!("unexpected VMM command line: {arguments}")
    };
    let config = VmmConfig::load(Path::new(config)).expect("a valid configuration");
    if OpenOptions::new().write(true).create_new(true).open(&config.started_marker).is_err() {
        exit_with(&config, ExitReason::AlreadyStarted, false);
    }
    log_line(&config, &format!("start {} {}", config.epoch, std::process::id()));
    let listener = UnixListener::bind(control).expect("a control socket");
    for client in listener.incoming() {
        let config = config.clone();
        std::thread::spawn(move || serve(&config, client.expect("a client")));
    }
}

fn log_line(config: &VmmConfig, line: &str) {
    let journal = config.run_dir.join(JOURNAL);
    let mut file = OpenOptions::new().create(true).append(true).open(journal).expect("a journal");
    file.write_all(format!("{line}\n").as_bytes()).expect("a line");
}

fn exit_with(config: &VmmConfig, reason: ExitReason, ran: bool) -> ! {
    let report = ExitReport {
        vm: config.vm,
        epoch: config.epoch,
        reason,
        detail: String::new(),
        ran,
        drained: true,
        panics: 0,
        by_signal: false,
    };
    report.write(&config.run_dir).expect("an exit report");
    std::process::exit(i32::from(reason.exit_code()));
}

fn serve(config: &VmmConfig, client: UnixStream) {
    let mut responses = client.try_clone().expect("a second handle");
    for line in BufReader::new(client).split(b'\n') {
        let Ok(Request { id, call }) = Request::decode(&line.unwrap_or_default()) else { return };
        let reply = match call.clone() {
            Call::Hello => {
                let (name, pid) = (config.name.clone(), std::process::id());
                let protocol = if name == UNSUPPORTED_VM { MIN_PROTOCOL_VERSION - 1 } else { PROTOCOL_VERSION };
                Reply::ok(id, Hello { protocol, vm: config.vm, name, epoch: config.epoch, pid })
            }
            Call::Status => Reply::ok(id, status(config)),
            call => {
                log_line(config, &format!("{call:?}"));
                Reply::ok(id, json!({}))
            }
        };
        let _ = responses.write_all(&Message::Reply(reply).encode());
        match call {
            Call::PowerButton => exit_with(config, ExitReason::GuestPoweredOff, true),
            Call::PowerOff => exit_with(config, ExitReason::PoweredOff, true),
            _ => {}
        }
    }
}

fn status(config: &VmmConfig) -> Status {
    Status {
        run: RunState::Running,
        quiesced: false,
        deadline_ns: config.lease.map(|lease| lease.deadline_boottime_ns),
        vcpus: config.vcpus,
        boot_time_us: None,
        overhead_bytes: None,
        resets: 0,
        starting: false,
        agent_open: false,
        io_error: None,
        saving: None,
        incoming: None,
        panic: None,
        panics: 0,
        watchdog_expired: 0,
        devices: Vec::new(),
        disks_needing_files: Vec::new(),
        disk_switch: None,
        written_end_offsets: Default::default(),
        memory_bytes: None,
        usb_devices: Vec::new(),
        media: Default::default(),
        ejected: Default::default(),
    }
}

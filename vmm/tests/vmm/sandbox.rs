//! End-to-end sandbox tests: the process drops its privileges, each role's seccomp filter is enforced, and every filter
//! rule is used.

use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use serde_json::json;
use vmm::sandbox::{self, ThreadRole};
use vmm::saved::channel::tls::Identity;
use vmm::sys::boottime_ns;
use vmm_control::channel::Compression;
use vmm_control::{Call, DiskConfig, DiskFormat, ErrorCode, LiveMigrationLimits, Notice};

use crate::support::migration::{load, run_call, save, source, target};
use crate::support::recorder::Recorder;
use crate::support::tap::tap;
use crate::support::{TestVm, channels, plug_guest, wait_for};

/// Environment variable that selects the thread role and the forbidden call of a test's child process.
const VIOLATION_ENV: &str = "QUORATE_TEST_CRIME";

/// System calls that no role may make, except the first, which only the main thread may.
const VIOLATIONS: [(&str, i64, fn()); 9] = [
    ("listen", libc::SYS_listen, || {
        // SAFETY: no pointer, and no descriptor.
        unsafe { libc::listen(-1, 0) };
    }),
    ("socket", libc::SYS_socket, || {
        // SAFETY: no pointer.
        unsafe { libc::socket(libc::AF_INET, libc::SOCK_STREAM, 0) };
    }),
    ("execve", libc::SYS_execve, || {
        // SAFETY: a NUL-terminated path and no arguments.
        unsafe { libc::syscall(libc::SYS_execve, c"/bin/true".as_ptr(), 0, 0) };
    }),
    ("exec-memory", libc::SYS_mmap, || {
        let protection = libc::PROT_READ | libc::PROT_EXEC;
        let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: creates a new mapping that is never used.
        unsafe { libc::mmap(std::ptr::null_mut(), 4096, protection, kind, -1, 0) };
    }),
    ("fork", libc::SYS_clone, || {
        // SAFETY: a child would end at once.
        if unsafe { libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0) } == 0 {
            // SAFETY: no pointer.
            unsafe { libc::_exit(0) };
        }
    }),
    ("terminal", libc::SYS_ioctl, || {
        // SAFETY: the kernel reads one byte.
        unsafe { libc::ioctl(0, libc::TIOCSTI, c"x".as_ptr()) };
    }),
    ("vfio-reset-without-devices", libc::SYS_ioctl, || {
        // SAFETY: no pointer, and no descriptor.
        unsafe { libc::ioctl(-1, 0x3b6f, 0) };
    }),
    ("kill", libc::SYS_kill, || {
        // SAFETY: no pointer; the signal 0 does nothing.
        unsafe { libc::kill(1, 0) };
    }),
    ("ptrace", libc::SYS_ptrace, || {
        // SAFETY: no pointer.
        unsafe { libc::syscall(libc::SYS_ptrace, libc::PTRACE_TRACEME, 0, 0, 0) };
    }),
];

/// Child process of the tests below: installs the filters and makes a forbidden call on a thread of the given role.
#[test]
#[ignore = "run by other tests; kills its process"]
fn break_a_rule() {
    let spec = std::env::var(VIOLATION_ENV).unwrap_or_default();
    let Some((role, violation)) = spec.split_once(' ') else { return };
    let role = ThreadRole::ALL.into_iter().find(|known| format!("{known:?}") == role).unwrap();
    let invoke = VIOLATIONS.into_iter().find_map(|(name, _, invoke)| (name == violation).then_some(invoke));
    let generate_key: fn() = || drop(Identity::generate().unwrap());
    let invoke = invoke.or((violation == "generate-key").then_some(generate_key));
    let thread = std::thread::spawn(move || {
        sandbox::filter_calls().unwrap();
        if role == ThreadRole::Main {
            return invoke.map_or((), |invoke| invoke());
        }
        role.spawn("0", move || invoke.map_or((), |invoke| invoke())).unwrap().join().unwrap();
    });
    thread.join().unwrap();
}

fn child(role: ThreadRole, violation: &str) -> std::process::Output {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "sandbox::break_a_rule", "--ignored", "--nocapture", "--test-threads=1"])
        .env(VIOLATION_ENV, format!("{role:?} {violation}"))
        .output()
        .unwrap()
}

#[test]
fn the_first_use_of_cryptography_makes_no_forbidden_call() {
    let output = child(ThreadRole::Control, "generate-key");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn forbidden_call_kills_the_process_and_is_logged() {
    for role in ThreadRole::ALL {
        assert!(child(role, "nothing").status.success(), "{role:?} without a forbidden call must succeed");
        for (violation, call, _) in VIOLATIONS {
            // "listen" shows that each thread adds a filter to the one inherited from the main thread. For most other
            // calls, one role is representative.
            let shows_something = match violation {
                "listen" => role != ThreadRole::Main,
                "socket" | "exec-memory" => true,
                _ => role == ThreadRole::Vcpu,
            };
            if !shows_something {
                continue;
            }
            let output = child(role, violation);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.signal(), Some(libc::SIGSYS), "{role:?} {violation}: {stderr}");
            let expected = format!("a {role:?} thread made system call {call} (");
            assert!(stderr.contains(&expected), "{role:?} {violation}: {stderr}");
        }
    }
}

/// The name and `/proc` status of each thread of the process.
fn threads(vm: &TestVm) -> Vec<(String, String)> {
    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let tasks = std::fs::read_dir(format!("/proc/{}/task", vm.pid())).unwrap();
    tasks
        .map(|task| task.unwrap().path())
        .map(|task| (read(task.join("comm")).trim().to_owned(), read(task.join("status"))))
        .filter(|(name, _)| !name.is_empty())
        .collect()
}

fn field(status: &str, name: &str) -> String {
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_default().trim().to_owned()
}

/// The sandbox user ID, used if the test runs as root.
const USER: u32 = 0x7000_0001;

/// Enables the sandbox, with a dedicated user if the test runs as root.
fn sandboxed(mut vm: TestVm) -> TestVm {
    vm.add_args(&["--sandbox"]);
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(vm.path(""), Some(USER), Some(USER)).unwrap();
        vm.add_args(&["--user", &USER.to_string()]);
    }
    vm
}

#[test]
fn every_thread_drops_its_privileges_with_kvm() {
    let mut vm = sandboxed(TestVm::new("counter"));
    vm.start().wait_console("up\n.");
    vm.client();
    let expected =
        ["vmm", "log", "console-log", "control", "vcpu-0", "virtio-console", "virtio-rng", "virtio-balloon", "plug"];
    // Each thread has the main thread's filters plus its role's, which it installs before anything else.
    let is_filtered = |(name, status): &(String, String)| {
        let filters: u32 = field(status, "Seccomp_filters").parse().unwrap_or(0);
        filters == 2 && name == "vmm" || filters >= 3
    };
    let threads = wait_for("each thread to have its filter", || {
        let threads = threads(&vm);
        let all_are_there = expected.iter().all(|role| threads.iter().any(|(name, _)| name == role));
        (all_are_there && threads.iter().all(is_filtered)).then_some(threads)
    });
    for (name, status) in &threads {
        assert_eq!(field(status, "NoNewPrivs"), "1", "{name}");
        assert_eq!(field(status, "Seccomp"), "2", "{name}");
        for set in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"] {
            // Only root can drop the bounding set.
            if set != "CapBnd" || rustix::process::geteuid().is_root() {
                assert_eq!(field(status, set), "0000000000000000", "{name} {set}");
            }
        }
    }
    if rustix::process::geteuid().is_root() {
        let network = |who: &str| std::fs::read_link(format!("/proc/{who}/ns/net")).unwrap();
        assert_ne!(network(&vm.pid().to_string()), network("self"));
        for (name, status) in &threads {
            for set in ["Uid", "Gid"] {
                let all = field(status, set);
                assert!(all.split_whitespace().all(|id| id == USER.to_string()), "{name} {set} {all}");
            }
            assert_eq!(field(status, "Groups"), "", "{name}");
        }
    }
}

/// Resident code and read-only data of the VMM binary, in KiB.
fn resident_binary_kib(vm: &TestVm) -> u64 {
    let smaps = std::fs::read_to_string(format!("/proc/{}/smaps", vm.pid())).unwrap();
    let (mut inside, mut total) = (false, 0);
    for line in smaps.lines() {
        if line.contains(" r-xp ") || line.contains(" r--p ") {
            inside = line.ends_with("/vmm");
        } else if let Some(kib) = line.strip_prefix("Rss:").filter(|_| std::mem::take(&mut inside)) {
            total += kib.trim().strip_suffix(" kB").unwrap().parse::<u64>().unwrap();
        }
    }
    total
}

#[test]
fn code_pages_are_released_after_a_response_with_kvm() {
    let mut vm = sandboxed(TestVm::new("counter"));
    vm.start().wait_console("up\n.");
    let mut client = vm.client();
    let before = resident_binary_kib(&vm);
    client.status();
    wait_for("the binary's pages to be released", || (resident_binary_kib(&vm) < before * 9 / 10).then_some(()));
    // The guest keeps running.
    let printed = vm.console().len();
    wait_for("more guest output", || (vm.console().len() > printed).then_some(()));
}

#[test]
fn sandbox_is_off_by_default_with_kvm() {
    let mut vm = TestVm::new("counter");
    vm.start().wait_console("up\n.");
    vm.client();
    let own = std::fs::read_to_string("/proc/self/status").unwrap();
    for (name, status) in threads(&vm) {
        for what in ["NoNewPrivs", "Seccomp", "Seccomp_filters", "CapPrm", "CapEff", "CapBnd"] {
            assert_eq!(field(&status, what), field(&own, what), "{name} {what}");
        }
    }
    let network = |who: &str| std::fs::read_link(format!("/proc/{who}/ns/net")).unwrap();
    assert_eq!(network(&vm.pid().to_string()), network("self"));
}

/// Creates an image outside all configured directories.
fn external_image() -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("image");
    std::fs::write(&path, [0; 4096]).unwrap();
    (dir, path)
}

#[test]
fn sandboxed_disk_requires_its_files_with_kvm() {
    let (_keep, path) = external_image();
    let mut vm = sandboxed(TestVm::new("counter"));
    vm.start().wait_console("up\n.");
    let mut client = vm.client();
    let disk = DiskConfig { id: "data".into(), path: path.clone(), ..DiskConfig::default() };
    let error = client.request(Call::PlugDisk { config: Box::new(disk.clone()) }).error.unwrap();
    assert_eq!(error.message, "disk data needs 1 files, but 0 were passed");
    assert!(client.plug_disk(disk).error.is_none());
    client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
    // A configured disk is opened before the sandbox is entered, whatever its path.
    let (_keep, path) = external_image();
    let mut vm = sandboxed(TestVm::new("off"));
    vm.set("disks", json!([{"id": "data", "path": path}]));
    assert_eq!(vm.start().wait_exit().code(), Some(0), "{}", vm.log());
    let mut vm = sandboxed(TestVm::new("off"));
    vm.set("disks", json!([{"id": "data", "path": "/nowhere"}]));
    vm.start().wait_exit();
    let expected = "disk data: cannot open its files: /nowhere: No such file or directory";
    assert!(vm.log().contains(expected), "{}", vm.log());
}

#[test]
fn incoming_guest_has_no_writable_file_before_run_with_kvm() {
    let (_keep, path) = external_image();
    let disk = DiskConfig { id: "data".into(), path, shared: true, shareable: true, ..DiskConfig::default() };
    let mut first = sandboxed(source("counter"));
    first.set("disks", json!([disk])).start().wait_console("up\n.");
    let saved = save(&first);
    let mut second = sandboxed(target("counter"));
    second.set("disks", json!([disk])).start();
    load(&second, &saved);
    let open_for_writing = |vm: &TestVm| {
        let fds = std::fs::read_dir(format!("/proc/{}/fd", vm.pid())).unwrap().map(|fd| fd.unwrap().path());
        fds.filter(|fd| std::fs::read_link(fd).is_ok_and(|file| file == disk.path)).count()
    };
    assert_eq!(open_for_writing(&second), 0, "nothing of the disk is open");
    let mut client = second.client();
    assert!(client.request(run_call(&second, 42)).error.is_none());
    let status = wait_for("the disk to want its files", || {
        let status = client.status();
        (!status.disks_needing_files.is_empty()).then_some(status)
    });
    assert_eq!(status.disks_needing_files, ["data"]);
    assert!(status.incoming.is_some(), "the guest waits for its files");
    let other = client.hand_files(41, &disk).error.unwrap();
    assert_eq!(other.code, ErrorCode::WrongEpoch, "files for an earlier permit are rejected");
    let files = DiskConfig { read_only: true, ..disk.clone() };
    let mut again = second.client();
    let read_only = again.hand_files_now(42, &files).error.unwrap();
    assert!(read_only.message.contains("was opened read-only"), "{read_only}");
    assert!(again.hand_files_now(42, &disk).error.is_none());
    client.wait_notice(|notice| *notice == Notice::Resumed);
    assert!(open_for_writing(&second) > 0);
    assert_eq!(
        again.hand_files_now(42, &disk).error.unwrap().code,
        ErrorCode::InvalidState,
        "the disk already has its files"
    );
    client.request(Call::PowerOff);
    assert_eq!(second.wait_exit().code(), Some(0));
}

// -- Every filter rule is used

/// An empty qcow2 image with one cluster each for the header, the refcount table, the refcount block and the L1 table.
fn empty_qcow2() -> Vec<u8> {
    const CLUSTER: usize = 64 << 10;
    let mut image = vec![0; 4 * CLUSTER];
    let mut put = |at: usize, bytes: &[u8]| image[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, b"QFI\xfb");
    put(4, &3u32.to_be_bytes());
    put(20, &16u32.to_be_bytes());
    put(24, &(1u64 << 20).to_be_bytes());
    // One L1 entry in cluster 3; the refcount table in cluster 1, and its block of 16-bit refcounts in cluster 2.
    put(36, &1u32.to_be_bytes());
    put(40, &(3 * CLUSTER as u64).to_be_bytes());
    put(48, &(CLUSTER as u64).to_be_bytes());
    put(56, &1u32.to_be_bytes());
    put(96, &4u32.to_be_bytes());
    put(100, &104u32.to_be_bytes());
    put(CLUSTER, &(2 * CLUSTER as u64).to_be_bytes());
    for cluster in 0..4 {
        put(2 * CLUSTER + 2 * cluster, &1u16.to_be_bytes());
    }
    image
}

/// Hot-plugs, reads and unplugs disks of both formats, then a NIC with its tap.
fn hotplug_scenario() {
    let mut vm = sandboxed(TestVm::new("plug"));
    std::fs::write(vm.path("kernel"), plug_guest::elf()).unwrap();
    vm.start().wait_console("up\n");
    let mut client = vm.client();
    for (format, content) in [(DiskFormat::Raw, vec![7; 1 << 20]), (DiskFormat::Qcow2, empty_qcow2())] {
        let path = vm.path("image");
        std::fs::write(&path, content).unwrap();
        let disk = DiskConfig { id: "data".into(), path, format, ..DiskConfig::default() };
        client.plug_disk(disk);
        client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
        wait_for("a read", || {
            let metrics = client.request(Call::Metrics).result.unwrap();
            (metrics["disks"]["data"]["reads"] == json!(1)).then_some(())
        });
        client.request(Call::Unplug { id: "data".into(), force: false });
        client.wait_notice(|n| matches!(n, Notice::Unplugged { .. }));
    }
    let nic = serde_json::from_value(json!({"id": "lan", "mac": "52:54:00:00:00:01"})).unwrap();
    client.request_with_fd(Call::PlugNic { config: Box::new(nic) }, tap().as_fd());
    client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
    client.request(Call::Unplug { id: "lan".into(), force: true });
    client.wait_notice(|n| matches!(n, Notice::Unplugged { .. }));
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
}

/// The lease expires and the disks are closed; then the lease is renewed, the disks are reopened, and the guest resets.
fn lease_scenario() {
    let mut vm = sandboxed(TestVm::new("counter"));
    let (raw, image) = (vm.path("raw"), vm.path("image"));
    std::fs::write(&raw, [7; 8192]).unwrap();
    std::fs::write(&image, empty_qcow2()).unwrap();
    let shared =
        |id: &str, path, format| DiskConfig { id: id.into(), path, format, shared: true, ..Default::default() };
    let disks = [shared("raw", raw, DiskFormat::Raw), shared("image", image, DiskFormat::Qcow2)];
    vm.set("disks", json!(disks));
    let deadline = boottime_ns() + 4_000_000_000;
    vm.set("release", json!("lease")).set("lease", json!({ "deadline_boottime_ns": deadline }));
    vm.start();
    let mut client = vm.client();
    // Poll instead of waiting for the notice, which may precede the connection on a busy host.
    wait_for("the lease to expire", || client.status().quiesced.then_some(()));
    let deadline_ns = boottime_ns() + 12_000_000_000;
    let confirmed = client.request(Call::Confirm { epoch: 41, deadline_ns });
    assert!(confirmed.error.is_none(), "{confirmed:?}");
    // Earlier output may not have reached the log yet.
    let mut paused_at = vm.console().len();
    wait_for("the guest to pause", || {
        let before = std::mem::replace(&mut paused_at, vm.console().len());
        (before == paused_at).then_some(())
    });
    for disk in &disks {
        assert!(client.hand_files(41, disk).error.is_none());
    }
    client.wait_notice(|n| *n == Notice::Resumed);
    // The vCPU may resume later than the notice.
    wait_for("the guest to resume", || (vm.console().len() > paused_at).then_some(()));
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|n| *n == Notice::Reset);
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
}

/// Live-migrates a throttled guest with a disk and a NIC.
fn migration_scenario() {
    let mut first = sandboxed(source("q"));
    first.start().wait_console("bcd");
    let mut client = first.client();
    let target_tap = tap();
    let nic = json!({"id": "lan", "mac": "52:54:00:00:00:01"});
    let (_keep, path) = external_image();
    // The disk must be shareable, because both processes run on this host.
    let disk = DiskConfig { id: "data".into(), path, shared: true, shareable: true, ..DiskConfig::default() };
    client.plug_disk(disk.clone());
    client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
    let config = serde_json::from_value(nic.clone()).unwrap();
    client.request_with_fd(Call::PlugNic { config: Box::new(config) }, tap().as_fd());
    client.wait_notice(|n| matches!(n, Notice::Plugged { .. }));
    let live = LiveMigrationLimits { downtime_ms: 10, bytes_per_second: Some(4 << 20), timeout_ms: None };
    assert!(client.request(Call::SaveAttach { migration: Some(9), live: Some(live) }).error.is_none());
    let mut saved = Vec::new();
    client.reader.read_to_end(&mut saved).unwrap();

    let mut second = sandboxed(target("q"));
    second
        .set("disks", json!([disk]))
        .set("nics", json!([nic]))
        .add_args(&["--tap-fd", &format!("lan={}", target_tap.as_raw_fd())]);
    second.set("release", json!("lease")).start();
    load(&second, &saved);
    let deadline_ns = Some(boottime_ns() + 10_000_000_000);
    let mut client = second.client();
    client.request(Call::Run { epoch: 42, deadline_ns, started_marker: second.path("started-42") });
    assert!(client.hand_files(42, &disk).error.is_none());
    client.wait_notice(|n| *n == Notice::Resumed);
    // The network announcements finish within a second, while the guest keeps writing.
    wait_for("the guest to resume", || (second.console().len() > 3).then_some(()));
    client.request(Call::PowerOff);
    assert_eq!(second.wait_exit().code(), Some(0));
}

/// Live-migrates a guest over direct channels.
fn channel_scenario() {
    let (mut first, mut second) = (sandboxed(source("m")), sandboxed(target("m")));
    first.start().wait_console("xyz");
    second.start();
    let _link = channels::migrate(&first, &second, 2, Compression::Zstd, LiveMigrationLimits::default());
    channels::wait_loaded(&second);
    for vm in [&mut first, &mut second] {
        vm.client().request(Call::PowerOff);
        assert_eq!(vm.wait_exit().code(), Some(0));
    }
}

/// Routine operations of users and hostd on a running guest.
fn management_scenario() {
    let mut vm = sandboxed(TestVm::new("watchdog"));
    vm.set("watchdog", json!({"action": "inject_nmi"})).set("vcpus", json!(2)).start();
    let mut client = vm.client();
    let mut console = vm.client();
    console.request(Call::ConsoleAttach);
    console.reader.get_mut().write_all(b"typed").unwrap();
    console.reader.read_exact(&mut [0; 3]).unwrap();
    vm.client().request(Call::AgentAttach);
    client.request(Call::BalloonSet { bytes: 32 << 20 });
    client.request(Call::PowerButton);
    client.request(Call::Pause);
    client.request(Call::Resume);
    client.wait_notice(|n| *n == Notice::WatchdogExpired);
    // SAFETY: no pointer; the child is ours.
    unsafe { libc::kill(vm.pid() as i32, libc::SIGTERM) };
    assert_eq!(vm.wait_exit().code(), Some(0));
}

/// A guest that triple-faults.
fn triple_fault_scenario() {
    let mut vm = sandboxed(TestVm::new("?"));
    vm.start();
    wait_for("a reset or a report", || (vm.report().is_some() || vm.console().contains("up\nup\n")).then_some(()));
}

#[test]
fn guests_use_every_rule_with_tun_with_kvm() {
    let recorder = Recorder::install();
    let scenarios = [
        hotplug_scenario,
        lease_scenario,
        migration_scenario,
        channel_scenario,
        management_scenario,
        triple_fault_scenario,
    ];
    let results = scenarios.map(std::thread::spawn);
    let results = results.map(std::thread::JoinHandle::join);
    let borrowed = recorder.borrowed();
    assert!(borrowed.is_empty(), "add these calls to the roles' tables\n{}", borrowed.join("\n"));
    let unused = recorder.unused();
    assert!(unused.is_empty(), "these rules are unused; remove them or document why\n{}", unused.join("\n"));
    assert!(results.iter().all(Result::is_ok), "a scenario failed");
}

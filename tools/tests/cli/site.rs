//! Test harness: hostd processes in a temporary directory, and helpers that run `quorate` against them.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../jepsen/lab/domains");
const TESTSITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/testsite.py");
const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// The temporary directory of a test, in which all commands run.
pub(crate) struct TestDir(TempDir);

pub(crate) struct Host {
    dir: PathBuf,
    name: String,
    pub process: Child,
}

#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(90), "timed out waiting until: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns stdout on success, or stderr and stdout on failure.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
    if output.status.success() { Ok(out) } else { Err(err + &out) }
}

impl TestDir {
    /// Creates the directory with `writer.raw`, a bootable guest disk.
    pub(crate) fn new() -> TestDir {
        let dir = TestDir(tempfile::tempdir().unwrap());
        // Guests run as separate users and need access.
        fs::set_permissions(dir.0.path(), Permissions::from_mode(0o755)).unwrap();
        dir.sh(&format!(
            "as --32 -o writer.o {SCRIPTS}/writer.s; objcopy -O binary writer.o writer.raw; truncate -s 16M writer.raw"
        ));
        dir.sh("mkdir images one two");
        dir
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[track_caller]
    pub(crate) fn sh(&self, lines: &str) -> String {
        run(Command::new("sh").args(["-ec", lines]).current_dir(self.0.path())).expect(lines)
    }

    /// The sizes of the volumes on all domains. Files that vanish during the scan are ignored.
    pub(crate) fn volumes(&self) -> Vec<u64> {
        let found = self.sh("find . -path '*/vol/*' -printf '%s\\n' || true");
        found.lines().map(|bytes| bytes.parse().unwrap()).collect()
    }

    /// Starts a host that belongs to no site.
    pub(crate) fn host(&self, name: &str) -> Host {
        self.host_at(name, "127.0.0.1:0")
    }

    /// The host runs in the calling thread's network namespace.
    pub(crate) fn host_at(&self, name: &str, address: &str) -> Host {
        self.configured_host(name, address, "")
    }

    /// A site that also serves oVirt's API, and the address of that API.
    pub(crate) fn site_with_ovirt(&self, name: &str) -> (Host, String) {
        let [address, ovirt] = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port()));
        let host = self.configured_host(name, &address, &format!("[ovirt]\nlisten = \"{ovirt}\""));
        host.init(&[]);
        (host, ovirt)
    }

    pub(crate) fn configured_host(&self, name: &str, address: &str, settings: &str) -> Host {
        let home = self.path(name);
        run_with_port_lock(testsite("configure").arg(&home).args([address, settings]));
        let host = Host { dir: self.0.path().to_owned(), name: name.to_owned(), process: spawn(&home) };
        run(testsite("wait").arg(&home).arg(host.pid().to_string())).unwrap();
        host
    }

    /// For migration tests: both VMMs of a VM would share one cgroup on this machine, and the second would not start.
    pub(crate) fn host_without_cgroups(&self, name: &str) -> Host {
        self.sh(&format!("mkdir {name}; touch {name}/no-cgroups"));
        self.host(name)
    }

    /// A site that reads and writes its backup repositories every two seconds. It has no cgroups, because a standby VM
    /// has the id of its original.
    pub(crate) fn fast_syncing_site(&self, name: &str) -> Host {
        self.sh(&format!(
            "mkdir -p {name}; touch {name}/no-cgroups; echo QUORATE_TEST_SYNC_MS=2000 >{name}/environment"
        ));
        self.site(name)
    }

    pub(crate) fn site(&self, name: &str) -> Host {
        let host = self.host(name);
        host.init(&[]);
        host
    }
}

fn testsite(subcommand: &str) -> Command {
    let mut command = Command::new(TESTSITE);
    command.arg(subcommand).env("QUORATE_PROGRAMS", Path::new(QUORATE).parent().unwrap());
    command
}

/// A port that the command reserves stays reserved until this process ends.
fn run_with_port_lock(command: &mut Command) -> String {
    let lock = File::options().write(true).open("/dev/null").unwrap();
    std::mem::forget(lock.try_clone().unwrap());
    run(command.stdin(lock)).unwrap()
}

/// A port for TCP and UDP that no other test gets.
pub(crate) fn reserve_port() -> u16 {
    run_with_port_lock(&mut testsite("reserve-port")).parse().unwrap()
}

fn spawn(home: &Path) -> Child {
    testsite("run").arg(home).arg(std::process::id().to_string()).spawn().expect("/usr/bin/python3 is installed")
}

/// A small file system on a directory of the test. It is unmounted when dropped.
pub(crate) struct TestMount(PathBuf);

impl TestMount {
    pub(crate) fn image(dir: &TestDir, directory: &str, image: &str) -> TestMount {
        dir.sh(&format!("mount --mkdir -o loop {image} {directory}"));
        TestMount(dir.path(directory))
    }

    pub(crate) fn tmpfs(dir: &TestDir, directory: &str, mib: u32) -> TestMount {
        dir.sh(&format!("mount -t tmpfs -o size={mib}M,mode=755 quorate-test {directory}"));
        TestMount(dir.path(directory))
    }

    pub(crate) fn free_mib(&self) -> u64 {
        let stats = rustix::fs::statvfs(&self.0).unwrap();
        (stats.f_bavail * stats.f_frsize) >> 20
    }
}

impl Drop for TestMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

impl Host {
    fn home(&self) -> PathBuf {
        self.dir.join(&self.name)
    }

    #[track_caller]
    pub(crate) fn init(&self, options: &[&str]) {
        run(testsite("init").arg(self.home()).args(options)).unwrap();
    }

    #[track_caller]
    pub(crate) fn join(&self, member: &Host) {
        run(testsite("join").arg(self.home()).arg(member.home())).unwrap();
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.home().join("run/hostd.sock")
    }

    /// Builds a `quorate` command from `line`, in which `~` is the test directory.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(QUORATE);
        let line = line.replace('~', &self.dir.to_string_lossy());
        command.arg("--socket").arg(self.socket()).args(line.split(' ')).current_dir(&self.dir);
        command
    }

    pub(crate) fn try_to(&self, line: &str) -> Result<String, String> {
        run(&mut self.command(line))
    }

    /// The site merges a backup's checkpoint at a time of its own choosing, which can be in the way of any command.
    #[track_caller]
    fn try_after_merge(&self, line: &str, expected: Option<&str>) -> Result<String, String> {
        let is_blocked = |why: &String| {
            why.contains("(merge ") && why.contains(") is in progress;") && expected.is_none_or(|it| !why.contains(it))
        };
        let mut result = Err(String::new());
        until(line, || {
            result = self.try_to(line);
            !result.as_ref().is_err_and(is_blocked)
        });
        result
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.try_after_merge(line, None).expect(line)
    }

    #[track_caller]
    pub(crate) fn rejects(&self, line: &str, expected: &str) {
        let output = self.try_after_merge(line, Some(expected)).expect_err(line);
        assert!(output.contains(expected), "{line}: {output}");
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("-o json {line}"))).unwrap()
    }

    #[track_caller]
    pub(crate) fn names(&self, noun: &str) -> Vec<String> {
        let listed = self.json(&format!("{noun} list"));
        let mut names: Vec<_> =
            listed["items"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect();
        names.sort();
        names
    }

    /// The content of a disk as a guest would read it; `disk` may be followed by options.
    #[track_caller]
    pub(crate) fn content(&self, disk: &str) -> Vec<u8> {
        let path = self.dir.join("downloaded");
        self.when_idle(&format!("disk download {disk} downloaded"));
        (fs::read(&path).unwrap(), fs::remove_file(&path).unwrap()).0
    }

    /// Runs a qemu-io command on a disk that no guest or job uses.
    #[track_caller]
    pub(crate) fn qemu_io(&self, disk: &str, command: &str) {
        let shown = self.json(&format!("disk show {disk}"));
        let format = if shown["item"]["layers"][0]["allocation"] == "thin" { "qcow2" } else { "raw" };
        let paths = self.ok(&format!("disk paths {disk}"));
        run(Command::new("qemu-io").args(["-f", format, "-c", command, paths.lines().next().unwrap()])).expect(command);
    }

    pub(crate) fn snapshots(&self, vm: &str) -> Vec<String> {
        let listed = self.json(&format!("snapshot list {vm}"));
        listed["items"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Repeats a command while a background job, such as a cleanup, is in its way.
    #[track_caller]
    pub(crate) fn when_idle(&self, line: &str) -> String {
        let mut result = Err(String::new());
        until(line, || {
            result = self.try_to(line);
            !result.as_ref().is_err_and(|why| {
                ["is in progress; run", "a job is writing", "the disk has changed;"]
                    .iter()
                    .any(|busy| why.contains(busy))
            })
        });
        result.expect(line)
    }

    /// Waits until this host has applied every acknowledged write. Reads and token checks use a host's own state.
    #[track_caller]
    pub(crate) fn catch_up(&self) {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--unix-socket"]).arg(self.socket()).arg("http://hostd/v1/spm?consistency=linearizable");
        until("the host has caught up", || run(&mut curl).is_ok());
    }

    /// The problem with which the API rejects a request.
    #[track_caller]
    pub(crate) fn problem(&self, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-X", method, "--json", &body.to_string(), "--unix-socket"]).arg(self.socket());
        let response = run(curl.arg(format!("http://hostd{path}"))).unwrap();
        let problem: Value = serde_json::from_str(&response).unwrap();
        assert!(problem["detail"].is_string(), "{method} {path}: {problem}");
        problem
    }

    /// Detaches and removes a domain.
    #[track_caller]
    pub(crate) fn release_domain(&self, domain: &str) {
        self.when_idle(&format!("storage detach {domain}"));
        self.ok(&format!("storage remove {domain}"));
    }

    /// Runs `qemu-img check` on each volume of a disk that no guest writes. Returns the number of volumes.
    #[track_caller]
    pub(crate) fn check(&self, disk: &str) -> usize {
        let paths = self.ok(&format!("disk paths {disk}"));
        for path in paths.lines() {
            let output = run(Command::new("qemu-img").args(["check", path]));
            assert!(
                output.as_ref().err().is_none_or(|why| why.contains("does not support checks")),
                "{disk}: {output:?}"
            );
        }
        paths.lines().count()
    }

    /// Lets lease expiry fence this host: a mock `quorate-watchdog` reports an armed device, and the clock is trusted.
    pub(crate) fn enable_lease_fencing(&mut self) {
        let home = self.home();
        let listener = UnixListener::bind(home.join("run/watchdog.sock")).unwrap();
        std::thread::spawn(move || {
            let mut connections = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let _ = writeln!(stream, r#"{{"armed":{{"device":"/dev/null","timeout_ms":10000}}}}"#);
                connections.push(stream);
            }
        });
        let mut config = File::options().append(true).open(home.join("hostd.toml")).unwrap();
        writeln!(config, "\ntrust_clock = true").unwrap();
        self.restart();
        // The saved commit index can precede the host's own join.
        self.catch_up();
        until("the watchdog is in the log", || {
            let host = self.json(&format!("host show {}", self.name))["item"].take();
            host["watchdog_timeout_ms"] == 10_000 && host["clock_runs_while_stopped"] == true
        });
    }

    /// What a command prints to standard error, where warnings go.
    #[track_caller]
    pub(crate) fn warnings(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        let warnings = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{line}: {warnings}");
        warnings
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).unwrap();
    }

    /// Starts hostd again after it has exited, without waiting for its API.
    pub(crate) fn respawn(&mut self) {
        self.process = spawn(&self.home());
    }

    /// Copies the data directory to `name` in the test directory, while hostd is down.
    pub(crate) fn save_state(&mut self, name: &str) {
        self.kill();
        run(Command::new("cp").args(["-a", &format!("{}/data", self.name), name]).current_dir(&self.dir)).unwrap();
        self.restart();
    }

    /// Puts back what [`Host::save_state`] copied, and leaves hostd down.
    pub(crate) fn restore_state(&mut self, name: &str) {
        self.kill();
        let data = self.home().join("data");
        fs::remove_dir_all(&data).and_then(|()| fs::rename(self.dir.join(name), &data)).unwrap();
        self.ok(&format!("host store adopt --data-dir {}", data.display()));
    }

    /// Runs `quorate site recover` and starts hostd. Returns what the command printed.
    pub(crate) fn recover(&mut self) -> String {
        self.kill();
        let line = format!("site recover --data-dir ~/{}/data --all-other-hosts-are-off", self.name);
        let mut printed = String::new();
        // A child of the killed process may hold the lock of the store for a moment.
        until(&line, || self.try_to(&line).map(|output| printed = output).is_ok());
        self.restart();
        let pending = self.home().join("data/identity/recovery");
        until("the recovery is in the log", || !pending.exists());
        printed
    }

    /// The restarted host may serve an older state, because it saves its commit index late; see [`Host::catch_up`].
    pub(crate) fn restart(&mut self) {
        self.kill();
        until("hostd is back", || {
            // Respawn after each exit, as systemd would.
            if self.process.try_wait().unwrap().is_some() {
                self.respawn();
            }
            self.try_to("vm list").is_ok()
        });
    }
}

impl Drop for TestDir {
    /// Kills the vmms that no hostd has stopped, such as one that was being launched when its host was dropped. A
    /// leaked guest can keep a CPU busy for the rest of the test run.
    fn drop(&mut self) {
        let _ = testsite("kill").arg(self.0.path()).status();
    }
}

impl Drop for Host {
    /// Guests outlive their hostd.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = format!("tail -n 15 {0}/log {0}/run/vm/*/vmm.log", self.name);
            let _ = Command::new("sh").args(["-c", &logs]).current_dir(&self.dir).status();
        }
        for vm in fs::read_dir(self.home().join("run/vm")).into_iter().flatten().flatten() {
            if self.process.try_wait().is_ok_and(|ended| ended.is_none()) {
                let _ = self.try_to(&format!("vm stop {} --power-off --wait --timeout 10s", vm.file_name().display()));
            }
        }
        self.kill();
    }
}

//! Fixtures for end-to-end tests: a tiny guest, the VMM process that runs it, and a control client.

pub(crate) mod channels;
pub(crate) mod esp;
pub(crate) mod guest;
pub(crate) mod migration;
pub(crate) mod plug_guest;
pub(crate) mod recorder;
pub(crate) mod screenshot;
pub(crate) mod tap;

use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use recorder::Recorder;
use serde_json::{Value, json};
use tempfile::TempDir;
use vmm_control::descriptor::send_line;
use vmm_control::open::{Access, open_files};
use vmm_control::{Call, DiskConfig, ExitReport, Message, Notice, Reply, Request, Status};

/// Timeout for every wait. It only ends a hung test and measures nothing.
fn test_timeout() -> Duration {
    Duration::from_secs(if std::env::var_os("QUORATE_TEST_EMULATED").is_some() { 600 } else { 60 })
}

pub(crate) fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + test_timeout();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A VM's directory and its current VMM process.
pub(crate) struct TestVm {
    dir: TempDir,
    child: Option<Child>,
    config: Value,
    arguments: Vec<String>,
}

impl TestVm {
    /// A VM whose guest's behavior is selected by the first letter of its command line (see [`guest`]).
    pub(crate) fn new(behavior: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("kernel"), guest::elf()).unwrap();
        let config = json!({
            "vm": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d",
            "name": "flat",
            "epoch": 41,
            "machine": "q-direct-1",
            "vcpus": 1,
            "memory_bytes": 32u64 << 20,
            "kernel": path("kernel"),
            "cmdline": behavior,
            "identity": {"uuid": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d"},
            "release": "operator",
            "started_marker": path("started-41"),
            "run_dir": dir.path(),
        });
        Self { dir, child: None, config, arguments: Vec::new() }
    }

    pub(crate) fn set(&mut self, field: &str, value: Value) -> &mut Self {
        self.config[field] = value;
        self
    }

    /// Appends command line arguments.
    pub(crate) fn add_args(&mut self, arguments: &[&str]) -> &mut Self {
        self.arguments.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// Starts a VMM process with the current configuration.
    pub(crate) fn start(&mut self) -> &mut Self {
        std::fs::write(self.path("config.json"), self.config.to_string()).unwrap();
        let log = std::fs::File::create(self.path("log")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_vmm"));
        command
            .args(["run", "--config"])
            .arg(self.path("config.json"))
            .arg("--control")
            .arg(self.path("control"))
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stderr(log);
        let child = match Recorder::installed() {
            Some(recorder) => recorder.spawn(&mut command),
            None => command.spawn(),
        };
        self.child = Some(child.unwrap());
        self
    }

    pub(crate) fn wait_exit(&mut self) -> ExitStatus {
        // Keep the child until it has exited, so that `drop` kills it if the wait fails.
        let child = self.child.as_mut().unwrap();
        let status = wait_for("the process to exit", || child.try_wait().unwrap());
        self.child = None;
        status
    }

    pub(crate) fn report(&self) -> Option<ExitReport> {
        ExitReport::read(self.dir.path()).unwrap()
    }

    pub(crate) fn console(&self) -> String {
        let bytes = std::fs::read(self.path("console.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The stderr of the current process.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    pub(crate) fn wait_console(&self, text: &str) {
        wait_for(text, || self.console().contains(text).then_some(()));
    }

    pub(crate) fn client(&self) -> TestClient {
        let stream = wait_for("the control socket", || UnixStream::connect(self.path("control")).ok());
        stream.set_read_timeout(Some(test_timeout())).unwrap();
        TestClient { reader: BufReader::new(stream), next_id: 1, notices: Vec::new() }
    }
}

impl Drop for TestVm {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("VMM log:\n{}", self.log());
        }
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// hostd's end of the control socket.
pub(crate) struct TestClient {
    pub reader: BufReader<UnixStream>,
    next_id: u64,
    notices: Vec<Notice>,
}

impl TestClient {
    pub(crate) fn send_line(&mut self, line: &[u8]) {
        self.reader.get_mut().write_all(line).unwrap();
    }

    fn next_message(&mut self) -> Message {
        let mut line = String::new();
        let count = self.reader.read_line(&mut line).unwrap();
        assert!(count > 0, "the VMM closed the connection");
        Message::decode(line.as_bytes()).unwrap()
    }

    pub(crate) fn next_reply(&mut self) -> Reply {
        loop {
            match self.next_message() {
                Message::Reply(reply) => return reply,
                Message::Notice(notice) => self.notices.push(notice),
            }
        }
    }

    pub(crate) fn request(&mut self, call: Call) -> Reply {
        let id = self.next_id;
        self.next_id += 1;
        self.send_line(&Request { id, call }.encode());
        let reply = self.next_reply();
        assert_eq!(reply.id, id);
        reply
    }

    /// Sends a request with a file descriptor.
    pub(crate) fn request_with_fd(&mut self, call: Call, descriptor: BorrowedFd<'_>) -> Reply {
        self.request_with_fds(call, &[descriptor])
    }

    /// Hot-plugs a disk, passing its files.
    pub(crate) fn plug_disk(&mut self, disk: DiskConfig) -> Reply {
        let files = open_files(&disk, Access::Locked).unwrap();
        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        self.request_with_fds(Call::PlugDisk { config: Box::new(disk) }, &files)
    }

    /// Passes a disk's files once the VMM requests them.
    pub(crate) fn hand_files(&mut self, epoch: u64, disk: &DiskConfig) -> Reply {
        self.wait_notice(|notice| *notice == Notice::FilesRequested { disk: disk.id.clone() });
        self.hand_files_now(epoch, disk)
    }

    pub(crate) fn hand_files_now(&mut self, epoch: u64, disk: &DiskConfig) -> Reply {
        let files = open_files(disk, Access::Locked).unwrap();
        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        self.request_with_fds(Call::DiskFiles { epoch, disk: disk.id.clone() }, &files)
    }

    pub(crate) fn request_with_fds(&mut self, call: Call, descriptors: &[BorrowedFd<'_>]) -> Reply {
        let id = self.next_id;
        self.next_id += 1;
        send_line(self.reader.get_ref(), &Request { id, call }.encode(), descriptors).unwrap();
        let reply = self.next_reply();
        assert_eq!(reply.id, id);
        reply
    }

    pub(crate) fn status(&mut self) -> Status {
        serde_json::from_value(self.request(Call::Status).result.unwrap()).unwrap()
    }

    /// Discards the notices received so far, such as the initial `Resumed`.
    pub(crate) fn forget_notices(&mut self) {
        self.notices.clear();
    }

    pub(crate) fn wait_notice(&mut self, predicate: impl Fn(&Notice) -> bool) -> Notice {
        loop {
            if let Some(at) = self.notices.iter().position(&predicate) {
                return self.notices.remove(at);
            }
            match self.next_message() {
                Message::Notice(notice) => self.notices.push(notice),
                Message::Reply(reply) => panic!("unexpected reply: {reply:?}"),
            }
        }
    }
}

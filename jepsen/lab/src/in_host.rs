//! Helpers that `lab` runs inside an emulated host. The main one tails the console logs of all guests and sends each
//! line through a virtio port to the lab's daemon, as `VM<tab>line`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

/// A serial console writes single bytes. Line timestamps detect pauses of a second, so this delay does not matter.
const COALESCE_DELAY: Duration = Duration::from_millis(20);
/// Between two scans for new guests. Each wakeup interrupts a nested guest, which is slow to emulate.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// Longer lines are split, because a guest may never write a newline.
const MAX_LINE_BYTES: usize = 8 << 10;
/// Maximum read from one guest per poll.
const MAX_READ_BYTES: usize = 64 << 10;

pub(crate) fn follow_consoles(root: &Path, port: &Path) -> Result<()> {
    let mut port = File::options().write(true).open(port).with_context(|| format!("open {}", port.display()))?;
    let mut followed: BTreeMap<PathBuf, FollowedConsole> = BTreeMap::new();
    let writes = WriteWatch::new()?;
    // Skip existing content, which the previous process has already forwarded.
    scan(root, &mut followed, &writes, true);
    let mut last_scan = Instant::now();
    loop {
        if writes.wait(SCAN_INTERVAL)? {
            std::thread::sleep(COALESCE_DELAY);
            writes.clear();
        }
        let mut removed_paths = Vec::new();
        if last_scan.elapsed() >= SCAN_INTERVAL {
            last_scan = Instant::now();
            scan(root, &mut followed, &writes, false);
            removed_paths.extend(followed.keys().filter(|path| !path.exists()).cloned());
        }
        for file in followed.values_mut() {
            for line in file.new_lines() {
                let mut record = format!("{}\t", file.vm).into_bytes();
                record.extend_from_slice(&line);
                record.push(b'\n');
                port.write_all(&record).context("write to the lab's console port")?;
            }
        }
        for path in removed_paths {
            followed.remove(&path);
        }
    }
}

struct WriteWatch(OwnedFd);

impl WriteWatch {
    fn new() -> Result<Self> {
        inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).map(Self).context("create an inotify instance")
    }

    fn add(&self, path: &Path) -> rustix::io::Result<()> {
        inotify::add_watch(&self.0, path, WatchFlags::MODIFY).map(drop)
    }

    /// Whether a file was written since the last [`Self::clear`].
    fn wait(&self, timeout: Duration) -> Result<bool> {
        let timeout = Timespec::try_from(timeout)?;
        let ready = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&timeout)));
        Ok(ready.context("wait for console output")? > 0)
    }

    fn clear(&self) {
        let mut events = [0u8; 4096];
        while rustix::io::read(&self.0, &mut events[..]).is_ok() {}
    }
}

/// CLOCK_BOOTTIME, the clock of leases.
pub(crate) fn boottime_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// Queries a guest's VMM for its status directly, because hostd may be down.
pub(crate) fn vmm_status(vm: &str) -> Result<String> {
    let path = Path::new("/run/quorate/vm").join(vm).join("vmm/control.sock");
    let mut socket = UnixStream::connect(&path).with_context(|| format!("connect to {}", path.display()))?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    socket.write_all(b"{\"id\":1,\"method\":\"status\"}\n")?;
    for line in BufReader::new(socket.take(1 << 20)).lines() {
        let message: serde_json::Value = serde_json::from_str(&line?).context("the vmm's answer is no JSON")?;
        if message["id"] == 1 {
            return Ok(message["result"].to_string());
        }
    }
    bail!("the vmm of {vm} closed the connection without an answer")
}

/// Calls the API at `server` (`ip:port`) with this identity's certificate. Returns the status and body, or the
/// connection error. The server certificate is not verified, because only client admission is being tested.
pub(crate) fn probe_api(server: &str, identity: &Path) -> Result<String> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let read = |name: &str| {
        let path = identity.join(name);
        std::fs::read(&path).with_context(|| format!("read {}", path.display()))
    };
    let mut pem = read("host.pem")?;
    pem.extend(read("host.key")?);
    let client = reqwest::Client::builder()
        .identity(reqwest::Identity::from_pem(&pem)?)
        .tls_danger_accept_invalid_certs(true)
        .no_proxy()
        .timeout(Duration::from_secs(10))
        .build()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let response = match client.get(format!("https://{server}/v1/vms")).send().await {
            Ok(response) => response,
            Err(error) => return Ok(format!("no connection: {:#}", anyhow::Error::from(error))),
        };
        let status = response.status();
        Ok(format!("{status}: {}", response.text().await.unwrap_or_default()))
    })
}

/// Samples the number of VMM processes until `enough` exists, and returns the peak. A process counts while its command
/// line is `... vmm run ...`, which a start that is rejected in time never reaches.
pub(crate) fn peak_vmm_count(stop_file: &Path) -> Result<usize> {
    let mut peak = 0;
    while !stop_file.exists() {
        peak = peak.max(count_vmm_processes()?);
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(peak)
}

fn count_vmm_processes() -> Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir("/proc").context("read /proc")? {
        let path = entry?.path();
        let is_process = path.file_name().is_some_and(|name| name.as_encoded_bytes().iter().all(u8::is_ascii_digit));
        let command = if is_process { std::fs::read(path.join("cmdline")).unwrap_or_default() } else { Vec::new() };
        let mut args = command.split(|byte| *byte == 0);
        count += usize::from(args.next().is_some_and(|it| it.ends_with(b"/vmm")) && args.next() == Some(b"run"));
    }
    Ok(count)
}

struct FollowedConsole {
    vm: String,
    file: File,
    position: u64,
    lines: LineSplitter,
}

fn scan(root: &Path, followed: &mut BTreeMap<PathBuf, FollowedConsole>, writes: &WriteWatch, from_the_end: bool) {
    let Ok(entries) = std::fs::read_dir(root) else { return };
    for entry in entries.filter_map(|entry| entry.ok()) {
        let path = entry.path().join("vmm/console.log");
        // hostd deletes the log before each start of a VMM.
        if followed.get(&path).is_some_and(|it| it.file.metadata().is_ok_and(|metadata| metadata.nlink() > 0)) {
            continue;
        }
        let (Ok(()), Ok(mut file)) = (writes.add(&path), File::open(&path)) else { continue };
        let position = if from_the_end { file.seek(SeekFrom::End(0)).unwrap_or(0) } else { 0 };
        let vm = entry.file_name().to_string_lossy().replace(['\t', '\n'], "?");
        followed.insert(path, FollowedConsole { vm, file, position, lines: LineSplitter::default() });
    }
}

impl FollowedConsole {
    /// The complete lines appended since the last poll.
    fn new_lines(&mut self) -> Vec<Vec<u8>> {
        // A shorter file was truncated; start over.
        if self.file.metadata().is_ok_and(|metadata| metadata.len() < self.position) {
            self.position = 0;
            let _ = self.file.seek(SeekFrom::Start(0));
        }
        let mut bytes = Vec::new();
        match Read::by_ref(&mut self.file).take(MAX_READ_BYTES as u64).read_to_end(&mut bytes) {
            Ok(count) => self.position += count as u64,
            Err(_) => return Vec::new(),
        }
        self.lines.push(&bytes)
    }
}

/// Splits a byte stream into lines of bounded length.
#[derive(Default)]
struct LineSplitter {
    partial: Vec<u8>,
}

impl LineSplitter {
    fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' => lines.push(std::mem::take(&mut self.partial)),
                b'\r' => {}
                other => {
                    self.partial.push(*other);
                    if self.partial.len() == MAX_LINE_BYTES {
                        lines.push(std::mem::take(&mut self.partial));
                    }
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole_and_bounded() {
        let mut lines = LineSplitter::default();
        assert!(lines.push(b"counter n=").is_empty());
        assert_eq!(lines.push(b"1\r\ncounter n=2\nco"), [b"counter n=1".to_vec(), b"counter n=2".to_vec()]);
        assert_eq!(lines.push(&vec![b'x'; MAX_LINE_BYTES]).len(), 1);
    }

    #[test]
    fn a_guest_that_appears_later_is_followed_from_its_first_line() {
        let root = tempfile::tempdir().expect("a directory");
        let console = |vm: &str| {
            let directory = root.path().join(vm).join("vmm");
            std::fs::create_dir_all(&directory).expect("a guest's directory");
            File::options().create(true).append(true).open(directory.join("console.log")).expect("a console")
        };
        console("old").write_all(b"before\n").expect("write");
        let mut followed = BTreeMap::new();
        let writes = WriteWatch::new().expect("inotify");
        scan(root.path(), &mut followed, &writes, true);
        console("old").write_all(b"after\n").expect("write");
        assert!(writes.wait(Duration::ZERO).expect("poll"));
        writes.clear();
        assert!(!writes.wait(Duration::ZERO).expect("poll"));
        console("new").write_all(b"first\n").expect("write");
        scan(root.path(), &mut followed, &writes, false);
        let seen: Vec<_> = followed
            .values_mut()
            .flat_map(|file| {
                let vm = file.vm.clone();
                file.new_lines().into_iter().map(move |line| (vm.clone(), String::from_utf8(line).expect("text")))
            })
            .collect();
        assert_eq!(seen, [("new".to_owned(), "first".to_owned()), ("old".to_owned(), "after".to_owned())]);
    }
}

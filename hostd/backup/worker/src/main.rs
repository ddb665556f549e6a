//! `quorate-backup`: runs one request of hostd with the crate `backup`. See [`backup_protocol`].

mod files;
mod fuse;
mod mount;
mod nfs;
mod overlay;

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use backup::{DiskSource, DiskTarget, Environment, OverlayTarget};
use backup_protocol::{COMMIT_LINE, DiskInput, Failure, InputLayer, Message, Operation, Request, Response};
use clap::{CommandFactory, Parser};
use statemachine::state::DiskFormat;
use storage::disk_io::{ChainReader, RawWriter};
use storage::volumes::Layer;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const NICENESS: i32 = 10;

/// Read and write backup repositories; hostd starts this program, and sends it a request on standard input
#[derive(Parser)]
#[command(name = "quorate-backup", version, max_term_width = 110)]
struct Args {
    /// Print the manual page and exit
    #[arg(long, hide = true)]
    manual: bool,
    /// Run as the child process that reads a guest's files
    #[arg(long, hide = true)]
    guest_files: bool,
}

fn main() -> ExitCode {
    let result = match Args::parse() {
        Args { manual: true, .. } => clap_mangen::Man::new(Args::command()).section("8").render(&mut io::stdout()),
        Args { guest_files: true, .. } => files::child::run(),
        _ => serve(),
    };
    result.map_or_else(
        |error| {
            eprintln!("quorate-backup: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn serve() -> io::Result<()> {
    // serde's message could quote a secret.
    let invalid_request_error =
        |error: serde_json::Error| io::Error::other(format!("invalid request at column {}", error.column()));
    let request: Request = serde_json::from_str(&read_line()?).map_err(invalid_request_error)?;
    // Guests come first for CPU time, and the kernel kills this process before hostd or a guest. Both are best effort.
    // A mount is exempt, because a guest depends on it.
    if !matches!(request.operation, Operation::Mount { .. }) {
        let _ = rustix::process::nice(NICENESS);
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    }
    let environment = Arc::new(WorkerEnvironment::default());
    let result = send(&execute(&request, environment.clone()).map_or_else(Message::Failed, Message::Done));
    if environment.is_detached.load(Ordering::SeqCst) { Ok(()) } else { result }
}

fn execute(request: &Request, environment: Arc<WorkerEnvironment>) -> Result<Response, Failure> {
    match &request.operation {
        Operation::Mount { backup, mountpoint } => {
            mount::run(backup::open_images(request, backup, environment.clone())?, mountpoint, || {
                environment.is_detached.store(true, Ordering::SeqCst);
                send(&Message::Mounted)
            })
        }
        Operation::ListFiles(source) => files::run(request, source, None, environment),
        Operation::Extract { source, target, max_bytes } => files::run(
            request,
            source,
            Some(files::Output { path: target.clone(), max_bytes: *max_bytes }),
            environment,
        ),
        _ => backup::execute(request, environment),
    }
}

fn read_line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().read_line(&mut line).map(|_| line)
}

fn send(message: &Message) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{}", serde_json::to_string(message)?)
}

#[derive(Default)]
struct WorkerEnvironment {
    progress_reported_at: Mutex<Option<Instant>>,
    /// Set once the standard output has no reader, where a write could block forever.
    is_detached: AtomicBool,
}

impl Environment for WorkerEnvironment {
    fn open_source(&self, input: &DiskInput, size_bytes: u64) -> io::Result<Box<dyn DiskSource>> {
        let layer = |InputLayer { path, qcow2 }: &InputLayer| Layer {
            path: path.clone(),
            format: if *qcow2 { DiskFormat::Qcow2 } else { DiskFormat::Raw },
        };
        let chain: Vec<_> = input.chain.iter().map(layer).collect();
        let reader =
            ChainReader::open(&chain, size_bytes, input.changed_layers.unwrap_or(0)).map_err(io::Error::other)?;
        Ok(Box::new(ChainSource { reader, has_changed_ranges: input.changed_layers.is_some() }))
    }

    fn open_target(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn DiskTarget>> {
        Ok(Box::new(RawTarget(RawWriter::open(path, size_bytes).map_err(io::Error::other)?)))
    }

    fn open_overlay(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn OverlayTarget>> {
        Ok(Box::new(overlay::Overlay::open(path, size_bytes)?))
    }

    fn mount_nfs(&self, export: &str, version: Option<&str>) -> io::Result<PathBuf> {
        nfs::mount_privately(export, version)
    }

    fn progress(&self, done_bytes: u64, total_bytes: u64) {
        let mut reported_at = self.progress_reported_at.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_detached.load(Ordering::SeqCst) && reported_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            *reported_at = Some(Instant::now());
            // If hostd is gone, the kernel kills this process.
            let _ = send(&Message::Progress { done_bytes, total_bytes });
        }
    }

    fn may_commit(&self) -> bool {
        send(&Message::ReadComplete).and_then(|()| read_line()).is_ok_and(|line| line.trim_end() == COMMIT_LINE)
    }
}

struct ChainSource {
    reader: ChainReader,
    has_changed_ranges: bool,
}

impl DiskSource for ChainSource {
    fn data_ranges(&self) -> &[Range<u64>] {
        &self.reader.data_ranges
    }

    fn changed(&self) -> Option<&[Range<u64>]> {
        self.has_changed_ranges.then_some(&self.reader.changed_ranges)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.reader.read_at(offset, buffer).map_err(io::Error::other)
    }
}

struct RawTarget(RawWriter);

impl DiskTarget for RawTarget {
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, data).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync().map_err(io::Error::other)
    }
}

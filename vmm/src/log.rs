//! The VMM's log: JSON lines on stderr, written by a dedicated thread. A stalled reader or a hung disk drops lines but
//! never delays a vCPU.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;
use vmm_control::LogLevel;

use crate::sandbox::ThreadRole;

const MAX_QUEUED_LINES: usize = 1024;
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

enum Item {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

static LOST_LINES: AtomicU64 = AtomicU64::new(0);
static QUEUE: OnceLock<SyncSender<Item>> = OnceLock::new();

/// The log queue, before its writer thread has started.
pub struct PendingLogWriter(Receiver<Item>);

/// Installs the logger without starting a thread. Call once.
pub fn start(level: LogLevel) -> io::Result<PendingLogWriter> {
    let (sender, receiver) = sync_channel(MAX_QUEUED_LINES);
    let _ = QUEUE.set(sender);
    // Not an `EnvFilter`, which would make every VMM process carry and initialize a regex engine for unused patterns.
    let subscriber = tracing_subscriber::fmt().json().with_max_level(max_level(level)).with_writer(QueueWriter);
    subscriber.try_init().map_err(io::Error::other)?;
    Ok(PendingLogWriter(receiver))
}

fn max_level(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

impl PendingLogWriter {
    /// Starts the thread that writes the queued and all future lines.
    pub fn spawn(self) -> io::Result<()> {
        ThreadRole::Log.spawn("", move || write_lines(&self.0)).map(drop)
    }
}

/// Lines that were dropped because the log did not keep up.
pub fn lost_lines() -> u64 {
    LOST_LINES.load(Ordering::Relaxed)
}

/// Waits briefly for the queued lines to be written.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        let (done_sender, done_receiver) = sync_channel(1);
        if queue.try_send(Item::Flush(done_sender)).is_ok() {
            let _ = done_receiver.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn write_lines(queue: &Receiver<Item>) {
    while let Ok(item) = queue.recv() {
        match item {
            // A failure to write stderr cannot be reported anywhere.
            Item::Line(line) => drop(io::stderr().write_all(&line)),
            Item::Flush(done) => drop(done.send(())),
        }
    }
}

struct QueueWriter;

/// Buffers one log line and queues it on drop.
struct Line(Vec<u8>);

impl<'a> MakeWriter<'a> for QueueWriter {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line(Vec::new())
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let line = std::mem::take(&mut self.0);
        let sent = QUEUE.get().map(|q| q.try_send(Item::Line(line)));
        if !matches!(sent, Some(Ok(()))) {
            LOST_LINES.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_those_of_the_configuration() {
        for level in [LogLevel::Error, LogLevel::Warn, LogLevel::Info, LogLevel::Debug, LogLevel::Trace] {
            assert_eq!(max_level(level).to_string(), level.as_str());
        }
    }
}

//! Witness files: JSON lines that the daemon appends, timestamped with the lab's clock. Writes are unbuffered, so a
//! reader sees each record immediately.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context, Result};
use serde::Serialize;

pub(crate) struct JsonLinesLog {
    file: Mutex<File>,
}

/// A write that reached a shared export.
#[derive(Debug, Serialize)]
pub(crate) struct WriteRecord<'a> {
    pub t_ns: u64,
    pub host: u8,
    pub export: &'a str,
    pub offset: u64,
    pub length: usize,
    /// The first bytes as text, up to the first NUL, with `.` for unprintable bytes.
    #[serde(rename = "head")]
    pub data_prefix: String,
}

/// A guest console line, as received from its host.
#[derive(Debug, Serialize)]
pub(crate) struct ConsoleRecord<'a> {
    pub t_ns: u64,
    pub host: u8,
    /// Name of the guest's directory below /run/quorate/vm.
    pub vm: &'a str,
    pub line: &'a str,
}

/// A fault that the lab injected into a host, interleaved with that host's records.
#[derive(Debug, Serialize)]
pub(crate) struct EventRecord<'a> {
    pub t_ns: u64,
    pub host: u8,
    pub event: &'a str,
}

impl JsonLinesLog {
    pub(crate) fn append_to(path: &Path) -> Result<Self> {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .with_context(|| format!("open {}", path.display()))?;
        Ok(Self { file: Mutex::new(file) })
    }

    /// Appends a record. A failure is only logged, so that it does not fail the recorded operation.
    pub(crate) fn record(&self, record: &impl Serialize) {
        let line = match serde_json::to_vec(record) {
            Ok(mut line) => {
                line.push(b'\n');
                line
            }
            Err(error) => return tracing::error!(%error, "cannot encode a witness record"),
        };
        let mut file = self.file.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        if let Err(error) = file.write_all(&line) {
            tracing::error!(%error, "cannot append to a witness file");
        }
    }
}

/// Number of leading bytes of a write that are recorded.
const PREFIX_BYTES: usize = 64;

pub(crate) fn printable_prefix(data: &[u8]) -> String {
    data.iter()
        .take(PREFIX_BYTES)
        .take_while(|byte| **byte != 0)
        .map(|byte| if byte.is_ascii_graphic() || *byte == b' ' { *byte as char } else { '.' })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_of_a_write_is_printable_and_short() {
        assert_eq!(printable_prefix(b"epoch=7 n=3\n\0\0junk"), "epoch=7 n=3.");
        assert_eq!(printable_prefix(&[0xff; 100]).len(), PREFIX_BYTES);
    }
}

//! Limits the size of each `vmm.log`. A guest can cause its lines, and the run directory is in memory.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt;

use super::run_dir::RunDir;
use crate::background::{Pass, PassResult, Task};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LOG_MAX_BYTES: u64 = 1 << 20;
/// Of the start, which shows what preceded a flood, and of the end.
const HEAD_AND_TAIL_BYTES: u64 = 128 << 10;
const GAP_NOTICE: &[u8] = b"\n[hostd removed lines here to limit the size of this log]\n";

pub(super) fn task(vms_dir: PathBuf) -> Task {
    Task::new("vmm-logs", CHECK_INTERVAL, vms_dir, |vms_dir| truncate_logs(vms_dir.clone()).boxed())
        .without_time_scale()
}

async fn truncate_logs(vms_dir: PathBuf) -> PassResult {
    tokio::task::spawn_blocking(move || shorten_all(&vms_dir)).await.map_err(|error| error.to_string())?
}

fn shorten_all(vms_dir: &Path) -> PassResult {
    let mut result = Ok(Pass::Done);
    for vm in RunDir::list(vms_dir).map_err(|error| error.to_string())? {
        let path = RunDir::for_vm(vms_dir, vm).vmm_log();
        if let Err(error) = shorten(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            result = Err(format!("cannot shorten {}: {error}", path.display()));
        }
    }
    result
}

/// Works in place, because the VMM keeps the file open. It writes with `O_APPEND`, and so continues at the new end.
fn shorten(path: &Path) -> io::Result<()> {
    let size_bytes = path.metadata()?.len();
    if size_bytes <= LOG_MAX_BYTES {
        return Ok(());
    }
    let mut file = OpenOptions::new().read(true).append(true).open(path)?;
    let mut tail = vec![0_u8; HEAD_AND_TAIL_BYTES as usize];
    file.read_exact_at(&mut tail, size_bytes - HEAD_AND_TAIL_BYTES)?;
    file.set_len(HEAD_AND_TAIL_BYTES)?;
    file.write_all(&[GAP_NOTICE, tail.as_slice()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_keeps_both_ends_and_its_writer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vmm.log");
        let mut vmm = OpenOptions::new().create(true).append(true).open(&path).unwrap();
        writeln!(vmm, "first\n{}last", "flood\n".repeat(200_000)).unwrap();
        shorten(&path).unwrap();
        writeln!(vmm, "later").unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.len() < 3 * HEAD_AND_TAIL_BYTES as usize);
        assert!(text.starts_with("first\n") && text.ends_with("last\nlater\n"));
    }
}

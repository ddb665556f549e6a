//! Collects guest console lines. `lab in-host consoles` sends them from each host through a virtio port; this module
//! timestamps them and appends them to the host's console witness file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;

use crate::clock;
use crate::state::HostId;
use crate::witness::{ConsoleRecord, JsonLinesLog};

/// Bounds a line here too. The sender splits lines well below this.
const MAX_LINE_BYTES: u64 = 16 << 10;
const CONNECT_ATTEMPTS: u32 = 100;

/// Reads until the emulator exits. The socket appears shortly after the emulator starts.
pub(crate) async fn collect(host: HostId, socket: PathBuf, console_log: Arc<JsonLinesLog>) {
    let Some(stream) = connect(&socket).await else {
        tracing::error!(%host, "cannot connect to the console port; guest console lines of this host are not recorded");
        return;
    };
    let mut reader = BufReader::new(stream);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        let t_ns = clock::now_ns();
        let text = String::from_utf8_lossy(&line);
        let text = text.trim_end_matches(['\r', '\n']);
        let (vm, line) = text.split_once('\t').unwrap_or(("", text));
        console_log.record(&ConsoleRecord { t_ns, host: host.0, vm, line });
    }
}

async fn connect(socket: &PathBuf) -> Option<UnixStream> {
    for _ in 0..CONNECT_ATTEMPTS {
        if let Ok(stream) = UnixStream::connect(socket).await {
            return Some(stream);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    None
}

//! A minimal QMP client. It opens one connection per command, because commands are rare.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// Longer than any command that the lab sends takes.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

pub(crate) async fn execute(socket: &Path, command: &str) -> Result<Value> {
    tokio::time::timeout(TIMEOUT, exchange(socket, command))
        .await
        .map_err(|_| anyhow::anyhow!("the emulator did not respond within {TIMEOUT:?}"))?
        .with_context(|| format!("QMP {command}"))
}

async fn exchange(socket: &Path, command: &str) -> Result<Value> {
    let stream =
        UnixStream::connect(socket).await.context("connect (check that the host is powered on with `lab status`)")?;
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader.take(MAX_RESPONSE_BYTES)).lines();
    let mut response = Value::Null;
    for command in ["qmp_capabilities", command] {
        let request = json!({"execute": command}).to_string();
        writer.write_all(request.as_bytes()).await?;
        response = loop {
            let line = lines.next_line().await?.context("the emulator closed the connection")?;
            let message: Value = serde_json::from_str(&line).context("the response is not JSON")?;
            if let Some(error) = message.get("error") {
                bail!("QEMU returned an error: {}", error["desc"].as_str().unwrap_or("no reason given"));
            }
            // Skip the greeting and any events.
            if let Some(value) = message.get("return") {
                break value.clone();
            }
        };
    }
    Ok(response)
}

/// Whether the guest has opened the port of a character device, which shows that its agent is running.
pub(crate) async fn frontend_is_open(socket: &Path, chardev: &str) -> Result<bool> {
    let devices = execute(socket, "query-chardev").await?;
    let devices = devices.as_array().context("query-chardev did not return a list")?;
    Ok(devices.iter().any(|device| device["label"] == chardev && device["frontend-open"] == true))
}

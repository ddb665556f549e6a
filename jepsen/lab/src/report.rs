//! Formats the daemon's responses for the command line.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

/// Prints a command's output and returns its exit code.
pub(crate) fn print_exec_result(response: &Value) -> Result<ExitCode> {
    let output = |name: &str| -> Result<Vec<u8>> {
        let text = response[name].as_str().with_context(|| format!("the response has no {name}"))?;
        BASE64.decode(text).with_context(|| format!("{name} is not base64"))
    };
    std::io::stdout().write_all(&output("stdout")?)?;
    std::io::stderr().write_all(&output("stderr")?)?;
    let code = response["exit_code"].as_i64().context("the response has no exit code")?;
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Formats the host status table.
pub(crate) fn status_table(status: &Value) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["HOST", "ADDRESS", "POWER", "AGENT", "NETWORK", "UNFLUSHED", "HUNG DISKS"]);
    for host in status["hosts"].as_array().into_iter().flatten() {
        let text = |field: &str| host[field].as_str().unwrap_or("-").to_owned();
        let hung_exports: Vec<&str> =
            host["hung_exports"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        table.add_row([
            text("host"),
            text("address"),
            text("power"),
            if host["agent"] == true { "responds" } else { "silent" }.to_owned(),
            describe_link_faults(&host["link"]),
            format!("{} KiB", host["unflushed_bytes"].as_u64().unwrap_or(0) / 1024),
            if hung_exports.is_empty() { "-".to_owned() } else { hung_exports.join(" ") },
        ]);
    }
    table.to_string()
}

fn describe_link_faults(link: &Value) -> String {
    let number = |field: &str| link[field].as_u64().unwrap_or(0);
    let mut faults = Vec::new();
    if link["cut"] == true {
        faults.push("cut".to_owned());
    }
    if number("delay_ms") > 0 {
        faults.push(format!("delay {} ms", number("delay_ms")));
    }
    if number("loss_percent") > 0 {
        faults.push(format!("loss {} %", number("loss_percent")));
    }
    if faults.is_empty() { "ok".to_owned() } else { faults.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn table_lists_network_faults() {
        assert_eq!(describe_link_faults(&json!({"cut": false, "delay_ms": 0, "loss_percent": 0})), "ok");
        assert_eq!(
            describe_link_faults(&json!({"cut": true, "delay_ms": 25, "loss_percent": 3})),
            "cut, delay 25 ms, loss 3 %"
        );
    }
}

//! Compares what Quorate reports with what `jepsen/lab/enterprise-linux/verify` and the kernel's parameters establish.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{ADMIN_HOST, WAIT_TIMEOUT, shell};
use crate::scenario::stage::ScenarioContext;
use crate::state::EL_HOSTS;

const MISSING_CAPABILITIES: [&str; 3] = ["io-uring", "landlock", "pressure"];
const AVAILABLE_CAPABILITIES: [&str; 2] = ["wireguard", "cgroup-v2"];

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    for host in EL_HOSTS {
        let read_capabilities = async || {
            let host_view = stage.quorate_json(ADMIN_HOST, &["host", "show", &host.to_string()]).await?;
            Ok(host_view["capabilities"].as_array().filter(|list| !list.is_empty()).cloned())
        };
        let reported =
            stage.wait_until(&format!("{host} reports its capabilities"), WAIT_TIMEOUT, read_capabilities).await?;
        expect_status(&reported, &MISSING_CAPABILITIES, "missing")?;
        expect_status(&reported, &AVAILABLE_CAPABILITIES, "available")?;
    }
    let host_view = shell(stage, ADMIN_HOST, &format!("quorate host show {ADMIN_HOST}")).await?;
    for text in MISSING_CAPABILITIES.into_iter().chain(["Oracle Linux"]) {
        ensure!(host_view.contains(text), "`host show` does not mention {text}");
    }

    let output = shell(stage, ADMIN_HOST, "quorate host check -o json").await?;
    ensure!(!output.contains("apt install"), "`host check` recommends apt on an EL host");
    let report: Value = serde_json::from_str(&output).context("`host check` printed no JSON")?;
    let checks = report["checks"].as_array().context("`host check` lists no checks")?;
    expect_status(checks, &MISSING_CAPABILITIES, "warning")?;
    expect_status(checks, &["seabios", "ipxe", "ovmf", "firewalld"], "ok")
}

fn expect_status(items: &[Value], names: &[&str], status: &str) -> Result<()> {
    for name in names {
        let item = items.iter().find(|item| item["name"] == *name).with_context(|| format!("{name} is not listed"))?;
        ensure!(item["status"] == status, "expected the status {status}: {item}");
    }
    Ok(())
}

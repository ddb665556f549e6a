//! `fio` with io_uring and O_DIRECT on the same file: the rate of the storage without a virtqueue. Its CPU time
//! includes generating the load, which the other sides leave to the driver thread.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use super::images::Image;
use super::load::{AccessPattern, Workload};
use crate::sample::Sample;
use crate::tool;

pub(crate) fn measure(image: &Image, load: Workload, duration: Duration) -> Result<Sample> {
    let direction = if load.writers == 0 { "read" } else { "write" };
    let random_prefix = if load.pattern == AccessPattern::Random { "rand" } else { "" };
    // fio's writes would destroy the content that the other sides verify, so they go to a copy.
    let original = &image.layers[0].path;
    let path = if load.writers == 0 { original.clone() } else { original.with_extension("fio") };
    if !path.exists() {
        tool::run(
            Command::new("qemu-img").args("convert -f raw -O raw -t none -T none".split(' ')).args([original, &path]),
        )?;
    }
    let mut command = Command::new("fio");
    command.args("--name=bench --ioengine=io_uring --direct=1 --time_based --norandommap".split(' '));
    command.args([
        "--output-format=json".to_owned(),
        // A colon separates file names.
        format!("--filename={}", path.display().to_string().replace(':', "\\:")),
        format!("--rw={random_prefix}{direction}"),
        format!("--bs={}", load.request_bytes),
        format!("--iodepth={}", load.readers + load.writers),
        format!("--runtime={}ms", duration.as_millis().max(1)),
    ]);
    let report: Value = serde_json::from_slice(&tool::run(&mut command)?).context("cannot parse fio's report")?;
    let number = |path: &str| {
        let value = report.pointer(&format!("/jobs/0/{path}")).and_then(Value::as_f64);
        value.with_context(|| format!("fio's report has no {path}"))
    };
    let per_second = number(&format!("{direction}/iops"))?;
    let cpu_percent = number("usr_cpu")? + number("sys_cpu")?;
    let p99_ns = number(&format!("{direction}/clat_ns/percentile/99.000000"))?;
    Ok(Sample { per_second, p99_us: p99_ns / 1e3, cpu_us: cpu_percent * 1e4 / per_second })
}

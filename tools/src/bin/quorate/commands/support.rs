//! `quorate support collect`: writes a support bundle with diagnostics of all reachable hosts.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use flate2::Compression;
use flate2::write::GzEncoder;
use hostd_api::event::{EventsQuery, StartFrom};
use hostd_api::routes;
use hostd_api::sample::SamplesQuery;
use hostd_api::vm::VmView;
use hostd_client::client::events::StreamItem;
use jiff::Timestamp;
use serde::Serialize;

use super::Context;
use crate::args::parse_duration;
use crate::exit::Failure;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum SupportCommand {
    /// Collect logs, events, metrics and configuration of all hosts into one archive, without secrets
    ///
    /// The archive contains names and addresses, and lists anything that could not be collected.
    #[command(
        after_help = "Examples:\n  quorate support collect\n  quorate support collect --events-since 3d --file site.tar.gz"
    )]
    Collect {
        /// Output file [default: `quorate-SITE-TIME.tar.gz`]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Include events up to this age
        #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_duration)]
        events_since: std::time::Duration,
    },
}

/// The time range of the collected samples.
const LAST_HOUR_MS: u64 = 3_600_000;

pub(crate) async fn run(context: &Context, command: SupportCommand) -> Result<(), Failure> {
    let SupportCommand::Collect { file, events_since } = command;
    collect(context, file, events_since).await
}

/// The support bundle being written.
struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    root: String,
    mtime_s: u64,
    /// The items that could not be collected, with the reason.
    missing: Vec<String>,
}

impl Archive {
    fn add(&mut self, name: &str, bytes: &[u8]) -> std::io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.mtime_s);
        self.tar.append_data(&mut header, format!("{}/{name}", self.root), bytes)
    }

    /// Adds a response as JSON, or records its error in `missing`.
    fn add_response<T: Serialize, E: std::fmt::Display>(
        &mut self,
        name: &str,
        response: Result<T, E>,
    ) -> std::io::Result<()> {
        match response {
            Ok(response) => self.add(name, &serde_json::to_vec_pretty(&response)?),
            Err(error) => {
                self.missing.push(format!("{name}: {error}"));
                Ok(())
            }
        }
    }
}

async fn collect(context: &Context, file: Option<PathBuf>, events_since: Duration) -> Result<(), Failure> {
    let client = &context.client;
    let (status, now) = (client.call(routes::status()).await?, Timestamp::now());
    let site = status.member.as_ref().map_or("no-site", |member| member.site_name.as_str());
    let root = format!("quorate-{site}-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = file.unwrap_or_else(|| PathBuf::from(format!("{root}.tar.gz")));
    let write_error = |error: std::io::Error| Failure::Local(format!("cannot write {}: {error}", path.display()));
    let archive_file = File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(write_error)?;
    let tar = tar::Builder::new(GzEncoder::new(archive_file, Compression::default()));
    let mut archive = Archive { tar, root, mtime_s: now.as_second().unsigned_abs(), missing: Vec::new() };
    archive.add_response("status.json", Ok::<_, Failure>(&status)).map_err(write_error)?;
    let hosts = client.call(routes::hosts_list()).await;
    let host_names: Vec<String> = hosts.iter().flat_map(|hosts| &hosts.items).map(|host| host.name.clone()).collect();
    archive.add_response("hosts.json", hosts).map_err(write_error)?;
    let vms = client
        .call(routes::vms_list())
        .await
        .map(|vms| vms.items.into_iter().map(without_user_data).collect::<Vec<_>>());
    archive.add_response("vms.json", vms).map_err(write_error)?;
    archive.add_response("clusters.json", client.call(routes::clusters_list()).await).map_err(write_error)?;
    let events = collect_events(context, now, events_since).await;
    match events {
        Ok(lines) => archive.add("events.jsonl", &lines).map_err(write_error)?,
        Err(error) => archive.missing.push(format!("events.jsonl: {error}")),
    }
    for name in host_names {
        output::advise(context.format, &format!("host {name} ..."));
        match client.call(routes::hosts_support_show(&name)).await {
            Ok(support) => {
                let files = [
                    ("log.txt", support.log.join("\n")),
                    ("configuration.txt", support.configuration),
                    ("metrics.txt", support.metrics),
                    ("vm-metrics.txt", support.vm_metrics),
                ];
                for (file, text) in files {
                    archive.add(&format!("{name}/{file}"), text.as_bytes()).map_err(write_error)?;
                }
            }
            Err(error) => archive.missing.push(format!("host {name}: {error}")),
        }
        let after = Some(now.as_millisecond().unsigned_abs().saturating_sub(LAST_HOUR_MS));
        let samples =
            client.call_once(routes::hosts_samples_list(&name).query(&SamplesQuery { after, limit: None })).await;
        archive.add_response(&format!("{name}/samples.json"), samples).map_err(write_error)?;
    }
    let missing = archive.missing.join("\n");
    archive.add("missing.txt", missing.as_bytes()).map_err(write_error)?;
    archive.tar.into_inner().and_then(GzEncoder::finish).and_then(|mut file| file.flush()).map_err(write_error)?;
    for missing in missing.lines() {
        output::advise(context.format, &format!("not collected: {missing}"));
    }
    let message =
        format!("support bundle written to {}; it contains names and addresses, but no secrets", path.display());
    output::print_result(
        context.format,
        &serde_json::json!({"file": path, "missing": missing.lines().collect::<Vec<_>>()}),
        &message,
    )
}

/// Removes cloud-init settings and unattend files, which often contain passwords. They are at any depth, because
/// snapshots and templates contain definitions too.
fn strip_guest_secrets(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::Object(fields) => {
            fields.remove("first_boot");
            fields.remove("unattend");
            fields.values_mut().for_each(strip_guest_secrets);
        }
        serde_json::Value::Array(items) => items.iter_mut().for_each(strip_guest_secrets),
        _ => {}
    }
}

fn without_user_data(vm: VmView) -> serde_json::Value {
    let mut value = serde_json::to_value(vm).unwrap_or_default();
    strip_guest_secrets(&mut value);
    value
}

/// Recent events as JSON Lines, like `quorate events -o json`, without cloud-init settings and unattend files.
async fn collect_events(context: &Context, now: Timestamp, since: Duration) -> Result<Vec<u8>, Failure> {
    let query = EventsQuery { from: Some(StartFrom::Oldest), follow: Some(false), ..EventsQuery::default() };
    let begin = now.checked_sub(since).unwrap_or(Timestamp::MIN);
    let (mut stream, mut lines) = (context.client.events(query).await?, Vec::new());
    while let Some(item) = stream.next().await? {
        let StreamItem::Event(mut event) = item else { continue };
        if event.at < begin {
            continue;
        }
        strip_guest_secrets(&mut event.data);
        lines.extend(serde_json::to_vec(&event).unwrap_or_default());
        lines.push(b'\n');
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn passwords_are_removed_from_the_definition_in_a_snapshot_event() {
        let spec = json!({"vcpus": 1, "first_boot": {"user_data": "secret"}, "unattend": "secret"});
        let mut data = json!({"definition": {"spec": spec}});
        super::strip_guest_secrets(&mut data);
        assert_eq!(data, json!({"definition": {"spec": {"vcpus": 1}}}));
    }
}

//! Prints API responses as tables, JSON or YAML.
//!
//! JSON and YAML are the unchanged API bodies, so the API reference applies to them too.

mod affinity;
mod backup;
mod backup_ledger;
mod backup_recovery;
mod diff;
mod events;
mod fields;
mod guest;
mod host_devices;
mod host_networks;
mod hosts;
mod image_sources;
mod inbound;
mod inventory;
mod load;
mod luns;
mod networks;
mod projects;
mod quotas;
mod roles;
mod security_groups;
mod simulation;
mod site;
mod site_import;
mod storage;
mod table;
mod tasks;
mod users;
mod vms;
mod warehouses;
mod why;
mod yaml;

pub use affinity::AffinityStatus;
pub use backup::{KEY_LABEL, backup_objects, backup_result, backup_timing, backup_work, short_backup_id};
pub use backup_ledger::{copy_jobs, ledger_details};
pub use backup_recovery::{RestoredSite, site_backup_table, standby_detail};
pub use events::{EventLines, Names};
pub use fields::interval;
pub use host_networks::{HostNetworkReport, describe_step};
pub use hosts::{HostDetails, HostFenceDevice};
pub use inbound::forward_ranges;
pub use load::{HostLoad, Load, VmLoad};
pub use networks::{NetworkCheckTable, NetworkWithVfs};
pub use projects::{with_project_column, with_project_field};
pub use roles::holder_and_object;
pub use simulation::Simulation;
pub use site::{StatusDetails, disagreement};
pub use site_import::ImportDisplay;
pub use storage::SnapshotList;
pub use table::{Table, hide_internals, pluralize};
pub use tasks::{task_state, task_title};
pub use vms::{VmDetails, exit_line, pending_release};

use std::io::{self, Write};

use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde::Serialize;

use crate::args::Format;
use crate::exit::Failure;

/// A value with a human-readable form.
pub trait Show: Serialize {
    fn table(&self) -> String;
}

/// A list whose human-readable form is one table, from which `show` can take a row.
pub trait Tabular: Serialize {
    fn to_table(&self) -> Table;
}

impl<T: Tabular> Show for T {
    fn table(&self) -> String {
        self.to_table().render()
    }
}

/// Finds the output format in an invalid command line. clap cannot, because it stops at the first error.
pub fn format_from_args(line: &[String], environment: Option<String>) -> Format {
    let args: Vec<&str> = line.iter().map(String::as_str).take_while(|arg| *arg != "--").collect();
    let option = |arg: &str| arg.strip_prefix("--output").or(arg.strip_prefix("-o")).map(str::to_owned);
    let named = args.iter().enumerate().find_map(|(at, arg)| match option(arg)?.as_str() {
        "" => args.get(at + 1).map(|value| (*value).to_owned()),
        value => Some(value.trim_start_matches('=').to_owned()),
    });
    let format = named.or(environment).and_then(|name| Format::from_str(&name, false).ok());
    format.unwrap_or(Format::Table)
}

/// Prints a response in `format`.
pub fn show<T: Show>(format: Format, value: &T) -> Result<(), Failure> {
    print(&text_of(format, value)?)
}

pub fn text_of<T: Show>(format: Format, value: &T) -> Result<String, Failure> {
    match format {
        Format::Table => Ok(value.table()),
        _ => document(format, value),
    }
}

/// Shows progress on stderr, only for table output on a terminal.
pub fn progress(format: Format, bar: ProgressBar) -> ProgressBar {
    if format != Format::Table {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    bar
}

/// Prints a hint to stderr, only for table output.
pub fn advise(format: Format, sentence: &str) {
    if format == Format::Table {
        eprintln!("{sentence}");
    }
}

/// Prints to standard error in every format: what was left out or removed must reach the logs of scripts too.
pub fn warn(sentence: &str) {
    eprintln!("{sentence}");
}

/// Prints the result of a write: `sentence` for table output, else the response body.
pub fn done(format: Format, value: &impl Serialize, sentence: &str) -> Result<(), Failure> {
    match format {
        Format::Table if table::shows_internals() => print(&format!("{sentence}\n")),
        Format::Table => print(&format!("{}\n", without_seq(sentence))),
        _ => print(&document(format, value)?),
    }
}

/// Removes the `(seq 12)` or `(seq 12, id ID)` with which a write is confirmed.
fn without_seq(sentence: &str) -> String {
    let parts = sentence.rsplit_once(" (seq ").and_then(|(before, rest)| Some([before, rest.split_once(')')?.1]));
    parts.filter(|_| !sentence.contains('\n')).map_or_else(|| sentence.to_owned(), |parts| parts.concat())
}

pub fn document(format: Format, value: &impl Serialize) -> Result<String, Failure> {
    let text = match format {
        Format::Yaml => yaml::to_string(value).map_err(|error| error.to_string()),
        _ => serde_json::to_string_pretty(value).map(|text| text + "\n").map_err(|error| error.to_string()),
    };
    text.map_err(|why| Failure::Local(format!("cannot serialize the response: {why}")))
}

pub fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes raw bytes to stdout and flushes.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(Failure::Output)
}

/// The API name of an enum value.
pub fn name(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::from("?"),
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

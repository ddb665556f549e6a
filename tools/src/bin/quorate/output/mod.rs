//! Prints API responses as tables, JSON or YAML.
//!
//! JSON and YAML are the unchanged API bodies, so the API reference applies to them too.

mod fields;
mod table;
pub(crate) mod yaml;

pub(crate) use fields::*;
pub(crate) use table::*;

use std::io::{self, Write};

use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde::Serialize;

use crate::args::Format;
use crate::exit::Failure;

/// A value with a human-readable form.
pub(crate) trait Show: Serialize {
    fn table(&self) -> String;
}

/// A list whose human-readable form is one table, from which `show` can take a row.
pub(crate) trait Tabular: Serialize {
    fn to_table(&self) -> Table;
}

impl<T: Tabular> Show for T {
    fn table(&self) -> String {
        self.to_table().render()
    }
}

/// Finds the output format in an invalid command line. clap cannot, because it stops at the first error.
pub(crate) fn format_from_args(line: &[String], environment: Option<String>) -> Format {
    let args: Vec<&str> = line.iter().map(String::as_str).take_while(|arg| *arg != "--").collect();
    let strip_output_option = |arg: &str| arg.strip_prefix("--output").or(arg.strip_prefix("-o")).map(str::to_owned);
    let format_name = args.iter().enumerate().find_map(|(index, arg)| match strip_output_option(arg)?.as_str() {
        "" => args.get(index + 1).map(|value| (*value).to_owned()),
        value => Some(value.trim_start_matches('=').to_owned()),
    });
    let format = format_name.or(environment).and_then(|name| Format::from_str(&name, false).ok());
    format.unwrap_or(Format::Table)
}

/// Prints a response in `format`.
pub(crate) fn show<T: Show>(format: Format, value: &T) -> Result<(), Failure> {
    print(&render(format, value)?)
}

pub(crate) fn render<T: Show>(format: Format, value: &T) -> Result<String, Failure> {
    match format {
        Format::Table => Ok(value.table()),
        _ => serialize(format, value),
    }
}

/// Shows progress on stderr, only for table output on a terminal.
pub(crate) fn progress(format: Format, bar: ProgressBar) -> ProgressBar {
    if format != Format::Table {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    bar
}

/// Prints a hint to stderr, only for table output.
pub(crate) fn advise(format: Format, message: &str) {
    if format == Format::Table {
        eprintln!("{message}");
    }
}

/// Prints to standard error in every format: what was left out or removed must reach the logs of scripts too.
pub(crate) fn warn(message: &str) {
    eprintln!("{message}");
}

/// Prints the result of a write: `sentence` for table output, else the response body.
pub(crate) fn print_result(format: Format, value: &impl Serialize, message: &str) -> Result<(), Failure> {
    match format {
        Format::Table if table::shows_internals() => print(&format!("{message}\n")),
        Format::Table => print(&format!("{}\n", without_seq(message))),
        _ => print(&serialize(format, value)?),
    }
}

/// Removes the `(seq 12)` or `(seq 12, id ID)` with which a write is confirmed.
fn without_seq(message: &str) -> String {
    let parts = message.rsplit_once(" (seq ").and_then(|(before, rest)| Some([before, rest.split_once(')')?.1]));
    parts.filter(|_| !message.contains('\n')).map_or_else(|| message.to_owned(), |parts| parts.concat())
}

pub(crate) fn serialize(format: Format, value: &impl Serialize) -> Result<String, Failure> {
    let text = match format {
        Format::Yaml => yaml::to_string(value).map_err(|error| error.to_string()),
        _ => serde_json::to_string_pretty(value).map(|text| text + "\n").map_err(|error| error.to_string()),
    };
    text.map_err(|why| Failure::Local(format!("cannot serialize the response: {why}")))
}

pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes raw bytes to stdout and flushes.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(Failure::Output)
}

/// The API name of an enum value.
pub(crate) fn serialized_name(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::from("?"),
    }
}

#[cfg(test)]
mod tests;

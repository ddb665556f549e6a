//! Answers as people read them, or as programs do.
//!
//! JSON and YAML are the bodies of the API unchanged, so that what is learnt from one holds for the other.

mod affinity;
mod difference;
mod events;
mod fields;
mod guest;
mod hosts;
mod load;
mod people;
mod rehearsal;
mod site;
mod storage;
mod table;
mod vms;
mod why;

pub use affinity::AffinityStatus;
pub use events::{EventLines, Names};
pub use fields::clock_offset;
pub use load::{HostLoad, Load, VmLoad};
pub use people::who_and_what;
pub use site::disagreement;
pub use table::{Table, agree};
pub use vms::{exit_line, pending_release};

use std::io::{self, Write};

use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressDrawTarget};
use serde::Serialize;

use crate::args::Format;
use crate::exit::Failure;

/// What has a form for people.
pub trait Show: Serialize {
    fn table(&self) -> String;
}

/// The form that a command line asks for which is not understood: clap reads it no further than to its first mistake.
pub fn asked_for(line: &[String], environment: Option<String>) -> Format {
    let words: Vec<&str> = line.iter().map(String::as_str).take_while(|word| *word != "--").collect();
    let option = |word: &str| word.strip_prefix("--output").or(word.strip_prefix("-o")).map(str::to_owned);
    let named = words.iter().enumerate().find_map(|(at, word)| match option(word)?.as_str() {
        "" => words.get(at + 1).map(|value| (*value).to_owned()),
        value => Some(value.trim_start_matches('=').to_owned()),
    });
    let format = named.or(environment).and_then(|name| Format::from_str(&name, false).ok());
    format.unwrap_or(Format::Table)
}

/// Prints an answer in the form that was asked for.
pub fn show<T: Show>(format: Format, value: &T) -> Result<(), Failure> {
    print(&text_of(format, value)?)
}

pub fn text_of<T: Show>(format: Format, value: &T) -> Result<String, Failure> {
    match format {
        Format::Table => Ok(value.table()),
        _ => document(format, value),
    }
}

/// Progress is drawn on stderr where that is a terminal, for people alone.
pub fn progress(format: Format, bar: ProgressBar) -> ProgressBar {
    if format != Format::Table {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    bar
}

/// What a person might do next, beside the answer. A program gets the answer and nothing else.
pub fn advise(format: Format, sentence: &str) {
    if format == Format::Table {
        eprintln!("{sentence}");
    }
}

/// Prints to standard error in every format: what was left out or removed must reach the logs of scripts too.
pub fn warn(sentence: &str) {
    eprintln!("{sentence}");
}

/// Prints the answer to a write: a sentence for people, the body for programs.
pub fn done(format: Format, value: &impl Serialize, sentence: &str) -> Result<(), Failure> {
    match format {
        Format::Table => print(&format!("{sentence}\n")),
        _ => print(&document(format, value)?),
    }
}

fn document(format: Format, value: &impl Serialize) -> Result<String, Failure> {
    let text = match format {
        Format::Yaml => serde_norway::to_string(value).map_err(|error| error.to_string()),
        _ => serde_json::to_string_pretty(value).map(|text| text + "\n").map_err(|error| error.to_string()),
    };
    text.map_err(|why| Failure::Local(format!("the answer cannot be written: {why}")))
}

pub fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Bytes as they are, at once.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(Failure::Output)
}

/// The name of an enum's value as the API writes it.
fn word(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::from("?"),
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

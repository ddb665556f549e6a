//! Splits a command line that clap has not parsed, and that may be invalid or incomplete.

use std::ffi::OsString;

use clap::{Arg, Command};

pub(crate) struct CommandLine<'a> {
    pub root: &'a Command,
    /// The program, and the global options that precede the last subcommand.
    pub prefix: Vec<OsString>,
    /// The names of the subcommands, without aliases.
    pub path: Vec<&'a str>,
    /// The last subcommand as it was typed.
    pub typed_name: &'a str,
    pub command: &'a Command,
    pub rest: &'a [OsString],
}

/// A positional argument, or an option with its value.
pub(crate) struct Argument<'a> {
    pub words: &'a [OsString],
    /// Such as `--name` or `-o`.
    pub option: Option<&'a str>,
    pub definition: Option<&'a Arg>,
    pub value: Option<OsString>,
}

impl<'a> CommandLine<'a> {
    pub(crate) fn new(root: &'a Command, words: &'a [OsString]) -> CommandLine<'a> {
        let (program, rest) = words.split_at(words.len().min(1));
        let mut line =
            CommandLine { root, prefix: program.to_vec(), path: Vec::new(), typed_name: "", command: root, rest };
        while let Some(next) = line.first_argument(line.rest).filter(|_| line.command.has_subcommands()) {
            if let Some(child) = line.command.find_subcommand(&next.words[0]) {
                line.path.push(child.get_name());
                line.typed_name = next.words[0].to_str().unwrap_or_default();
                line.command = child;
            } else if next.definition.is_some_and(Arg::is_global_set) && next.words.len() < line.rest.len() {
                line.prefix.extend_from_slice(next.words);
            } else {
                break;
            }
            line.rest = &line.rest[next.words.len()..];
        }
        line
    }

    /// The arguments after the last subcommand. `--` and all that follows it count as one option.
    pub(crate) fn arguments(&self) -> Vec<Argument<'a>> {
        let (mut arguments, mut rest) = (Vec::new(), self.rest);
        while let Some(next) = self.first_argument(rest) {
            rest = &rest[next.words.len()..];
            arguments.push(next);
        }
        arguments
    }

    /// The same program and global options, with another command.
    pub(crate) fn rebuild(&self, path: &[&str], rest: &[OsString]) -> Vec<OsString> {
        self.prefix.iter().cloned().chain(path.iter().map(OsString::from)).chain(rest.iter().cloned()).collect()
    }

    fn first_argument(&self, words: &'a [OsString]) -> Option<Argument<'a>> {
        let is_option = |word: &OsString| word.len() > 1 && word.as_encoded_bytes().starts_with(b"-");
        let first = words.first()?;
        if !is_option(first) {
            return Some(Argument { words: &words[..1], option: None, definition: None, value: Some(first.clone()) });
        }
        let Some(text) = first.to_str().filter(|text| *text != "--") else {
            return Some(Argument { words, option: Some("--"), definition: None, value: None });
        };
        let (name, inline_value) = match (text.split_once('='), text.split_at_checked(2)) {
            (Some((name, value)), _) => (name, Some(value)),
            (None, Some((short, value))) if short != "--" && !value.is_empty() => (short, Some(value)),
            _ => (text, None),
        };
        let definition = find_option(self.command, name).or_else(|| find_option(self.root, name));
        let takes_next = inline_value.is_none() && definition.is_none_or(|option| option.get_action().takes_values());
        let next = words.get(1).filter(|next| takes_next && !is_option(next));
        let value = inline_value.map(OsString::from).or_else(|| next.cloned());
        Some(Argument { words: &words[..=usize::from(next.is_some())], option: Some(name), definition, value })
    }
}

pub(crate) fn is_value(word: &OsString) -> bool {
    !word.as_encoded_bytes().starts_with(b"-")
}

/// `name` includes its hyphens.
pub(crate) fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|option| match name.strip_prefix("--") {
        Some(long) => {
            option.get_long() == Some(long) || option.get_all_aliases().is_some_and(|aliases| aliases.contains(&long))
        }
        None => option.get_short().is_some_and(|short| name.chars().eq(['-', short])),
    })
}

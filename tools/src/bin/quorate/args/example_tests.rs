//! Checks the examples that end the help of each command, and the commands that messages and pages quote.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::mem::take;
use std::path::{Path, PathBuf};

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::syntax;

/// Splits shell text into the arguments of each `quorate` invocation. A redirection must follow the last argument.
fn invocations(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for line in script.replace("\\\n", " ").lines() {
        let code = line.split_once(" # ").map_or(line, |(code, _comment)| code);
        let (mut arguments, mut argument, mut quote) = (Vec::<String>::new(), None::<String>, None::<char>);
        for character in code.chars().chain([';']) {
            match (quote, character) {
                (Some(opening), _) if opening == character => quote = None,
                (None, '\'' | '"') => {
                    quote = Some(character);
                    argument.get_or_insert_default();
                }
                (None, ' ') => arguments.extend(argument.take()),
                (None, ';' | '&' | '|' | '<' | '>') => {
                    arguments.extend(argument.take());
                    commands.push(take(&mut arguments));
                }
                _ => argument.get_or_insert_default().push(character),
            }
        }
        assert!(quote.is_none(), "unclosed quote in `{line}`");
    }
    commands.retain(|arguments| arguments.first().is_some_and(|program| program == "quorate"));
    commands
}

fn check_examples(parser: &mut Command, command: &Command, path: &[&str], errors: &mut Vec<String>) {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let examples = help.split_once("Example").map_or("", |(_notes, examples)| examples);
    // A real checksum does not fit on a line of help.
    let examples = examples.replace("sha512:HEX", &format!("sha512:{}", "0".repeat(128)));
    let mut has_example = false;
    for arguments in invocations(&examples) {
        match parser.try_get_matches_from_mut(&arguments) {
            Ok(matches) => {
                let invoked = std::iter::successors(matches.subcommand(), |&(_, parent)| parent.subcommand());
                has_example |= invoked.map(|(name, _)| name).eq(path.iter().copied());
            }
            Err(error) => errors.push(format!("`{}`: {error}", arguments.join(" "))),
        }
    }
    if !has_example && !command.is_subcommand_required_set() {
        errors.push(format!("`quorate {}` has no example in its `after_help`", path.join(" ")));
    }
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        let mut child_path = path.to_vec();
        child_path.push(child.get_name());
        check_examples(parser, child, &child_path, errors);
    }
}

/// Stands for an interpolated value, and is in capitals like the placeholders that authors write.
const PLACEHOLDER: &str = "VALUE";

/// The starts of strings that separate the domains of keys and hashes.
const NOT_COMMANDS: [&str; 4] = ["quorate ledger", "quorate pv ", "quorate recovery code", "quorate site files"];

/// The product's sources and the pages of the manual. Tests and history may quote commands that are invalid today.
fn quoting_files(directory: &Path, files: &mut Vec<PathBuf>) {
    const SKIPPED: [&str; 7] =
        ["target", "node_modules", "dist", "jepsen", "adr", "CHANGELOG.md", "earlier_wordings.rs"];
    for entry in std::fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let (stem, extension) = name.rsplit_once('.').unwrap_or((name.as_str(), ""));
        if name.starts_with('.') || stem.ends_with("tests") || SKIPPED.contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            quoting_files(&entry.path(), files);
        } else if ["rs", "ts", "tsx", "md"].contains(&extension) {
            files.push(entry.path());
        }
    }
}

/// The text up to `delimiter` or an escaped newline, on one line. `{name}` and `${name}` become placeholders.
fn quotation(text: &str, delimiter: char) -> String {
    let (mut quoted, mut depth, mut previous) = (String::new(), 0_u32, ' ');
    for character in text.chars() {
        match (depth, character) {
            (0, '{') => {
                quoted = format!("{}{PLACEHOLDER}", quoted.trim_end_matches('$'));
                depth = 1;
            }
            (_, '{') => depth += 1,
            (1.., '}') => depth -= 1,
            (1.., _) | (0, '\\') => {}
            (0, 'n') if previous == '\\' => break,
            (0, _) if character == delimiter => break,
            (0, _) => quoted.push(character),
        }
        previous = character;
    }
    // Code that searches for the start of a command ends its string before the delimiter.
    if quoted.matches('"').count() % 2 == 1 {
        quoted.truncate(quoted.rfind('"').unwrap());
    }
    // A quotation may continue on the next line of a comment.
    let words = quoted.split_whitespace().filter(|word| !["//", "///", "//!", "*"].contains(word));
    words.collect::<Vec<_>>().join(" ")
}

/// The commands in backticks or quotes, and those in the code blocks of a page.
fn quoted_commands(text: &str) -> Vec<Vec<String>> {
    let mut scripts = Vec::new();
    for (start, _) in text.match_indices("quorate ") {
        // A byte string is not a message.
        if let Some(delimiter @ ('`' | '\'' | '"')) = text[..start].chars().next_back()
            && !text[..start].ends_with("b\"")
            && !NOT_COMMANDS.iter().any(|other| text[start..].starts_with(other))
        {
            scripts.push(quotation(&text[start..], delimiter));
        }
    }
    for block in text.split("```").skip(1).step_by(2) {
        for line in block.replace("\\\n", " ").lines().map(str::trim_start) {
            let prompted = line.split_once(' ').filter(|(prompt, _)| prompt.ends_with(['#', '$']));
            let script = prompted.map_or(line, |(_, script)| script);
            if script.starts_with("quorate ") || script.contains("&& quorate ") || script.contains("| quorate ") {
                scripts.push(script.to_owned());
            }
        }
    }
    scripts.iter().flat_map(|script| invocations(script)).collect()
}

fn is_placeholder(word: &str) -> bool {
    word.contains(char::is_uppercase) || word.contains(['$', '%', '…', '['])
}

fn rejects_placeholder(error: &clap::Error, kind: ContextKind) -> bool {
    matches!(error.get(kind), Some(ContextValue::String(word)) if is_placeholder(word))
}

/// The same tree, in which any text is a valid value.
fn with_any_values(command: Command) -> Command {
    let any_text = clap::builder::ValueParser::string;
    command
        .mut_args(|it| if it.get_action().takes_values() { it.value_parser(any_text()) } else { it })
        .mut_subcommands(with_any_values)
}

struct QuotationParser {
    exact: Command,
    lenient: Command,
}

impl QuotationParser {
    fn new() -> QuotationParser {
        QuotationParser { exact: syntax::command(), lenient: with_any_values(syntax::command()) }
    }

    /// A quotation may be incomplete. With `--help` at its end, clap checks only the words that it has.
    fn check(&mut self, arguments: &[String]) -> Result<(), clap::Error> {
        let given: Vec<&str> =
            arguments.iter().map(String::as_str).take_while(|word| !["--", "...", "…"].contains(word)).collect();
        let words: Vec<OsString> = given.iter().copied().chain(["--help"]).map(OsString::from).collect();
        let mut result = syntax::parse(&mut self.exact, &words).map(drop);
        if result.as_ref().is_err_and(|error| rejects_placeholder(error, ContextKind::InvalidValue)) {
            result = self.lenient.try_get_matches_from_mut(&words).map(drop);
        }
        let Err(error) = result else { return Ok(()) };
        let is_accepted = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
            // The quotation names an option without its value.
            ErrorKind::InvalidValue => given.last().is_some_and(|word| word.starts_with("--")),
            ErrorKind::InvalidSubcommand => rejects_placeholder(&error, ContextKind::InvalidSubcommand),
            ErrorKind::UnknownArgument => rejects_placeholder(&error, ContextKind::InvalidArg),
            _ => false,
        };
        if is_accepted { Ok(()) } else { Err(error) }
    }
}

#[test]
fn every_command_that_a_message_or_a_page_quotes_parses() {
    let (mut files, mut quoted) = (Vec::new(), BTreeMap::new());
    quoting_files(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")), &mut files);
    for file in &files {
        let text = std::fs::read_to_string(file).unwrap();
        let product = text.split_once("#[cfg(test)]\nmod tests {").map_or(text.as_str(), |(product, _tests)| product);
        quoted.extend(quoted_commands(product).into_iter().map(|arguments| (arguments, file)));
    }
    assert!(quoted.len() > 500, "only {} commands were found", quoted.len());
    let (mut parser, mut errors) = (QuotationParser::new(), Vec::new());
    for (arguments, file) in quoted {
        if let Err(error) = parser.check(&arguments) {
            errors.push(format!("{}: `{}`: {error}", file.display(), arguments.join(" ")));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn a_wrong_quotation_is_found() {
    let mut parser = QuotationParser::new();
    for (text, is_valid) in [
        ("run `quorate job wait {id} --timeout \\\n  {timeout}`", true),
        ("command={`quorate network mac-pool ${verb} --cluster ${quote(name)}`}", true),
        ("use 'quorate vm start VM --host'", true),
        ("run `quorate job wait {id} --wrong`", false),
        ("run `quorate recover`", false),
        ("```sh\nn1# quorate vm set a --migrate-timeout 5\n```", false),
    ] {
        let commands = quoted_commands(text);
        let [arguments] = &commands[..] else { panic!("{text}") };
        assert_eq!(parser.check(arguments).is_ok(), is_valid, "{text}");
    }
}

#[test]
fn every_command_has_an_example_and_every_example_parses() {
    let mut errors = Vec::new();
    check_examples(&mut syntax::command(), &syntax::command(), &[], &mut errors);
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn examples_are_split_as_by_a_shell() {
    let script = "true && quorate 'a | b' \\\n  '' >file\n  quorate c \"d'\"  # it's a comment";
    assert_eq!(invocations(script), [["quorate", "a | b", ""], ["quorate", "c", "d'"]]);
}

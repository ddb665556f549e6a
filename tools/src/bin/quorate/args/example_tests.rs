//! Checks the examples that end the help of each command.

use std::mem::take;

use clap::Command;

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

//! The help that clap cannot render: `-h` on one screen, and commands grouped by topic.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::line::CommandLine;
use super::{shortcuts, visible_subcommands};

const ROOT_EXAMPLE_COUNT: usize = 6;
const COMMAND_EXAMPLE_COUNT: usize = 2;

pub(super) const SCREEN_LINES: usize = 30;
pub(super) const SCREEN_COLUMNS: usize = 100;

/// A command, one of its topics, and the subcommands of that topic.
pub(super) const TOPICS: [(&str, &str, &str); 14] = [
    ("", "VM", "vm snapshot template pool instance-type affinity guest import"),
    ("", "Storage", "storage disk lun image-source"),
    ("", "Backup", "backup standby"),
    ("", "Network", "network security-group"),
    ("", "Host", "host cluster data-center device-mapping fence-device simulate"),
    ("", "Site", "init join leave site support"),
    ("", "Access", "user role project quota directory token"),
    ("", "Monitoring", "status top events task job report webhook"),
    ("", "Client", "web login logout context completion manual"),
    ("vm", "Definition", "list show create set delete clone export"),
    ("vm", "Power", "start stop reboot reset pause resume suspend"),
    ("vm", "Placement", "migrate cancel-migration rebind why"),
    ("vm", "Device", "hotplug hotunplug link nic memory"),
    ("vm", "Access", "console serial-log vnc rdp ssh connect capture dump"),
];

/// The options that `-h` shows of commands that have far too many.
pub(super) const COMMON_OPTIONS: [(&str, &str); 2] = [
    ("vm create", "image template size storage instance-type vcpus memory nic os ha user ssh-key start no-wait"),
    ("vm set", "rename vcpus memory cdrom boot-order ha run-strategy description add-tag remove-tag cluster"),
];

/// The text to print in place of `error`, if that is a request for help that this module renders.
pub(crate) fn custom_help(root: &Command, error: &clap::Error, raw_args: &[OsString]) -> Option<String> {
    let is_short = match error.kind() {
        ErrorKind::DisplayHelp => raw_args.iter().any(|word| word == "-h"),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        _ => return None,
    };
    let mut words = shortcuts::expand(root, raw_args);
    words.retain(|word| word != "help");
    let line = CommandLine::new(root, &words);
    let path = line.path.join(" ");
    match is_short {
        true => Some(short_help(line.command, &path)),
        false => topics(&path).next().map(|_| long_help_with_topics(line.command, &path)),
    }
}

fn topics(path: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    TOPICS.into_iter().filter(move |&(command_path, ..)| command_path == path).map(|(_, topic, names)| (topic, names))
}

fn long_help_with_topics(command: &Command, path: &str) -> String {
    let mut listing = String::new();
    for (topic, names) in topics(path) {
        let children = names.split(' ').filter_map(|name| command.find_subcommand(name));
        let rows: Vec<_> = children.map(|child| (format!("{:16}", child.get_name()), about(child))).collect();
        listing += &format!("{topic} commands:\n{}\n", columns(&rows));
    }
    let usage = format!("Usage: {} [OPTIONS] <COMMAND>", full_name(path));
    let template = format!("{{about-with-newline}}\n{usage}\n\n{listing}{{all-args}}{{after-help}}");
    command.clone().mut_subcommands(|child| child.hide(true)).help_template(template).render_long_help().to_string()
}

pub(super) fn short_help(command: &Command, path: &str) -> String {
    let name = full_name(path);
    let mut command = command.clone().bin_name(name.clone());
    let usage = command.render_usage().to_string();
    let usage: String = usage.lines().map(|line| wrap("Usage: ", line.trim_start_matches("Usage:"))).collect();
    let head = format!("{}\n{usage}{}", wrap("", &about(&command)), section("Commands", &subcommands(&command, path)));
    let examples = section(
        "Examples",
        &examples(&command, if path.is_empty() { ROOT_EXAMPLE_COUNT } else { COMMAND_EXAMPLE_COUNT }),
    );

    let is_shown = |it: &&Arg| !it.is_hide_set() && !it.is_global_set() && it.get_id() != "help";
    let mut arguments: Vec<&Arg> = command.get_arguments().filter(is_shown).collect();
    arguments.retain(|it| !it.is_positional() || it.get_help().is_some());
    arguments.sort_by_key(|it| !it.is_positional());
    let total = arguments.len();
    if let Some((_, common_options)) = COMMON_OPTIONS.into_iter().find(|&(command_path, _)| command_path == path) {
        arguments.retain(|it| it.get_long().is_none_or(|long| common_options.split(' ').any(|name| name == long)));
    }
    let render = |count: usize, is_brief: bool| {
        let rows: Vec<_> = arguments[..count].iter().map(|argument| argument_row(argument, is_brief)).collect();
        let remainder_text =
            if count < total { format!("{} more options", total - count) } else { "details".to_owned() };
        let footer = wrap("", &format!("`{name} --help` has {remainder_text}, and global options such as -o json."));
        format!("{head}{}{examples}\n{footer}", section("Options", &columns(&rows)))
    };
    let (mut count, mut text) = (arguments.len(), render(arguments.len(), false));
    while text.lines().count() > SCREEN_LINES && count > 0 {
        text = render(count, true);
        count -= 1;
    }
    text
}

fn subcommands(command: &Command, path: &str) -> String {
    let mut rows: Vec<_> = topics(path).map(|(topic, names)| (format!("{topic}:"), names.replace(' ', ", "))).collect();
    if rows.is_empty() {
        rows.extend(visible_subcommands(command).map(|it| (it.get_name().to_owned(), first_clause(&about(it)))));
    }
    columns(&rows)
}

/// The first examples that fit on a line.
fn examples(command: &Command, count: usize) -> String {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = text.lines().skip_while(|line| !line.starts_with("Example"));
    let fits = |line: &&str| line.contains("quorate ") && line.len() <= SCREEN_COLUMNS && !line.ends_with('\\');
    lines.filter(fits).take(count).flat_map(|line| [line, "\n"]).collect()
}

fn argument_row(argument: &Arg, is_brief: bool) -> (String, String) {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    // An option that replaces a list drops data, so its warning is never cut.
    let mut help = if is_brief && !help.contains("replaces") { first_clause(&help) } else { help };
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let names: Vec<&str> = values.iter().filter(|it| !it.is_hide_set()).map(|it| it.get_name()).collect();
        if !names.is_empty() && !names.contains(&"true") {
            help += &format!(" [{}]", names.join(", "));
        }
        if let Some(default) = argument.get_default_values().iter().find(|value| !value.is_empty()) {
            help += &format!(" [default: {}]", default.to_string_lossy());
        }
    }
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    (format!("{short}{argument}"), help)
}

fn full_name(path: &str) -> String {
    format!("quorate {path}").trim_end().to_owned()
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn first_clause(text: &str) -> String {
    text.split_once("; ").map_or(text, |(first, _)| first).to_owned()
}

fn section(title: &str, body: &str) -> String {
    if body.is_empty() { String::new() } else { format!("\n{title}:\n{body}") }
}

fn columns(rows: &[(String, String)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    rows.iter().map(|(name, text)| wrap(&format!("  {name:width$}  "), text)).collect()
}

/// Later lines are indented by the width of `label`.
fn wrap(label: &str, text: &str) -> String {
    let mut lines = vec![label.to_owned()];
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() <= SCREEN_COLUMNS => line.extend([word, " "]),
            _ => lines.push(format!("{}{word} ", " ".repeat(label.len()))),
        }
    }
    lines.iter().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

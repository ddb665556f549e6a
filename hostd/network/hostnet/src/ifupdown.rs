//! The stanzas of `/etc/network/interfaces` (interfaces(5)). Those of interfaces that Quorate takes over are commented
//! out with a marker, so that they can be restored in a file that has been edited since.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::{files, program};

const MAIN_FILE: &str = "/etc/network/interfaces";
const DISABLED_PREFIX: &str = "#quorate# ";
const REPLACEMENT_MARKER: &str = "#quorate: the next line replaces the disabled one after it\n";
/// The options whose effect the plan compares in the kernel. `link_options` has those of bonds and bridges.
const COMPARED_OPTIONS: [&str; 26] = [
    "address",
    "netmask",
    "broadcast",
    "network",
    "gateway",
    "mtu",
    "accept-ra",
    "autoconf",
    "vlan-id",
    "vlan-protocol",
    "bond-mode",
    "bond-miimon",
    "bond-updelay",
    "bond-downdelay",
    "bond-arp-interval",
    "bond-arp-ip-target",
    "bond-arp-validate",
    "bond-primary",
    "bond-primary-reselect",
    "bond-fail-over-mac",
    "bond-min-links",
    "bond-xmit-hash-policy",
    "bond-lacp-rate",
    "bond-ad-select",
    "bridge-stp",
    "bridge-vlan-aware",
];
/// The options that only control ifupdown itself, or a spanning tree, whose loss is listed.
const IRRELEVANT_OPTIONS: [&str; 4] = ["bridge-fd", "bridge-maxwait", "bridge-waitport", "bridge-ports-condone-regex"];
/// The options that name other interfaces of a stack.
const STACK_OPTIONS: [&str; 5] = ["bridge-ports", "bond-slaves", "slaves", "bond-master", "vlan-raw-device"];

/// One file, with the stanzas that Quorate has disabled restored.
#[derive(Debug, Clone)]
pub(crate) struct InterfacesFile {
    pub(crate) path: PathBuf,
    /// Latin-1 maps each byte to one character, so a comment in any encoding is written back unchanged.
    text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stanza {
    pub(crate) name: String,
    /// `FILE:LINE`.
    pub(crate) location: String,
    pub(crate) is_manual: bool,
    /// Without their values, which can be secrets.
    pub(crate) unknown_options: Vec<String>,
    pub(crate) name_servers: Vec<String>,
    /// The metric of its default route, unless that is the kernel's default.
    pub(crate) metric: Option<String>,
    /// The value of `pointopoint`, with which hosting providers reach a gateway outside the subnet.
    pub(crate) peer: Option<String>,
    /// The interfaces that it is stacked with.
    related_interfaces: Vec<String>,
}

/// A logical line, which backslashes can spread over several physical ones.
struct Line<'a> {
    number: usize,
    text: &'a str,
    words: Vec<&'a str>,
}

impl Line<'_> {
    /// Whether it lists interfaces to bring up.
    fn is_auto(&self) -> bool {
        self.words.first().is_some_and(|word| *word == "auto" || word.starts_with("allow-"))
    }

    fn ends_stanza(&self) -> bool {
        let keywords =
            ["iface", "mapping", "rename", "source", "source-directory", "source-dir", "no-auto-down", "no-scripts"];
        self.is_auto() || self.words.first().is_some_and(|word| keywords.contains(word))
    }
}

impl InterfacesFile {
    pub(crate) fn new(path: PathBuf, bytes: &[u8]) -> InterfacesFile {
        let stored: String = bytes.iter().copied().map(char::from).collect();
        let (mut text, mut lines) = (String::new(), stored.split_inclusive('\n'));
        while let Some(line) = lines.next() {
            match line.trim_end() == REPLACEMENT_MARKER.trim_end() {
                true => drop(lines.next()),
                false => text += line.strip_prefix(DISABLED_PREFIX).unwrap_or(line),
            }
        }
        InterfacesFile { path, text }
    }

    /// The content of the file without the stanzas of these interfaces.
    pub(crate) fn with_interfaces_disabled(&self, names: &BTreeSet<String>) -> Vec<u8> {
        let (mut text, mut is_in_stanza) = (String::new(), false);
        for line in self.lines() {
            let is_named = |word: &&str| names.contains(word.split('=').next().unwrap_or(word));
            if line.ends_stanza() {
                is_in_stanza = line.words[0] == "iface" && line.words.get(1).is_some_and(is_named);
            }
            let is_listed = line.is_auto() && line.words[1..].iter().any(is_named);
            if is_listed && !line.words[1..].iter().all(is_named) {
                let remaining_words: Vec<&str> = line.words.iter().copied().filter(|word| !is_named(word)).collect();
                text += &format!("{REPLACEMENT_MARKER}{}\n", remaining_words.join(" "));
            }
            let prefix = if is_listed || is_in_stanza && !line.words.is_empty() { DISABLED_PREFIX } else { "" };
            text.extend(line.text.split_inclusive('\n').flat_map(|part| [prefix, part]));
        }
        text.chars().map(|character| character as u8).collect()
    }

    pub(crate) fn stanzas(&self) -> Vec<Stanza> {
        let (mut stanzas, mut is_in_stanza) = (Vec::<Stanza>::new(), false);
        for line in self.lines() {
            is_in_stanza &= !line.ends_stanza();
            match (&line.words[..], stanzas.last_mut().filter(|_| is_in_stanza)) {
                (["iface", name, rest @ ..], _) => {
                    let parent = name.rsplit_once([':', '.']).map(|(parent, _)| parent.to_owned());
                    stanzas.push(Stanza {
                        name: (*name).to_owned(),
                        location: format!("{}:{}", self.path.display(), line.number),
                        is_manual: rest.get(1) == Some(&"manual"),
                        unknown_options: rest
                            .iter()
                            .filter(|it| **it == "inherits")
                            .map(|it| (*it).to_owned())
                            .collect(),
                        name_servers: Vec::new(),
                        metric: None,
                        peer: None,
                        related_interfaces: parent.into_iter().collect(),
                    });
                    is_in_stanza = true;
                }
                ([option, values @ ..], Some(stanza)) => {
                    let name = option.replace('_', "-");
                    if STACK_OPTIONS.contains(&name.as_str()) {
                        stanza.related_interfaces.extend(values.iter().map(|value| (*value).to_owned()));
                    }
                    if matches!(name.as_str(), "dns-nameserver" | "dns-nameservers") {
                        stanza.name_servers.extend(values.iter().map(|value| (*value).to_owned()));
                    } else if name == "metric" {
                        stanza.metric = Some(values.join(" ")).filter(|metric| metric != "0");
                    } else if name == "pointopoint" {
                        stanza.peer = Some(values.join(" "));
                    } else if !is_accounted_for(&name, values) {
                        stanza.unknown_options.push((*option).to_owned());
                    }
                }
                _ => {}
            }
        }
        stanzas
    }

    /// The interfaces that ifupdown brings up by itself.
    pub(crate) fn auto_interfaces(&self) -> Vec<String> {
        let lines = self.lines().into_iter().filter(Line::is_auto);
        lines.flat_map(|line| line.words.into_iter().skip(1).map(str::to_owned)).collect()
    }

    fn lines(&self) -> Vec<Line<'_>> {
        let (mut lines, mut start, mut end, mut number) = (Vec::new(), 0, 0, 1);
        for (index, part) in self.text.split_inclusive('\n').enumerate() {
            end += part.len();
            let text = &self.text[start..end];
            let is_comment = text.trim_start().starts_with('#');
            if is_comment || !part.trim_end().ends_with('\\') || end == self.text.len() {
                let words = text.split_ascii_whitespace().map(|word| word.trim_end_matches('\\'));
                lines.push(Line { number, text, words: words.filter(|it| !is_comment && !it.is_empty()).collect() });
                (start, number) = (end, index + 2);
            }
        }
        lines
    }

    /// The files that this one includes.
    fn included_files(&self) -> Result<Vec<PathBuf>> {
        let (base, mut found) = (self.path.parent().unwrap_or(Path::new("/")), Vec::new());
        for line in self.lines() {
            let [keyword @ ("source" | "source-directory" | "source-dir"), patterns @ ..] = &line.words[..] else {
                continue;
            };
            for pattern in patterns {
                let (path, is_directory) = (base.join(pattern), *keyword != "source");
                let path = if is_directory { path.join("*") } else { path };
                let (directory, name) = (path.parent().unwrap_or(base), file_name(&path));
                if pattern.contains(['?', '[', '{', '$', '~', '"', '\''])
                    || path.to_string_lossy().matches('*').count() > name.contains('*').into()
                {
                    return Err(Error::Rejected(format!(
                        "{}:{} includes {pattern}, which Quorate cannot expand; use at most one * in the file name",
                        self.path.display(),
                        line.number
                    )));
                }
                let is_match = |found: &str| match name.split_once('*') {
                    _ if is_directory => found.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')),
                    Some((start, end)) => {
                        !found.starts_with('.') && found.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
                    }
                    None => found == name,
                };
                found.extend(files::list(directory)?.into_iter().filter(|it| it.is_file() && is_match(&file_name(it))));
            }
        }
        Ok(found)
    }
}

/// Whether a takeover keeps the effect of an option, or finds its loss in the kernel.
fn is_accounted_for(option: &str, values: &[&str]) -> bool {
    match option {
        "privext" | "bridge-mcsnoop" => matches!(values, ["0" | "no" | "off"]),
        "dad-attempts" | "bond-use-carrier" => matches!(values, ["1" | "yes" | "on"]),
        _ => [&COMPARED_OPTIONS[..], &IRRELEVANT_OPTIONS, &STACK_OPTIONS]
            .iter()
            .any(|known_options| known_options.contains(&option)),
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The main file and all that it includes.
pub(crate) fn read() -> Result<Vec<InterfacesFile>> {
    read_from(Path::new(MAIN_FILE))
}

fn read_from(main_file: &Path) -> Result<Vec<InterfacesFile>> {
    let (mut interfaces_files, mut queue, mut visited_paths) =
        (Vec::new(), vec![main_file.to_owned()], BTreeSet::new());
    while let Some(path) = queue.pop() {
        let is_new = visited_paths.insert(std::fs::canonicalize(&path).unwrap_or_else(|_| path.clone()));
        let Some(bytes) = files::read(&path)?.filter(|_| is_new) else { continue };
        let file = InterfacesFile::new(path, &bytes);
        queue.extend(file.included_files()?.into_iter().rev());
        interfaces_files.push(file);
    }
    Ok(interfaces_files)
}

/// The stanzas of these interfaces, and those that would build on them at the next boot.
pub(crate) fn affected_stanzas(files: &[InterfacesFile], names: &BTreeSet<String>) -> Vec<Stanza> {
    let (mut names, stanzas) = (names.clone(), files.iter().flat_map(InterfacesFile::stanzas).collect::<Vec<_>>());
    let depends_on_affected = |names: &BTreeSet<String>, stanza: &Stanza| {
        !names.contains(&stanza.name)
            && stanza.related_interfaces.iter().any(|related_name| names.contains(related_name))
    };
    while let Some(stanza) = stanzas.iter().find(|stanza| depends_on_affected(&names, stanza)) {
        names.insert(stanza.name.clone());
    }
    stanzas.into_iter().filter(|stanza| names.contains(&stanza.name)).collect()
}

/// The interfaces that udev brings up when they appear.
pub(crate) fn hotplug_interfaces() -> Result<Vec<String>> {
    Ok(program::run(&["ifquery", "--list", "--allow=hotplug"])?.lines().map(str::to_owned).collect())
}

/// The interfaces that `ifup` has brought up.
pub(crate) fn running_interfaces() -> Result<Vec<String>> {
    let state = files::read_text(Path::new("/run/network/ifstate"))?.unwrap_or_default();
    Ok(state.lines().filter_map(|line| Some(line.split_once('=')?.0.to_owned())).collect())
}

#[cfg(test)]
#[path = "ifupdown_tests.rs"]
mod tests;

//! Commands of other tools whose words or arguments differ from ours, and that have exactly one meaning here.

use std::ffi::OsString;

use super::line::{CommandLine, is_value};

const MIN_TYPO_VERB_LENGTH: usize = 4;

/// What is typed, and what it stands for. A word in capitals takes an argument, and `|` separates alternatives. Further
/// arguments are appended. The first match wins.
const PHRASES: &[(&str, &str)] = &[
    ("list|ls", "vm list"),
    ("start", "vm start"),
    ("console", "vm console"),
    ("migrate", "vm migrate"),
    ("clone", "vm clone"),
    ("ssh", "vm ssh"),
    ("exec", "guest exec"),
    ("dominfo|domstate|domblklist|domiflist|domifaddr", "vm show"),
    ("listsnapshot", "snapshot list"),
    ("drain HOST", "host maintenance HOST"),
    ("uncordon HOST", "host activate HOST"),
    ("version", "--version"),
    ("alarm|alarms|alert|alerts list|ls", "status"),
    ("health|alarms|alerts", "status"),
    ("repo|repos|repository|repositories", "backup repository"),
    ("fencing", "site fencing"),
    ("floating-ip", "network floating"),
    ("floating ip", "network floating"),
    ("port-forward", "network forward"),
    ("security group", "security-group"),
    ("vm snapshot|snap", "snapshot"),
    ("vm snapshots|listsnapshot|snapshot-list", "snapshot list"),
    ("vm delsnapshot", "snapshot delete"),
    ("vm rollback|revert", "snapshot restore"),
    ("vm backup", "backup"),
    ("vm backups", "backup list"),
    ("vm template", "template"),
    ("vm import", "import"),
    ("vm exec", "guest exec"),
    ("vm poweroff|power-off|kill|force-stop", "vm stop --power-off"),
    ("vm ip|disks|nics|tags VM", "vm show VM"),
    ("vm events|history VM", "events --entity vm/VM"),
    ("vm screenshot VM FILE", "vm vnc VM --screenshot FILE"),
    ("vm tag list|ls|show VM", "vm show VM"),
    ("vm tag VM list|ls|show", "vm show VM"),
    ("vm tag add VM TAG", "vm set VM --add-tag TAG"),
    ("vm tag remove|rm|delete VM TAG", "vm set VM --remove-tag TAG"),
    ("vm tag VM add|--add", "vm set VM --add-tag"),
    ("vm tag VM remove|rm|delete|--remove", "vm set VM --remove-tag"),
    ("vm tag|add-tag VM TAG", "vm set VM --add-tag TAG"),
    ("vm untag|remove-tag VM TAG", "vm set VM --remove-tag TAG"),
    ("vm protect VM", "vm set VM --delete-protection true"),
    ("vm unprotect VM", "vm set VM --delete-protection false"),
    ("vm resize VM --memory|--ram|--mem", "vm set VM --memory"),
    ("vm resize VM --vcpus|--cpus|--cores", "vm set VM --vcpus"),
    ("vm clone VM --to|--as NAME", "vm clone VM NAME"),
    ("vm attach-disk VM DISK", "disk attach DISK VM"),
    ("vm detach-disk VM DISK", "disk detach DISK VM"),
    ("vm disk attach VM DISK", "disk attach DISK VM"),
    ("vm disk detach VM DISK", "disk detach DISK VM"),
    ("disk attach DISK --to VM", "disk attach DISK VM"),
    ("disk create NAME SIZE", "disk create NAME --size SIZE"),
    ("template clone|deploy TEMPLATE NAME", "vm create NAME --template TEMPLATE"),
    ("backup restore VM BACKUP", "backup restore VM --backup BACKUP"),
    ("network create NAME SUBNET", "network create NAME --subnet SUBNET"),
    ("security-group rule add|create", "security-group allow"),
    ("security-group rule remove|delete", "security-group revoke"),
    ("security-group rule list", "security-group show"),
    ("host drain HOST", "host maintenance HOST"),
    ("host maintenance enter|enable|on HOST", "host maintenance HOST"),
    ("host maintenance exit|disable|off HOST", "host activate HOST"),
    ("host maintenance HOST on|--on|--enable", "host maintenance HOST"),
    ("host maintenance HOST off|--off|--disable|--exit", "host activate HOST"),
    ("host vms HOST", "vm list --host HOST"),
    ("host events|history HOST", "events --entity host/HOST"),
    ("user passwd|password|set-password|reset-password", "user set --password"),
    ("user enable USER", "user set USER --enabled true"),
    ("user disable USER", "user set USER --enabled false"),
    ("user grant|add-role USER --role ROLE", "role grant ROLE --user USER"),
    ("user grant|add-role USER ROLE", "role grant ROLE --user USER"),
    ("user revoke|remove-role USER --role ROLE", "role revoke ROLE --user USER"),
    ("user revoke|remove-role USER ROLE", "role revoke ROLE --user USER"),
    ("role grant USER --role ROLE", "role grant ROLE --user USER"),
    ("role revoke USER --role ROLE", "role revoke ROLE --user USER"),
    ("role create", "role custom create"),
    ("role permissions", "role custom permissions"),
    ("token create --user USER", "user token USER"),
    ("project add-member|add-user PROJECT USER --role ROLE", "role grant ROLE --user USER --project PROJECT"),
    ("project add-member|add-user PROJECT USER ROLE", "role grant ROLE --user USER --project PROJECT"),
    ("project remove-member|remove-user PROJECT USER", "role revoke --user USER --project PROJECT"),
    ("project members PROJECT", "role list --project PROJECT"),
    ("pool resize|scale POOL SIZE", "pool set POOL --size SIZE"),
    ("site show|status|info|health", "status"),
    ("events list|ls|show|get", "events"),
    ("events watch|follow", "events --follow"),
];

/// Verbs that are unlikely to be meant as the name of a new object, although its noun lacks them.
const OTHER_VERBS: [&str; 8] = ["help", "destroy", "purge", "prune", "rename", "set", "edit", "tree"];

pub(crate) fn rewrite(line: &CommandLine) -> Option<Vec<OsString>> {
    PHRASES.iter().find_map(|&(phrase, replacement)| {
        let words = substitute(line, phrase, replacement)?;
        let result = CommandLine::new(line.root, &words);
        // `vm snapshot web1 monday`.
        if line.path == ["vm"] && lacks_verb(&result) {
            return substitute(line, phrase, &format!("{replacement} create"));
        }
        Some(words)
    })
}

/// The meaning of the most general phrase that continues `command` with `word`, for a line that lacks its arguments.
pub(crate) fn find_replacement(command: &str, word: &str) -> Option<&'static str> {
    let is_next = |rest: &str| rest.split_whitespace().next().is_some_and(|it| it.split('|').any(|it| it == word));
    PHRASES
        .iter()
        .rfind(|&&(phrase, _)| phrase.strip_prefix(command).is_some_and(is_next))
        .map(|&(_, replacement)| replacement)
}

/// `typed` and `meant` have the syntax of [`PHRASES`].
pub(crate) fn substitute(line: &CommandLine, phrase: &str, replacement: &str) -> Option<Vec<OsString>> {
    let phrase: Vec<&str> = phrase.split(' ').collect();
    let patterns = phrase.strip_prefix(line.path.as_slice())?;
    let (matched_words, rest) = line.rest.split_at_checked(patterns.len())?;
    let mut arguments: Vec<(&str, &OsString)> = Vec::new();
    for (&pattern, word) in patterns.iter().zip(matched_words) {
        if pattern.starts_with(char::is_uppercase) && is_value(word) {
            arguments.push((pattern, word));
        } else if !pattern.split('|').any(|literal| word == literal) {
            return None;
        }
    }
    let mut words = line.prefix.clone();
    for pattern in replacement.split(' ') {
        let (literal, name) = pattern.split_at(pattern.find(char::is_uppercase).unwrap_or(pattern.len()));
        let mut word = OsString::from(literal);
        if !name.is_empty() {
            word.push(arguments.iter().find(|argument| argument.0 == name)?.1);
        }
        words.push(word);
    }
    words.extend_from_slice(rest);
    Some(words)
}

/// False for `snapshot web1 list` and `snapshot web1 lsit`, which have a verb in the wrong place.
fn lacks_verb(line: &CommandLine) -> bool {
    let Some((first, following)) = line.rest.split_first() else { return false };
    let mut verbs: Vec<&str> = OTHER_VERBS.to_vec();
    for child in line.command.get_subcommands() {
        verbs.push(child.get_name());
        verbs.extend(child.get_all_aliases());
    }
    let is_verb = |word: &OsString| verbs.iter().any(|verb| is_typo_of(&word.to_string_lossy().to_lowercase(), verb));
    let is_noun = line.path.len() == 1 && line.command.is_subcommand_required_set();
    is_noun && is_value(first) && first != "help" && !following.iter().any(is_verb)
}

/// Equal, or for a longer verb, one typing error apart.
fn is_typo_of(word: &str, verb: &str) -> bool {
    let prefix_length =
        word.bytes().zip(verb.bytes()).take_while(|(word_rest, verb_rest)| word_rest == verb_rest).count();
    match (&word.as_bytes()[prefix_length..], &verb.as_bytes()[prefix_length..]) {
        ([], []) => true,
        _ if verb.len() < MIN_TYPO_VERB_LENGTH || word.ends_with(char::is_numeric) => false,
        ([a, b, word_rest @ ..], [c, d, verb_rest @ ..]) if a == d && b == c && word_rest == verb_rest => true,
        (word_rest, verb_rest) => {
            word_rest.get(1..) == verb_rest.get(1..)
                || word_rest.get(1..) == Some(verb_rest)
                || Some(word_rest) == verb_rest.get(1..)
        }
    }
}

//! Tips for commands and options that users know from `qm` and `virsh`, or type at the wrong level.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::aliases::NOUNS_WITH_REPLACING_SET;
use super::line::{CommandLine, find_option};
use super::{phrases, visible_subcommands};

const ADD_NIC_TIP: &str = "to add a NIC, use 'quorate vm hotplug VM --nic id=net1,network=NETWORK'";

/// Replaces clap's suggestion, which is based on spelling and may be destructive: `reset` for `resize`.
pub(crate) fn add(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let unknown_word = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(unknown_word)) = unknown_word else { return error };
    let line = CommandLine::new(root, words);
    let command = line.path.join(" ");
    let can_rename = line.command.find_subcommand("set").is_some_and(|set| find_option(set, "--rename").is_some());
    let rename =
        (can_rename && unknown_word == "rename").then(|| format!("use 'quorate {command} set NAME --rename NEW_NAME'"));
    let Some(tip) = rename.or_else(|| tip(&command, unknown_word)).or_else(|| missing_noun_tip(&line, unknown_word))
    else {
        // clap lists every similar name and alias, with the closest one last.
        if let Some(ContextValue::Strings(similar)) = error.get(ContextKind::SuggestedSubcommand) {
            let closest = similar.last().cloned().into_iter().collect();
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(closest));
        }
        if error.kind() == ErrorKind::InvalidSubcommand && !command.is_empty() {
            let verbs: Vec<&str> = visible_subcommands(line.command).map(Command::get_name).collect();
            let tip = format!("'quorate {command}' is followed by one of: {}", verbs.join(", "));
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        return error;
    };
    error.remove(ContextKind::SuggestedSubcommand);
    if error.remove(ContextKind::SuggestedArg).is_some() {
        // This usage line contains the suggested option.
        error.remove(ContextKind::Usage);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// For a top-level word that is a subcommand of exactly one noun, such as `recover`.
fn missing_noun_tip(line: &CommandLine, unknown_word: &str) -> Option<String> {
    let has_subcommand = |noun: &&Command| visible_subcommands(noun).any(|child| child.get_name() == unknown_word);
    let nouns: Vec<&Command> = visible_subcommands(line.root).filter(has_subcommand).collect();
    match nouns[..] {
        [noun] if line.path.is_empty() => Some(format!("use 'quorate {} {unknown_word}'", noun.get_name())),
        _ => None,
    }
}

fn tip(command: &str, unknown_word: &str) -> Option<String> {
    let tip = match (command, unknown_word) {
        (_, "disk" | "events" | "snapshot") => {
            return Some(format!("'{unknown_word}' is a top-level command; see 'quorate {unknown_word} --help'"));
        }
        ("", "stop" | "create" | "set" | "show" | "delete" | "pause" | "suspend" | "resume") => {
            return Some(format!("for VMs, use 'quorate vm {unknown_word}'"));
        }
        ("", "reboot" | "restart") => "to reboot a VM, use 'quorate vm reboot VM'",
        ("", "shutdown") => "to shut down a VM, use 'quorate vm stop VM'",
        // `virsh destroy` powers off, and `qm destroy` deletes. `virsh undefine` keeps the disks.
        ("" | "vm", "destroy" | "undefine") => {
            "to power off a VM, use 'quorate vm stop VM --power-off'; to delete it and its disks, 'quorate vm delete VM'"
        }
        ("" | "vm", "config" | "dumpxml" | "info") => {
            "use 'quorate vm show VM', with '-o yaml' for the full definition"
        }
        ("vm create" | "vm set", "--sockets") => {
            "use '--vcpus N' for the number of vCPUs, and '--topology SxCxT' for sockets, cores and threads"
        }
        ("vm create", "--network" | "--net" | "--net0") => "use '--nic id=net0,network=NETWORK'",
        ("vm", "resize") => "use 'quorate vm set VM --vcpus N --memory SIZE', or 'quorate disk resize DISK SIZE'",
        ("vm", "restore") => "use 'quorate backup restore VM', or 'quorate snapshot restore VM SNAPSHOT'",
        ("", "tag" | "tags") => "use 'quorate vm set VM --add-tag TAG', or 'quorate vm list --tag TAG'",
        ("" | "vm", "rollback" | "revert" | "snapshot-revert") => "use 'quorate snapshot restore VM SNAPSHOT'",
        ("host", "create") => "use 'quorate host add USER@HOST', or run 'quorate join TOKEN' on the new host",
        ("directory", "create" | "add" | "set") => "use 'quorate directory set-ldap' or 'quorate directory set-oidc'",
        (_, "change" | "edit" | "modify" | "update") if NOUNS_WITH_REPLACING_SET.contains(&command) => {
            return Some(format!("use 'quorate {command} set', which replaces all settings; repeat those to keep"));
        }
        ("disk upload" | "disk download" | "vm export" | "import" | "backup extract", "--wait" | "--no-wait") => {
            "this command always runs until the transfer ends; omit the option"
        }
        (_, "--wait" | "--no-wait" | "--timeout") => {
            return Some(format!("omit '{unknown_word}'; 'quorate task list' shows the operations in progress"));
        }
        ("" | "vm", "launch" | "run") => "use 'quorate vm create NAME --image IMAGE --start'",
        ("vm create", "--host" | "--node") => "create the VM, then use 'quorate vm start VM --host HOST'",
        ("" | "vm", "autostart") | ("vm create" | "vm set", "--autostart" | "--onboot") => {
            "to keep a VM running, use 'quorate vm set VM --run-strategy always'"
        }
        ("" | "vm", "ha") => "use 'quorate vm set VM --ha true'",
        ("vm reboot", "--hard" | "--force") => "use 'quorate vm reset VM'",
        ("vm delete", "--force" | "-f" | "--purge") => {
            "'--yes' skips the prompt; stop a running VM first with 'quorate vm stop VM --power-off'"
        }
        ("" | "vm" | "host", "stats" | "metrics" | "top" | "usage") => "use 'quorate top', or 'quorate report usage'",
        ("" | "vm", "cdrom" | "eject" | "insert" | "change-media") | ("vm set", "--iso") => {
            "use 'quorate vm set VM --cdrom disk:NAME', or '--cdrom none' to eject"
        }
        ("vm set", "--size" | "--disk-size") => "use 'quorate disk resize DISK SIZE'",
        ("vm migrate", "--storage") | ("vm", "move-disk") => "use 'quorate disk move DISK DOMAIN'",
        ("vm", "add-disk") | ("disk create", "--vm") => {
            "use 'quorate disk create DISK --size SIZE', then 'quorate disk attach DISK VM'"
        }
        ("disk list", "--vm") => "'quorate vm show VM' lists the disks of a VM",
        ("" | "vm", "nic" | "add-nic" | "attach-nic" | "attach-interface")
        | ("vm set" | "vm nic", "--network")
        | ("network", "attach") => ADD_NIC_TIP,
        ("vm nic", _) if !unknown_word.starts_with('-') => ADD_NIC_TIP,
        ("vm", "remove-nic" | "detach-nic") | ("network", "detach") => "use 'quorate vm hotunplug VM NIC'",
        ("security-group allow" | "security-group deny" | "security-group revoke", _) => {
            "write the rule as words, such as 'in tcp 22'"
        }
        ("security-group", "attach" | "assign" | "apply") | ("vm set", "--security-group") => {
            "use 'quorate vm nic VM NIC --groups GROUP,...'"
        }
        ("", _) if unknown_word.starts_with("pool-") => "for storage pools, see 'quorate storage --help'",
        ("storage create", "--directory" | "--dir" | "--type") => {
            "use '--path' for a directory of this host, '--shared' for one that all hosts mount, '--nfs' or '--lun'"
        }
        ("storage", "disable" | "deactivate") => "use 'quorate storage maintenance DOMAIN'",
        ("backup", "prune") => "use 'quorate backup repository prune REPOSITORY'",
        ("backup schedule create" | "backup schedule set", "--cron" | "--schedule" | "--time") => {
            "use '--daily HH:MM' or '--interval DURATION'"
        }
        ("" | "host", "cordon") | ("host", "disable" | "reboot" | "shutdown") => {
            "to take a host out of service and migrate its VMs, use 'quorate host maintenance HOST'"
        }
        ("" | "host" | "cluster", "upgrade") => "use 'quorate site upgrade [HOST]'",
        ("cluster", "add-host" | "join") => "use 'quorate host set HOST --cluster CLUSTER'",
        // A user may have the name of a role, so the order of two names is not guessed.
        ("role grant" | "role revoke", _) if !unknown_word.starts_with('-') => {
            return Some(format!("use 'quorate {command} ROLE --user USER'"));
        }
        ("user create" | "user set", "--role") => "use 'quorate role grant ROLE --user USER'",
        ("", "group" | "groups") => "a group exists once it has a member: 'quorate user set USER --group GROUP'",
        ("project", "use" | "switch") => "add '--project NAME' to each command, or set QUORATE_PROJECT",
        ("project", "quota") => "use 'quorate project set NAME --vcpus N --memory SIZE --storage SIZE'",
        _ => {
            return phrases::find_replacement(command, unknown_word)
                .map(|replacement| format!("use 'quorate {replacement}'"));
        }
    };
    Some(tip.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax;

    #[test]
    fn habits_from_qm_and_virsh_get_one_tip() {
        let mut root = syntax::command();
        for (line, expected) in [
            ("reboot a", "quorate vm reboot VM"),
            ("-o table vm destroy a", "vm stop VM --power-off"),
            ("vm undefine a", "delete it and its disks"),
            ("vm dumpxml a", "quorate vm show"),
            ("vm resize a", "quorate disk resize"),
            ("stop a", "quorate vm stop"),
            ("vm change a --sockets=2", "--vcpus"),
            ("rollback a b", "quorate snapshot restore"),
            ("node create n4", "quorate host add"),
            ("recover", "quorate site recover"),
            ("why a", "quorate vm why"),
            ("netwrok list", "similar"),
            ("stauts", "exists: 'status'"),
        ] {
            let words: Vec<OsString> = format!("quorate {line}").split(' ').map(OsString::from).collect();
            let text = syntax::parse(&mut root, &words).unwrap_err().to_string();
            let tips: Vec<&str> = text.lines().filter(|line| line.contains("tip:")).collect();
            assert!(matches!(tips[..], [tip] if tip.contains(expected)), "{line}: {text}");
        }
        assert_eq!(tip("storage", "reboot"), None);
    }
}

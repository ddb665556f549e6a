//! Hidden names that users of `qm`, `virsh`, oVirt and other tools try first.
//!
//! A name whose effect differs between those tools, such as `destroy`, gets a tip instead.

use clap::Command;

use super::line::find_option;

/// The parent command or `*` for any, a subcommand, and its aliases. The first use of a name wins.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("", "vm", "vms"),
    ("", "host", "hosts node nodes"),
    ("", "network", "networks net"),
    ("", "storage", "storage-domain datastore"),
    ("", "disk", "disks image iso volume"),
    ("", "snapshot", "snapshots snap"),
    ("", "backup", "backups"),
    ("", "template", "templates"),
    ("", "cluster", "clusters"),
    ("", "project", "projects"),
    ("", "user", "users"),
    ("", "role", "roles permission"),
    ("", "task", "tasks"),
    ("", "events", "event log logs"),
    ("", "affinity", "affinity-group"),
    ("", "security-group", "firewall"),
    ("", "completion", "completions"),
    ("vm", "stop", "shutdown"),
    ("vm", "show", "config dominfo"),
    ("vm", "resume", "unpause"),
    ("vm", "suspend", "hibernate"),
    ("vm", "console", "terminal"),
    ("vm", "migrate", "move"),
    ("vm", "clone", "copy"),
    ("host", "maintenance", "deactivate evacuate"),
    ("host", "log", "logs"),
    ("disk", "resize", "extend grow"),
    ("disk", "move", "migrate"),
    ("disk", "upload", "import"),
    ("snapshot", "create", "take"),
    ("snapshot", "restore", "rollback revert"),
    ("backup", "create", "run start"),
    ("backup", "repository", "repo"),
    ("role", "grant", "assign add"),
    ("security-group", "allow", "add-rule"),
    ("*", "list", "ls"),
    ("*", "show", "get info describe inspect status"),
    ("*", "create", "add new"),
    ("*", "set", "change edit modify update"),
    ("*", "delete", "remove rm del"),
];

/// The command or `*` for any, an option, and its aliases.
const OPTIONS: &[(&str, &str, &str)] = &[
    ("vm stop", "power-off", "force hard"),
    ("vm migrate", "to", "target node"),
    ("vm create", "size", "disk-size"),
    ("vm create", "image", "iso"),
    ("vm create", "template", "from-template"),
    ("snapshot create", "memory", "vmstate"),
    ("backup restore", "as", "name"),
    ("*", "vcpus", "cpus cores vcpu"),
    ("*", "memory", "ram mem"),
    ("*", "rename", "name"),
    ("*", "subnet", "cidr"),
];

pub fn add(mut command: Command, path: &str) -> Command {
    let applies = |row: &&(&str, &str, &str)| row.0 == "*" || row.0 == path;
    for &(_, name, aliases) in COMMANDS.iter().filter(applies) {
        let unused: Vec<&str> = aliases.split(' ').filter(|alias| command.find_subcommand(alias).is_none()).collect();
        if let Some(child) = command.get_subcommands_mut().find(|it| it.get_name() == name && !it.is_hide_set()) {
            *child = std::mem::take(child).aliases(unused);
        }
    }
    for &(_, long, aliases) in OPTIONS.iter().filter(applies) {
        if command.get_arguments().any(|option| option.get_long() == Some(long)) {
            let is_unused = |alias: &&str| find_option(&command, &format!("--{alias}")).is_none();
            let unused: Vec<&str> = aliases.split(' ').filter(is_unused).collect();
            command = command.mut_args(|it| if it.get_long() == Some(long) { it.aliases(unused.clone()) } else { it });
        }
    }
    command
}

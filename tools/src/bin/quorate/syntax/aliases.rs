//! Hidden names that users of `qm`, `virsh`, oVirt and other tools try first.
//!
//! A name whose effect differs between those tools, such as `destroy`, gets a tip instead.

use clap::Command;

use super::line::find_option;

/// The parent command or `*` for any, a subcommand, and its aliases. The first use of a name wins.
const COMMAND_ALIASES: &[(&str, &str, &str)] = &[
    ("", "vm", "vms server servers instance instances"),
    ("", "host", "hosts node nodes hypervisor"),
    ("", "network", "networks net"),
    ("", "storage", "storage-domain datastore datastores"),
    ("", "disk", "disks image images iso volume volumes vol"),
    ("", "snapshot", "snapshots snap"),
    ("", "backup", "backups"),
    ("", "template", "templates"),
    ("", "cluster", "clusters"),
    ("", "project", "projects tenant"),
    ("", "user", "users"),
    ("", "role", "roles permission permissions acl"),
    ("", "task", "tasks"),
    ("", "events", "event log logs audit"),
    ("", "affinity", "affinity-group"),
    ("", "security-group", "security-groups firewall sg"),
    ("", "instance-type", "instance-types flavor"),
    ("", "job", "jobs"),
    ("", "pool", "pools"),
    ("", "quota", "quotas"),
    ("", "token", "tokens"),
    ("", "webhook", "webhooks"),
    ("", "completion", "completions"),
    ("vm", "list", "search find"),
    ("vm", "start", "poweron power-on"),
    ("vm", "stop", "shutdown"),
    ("vm", "show", "config dominfo"),
    ("vm", "resume", "unpause"),
    ("vm", "suspend", "hibernate"),
    ("vm", "console", "terminal serial"),
    ("vm", "migrate", "move live-migrate"),
    ("vm", "clone", "copy"),
    ("host", "maintenance", "deactivate evacuate"),
    ("host", "activate", "uncordon undrain enable"),
    ("host", "log", "logs"),
    ("disk", "resize", "extend grow expand"),
    ("disk", "move", "migrate"),
    ("disk", "upload", "import"),
    ("disk", "download", "export"),
    ("snapshot", "create", "take"),
    ("snapshot", "restore", "rollback revert"),
    ("backup", "create", "run start"),
    ("backup", "repository", "repo repos repositories"),
    ("backup", "schedule", "schedules"),
    // Otherwise `affinity status` would list the groups, and succeed although a rule is violated.
    ("affinity", "violations", "status"),
    ("role", "grant", "assign add"),
    ("security-group", "allow", "add-rule"),
    ("security-group", "revoke", "remove-rule delete-rule"),
    ("role", "revoke", "unassign"),
    ("network", "forward", "port-forward"),
    ("network", "floating", "floating-ip"),
    ("context", "use", "switch"),
    ("support", "collect", "bundle"),
    ("*", "cancel", "abort"),
    ("*", "list", "ls"),
    ("*", "show", "get info describe inspect status"),
    ("*", "create", "add new"),
    ("*", "set", "change edit modify update"),
    ("*", "delete", "remove rm del"),
];

/// The command or `*` for any, an option, and its aliases.
const OPTION_ALIASES: &[(&str, &str, &str)] = &[
    ("vm stop", "power-off", "force hard"),
    ("vm migrate", "to", "target node dest destination target-host"),
    ("vm create", "size", "disk-size"),
    ("vm create", "image", "iso"),
    ("vm create", "template", "from-template"),
    ("snapshot create", "memory", "vmstate"),
    ("backup restore", "as", "name new-name"),
    ("backup repository create", "directory", "path dir"),
    ("pool create", "size", "count"),
    ("pool set", "size", "count"),
    ("vm create", "storage", "domain storage-domain datastore"),
    ("disk create", "storage", "domain storage-domain datastore"),
    ("disk upload", "storage", "domain storage-domain datastore"),
    ("*", "delete-protection", "protection protected protect"),
    ("*", "description", "desc note notes comment"),
    ("*", "ha", "high-availability highly-available"),
    ("*", "boot-order", "boot"),
    ("*", "instance-type", "flavor"),
    ("*", "user-data", "cloud-init"),
    ("*", "host", "node"),
    ("*", "repository", "repo"),
    ("*", "interval", "every"),
    ("*", "keep", "retention retain"),
    ("*", "read-only", "readonly"),
    ("*", "vlan", "vlan-id"),
    ("*", "ttl", "expires"),
    ("*", "kind", "event events"),
    ("*", "vcpus", "cpus cores vcpu"),
    ("*", "memory", "ram mem"),
    ("*", "rename", "name new-name"),
    ("*", "subnet", "cidr"),
];

/// Their `set` resets the settings that it is not given, which `edit` or `update` would not suggest.
pub(crate) const NOUNS_WITH_REPLACING_SET: [&str; 4] =
    ["backup schedule", "webhook", "network profile", "network mac-pool"];

pub(crate) fn add(mut command: Command, path: &str) -> Command {
    let set_replaces_all = NOUNS_WITH_REPLACING_SET.contains(&path);
    let applies = |&&(command_path, ..): &&(&str, &str, &str)| command_path == "*" || command_path == path;
    for &(_, name, aliases) in
        COMMAND_ALIASES.iter().filter(applies).filter(|&&(_, name, _)| name != "set" || !set_replaces_all)
    {
        let unused_aliases: Vec<&str> =
            aliases.split(' ').filter(|alias| command.find_subcommand(alias).is_none()).collect();
        if let Some(child) = command.get_subcommands_mut().find(|it| it.get_name() == name) {
            *child = std::mem::take(child).aliases(unused_aliases);
        }
    }
    for &(_, long, aliases) in OPTION_ALIASES.iter().filter(applies) {
        if command.get_arguments().any(|option| option.get_long() == Some(long)) {
            let is_unused = |alias: &&str| find_option(&command, &format!("--{alias}")).is_none();
            let unused_aliases: Vec<&str> = aliases.split(' ').filter(is_unused).collect();
            command = command
                .mut_args(|it| if it.get_long() == Some(long) { it.aliases(unused_aliases.clone()) } else { it });
        }
    }
    command
}

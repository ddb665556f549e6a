//! Tips for commands and options that users know from `qm` and `virsh`, or type at the wrong level.

use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::args::Cli;

/// Replaces clap's suggestion, which is based on spelling and may be destructive: `reset` for `revert`.
pub fn add(mut error: clap::Error, line: &[String]) -> clap::Error {
    let typed = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(typed)) = typed else { return error };
    let Some(tip) = tip(&command_path(line, typed), typed) else { return error };
    error.remove(ContextKind::SuggestedSubcommand);
    if error.remove(ContextKind::SuggestedArg).is_some() {
        // This usage line contains the suggested option.
        error.remove(ContextKind::Usage);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// The subcommands that precede `typed`, such as `vm stop`.
fn command_path(line: &[String], typed: &str) -> String {
    let cli = Cli::command();
    let (mut command, mut path) = (&cli, Vec::new());
    for arg in line.iter().skip(1).take_while(|arg| *arg != typed) {
        if let Some(child) = command.find_subcommand(arg) {
            path.push(child.get_name());
            command = child;
        }
    }
    path.join(" ")
}

fn tip(command: &str, typed: &str) -> Option<String> {
    let tip = match (command, typed) {
        (_, "disk" | "events" | "snapshot" | "why") => {
            return Some(format!("'{typed}' is a top-level command; see 'quorate {typed} --help'"));
        }
        ("", "start" | "stop" | "list" | "create" | "set" | "show" | "migrate" | "suspend" | "resume" | "console") => {
            return Some(format!("for VMs, use 'quorate vm {typed}'"));
        }
        ("", "reboot" | "restart") => "to reboot a VM, use 'quorate vm reboot VM'",
        ("vm list", "--host" | "--cluster" | "--tag" | "--status") => {
            return Some(format!("use a search, such as 'quorate vm list {}=VALUE'", &typed[2..]));
        }
        ("" | "vm", "shutdown") => "to shut down a VM, use 'quorate vm stop VM'",
        ("vm stop", "--force") => "to power off without a guest shutdown, use 'quorate vm stop VM --power-off'",
        // `virsh destroy` powers off, and `qm destroy` deletes.
        ("" | "vm", "destroy") => {
            "to power off a VM, use 'quorate vm stop VM --power-off'; to delete it and its disks, 'quorate vm delete VM'"
        }
        ("" | "vm", "status" | "config" | "dumpxml" | "dominfo") => {
            "use 'quorate vm show VM', with '-o yaml' for the full definition"
        }
        ("vm", "template") => "to create a template from a VM, use 'quorate template create VM NAME'",
        ("vm create" | "vm set", "--cores" | "--sockets") => {
            "use '--vcpus N' for the number of vCPUs, and '--topology SxCxT' for sockets, cores and threads"
        }
        ("" | "vm" | "snapshot", "rollback" | "revert" | "snapshot-revert") => {
            "use 'quorate snapshot restore VM SNAPSHOT'"
        }
        _ => return None,
    };
    Some(tip.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn habits_from_qm_and_virsh_get_one_tip() {
        for (line, expected) in [
            ("reboot a", "quorate vm reboot VM"),
            ("vm list --host n1", "quorate vm list host=VALUE"),
            ("-o table vm stop a --force", "vm stop VM --power-off"),
            ("vm destroy a", "vm stop VM --power-off"),
            ("vm status a", "quorate vm show"),
            ("vm config a", "quorate vm show"),
            ("vm dumpxml a", "quorate vm show"),
            ("vm template a", "quorate template create"),
            ("vm why a", "quorate why --help"),
            ("start a", "quorate vm start"),
            ("stop a", "quorate vm stop"),
            ("list", "quorate vm list"),
            ("vm create a --cores 2", "--vcpus"),
            ("vm change a --cores=2", "--vcpus"),
            ("snapshot rollback a b", "quorate snapshot restore"),
            ("snapshot revert a b", "quorate snapshot restore"),
            ("vm strat a", "similar"),
        ] {
            let args: Vec<String> = format!("quorate {line}").split(' ').map(str::to_owned).collect();
            let text = add(Cli::try_parse_from(&args).unwrap_err(), &args).to_string();
            let tips: Vec<&str> = text.lines().filter(|line| line.contains("tip:")).collect();
            assert!(matches!(tips[..], [tip] if tip.contains(expected)), "{line}: {text}");
        }
        assert_eq!(tip("host", "reboot"), None);
    }
}

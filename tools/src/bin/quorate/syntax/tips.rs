//! Tips for commands and options that users know from `qm` and `virsh`, or type at the wrong level.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::line::CommandLine;

/// Replaces clap's suggestion, which is based on spelling and may be destructive: `reset` for `resize`.
pub fn add(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let typed = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let Some(ContextValue::String(typed)) = typed else { return error };
    let Some(tip) = tip(&CommandLine::new(root, words).path.join(" "), typed) else { return error };
    error.remove(ContextKind::SuggestedSubcommand);
    if error.remove(ContextKind::SuggestedArg).is_some() {
        // This usage line contains the suggested option.
        error.remove(ContextKind::Usage);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

fn tip(command: &str, typed: &str) -> Option<String> {
    let tip = match (command, typed) {
        (_, "disk" | "events" | "snapshot") => {
            return Some(format!("'{typed}' is a top-level command; see 'quorate {typed} --help'"));
        }
        ("", "stop" | "create" | "set" | "show" | "suspend" | "resume") => {
            return Some(format!("for VMs, use 'quorate vm {typed}'"));
        }
        ("", "reboot" | "restart") => "to reboot a VM, use 'quorate vm reboot VM'",
        ("", "shutdown") => "to shut down a VM, use 'quorate vm stop VM'",
        // `virsh destroy` powers off, and `qm destroy` deletes. `virsh undefine` keeps the disks.
        ("" | "vm", "destroy" | "undefine") => {
            "to power off a VM, use 'quorate vm stop VM --power-off'; to delete it and its disks, 'quorate vm delete VM'"
        }
        ("" | "vm", "config" | "dumpxml" | "dominfo") => {
            "use 'quorate vm show VM', with '-o yaml' for the full definition"
        }
        ("vm create" | "vm set", "--sockets") => {
            "use '--vcpus N' for the number of vCPUs, and '--topology SxCxT' for sockets, cores and threads"
        }
        ("vm create" | "vm set", "--network") => "use '--nic id=net0,network=NETWORK'",
        ("vm", "resize") => "use 'quorate vm set VM --vcpus N --memory SIZE', or 'quorate disk resize DISK SIZE'",
        ("vm", "restore") => "use 'quorate backup restore VM', or 'quorate snapshot restore VM SNAPSHOT'",
        ("vm", "tag") => "use 'quorate vm set VM --add-tag TAG'",
        ("" | "vm", "rollback" | "revert" | "snapshot-revert") => "use 'quorate snapshot restore VM SNAPSHOT'",
        ("host", "create" | "add") => "run 'quorate token create' here, then 'quorate join TOKEN' on the new host",
        ("directory", "create" | "add" | "set") => "use 'quorate directory set-ldap' or 'quorate directory set-oidc'",
        _ => return None,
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
            ("node add n4", "quorate join"),
            ("vm strat a", "similar"),
        ] {
            let words: Vec<OsString> = format!("quorate {line}").split(' ').map(OsString::from).collect();
            let text = syntax::parse(&mut root, &words).unwrap_err().to_string();
            let tips: Vec<&str> = text.lines().filter(|line| line.contains("tip:")).collect();
            assert!(matches!(tips[..], [tip] if tip.contains(expected)), "{line}: {text}");
        }
        assert_eq!(tip("host", "reboot"), None);
    }
}

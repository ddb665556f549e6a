//! Reads os-release(5).

use std::fs;
use std::sync::LazyLock;

/// Distributions that share a package manager and package names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Debian, Ubuntu and their derivatives.
    Debian,
    /// RHEL, Oracle Linux, their rebuilds, and Fedora.
    EnterpriseLinux,
    Other,
}

impl Family {
    pub fn current() -> Family {
        static CURRENT: LazyLock<Family> = LazyLock::new(|| Family::from_os_release(&os_release()));
        *CURRENT
    }

    pub fn from_os_release(text: &str) -> Family {
        let ids = ["ID", "ID_LIKE"].map(|key| os_release_value(text, key).unwrap_or_default());
        let family = |id: &str| match id {
            "debian" | "ubuntu" => Some(Family::Debian),
            "rhel" | "ol" | "centos" | "fedora" => Some(Family::EnterpriseLinux),
            _ => None,
        };
        ids.iter().flat_map(|ids| ids.split_whitespace()).find_map(family).unwrap_or(Family::Other)
    }
}

/// This host's os-release file, or an empty string if it has none.
pub fn os_release() -> String {
    let bytes = fs::read("/etc/os-release").or_else(|_| fs::read("/usr/lib/os-release")).unwrap_or_default();
    textfile::decode_lossy(&bytes)
}

/// The value that a shell would assign to `key`.
pub fn os_release_value(text: &str, key: &str) -> Option<String> {
    let mut lines = text.lines().rev();
    let mut chars = lines.find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='))?.chars().peekable();
    let (mut value, mut quote) = (String::new(), None);
    while let Some(next) = chars.next() {
        match (quote, next) {
            (None, '"' | '\'') => quote = Some(next),
            (None, ' ' | '\t') => break,
            (None, '\\') => value.extend(chars.next()),
            (Some('"'), '\\') => value.push(chars.next_if(|it| "$`\"\\".contains(*it)).unwrap_or(next)),
            (Some(open), _) if open == next => quote = None,
            _ => value.push(next),
        }
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn derivatives_belong_to_the_family_of_their_base() {
        for (text, family) in [
            ("VERSION_ID=\"13\"\nID=debian\n", Family::Debian),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", Family::Debian),
            ("ID=\"ol\"\r\n", Family::EnterpriseLinux),
            ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n", Family::EnterpriseLinux),
            ("#ID=debian\nID=\"sles\"\nID_LIKE=\"suse\"\n", Family::Other),
            ("", Family::Other),
        ] {
            assert_eq!(Family::from_os_release(text), family, "{text}");
        }
    }

    #[test]
    fn values_are_those_that_a_shell_reads() {
        for text in ["A=x # note", "A='a \"b\" \\'", r#"A="a \"b\" \$c \d""#, "A=1\n A=2\nAB=3", r"A=a\ b", "A="] {
            let shell = Command::new("sh").arg("-c").arg(format!("{text}\nprintf %s \"$A\"")).output().unwrap();
            assert_eq!(os_release_value(text, "A").unwrap().as_bytes(), shell.stdout, "{text}");
        }
    }
}

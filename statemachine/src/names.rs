//! Names that people give. One rule a kind, for whoever reads it where it is typed and for [`decide`](mod@crate::decide).

use seed::Seed;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// As long as a label of DNS.
pub const MAX: usize = 63;
/// As oVirt, in letters.
pub const VM_MAX: usize = 64;

/// A host: as DNS takes it, so capitals are as good as small letters, and mean the same.
pub fn host(name: &str) -> Result<(), String> {
    let edge = |sign: char| sign.is_ascii_alphanumeric();
    match is_of(name, edge) {
        true => Ok(()),
        false => Err(with_proposal(name, edge, |sign| sign, "letters a-z")),
    }
}

/// A disk, a network card: the guest sees a disk's as its serial.
pub fn device(name: &str) -> Result<(), String> {
    let edge = |sign: char| sign.is_ascii_lowercase() || sign.is_ascii_digit();
    match is_of(name, edge) {
        true => Ok(()),
        false => Err(with_proposal(name, edge, |sign| sign.to_ascii_lowercase(), "small letters a-z")),
    }
}

fn is_of(name: &str, edge: impl Fn(char) -> bool) -> bool {
    let inner = |sign: char| edge(sign) || sign == '-' || sign == '.';
    (1..=MAX).contains(&name.len()) && name.chars().all(inner) && name.starts_with(&edge) && name.ends_with(&edge)
}

fn with_proposal(name: &str, edge: impl Fn(char) -> bool, map: impl Fn(char) -> char, letters: &str) -> String {
    let known = |sign: char| if edge(map(sign)) || sign == '.' { map(sign) } else { '-' };
    let proposal: String = name.chars().take(MAX).map(known).collect();
    let proposal = proposal.trim_matches(|sign: char| !edge(sign));
    let why = format!("it has 1 to {MAX} {letters}, digits, - and ., and begins and ends with a letter or digit");
    match proposal.is_empty() {
        true => why,
        false => format!("{why}; `{proposal}` would do"),
    }
}

/// A VM: as oVirt takes it, letters of any alphabet, digits, `.`, `_`, `+` and `-`. The answer is the name in its normal form (NFC), for
/// `ü` is one sign on some keyboards and two on others.
pub fn vm(name: &str) -> Result<String, String> {
    let name = normal(name);
    let wrong = name.chars().find(|sign| !is_letter(*sign) && !"._+-".contains(*sign));
    let is_named = name.chars().any(char::is_alphanumeric) && !name.starts_with(is_combining_mark);
    match wrong {
        None if is_named && name.chars().count() <= VM_MAX => Ok(name),
        None => {
            Err(format!("it has 1 to {VM_MAX} letters, digits, -, _, + and ., and one of them is a letter or digit"))
        }
        Some(sign) => Err(format!("{sign:?} is in it, and a name has only letters, digits, -, _, + and .")),
    }
}

/// The form in which names of VMs are kept and looked up.
pub fn normal(name: &str) -> String {
    name.nfc().collect()
}

/// Of any alphabet, or a digit.
pub(crate) fn is_letter(sign: char) -> bool {
    (sign.is_alphabetic() || sign.is_ascii_digit() || is_combining_mark(sign)) && !is_invisible(sign)
}

/// Letters and marks that nobody sees: with them two names look the same.
fn is_invisible(sign: char) -> bool {
    matches!(sign, '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{3164}')
        || matches!(sign, '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}' | '\u{e0100}'..='\u{e01ef}')
}

/// The host name that a VM's name gives its guest, where that is plain: `_` and `+` become `-`, and what is no ASCII has to be asked for.
pub fn guest_host(vm: &str) -> Option<String> {
    let host = vm.replace(['_', '+'], "-");
    Seed::check_host_name(&host).is_ok().then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_called_as_dns_takes_it() {
        for name in ["h1", "HV01", "Kvm-1.example.org", "7"] {
            assert_eq!(host(name), Ok(()), "{name}");
        }
        for (name, proposal) in [("KVM_01", "`KVM-01`"), ("-a", "`a`"), ("rack 1/b", "`rack-1-b`"), ("büro", "`b-ro`")]
        {
            let why = host(name).unwrap_err();
            assert!(why.contains(proposal), "{name}: {why}");
        }
        for name in ["", "_", &"a".repeat(64)] {
            assert!(host(name).is_err(), "{name}");
        }
    }

    #[test]
    fn devices_have_small_letters() {
        assert_eq!(device("root.1-a"), Ok(()));
        assert!(device("Root_1").unwrap_err().contains("`root-1`"));
    }

    #[test]
    fn vms_are_called_as_ovirt_takes_it() {
        for name in ["web1", "Web_01", "웹서버-1", "büro.db+2", "10.0.0.5", "a..b", "हिन्दी", "-x", &"웹".repeat(64)]
        {
            assert_eq!(vm(name).as_deref(), Ok(name));
        }
        assert_eq!(vm("bu\u{308}ro").as_deref(), Ok("büro"), "what looks the same is the same");
        for name in [
            "",
            ".",
            "..",
            "+-",
            "a b",
            "a/b",
            "a\n",
            "a,b",
            "“a”",
            "a\u{200b}",
            "a\u{fe0f}",
            "\u{3164}",
            &"a".repeat(65),
        ] {
            assert!(vm(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn a_guest_is_called_as_its_vm_where_that_is_plain() {
        for (name, host) in
            [("web1", Some("web1")), ("Web_01", Some("Web-01")), ("db+2.example.org", Some("db-2.example.org"))]
        {
            assert_eq!(guest_host(name).as_deref(), host);
        }
        for name in ["10.0.0.5", "a..b", "웹서버-1", "büro.db+2", "_a"] {
            assert_eq!(guest_host(name), None, "{name}");
        }
    }
}

//! Naming rules for hosts, devices and VMs, shared by input validation and [`decide`](mod@crate::decide).

use crate::reasons;
use seed::Seed;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// The maximum length of a DNS label.
pub const MAX_NAME_LEN: usize = 63;
/// The maximum length of a VM name in characters, as in oVirt.
pub const MAX_VM_NAME_CHARS: usize = 64;

/// Validates a host name by DNS rules, so it is case-insensitive.
pub fn check_host(name: &str) -> Result<(), String> {
    let is_edge_char = |character: char| character.is_ascii_alphanumeric();
    match is_valid_name(name, is_edge_char) {
        true => Ok(()),
        false => Err(error_with_suggestion(name, is_edge_char, |character| character, reasons::LETTERS)),
    }
}

/// Validates the id of a disk or NIC. The guest sees a disk's id as its serial number.
pub fn check_device(name: &str) -> Result<(), String> {
    let is_edge_char = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
    match is_valid_name(name, is_edge_char) {
        true => Ok(()),
        false => Err(error_with_suggestion(
            name,
            is_edge_char,
            |character| character.to_ascii_lowercase(),
            reasons::LOWERCASE_LETTERS,
        )),
    }
}

/// Validates the name of a network, which is one label of its DNS domain.
pub fn check_network(name: &str) -> Result<(), String> {
    let is_edge_char = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
    match is_valid_name(name, is_edge_char) && !name.contains('.') {
        true => Ok(()),
        false => Err(reasons::network_name_invalid(&MAX_NAME_LEN)),
    }
}

fn is_valid_name(name: &str, is_edge_char: impl Fn(char) -> bool) -> bool {
    let is_inner_char = |character: char| is_edge_char(character) || character == '-' || character == '.';
    (1..=MAX_NAME_LEN).contains(&name.len())
        && name.chars().all(is_inner_char)
        && name.starts_with(&is_edge_char)
        && name.ends_with(&is_edge_char)
}

fn error_with_suggestion(
    name: &str,
    is_edge_char: impl Fn(char) -> bool,
    map: impl Fn(char) -> char,
    letters: &str,
) -> String {
    let sanitize =
        |character: char| if is_edge_char(map(character)) || character == '.' { map(character) } else { '-' };
    let proposal: String = name.chars().take(MAX_NAME_LEN).map(sanitize).collect();
    let proposal = proposal.trim_matches(|character: char| !is_edge_char(character));
    let why = reasons::name_invalid(&MAX_NAME_LEN, &letters);
    match proposal.is_empty() {
        true => why,
        false => format!("{why}; {}", reasons::name_suggestion(&proposal)),
    }
}

/// Validates a VM name by oVirt's rules: letters of any alphabet, digits, `.`, `_`, `+` and `-`. Returns the name in
/// NFC, because `ü` is one code point on some keyboards and two on others.
pub fn normalize_vm(name: &str) -> Result<String, String> {
    let name = to_nfc(name);
    let invalid_char = name.chars().find(|character| !is_letter(*character) && !"._+-".contains(*character));
    let has_letter_or_digit = name.chars().any(char::is_alphanumeric) && !name.starts_with(is_combining_mark);
    match invalid_char {
        None if has_letter_or_digit && name.chars().count() <= MAX_VM_NAME_CHARS => Ok(name),
        None => Err(reasons::vm_name_invalid(&MAX_VM_NAME_CHARS)),
        Some(character) => Err(reasons::vm_name_character(&format!("{character:?}"))),
    }
}

/// The characters that a snapshot name may have in addition to those of a VM name, because oVirt users type a phrase.
pub const SNAPSHOT_PUNCTUATION: [char; 5] = [' ', '(', ')', ',', ':'];

/// A snapshot name as an argument of a suggested command.
pub(crate) fn snapshot_argument(name: &dyn std::fmt::Display) -> String {
    let name = name.to_string();
    if name.contains(SNAPSHOT_PUNCTUATION) { format!("'{name}'") } else { name }
}

/// The normal form (NFC) in which VM names are stored and looked up.
pub fn to_nfc(name: &str) -> String {
    name.nfc().collect()
}

/// Whether the character is a letter of any alphabet, or a digit.
pub(crate) fn is_letter(character: char) -> bool {
    (character.is_alphabetic() || character.is_ascii_digit() || is_combining_mark(character))
        && !is_invisible(character)
}

/// Invisible letters and marks, which would make two different names appear identical.
fn is_invisible(character: char) -> bool {
    let is_grapheme_joiner = character == '\u{34f}';
    let is_hangul_filler = matches!(character, '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}');
    let is_khmer_inherent_vowel = matches!(character, '\u{17b4}' | '\u{17b5}');
    let is_mongolian_format_control = matches!(character, '\u{180b}'..='\u{180f}');
    let is_variation_selector = matches!(character, '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}');
    is_grapheme_joiner
        || is_hangul_filler
        || is_khmer_inherent_vowel
        || is_mongolian_format_control
        || is_variation_selector
}

/// Derives a guest hostname from a VM name: `_` and `+` become `-`. `None` if the result is invalid, such as for
/// non-ASCII names.
pub fn guest_hostname(vm: &str) -> Option<String> {
    let host = vm.replace(['_', '+'], "-");
    Seed::check_host_name(&host).is_ok().then_some(host)
}

/// `VM web1`, or `VMs a, b, c and 4 more`. `None` if there are none.
pub(crate) fn format_vm_list<'a>(vms: impl Iterator<Item = &'a str>) -> Option<String> {
    const MAX_SHOWN: usize = 3;
    let names: std::collections::BTreeSet<&str> = vms.collect();
    let shown_names = names.iter().copied().take(MAX_SHOWN).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1 => Some(format!("VM {shown_names}")),
        2..=MAX_SHOWN => Some(format!("VMs {shown_names}")),
        count => Some(format!("VMs {shown_names} and {} more", count - MAX_SHOWN)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_follow_dns_rules() {
        for name in ["h1", "HV01", "Kvm-1.example.org", "7"] {
            assert_eq!(check_host(name), Ok(()), "{name}");
        }
        for (name, proposal) in [("KVM_01", "`KVM-01`"), ("-a", "`a`"), ("rack 1/b", "`rack-1-b`"), ("büro", "`b-ro`")]
        {
            let why = check_host(name).unwrap_err();
            assert!(why.contains(proposal), "{name}: {why}");
        }
        for name in ["", "_", &"a".repeat(64)] {
            assert!(check_host(name).is_err(), "{name}");
        }
    }

    #[test]
    fn device_ids_are_lowercase() {
        assert_eq!(check_device("root.1-a"), Ok(()));
        assert!(check_device("Root_1").unwrap_err().contains("`root-1`"));
    }

    #[test]
    fn vm_names_follow_ovirt_rules() {
        for name in ["web1", "Web_01", "웹서버-1", "büro.db+2", "10.0.0.5", "a..b", "हिन्दी", "-x", &"웹".repeat(64)]
        {
            assert_eq!(normalize_vm(name).as_deref(), Ok(name));
        }
        assert_eq!(normalize_vm("bu\u{308}ro").as_deref(), Ok("büro"), "equivalent spellings are normalized");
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
            assert!(normalize_vm(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn the_guest_hostname_is_derived_from_a_suitable_vm_name() {
        for (name, host) in
            [("web1", Some("web1")), ("Web_01", Some("Web-01")), ("db+2.example.org", Some("db-2.example.org"))]
        {
            assert_eq!(guest_hostname(name).as_deref(), host);
        }
        for name in ["10.0.0.5", "a..b", "웹서버-1", "büro.db+2", "_a"] {
            assert_eq!(guest_hostname(name), None, "{name}");
        }
    }
}

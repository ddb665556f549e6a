//! Distinguished names in their string form (RFC 4514).

/// The attributes and unescaped values of each RDN, leftmost first.
fn parse(dn: &str) -> Vec<Vec<(String, String)>> {
    let (mut rdns, mut rdn, mut pair) = (Vec::new(), Vec::new(), Vec::new());
    let mut rest = dn.as_bytes();
    loop {
        match rest {
            [b'\\', high, low, tail @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                let digit = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or_default();
                pair.extend(u8::try_from(digit(high) << 4 | digit(low)));
                rest = tail;
            }
            [b'\\', escaped, tail @ ..] => {
                pair.push(*escaped);
                rest = tail;
            }
            [] | [b',' | b'+', ..] => {
                // An attribute type has no `=`, so the first one is the separator.
                if let Some((attribute, value)) = String::from_utf8_lossy(&pair).split_once('=') {
                    rdn.push((attribute.trim().to_owned(), value.to_owned()));
                }
                pair.clear();
                if rest.first() != Some(&b'+') {
                    rdns.push(std::mem::take(&mut rdn));
                }
                let Some((_, tail)) = rest.split_first() else { return rdns };
                rest = tail;
            }
            [byte, tail @ ..] => {
                pair.push(*byte);
                rest = tail;
            }
        }
    }
}

/// The value of `attribute` in the entry's own RDN.
pub(super) fn naming_value(dn: &str, attribute: &str) -> Option<String> {
    let rdn = parse(dn).into_iter().next()?;
    rdn.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute)).map(|(_, value)| value)
}

/// Ignores case, the style of escaping, and spaces after a comma.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    parse(&one.to_lowercase()) == parse(&other.to_lowercase())
}

/// Removes the spaces after each comma that is not escaped.
pub(super) fn compact(dn: &str) -> String {
    let (mut is_escaped, mut starts_rdn) = (false, false);
    let mut compact = dn.to_owned();
    compact.retain(|character| {
        if starts_rdn && character == ' ' {
            return false;
        }
        starts_rdn = character == ',' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        true
    });
    compact
}

/// `corp.example.com` for an entry below `DC=corp,DC=example,DC=com`.
pub(super) fn dns_domain(dn: &str) -> String {
    let components = parse(dn).into_iter().flatten().filter(|(name, _)| name.eq_ignore_ascii_case("dc"));
    components.map(|(_, value)| value).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_rfc_4514_are_parsed() {
        for (dn, attribute, value) in [
            ("UID=jsmith,DC=example,DC=net", "uid", Some("jsmith")),
            ("OU=Sales+CN=J.  Smith,DC=example,DC=net", "cn", Some("J.  Smith")),
            (r#"CN=James \"Jim\" Smith\, III,DC=example,DC=net"#, "cn", Some(r#"James "Jim" Smith, III"#)),
            (r"CN=Lu\C4\8Di\C4\87", "cn", Some("Lučić")),
            ("uid=a,cn=users", "cn", None),
            ("", "cn", None),
        ] {
            assert_eq!(naming_value(dn, attribute).as_deref(), value, "{dn}");
        }
    }

    #[test]
    fn only_spaces_between_rdns_are_removed() {
        assert_eq!(compact(r"cn=Ops\, Berlin,  ou=My Groups, dc=com"), r"cn=Ops\, Berlin,ou=My Groups,dc=com");
    }

    #[test]
    fn dns_are_compared_by_their_components() {
        assert!(is_same(r"CN=a\, b, DC=corp", r"cn=A\2C B,dc=corp"));
        assert!(!is_same(r"cn=a\,ou=groups,dc=corp", "cn=a,ou=groups,dc=corp"));
    }

    #[test]
    fn an_escaped_component_is_no_part_of_the_domain() {
        assert_eq!(dns_domain(r"CN=a\,DC=other,CN=Users,DC=corp,dc=example"), "corp.example");
    }
}

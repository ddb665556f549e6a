//! The reverse zones of the subnets, under `in-addr.arpa` and `ip6.arpa`.

use std::net::{Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData};
use ipnet::{Ipv4Net, Ipv6Net};

use super::zone::NodeRecords;
use crate::index::Index;

/// `arpa`, and `in-addr` or `ip6`.
const SUFFIX_LABELS: usize = 2;

/// Returns the apex of the zone and the node, if `name` is a reverse name within the IPv4 subnet.
///
/// Reverse zones end at octet boundaries, so a /20 consists of 16 zones of the size of a /24.
pub(super) fn lookup_ipv4(name: &Name, index: &Index) -> Option<(Name, NodeRecords)> {
    let reverse_name = ReverseName::<4>::parse(name, b"in-addr", parse_octet)?;
    let range = Ipv4Net::new(Ipv4Addr::from(reverse_name.digits), 8 * reverse_name.digit_count as u8).ok()?;
    let subnet = index.table.subnet;
    subnet
        .contains(&range)
        .then(|| reverse_name.resolve(subnet.prefix_len().div_ceil(8), index.first_name_in(range), index))
}

/// Returns the apex of the zone and the node, if `name` is a reverse name within the IPv6 subnet.
pub(super) fn lookup_ipv6(name: &Name, index: &Index) -> Option<(Name, NodeRecords)> {
    let subnet = index.table.ipv6_subnet?;
    let reverse_name = ReverseName::<32>::parse(name, b"ip6", parse_nibble)?;
    let bits = reverse_name.digits.iter().fold(0, |bits, &nibble| (bits << 4) | u128::from(nibble));
    let range = Ipv6Net::new(Ipv6Addr::from_bits(bits), 4 * reverse_name.digit_count as u8).ok()?;
    let host = index.first_name_in_ipv6(range);
    subnet.contains(&range).then(|| reverse_name.resolve(subnet.prefix_len().div_ceil(4), host, index))
}

/// A name in a reverse tree in which a complete address has `N` labels.
struct ReverseName<'a, const N: usize> {
    name: &'a Name,
    /// The octets or nibbles, most significant first. Only the first `count` are in the name, and the others are 0.
    digits: [u8; N],
    digit_count: usize,
}

impl<'a, const N: usize> ReverseName<'a, N> {
    fn parse(name: &'a Name, arpa_label: &[u8], parse_digit: fn(&[u8]) -> Option<u8>) -> Option<Self> {
        let mut labels = name.iter().rev();
        if !labels.next()?.eq_ignore_ascii_case(b"arpa") || !labels.next()?.eq_ignore_ascii_case(arpa_label) {
            return None;
        }
        let (mut digits, mut digit_count) = ([0; N], 0);
        for digit in labels.take(N).map_while(parse_digit) {
            digits[digit_count] = digit;
            digit_count += 1;
        }
        Some(Self { name, digits, digit_count })
    }

    /// `host` is the first VM name at or below this name, and `apex_depth` the number of digits of the zone's apex.
    fn resolve(&self, apex_depth: u8, host: Option<&str>, index: &Index) -> (Name, NodeRecords) {
        let apex_depth = usize::from(apex_depth);
        let node = match host {
            _ if self.name.iter().len() > self.digit_count + SUFFIX_LABELS => None,
            Some(host) if self.digit_count == N => {
                let labels = host.split('.').map(str::as_bytes).chain(&index.domain);
                Name::from_labels(labels).ok().map(|target| vec![RData::PTR(PTR(target))])
            }
            Some(_) => Some(Vec::new()),
            None => (self.digit_count == apex_depth && self.digit_count < N).then(Vec::new),
        };
        (self.name.trim_to(apex_depth + SUFFIX_LABELS), node)
    }
}

/// Accepts only the canonical form: `01` and `+1` are different names than `1`.
fn parse_octet(label: &[u8]) -> Option<u8> {
    let text = str::from_utf8(label).ok()?;
    text.parse().ok().filter(|octet: &u8| octet.to_string() == text)
}

fn parse_nibble(label: &[u8]) -> Option<u8> {
    let &[digit] = label else { return None };
    char::from(digit).to_digit(16).map(|nibble| nibble as u8)
}

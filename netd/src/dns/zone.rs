//! The authoritative data: the network's domain, the reverse names of its subnet, and single-label VM names.

use std::net::Ipv4Addr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{A, PTR, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use ipnet::Ipv4Net;

use crate::index::Index;

const TTL_SECONDS: u32 = 30;
/// Short, so that the name of a new VM resolves soon even if a guest queried it too early.
const NEGATIVE_TTL_SECONDS: u32 = 5;

pub(super) struct Answer {
    pub(super) code: ResponseCode,
    pub(super) records: Vec<Record>,
    pub(super) soa: Option<Record>,
}

/// The data of all types at a name, or `None` if the name does not exist.
type Node = Option<Vec<RData>>;

/// Returns `None` if this server is not authoritative for the question.
pub(super) fn lookup(question: &Query, index: &Index) -> Option<Answer> {
    let name = &question.name;
    let (apex, node) = in_domain(name, index)
        .or_else(|| in_subnet(name, index))
        .map(|(apex, node)| (Some(apex), node))
        .or_else(|| Some((None, Some(single_label(question, index)?))))?;
    let code = if node.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
    let matching = node.into_iter().flatten().filter(|data| data.record_type() == question.query_type);
    let records: Vec<_> = matching.map(|data| Record::from_rdata(name.clone(), TTL_SECONDS, data)).collect();
    let soa = apex.filter(|_| records.is_empty()).map(|apex| soa(apex, index));
    Some(Answer { code, records, soa })
}

/// Returns the apex of the zone and the node, if `name` is in the network's domain.
fn in_domain(name: &Name, index: &Index) -> Option<(Name, Node)> {
    if !index.domain.zone_of(name) {
        return None;
    }
    let depth = name.iter().len().checked_sub(index.domain.iter().len())?;
    let node = if depth == 0 { Some(Vec::new()) } else { address_node(name.iter().take(depth), index) };
    Some((index.domain.clone(), node))
}

/// Resolves a VM name for a guest that has no search list.
///
/// AAAA gets NODATA, because musl discards the A response if the parallel AAAA query gets an error. Other types are not
/// answered, so that a VM named `dev` does not hide the NS and DS records of that top-level domain.
fn single_label(question: &Query, index: &Index) -> Option<Vec<RData>> {
    if question.name.iter().len() != 1 || !matches!(question.query_type, RecordType::A | RecordType::AAAA) {
        return None;
    }
    address_node(question.name.iter(), index).filter(|addresses| !addresses.is_empty())
}

fn address_node<'a>(labels: impl Iterator<Item = &'a [u8]>, index: &Index) -> Node {
    // On the wire a label may contain a dot, which must not match a separator in the table.
    let labels = labels.map(|label| str::from_utf8(label).ok().filter(|label| !label.contains('.')));
    let name = labels.collect::<Option<Vec<_>>>()?.join(".").to_ascii_lowercase();
    Some(index.addresses(&name)?.iter().map(|&address| RData::A(A(address))).collect())
}

/// Returns the apex of the zone and the node, if `name` is a reverse name within the subnet.
///
/// Reverse zones end at octet boundaries, so a /20 consists of 16 zones of the size of a /24.
fn in_subnet(name: &Name, index: &Index) -> Option<(Name, Node)> {
    let mut labels = name.iter().rev();
    if !labels.next()?.eq_ignore_ascii_case(b"arpa") || !labels.next()?.eq_ignore_ascii_case(b"in-addr") {
        return None;
    }
    let depth = labels.len();
    let (mut octets, mut count) = ([0; 4], 0);
    for octet in labels.take(4).map_while(parse_octet) {
        octets[count] = octet;
        count += 1;
    }
    let range = Ipv4Net::new(Ipv4Addr::from(octets), 8 * count as u8).ok()?;
    if !index.table.subnet.contains(&range) {
        return None;
    }
    let apex_depth = usize::from(index.table.subnet.prefix_len().div_ceil(8));
    let node = match index.first_name_in(range) {
        _ if depth > count => None,
        Some(host) if count == 4 => {
            let labels = host.split('.').map(str::as_bytes).chain(&index.domain);
            Name::from_labels(labels).ok().map(|target| vec![RData::PTR(PTR(target))])
        }
        Some(_) => Some(Vec::new()),
        None => (count == apex_depth && count < 4).then(Vec::new),
    };
    Some((name.trim_to(apex_depth + 2), node))
}

/// Accepts only the canonical form: `01` and `+1` are different names than `1`.
fn parse_octet(label: &[u8]) -> Option<u8> {
    let text = str::from_utf8(label).ok()?;
    text.parse().ok().filter(|octet: &u8| octet.to_string() == text)
}

/// Only the negative TTL matters (RFC 2308), because the zone has no secondary servers.
fn soa(apex: Name, index: &Index) -> Record {
    let data = SOA::new(index.domain.clone(), index.domain.clone(), 1, 3600, 600, 86_400, NEGATIVE_TTL_SECONDS);
    Record::from_rdata(apex, NEGATIVE_TTL_SECONDS, RData::SOA(data))
}

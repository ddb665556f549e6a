//! The authoritative data: the network's domain, the reverse names of its subnets, and single-label VM names.

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::reverse;
use crate::index::Index;

const SOA_SERIAL: u32 = 1;

const TTL_SECONDS: u32 = 30;
/// Short, so that the name of a new VM resolves soon even if a guest queried it too early.
const NEGATIVE_TTL_SECONDS: u32 = 5;

pub(super) struct Answer {
    pub(super) code: ResponseCode,
    pub(super) records: Vec<Record>,
    pub(super) soa: Option<Record>,
}

/// The data of all types at a name, or `None` if the name does not exist.
pub(super) type NodeRecords = Option<Vec<RData>>;

/// Returns `None` if this server is not authoritative for the question.
pub(super) fn lookup(question: &Query, index: &Index) -> Option<Answer> {
    let name = &question.name;
    let (apex, node) = lookup_in_domain(name, index)
        .or_else(|| reverse::lookup_ipv4(name, index))
        .or_else(|| reverse::lookup_ipv6(name, index))
        .map(|(apex, node)| (Some(apex), node))
        .or_else(|| Some((None, Some(lookup_single_label(question, index)?))))?;
    let code = if node.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
    let is_apex = node.is_some() && apex.as_ref().is_some_and(|apex| apex.iter().len() == name.iter().len());
    let node_records = node.into_iter().flatten().map(|data| Record::from_rdata(name.clone(), TTL_SECONDS, data));
    let is_requested = |record: &Record| [RecordType::ANY, record.record_type()].contains(&question.query_type);
    let records: Vec<_> = node_records.chain(is_apex.then(|| soa(name.clone(), index))).filter(is_requested).collect();
    let soa = apex.filter(|_| records.is_empty()).map(|apex| soa(apex, index));
    Some(Answer { code, records, soa })
}

/// Returns the apex of the zone and the node, if `name` is in the network's domain.
fn lookup_in_domain(name: &Name, index: &Index) -> Option<(Name, NodeRecords)> {
    if !index.domain.zone_of(name) {
        return None;
    }
    let depth = name.iter().len().checked_sub(index.domain.iter().len())?;
    let node = if depth == 0 { Some(Vec::new()) } else { address_node(name.iter().take(depth), index) };
    Some((index.domain.clone(), node))
}

/// Resolves a VM name for a guest that has no search list.
///
/// Without IPv6, AAAA gets NODATA, because musl discards the A response if the parallel AAAA query gets an error. Other
/// types are not answered, so that a VM named `dev` does not hide the NS and DS records of that top-level domain.
fn lookup_single_label(question: &Query, index: &Index) -> Option<Vec<RData>> {
    let is_for_addresses = matches!(question.query_type, RecordType::A | RecordType::AAAA | RecordType::ANY);
    if question.name.iter().len() != 1 || !is_for_addresses {
        return None;
    }
    address_node(question.name.iter(), index).filter(|addresses| !addresses.is_empty())
}

fn address_node<'a>(labels: impl Iterator<Item = &'a [u8]>, index: &Index) -> NodeRecords {
    // On the wire a label may contain a dot, which must not match a separator in the table.
    let labels = labels.map(|label| str::from_utf8(label).ok().filter(|label| !label.contains('.')));
    let name = labels.collect::<Option<Vec<_>>>()?.join(".").to_ascii_lowercase();
    let addresses = index.addresses(&name)?.iter().copied();
    let ipv6 = addresses.clone().filter_map(|address| index.ipv6_address(address));
    Some(addresses.map(A).map(RData::A).chain(ipv6.map(AAAA).map(RData::AAAA)).collect())
}

/// Only the negative TTL matters (RFC 2308), because the zone has no secondary servers.
fn soa(apex: Name, index: &Index) -> Record {
    let (refresh_s, retry_s, expire_s) = (3600, 600, 86_400);
    let data = SOA::new(
        index.domain.clone(),
        index.domain.clone(),
        SOA_SERIAL,
        refresh_s,
        retry_s,
        expire_s,
        NEGATIVE_TTL_SECONDS,
    );
    Record::from_rdata(apex, NEGATIVE_TTL_SECONDS, RData::SOA(data))
}

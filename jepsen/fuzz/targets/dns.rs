//! Fuzzes netd's DNS server with a message from a guest, on networks with and without NAT.
#![no_main]

use fuzz::write_accepted_samples;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use libfuzzer_sys::fuzz_target;
use netd::fuzzing::{DnsOutcome, dns};

const MAX_EDNS_BYTES: usize = 1232;
const MAX_PLAIN_UDP_BYTES: usize = 512;

const HEADER_BYTES: u16 = 12;

fuzz_target!(init: write_accepted_samples(&samples(), check), |data: &[u8]| {
    check(data);
});

fn check(query: &[u8]) -> bool {
    let question = || Query::read(&mut BinDecoder::new(query).clone(HEADER_BYTES)).expect("the query has a question");
    for has_nat in [false, true] {
        match dns(query, has_nat) {
            DnsOutcome::Ignored => return false,
            DnsOutcome::Forwarded => {
                assert!(has_nat, "nothing leaves a network without NAT");
                assert_eq!(query[2] >> 3, 0, "only standard queries are forwarded");
                let (question, domain) = (question(), Name::from_ascii("default.internal.").expect("a name"));
                assert!(!matches!(question.query_type, RecordType::AXFR | RecordType::IXFR), "no zone transfers");
                assert!(!domain.zone_of(&question.name), "the names of VMs stay in the network");
            }
            DnsOutcome::Response(bytes) => {
                let response = Message::from_vec(&bytes).expect("the response is well-formed");
                assert_eq!(bytes[..2], query[..2], "the ID is echoed");
                assert!(response.queries.iter().all(|echoed| *echoed == question()), "the question is echoed");
                assert!(
                    bytes.len() <= if response.edns.is_some() { MAX_EDNS_BYTES } else { MAX_PLAIN_UDP_BYTES },
                    "the response fits"
                );
                assert_eq!(dns(&bytes, has_nat), DnsOutcome::Ignored, "two servers cannot loop");
            }
        }
    }
    true
}

fn samples() -> Vec<Vec<u8>> {
    let questions = [
        ("web", RecordType::A),
        ("db.prod.default.internal", RecordType::AAAA),
        ("default.internal", RecordType::SOA),
        ("4.16.1.10.in-addr.arpa", RecordType::PTR),
        ("4.0.0.1.1.0.a.0.0.0.0.0.0.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa", RecordType::PTR),
        ("example.org", RecordType::A),
    ];
    let query = |(name, kind): (&str, RecordType)| {
        let mut bytes = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
        bytes.extend(name.split('.').flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes())));
        bytes.extend([0, 0, u16::from(kind) as u8, 0, 1]);
        // The OPT record of EDNS.
        bytes.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
        bytes
    };
    questions.map(query).into()
}

//! No bytes from a guest make the protocol code panic.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::dhcp::tests::request;
use crate::dns::tests::{query, with_edns};
use crate::dns::{Decision, Transport};
use crate::index::example;
use crate::{dhcp, dns};

/// Generates random bytes, or a valid message with some bytes overwritten that may also be cut short.
fn damaged(valid: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let mutated =
        (valid, vec(any::<(Index, u8)>(), 0..6), any::<Option<Index>>()).prop_map(|(mut bytes, edits, end)| {
            for (offset, value) in edits {
                *offset.get_mut(&mut bytes) = value;
            }
            bytes.truncate(end.map_or(usize::MAX, |end| end.index(bytes.len())));
            bytes
        });
    prop_oneof![1 => vec(any::<u8>(), 0..400), 7 => mutated]
}

fn dhcp_request() -> impl Strategy<Value = Vec<u8>> {
    (1..9_u8, vec((any::<u8>(), vec(any::<u8>(), 0..6)), 0..12)).prop_map(|(kind, options)| {
        let options: Vec<_> = options.iter().map(|(code, data)| (*code, data.as_slice())).collect();
        request(kind, [10, 1, 16, 4], &options)
    })
}

fn dns_query() -> impl Strategy<Value = Vec<u8>> {
    let names = select(&["web", "db.prod.default.internal", "4.16.1.10.in-addr.arpa", "example.org"][..]);
    (names, any::<u8>(), any::<u16>()).prop_map(|(name, kind, size)| with_edns(query(name, kind), size, 0))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_dhcp_reply_goes_to_the_nic_or_is_broadcast(bytes in damaged(dhcp_request())) {
        if let Some(reply) = dhcp::respond(&bytes, &example(|_| {})) {
            prop_assert!([[10, 1, 16, bytes[33]], [255; 4]].contains(&reply.destination.ip().octets()));
        }
    }

    #[test]
    fn any_dns_response_has_the_id_of_the_query(bytes in damaged(dns_query())) {
        if let Decision::Respond(response) = dns::decide(&bytes, Transport::Udp, &example(|_| {})) {
            prop_assert_eq!(&response[..2], &bytes[..2]);
        }
    }
}

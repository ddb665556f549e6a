//! No bytes from a guest make the protocol code panic.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::dhcp::tests::request;
use crate::dns::tests::{query, with_edns};
use crate::dns::{Decision, Transport};
use crate::index::{dual_stack_example, example_index};
use crate::ipv6::tests::{CLIENT_ID, SERVER_ID, dhcp_frame, ia, option, solicitation};
use crate::{dhcp, dns, ipv6};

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

fn ipv6_frame() -> impl Strategy<Value = Vec<u8>> {
    let leases = vec(select(&["fd00:1:2:3::a01:1004", "fd00:1:2:3::9", "fd99::1"][..]), 0..4);
    let valid = (select(&[3, 4, 25][..]), any::<u8>(), leases).prop_map(|(code, id, leases)| ia(code, id, &leases));
    let random = (0..27_u8, vec(any::<u8>(), 0..30)).prop_map(|(code, data)| option(code, &data));
    let dhcp = (1..12_u8, 1..3_usize, vec(prop_oneof![7 => valid, 1 => random], 0..16));
    let dhcp = dhcp.prop_map(|(kind, ids, options)| {
        dhcp_frame(kind, &[&[CLIENT_ID, SERVER_ID][..ids].concat(), &options.concat()])
    });
    prop_oneof![7 => dhcp, 1 => Just(solicitation(&[1, 1, 0x52, 0x54, 0, 0, 0, 4]))]
}

fn dns_query() -> impl Strategy<Value = Vec<u8>> {
    const REVERSE: &str = "4.0.0.1.1.0.a.0.0.0.0.0.0.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa";
    let names = select(&["web", "db.prod.default.internal", "4.16.1.10.in-addr.arpa", REVERSE, "example.org"][..]);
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
        if let Some(reply) = dhcp::respond(&bytes, &example_index(|_| {})) {
            prop_assert!([[10, 1, 16, bytes[33]], [255; 4]].contains(&reply.destination.ip().octets()));
        }
    }

    #[test]
    fn any_ipv6_response_goes_to_the_sender_and_fits_the_minimum_mtu(bytes in damaged(ipv6_frame())) {
        if let Some(response) = ipv6::respond(&bytes, &dual_stack_example()) {
            prop_assert_eq!(&response[..6], &bytes[6..12]);
            prop_assert!(response.len() <= 14 + 1280);
        }
    }

    #[test]
    fn any_dns_response_has_the_id_of_the_query(bytes in damaged(dns_query())) {
        if let Decision::Respond(response) = dns::decide(&bytes, Transport::Udp, &dual_stack_example()) {
            prop_assert_eq!(&response[..2], &bytes[..2]);
        }
    }
}

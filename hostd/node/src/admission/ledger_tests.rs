use std::net::IpAddr;

use statemachine::HostId;

use super::client_network;
use super::ledger::{ANONYMOUS_REQUESTS_MAX, EntryId, QuotaTracker};
use super::quota::{Quota, RequestKind};
use crate::config::Limits;

fn address(number: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, number as u8])
}

fn request(ledger: &mut QuotaTracker, connection: EntryId, caller: &str, kind: RequestKind) -> Result<EntryId, Quota> {
    let (id, _) = ledger.begin_request(connection);
    ledger.authenticate_request(connection, id, caller, kind).map(|()| id).inspect_err(|_| ledger.close(id))
}

#[test]
fn a_machine_has_one_key_in_each_address_family() {
    let key = |text: &str| client_network(text.parse().unwrap());
    assert_eq!([key("::ffff:192.0.2.1"), key("2001:db8::1")], [key("192.0.2.1"), key("2001:db8::f:2")]);
    assert_ne!(key("::ffff:192.0.2.1"), key("::ffff:192.0.2.2"));
    assert_ne!(key("2001:db8::1"), key("2001:db8:0:1::1"));
}

#[test]
fn a_flood_evicts_only_its_own_connections_and_requests() {
    let mut ledger = QuotaTracker::new(Limits::default());
    let (user, _) = ledger.open_remote(address(200), false);
    let (sign_in, _) = ledger.begin_request(user);
    for number in 1..3000 {
        let (connection, evicted) = ledger.open_remote(address(number % 100), false);
        assert_ne!(evicted.map(|(id, _)| id), Some(user));
        let (_, evicted) = ledger.begin_request(connection);
        assert_eq!(evicted.is_some(), number >= ANONYMOUS_REQUESTS_MAX as usize);
        assert_ne!(evicted, Some(sign_in));
    }
    assert_eq!(ledger.usage()["anonymous_connections"], 1024);
}

#[test]
fn hosts_and_the_local_socket_have_capacity_when_clients_have_none() {
    let mut ledger = QuotaTracker::new(Limits { connections: 1, requests: 1, streams: 1, ..Limits::default() });
    let [first, second, host] = [1, 2, 3].map(|number| ledger.open_remote(address(number), false).0);
    let local = ledger.open_local().unwrap();
    for (kind, quota) in [(RequestKind::Plain, Quota::Requests), (RequestKind::Tunnel, Quota::Streams)] {
        request(&mut ledger, first, "ann", kind).unwrap();
        assert_eq!(request(&mut ledger, first, "bob", kind), Err(quota));
        assert_eq!(request(&mut ledger, second, "bob", kind), Err(Quota::Connections));
        ledger.authenticate_host(host, HostId(2)).unwrap();
        request(&mut ledger, host, "host", kind).unwrap();
        request(&mut ledger, local, "root", kind).unwrap();
    }
    assert_eq!(request(&mut ledger, host, "host", RequestKind::Tunnel), Err(Quota::ForwardedStreams));
}

#[test]
fn a_trusted_proxy_has_no_quota_for_its_address() {
    let limits = Limits { connections_per_address: 1, anonymous_connections_per_address: 1, ..Limits::default() };
    for is_proxy in [true, false] {
        let mut ledger = QuotaTracker::new(limits);
        let (first, _) = ledger.open_remote(address(1), is_proxy);
        request(&mut ledger, first, "ann", RequestKind::Plain).unwrap();
        let (second, _) = ledger.open_remote(address(1), is_proxy);
        assert_eq!(request(&mut ledger, second, "bob", RequestKind::Plain).is_ok(), is_proxy);
        ledger.open_remote(address(1), is_proxy);
        assert_eq!(ledger.open_remote(address(1), is_proxy).1.is_none(), is_proxy);
    }
}

/// Entries in order of age, each with the number of its address or caller.
type Model = Vec<(EntryId, usize)>;

fn count(model: &Model, owner: usize) -> usize {
    model.iter().filter(|entry| entry.1 == owner).count()
}

#[test]
fn random_histories_match_a_naive_model_and_leak_nothing() {
    let limits = Limits {
        anonymous_connections: 6,
        anonymous_connections_per_address: 3,
        streams: 4,
        streams_per_caller: 2,
        ..Limits::default()
    };
    for seed in 0..100_u64 {
        let mut state = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        let (mut ledger, mut anonymous, mut streams) = (QuotaTracker::new(limits), Model::new(), Model::new());
        let mut open: Vec<EntryId> = Vec::new();
        for _ in 0..200 {
            let owner = random(4);
            match random(4) {
                0 if !open.is_empty() => {
                    let id = open.remove(random(open.len()));
                    ledger.close(id);
                    anonymous.retain(|entry| entry.0 != id);
                    streams.retain(|entry| entry.0 != id);
                }
                1 if !anonymous.is_empty() => {
                    let (connection, _) = anonymous.remove(random(anonymous.len()));
                    let stream = request(&mut ledger, connection, &owner.to_string(), RequestKind::Tunnel).ok();
                    assert_eq!(stream.is_some(), streams.len() < 4 && count(&streams, owner) < 2, "seed {seed}");
                    streams.extend(stream.map(|id| (id, owner)));
                    open.extend(stream);
                }
                _ => {
                    let (id, evicted) = ledger.open_remote(address(owner), false);
                    anonymous.push((id, owner));
                    open.push(id);
                    let most = (0..4).map(|owner| count(&anonymous, owner)).max().unwrap();
                    let oldest = anonymous.iter().position(|entry| count(&anonymous, entry.1) == most).unwrap();
                    let expected = (most > 3 || anonymous.len() > 6).then(|| anonymous.remove(oldest).0);
                    assert_eq!(evicted.map(|(id, _)| id), expected, "seed {seed}");
                }
            }
            let usage = ledger.usage();
            assert_eq!((usage["anonymous_connections"], usage["streams"]), (anonymous.len(), streams.len()));
        }
        for id in open {
            ledger.close(id);
        }
        assert!(ledger.is_empty(), "seed {seed}");
    }
}

//! Queries are built by the layout of RFC 1035, independently of hickory.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RData;
use pnet_base::MacAddr;
use tokio::net::UdpSocket;
use tokio::task::{LocalSet, spawn_local};

use super::forward::Forwarder;
use super::{Decision, Transport, decide};
use crate::Record;
use crate::index::{Index, dual_stack_example, example_index};

const A: u8 = 1;
const NS: u8 = 2;
const SOA: u8 = 6;
const PTR: u8 = 12;
const AAAA: u8 = 28;
const IXFR: u8 = 251;
const AXFR: u8 = 252;
const ANY: u8 = 255;

pub(crate) fn query(name: &str, kind: u8) -> Vec<u8> {
    let mut bytes = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.extend([0, 0, kind, 0, 1]);
    bytes
}

pub(crate) fn with_edns(mut query: Vec<u8>, udp_bytes: u16, version: u8) -> Vec<u8> {
    let [high, low] = udp_bytes.to_be_bytes();
    query[11] = 1;
    query.extend([0, 0, 41, high, low, 0, version, 0, 0, 0, 0]);
    query
}

fn patched(mut bytes: Vec<u8>, offset: usize, value: u8) -> Vec<u8> {
    bytes[offset] = value;
    bytes
}

fn response(query: &[u8], transport: Transport, index: &Index) -> Message {
    let Decision::Respond(bytes) = decide(query, transport, index) else { panic!("no local response") };
    Message::from_vec(&bytes).unwrap()
}

/// Describes the decision, or the response code and the records.
fn outcome(query: &[u8], index: &Index) -> String {
    match decide(query, Transport::Udp, index) {
        Decision::Ignore => return "ignore".into(),
        Decision::Forward(_) => return "forward".into(),
        Decision::Respond(_) => {}
    }
    let response = response(query, Transport::Udp, index);
    assert_eq!(response.id, 0x1234);
    assert_eq!(
        response.authoritative,
        matches!(response.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
    );
    let records = response.answers.iter().chain(&response.authorities).map(|record| match &record.data {
        RData::SOA(soa) => {
            assert_eq!((record.ttl, soa.minimum), (5, 5));
            format!(" SOA {}", record.name)
        }
        data => {
            assert_eq!(record.ttl, 30);
            format!(" {data}")
        }
    });
    format!("{:?}{}", response.response_code, records.collect::<String>())
}

#[test]
fn local_names_are_answered_and_others_are_forwarded_only_with_nat() {
    let (with_nat, isolated) = (example_index(|_| {}), example_index(|table| table.has_nat = false));
    for (name, kind, expected) in [
        ("web.default.internal", A, "NoError 10.1.16.2 10.1.16.3"),
        ("DB.Prod.Default.INTERNAL", A, "NoError 10.1.16.4"),
        ("web.default.internal", AAAA, "NoError SOA default.internal."),
        ("prod.default.internal", A, "NoError SOA default.internal."),
        ("default.internal", A, "NoError SOA default.internal."),
        ("db.default.internal", A, "NXDomain SOA default.internal."),
        ("*.web.default.internal", A, "NXDomain SOA default.internal."),
        ("web.other.internal", A, "forward"),
        ("web.notdefault.internal", A, "forward"),
        ("WEB", A, "NoError 10.1.16.2 10.1.16.3"),
        ("web", AAAA, "NoError"),
        ("web", NS, "forward"),
        ("prod", A, "forward"),
        ("db.prod", A, "forward"),
        ("4.16.1.10.IN-ADDR.arpa", PTR, "NoError db.prod.default.internal."),
        ("4.16.1.10.in-addr.arpa", A, "NoError SOA 16.1.10.in-addr.arpa."),
        ("5.16.1.10.in-addr.arpa", PTR, "NXDomain SOA 16.1.10.in-addr.arpa."),
        ("6.16.1.10.in-addr.arpa", PTR, "NXDomain SOA 16.1.10.in-addr.arpa."),
        ("04.16.1.10.in-addr.arpa", PTR, "NXDomain SOA 16.1.10.in-addr.arpa."),
        ("x.4.16.1.10.in-addr.arpa", PTR, "NXDomain SOA 16.1.10.in-addr.arpa."),
        ("31.1.10.in-addr.arpa", PTR, "NoError SOA 31.1.10.in-addr.arpa."),
        ("4.32.1.10.in-addr.arpa", PTR, "forward"),
        ("1.10.in-addr.arpa", PTR, "forward"),
        ("example.org", AXFR, "Refused"),
        ("example.org", IXFR, "Refused"),
    ] {
        assert_eq!(outcome(&query(name, kind), &with_nat), expected, "{name} type {kind}");
        assert_eq!(outcome(&query(name, kind), &isolated), expected.replace("forward", "Refused"), "{name}");
    }
}

#[test]
fn aaaa_and_ip6_arpa_records_exist_only_with_an_ipv6_subnet() {
    let apex = "3.0.0.0.2.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa";
    let reverse = |nibbles: &str| format!("{nibbles}.0.0.0.0.0.0.0.0.{apex}");
    let (no_data, no_name) = (&*format!("NoError SOA {apex}."), &*format!("NXDomain SOA {apex}."));
    for (name, kind, expected) in [
        ("web.default.internal".into(), AAAA, "NoError fd00:1:2:3::a01:1002 fd00:1:2:3::a01:1003"),
        ("web.default.internal".into(), A, "NoError 10.1.16.2 10.1.16.3"),
        ("web".into(), AAAA, "NoError fd00:1:2:3::a01:1002 fd00:1:2:3::a01:1003"),
        ("prod.default.internal".into(), AAAA, "NoError SOA default.internal."),
        (reverse("4.0.0.1.1.0.a.0").to_uppercase(), PTR, "NoError db.prod.default.internal."),
        (reverse("4.0.0.1.1.0.a.0"), AAAA, no_data),
        (reverse("0.0.1.1.0.a.0"), PTR, no_data),
        (format!("0.{apex}"), PTR, no_data),
        (apex.into(), PTR, no_data),
        (reverse("5.0.0.1.1.0.a.0"), PTR, no_name),
        (reverse("1.0.1.1.0.a.0"), PTR, no_name),
        (reverse("04.0.0.1.1.0.a.0"), PTR, no_name),
        (reverse("0.4.0.0.1.1.0.a.0"), PTR, no_name),
        (format!("4.0.0.1.1.0.a.0.1.0.0.0.0.0.0.0.{apex}"), PTR, no_name),
        (apex.replace('3', "4"), PTR, "forward"),
        (apex[2..].into(), PTR, "forward"),
    ] {
        assert_eq!(outcome(&query(&name, kind), &dual_stack_example()), expected, "{name} type {kind}");
    }
    assert_eq!(outcome(&query(&reverse("4.0.0.1.1.0.a.0"), PTR), &example_index(|_| {})), "forward");
}

#[test]
fn each_zone_has_an_soa_record_and_any_returns_all_records_of_a_name() {
    let (index, ipv6_apex) = (dual_stack_example(), "3.0.0.0.2.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa");
    for (name, kind, expected) in [
        ("Default.internal", SOA, "SOA"),
        ("default.internal", ANY, "SOA"),
        ("16.1.10.in-addr.arpa", SOA, "SOA"),
        (ipv6_apex, SOA, "SOA"),
        ("web.default.internal", ANY, "A A AAAA AAAA"),
        ("web", ANY, "A A AAAA AAAA"),
        ("4.16.1.10.in-addr.arpa", ANY, "PTR"),
        ("web.default.internal", SOA, ""),
        ("prod.default.internal", ANY, ""),
        ("missing.default.internal", ANY, ""),
    ] {
        let response = response(&query(name, kind), Transport::Udp, &index);
        let types: Vec<_> = response.answers.iter().map(|record| record.record_type().to_string()).collect();
        assert_eq!(types.join(" "), expected, "{name} type {kind}");
        assert_eq!(response.authorities.len(), usize::from(types.is_empty()), "{name} type {kind}");
    }
}

#[test]
fn the_case_of_the_question_is_echoed() {
    let response = response(&query("wEb.DEFAULT.internal", A), Transport::Udp, &example_index(|_| {}));
    assert_eq!(response.queries[0].name.to_ascii(), "wEb.DEFAULT.internal.");
    assert_eq!(response.answers[0].name.to_ascii(), "wEb.DEFAULT.internal.");
}

#[test]
fn irregular_messages_are_never_forwarded() {
    let external = || query("example.org", A);
    for (what, message, expected) in [
        ("response", patched(external(), 2, 0x81), "ignore"),
        ("short header", external()[..11].to_vec(), "ignore"),
        ("UPDATE", patched(external(), 2, 5 << 3), "NotImp"),
        ("two questions", patched(external(), 5, 2), "FormErr"),
        ("short question", external()[..20].to_vec(), "FormErr"),
        ("class CH", patched(query("web", A), 20, 3), "Refused"),
        ("dot in a label", patched(query("db-prod.default.internal", A), 15, b'.'), "NXDomain SOA default.internal."),
    ] {
        assert_eq!(outcome(&message, &example_index(|_| {})), expected, "{what}");
    }
    let future = response(&with_edns(external(), 1232, 1), Transport::Udp, &example_index(|_| {}));
    assert_eq!((u16::from(future.response_code), future.version()), (16, 0), "BADVERS");
}

#[test]
fn responses_are_truncated_at_the_size_that_the_client_accepts() {
    let record =
        |n| Record { mac: MacAddr(2, 0, 0, 0, 0, n), ip: Ipv4Addr::new(10, 1, 17, n), name: Some("big".into()) };
    let index = example_index(|table| table.records.extend((0..40).map(record)));
    let plain = || query("big.default.internal", A);
    // The header, the question, 40 records with a compressed name, and OPT.
    let size = 12 + 26 + 40 * 16 + 11;
    for (query, transport, expected) in [
        (plain(), Transport::Udp, (true, 0, false)),
        (plain(), Transport::Tcp, (false, 40, false)),
        (with_edns(plain(), size - 1, 0), Transport::Udp, (true, 0, true)),
        (with_edns(plain(), size, 0), Transport::Udp, (false, 40, true)),
        (with_edns(query("web", A), 0, 0), Transport::Udp, (false, 2, true)),
    ] {
        let response = response(&query, transport, &index);
        assert_eq!((response.truncation, response.answers.len(), response.edns.is_some()), expected);
    }
}

/// Starts a server on loopback that sends the datagrams that `respond` makes from the first query.
async fn upstream(respond: fn(Vec<u8>) -> Vec<Vec<u8>>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut query = Vec::with_capacity(512);
        let (_, client) = socket.recv_buf_from(&mut query).await.unwrap();
        for response in respond(query) {
            socket.send_to(&response, client).await.unwrap();
        }
        std::future::pending::<()>().await;
    });
    address
}

#[tokio::test]
async fn forwarding_skips_failed_servers_and_responses_that_do_not_match() {
    let silent = upstream(|_| Vec::new()).await;
    let refusing = upstream(|query| vec![patched(patched(query, 2, 0x81), 3, 5)]).await;
    let working = upstream(|query| {
        let response = patched(query.clone(), 2, 0x81);
        let (wrong_id, wrong_name) = (patched(response.clone(), 0, !query[0]), patched(response.clone(), 13, b'x'));
        vec![vec![0], query, wrong_id, wrong_name, [&response[..], b"opaque"].concat()]
    })
    .await;
    let query = query("example.org", A);
    let question = &Message::from_vec(&query).unwrap().queries[0];
    let response = Forwarder::default().forward(&query, question, Transport::Udp, &[silent, refusing, working]).await;
    assert_eq!(response, Some([&patched(query, 2, 0x81)[..], b"opaque"].concat()));
}

/// Starts a server on loopback that responds while `is_up`, and appends `label` to its responses.
async fn switchable_upstream(label: u8, is_up: Rc<Cell<bool>>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    spawn_local(async move {
        loop {
            let mut query = Vec::with_capacity(512);
            let (_, client) = socket.recv_buf_from(&mut query).await.unwrap();
            if is_up.get() {
                socket.send_to(&[patched(query, 2, 0x81), vec![label]].concat(), client).await.unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn a_silent_server_delays_one_query_and_is_preferred_again_when_it_responds() {
    let scenario = async {
        let (is_first_up, forwarder) = (Rc::new(Cell::new(false)), Forwarder::default());
        let servers =
            [switchable_upstream(1, is_first_up.clone()).await, switchable_upstream(2, Rc::new(true.into())).await];
        let query = query("example.org", A);
        let question = &Message::from_vec(&query).unwrap().queries[0];
        let responder = async || forwarder.forward(&query, question, Transport::Udp, &servers).await?.pop();
        assert_eq!(responder().await, Some(2));
        for _ in 0..10 {
            let sent = Instant::now();
            assert_eq!(responder().await, Some(2));
            assert!(sent.elapsed() < Duration::from_secs(2), "a query waited for the silent server");
        }
        is_first_up.set(true);
        let recovered = Instant::now();
        while responder().await != Some(1) {
            assert!(recovered.elapsed() < Duration::from_secs(30), "the first server stays last");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    LocalSet::new().run_until(scenario).await;
}

#[test]
fn a_guest_resolves_only_the_names_of_its_project() {
    let ip = |last| Ipv4Addr::new(10, 1, 16, last);
    let file = crate::TableFile {
        dhcp: Default::default(),
        table: example_index(|_| {}).table,
        projects: [(ip(2), 7), (ip(3), 7), (ip(4), 8)].into(),
    };
    let index = Index::parse(&serde_json::to_vec(&file).unwrap()).unwrap();
    for (name, kind) in [("db.prod.default.internal", A), ("prod.default.internal", A), ("4.16.1.10.in-addr.arpa", PTR)]
    {
        for (client, code) in [(4, "NoError"), (2, "NXDomain"), (5, "NXDomain")] {
            let outcome = outcome(&query(name, kind), index.view_for_client(ip(client).into()));
            assert!(outcome.starts_with(code), "{name} for client {client}: {outcome}");
        }
    }
}

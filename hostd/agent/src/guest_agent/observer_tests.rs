//! Tests of the observer with a manual clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use statemachine::state::{GuestFacts, GuestOs};

use super::commands::Command;
use super::observer::*;

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn everything() -> BTreeSet<Command> {
    let queries = [Query::Info, Query::Interfaces, Query::HostName, Query::Os, Query::Filesystems, Query::Ping];
    queries.map(Query::command).into()
}

fn response_to(query: Query, name: &str) -> QueryResponse {
    match query {
        Query::Info => QueryResponse::Info(everything()),
        Query::Interfaces => QueryResponse::Interfaces(BTreeSet::new()),
        Query::HostName => QueryResponse::HostName(Some(name.to_owned())),
        Query::Os => QueryResponse::Os(GuestOs::default()),
        Query::Filesystems => QueryResponse::Filesystems(BTreeSet::new()),
        Query::Ping => QueryResponse::Pong,
    }
}

/// Responds immediately to every due query, and returns the queries.
fn round(observer: &mut QueryScheduler, name: &str, now: Duration) -> Vec<Query> {
    let mut sent = Vec::new();
    while let Some(query) = observer.due_query(now) {
        sent.push(query);
        assert!(sent.len() < 10, "endless queries: {sent:?}");
        observer.on_response(response_to(query, name), now);
    }
    sent
}

fn connected() -> QueryScheduler {
    let mut observer = QueryScheduler::new(None);
    observer.on_connected(s(0));
    observer
}

#[test]
fn a_new_agent_gets_all_queries_and_one_complete_report() {
    let mut observer = QueryScheduler::new(None);
    assert_eq!((observer.due_query(s(0)), observer.next_wakeup()), (None, None), "no agent is connected");
    observer.on_connected(s(0));
    let mut sent = Vec::new();
    while let Some(query) = observer.due_query(s(0)) {
        assert_eq!(observer.take_report(s(0)), None, "only complete facts are reported");
        sent.push(query);
        observer.on_response(response_to(query, "web"), s(0));
    }
    assert_eq!(sent, [Query::Info, Query::Interfaces, Query::HostName, Query::Os, Query::Filesystems]);
    assert_eq!(observer.next_wakeup(), Some(s(0)), "a report is due");
    let facts = observer.take_report(s(0)).unwrap();
    assert_eq!(facts.hostname.as_deref(), Some("web"));
    assert_eq!(observer.take_report(s(500)), None, "nothing changed");
}

#[test]
fn each_query_has_its_interval() {
    let mut observer = connected();
    let mut times: BTreeMap<Query, Vec<u64>> = BTreeMap::new();
    for second in 0..=600 {
        for query in round(&mut observer, "web", s(second)) {
            times.entry(query).or_default().push(second);
        }
    }
    assert_eq!(times[&Query::HostName], [0, 300, 600]);
    assert_eq!(times[&Query::Info], [0, 300, 600]);
    assert_eq!(times[&Query::Interfaces].len(), 21);
    assert_eq!(times[&Query::Ping][..4], [10, 20, 40, 50], "any response postpones the ping");
}

#[test]
fn changes_are_reported_at_most_every_half_minute_and_none_is_lost() {
    let mut observer = connected();
    round(&mut observer, "one", s(0));
    observer.take_report(s(0)).unwrap();
    observer.on_response(response_to(Query::HostName, "two"), s(5));
    observer.on_response(response_to(Query::HostName, "three"), s(6));
    assert_eq!(observer.take_report(s(29)), None);
    assert_eq!(observer.next_wakeup(), Some(s(16)), "a ping");
    round(&mut observer, "three", s(29));
    assert_eq!(observer.next_wakeup(), Some(s(30)));
    assert_eq!(observer.take_report(s(30)).unwrap().hostname.as_deref(), Some("three"));
    observer.on_response(response_to(Query::HostName, "four"), s(31));
    observer.on_response(response_to(Query::HostName, "three"), s(32));
    assert_eq!(observer.take_report(s(100)), None, "the facts equal the last report");
}

#[test]
fn what_an_earlier_process_reported_is_not_reported_again() {
    let known = GuestFacts { hostname: Some("web".into()), os: Some(GuestOs::default()), ..GuestFacts::default() };
    let mut observer = QueryScheduler::new(Some(known));
    observer.on_connected(s(0));
    round(&mut observer, "web", s(0));
    assert_eq!(observer.take_report(s(0)), None);
    observer.on_response(response_to(Query::HostName, "other"), s(1));
    assert!(observer.take_report(s(1)).is_some());
}

#[test]
fn only_supported_queries_are_sent_and_awaited() {
    let mut observer = connected();
    observer.on_response(QueryResponse::Info(BTreeSet::from([Command::Info, Command::HostName])), s(0));
    assert_eq!(round(&mut observer, "old", s(0)), [Query::HostName]);
    assert_eq!(observer.take_report(s(0)).unwrap().hostname.as_deref(), Some("old"));
    assert_eq!(round(&mut observer, "old", s(299)), [], "not even a ping");
    // The agent rejects a command that it listed. The facts are complete without it.
    let mut observer = connected();
    observer.on_response(response_to(Query::Info, ""), s(0));
    observer.on_failure(Query::Filesystems, QueryFailure::Rejected, s(0));
    assert_eq!(round(&mut observer, "web", s(0)), [Query::Interfaces, Query::HostName, Query::Os]);
    assert!(observer.take_report(s(0)).is_some());
}

#[test]
fn an_unresponsive_agent_is_only_pinged_with_backoff() {
    let mut observer = connected();
    observer.on_response(response_to(Query::Info, ""), s(0));
    observer.on_failure(Query::Interfaces, QueryFailure::Timeout, s(5));
    assert!(!observer.is_unresponsive(), "one timeout is tolerated");
    let mut pings = Vec::new();
    for second in 5..1000 {
        if let Some(query) = observer.due_query(s(second)) {
            assert_eq!(query, Query::Ping);
            pings.push(second);
            observer.on_failure(query, QueryFailure::Timeout, s(second));
        }
    }
    assert_eq!(pings, [15, 35, 75, 155, 315, 615, 915]);
    assert!(observer.is_unresponsive());
    observer.on_response(QueryResponse::Pong, s(1000));
    assert!(!observer.is_unresponsive());
    assert_eq!(round(&mut observer, "web", s(1000)).len(), 5, "the due queries are sent");
}

#[test]
fn a_reconnect_repeats_all_queries_and_drops_old_facts() {
    let mut observer = connected();
    round(&mut observer, "one", s(0));
    observer.take_report(s(0)).unwrap();
    observer.on_disconnected();
    assert_eq!((observer.due_query(s(100)), observer.take_report(s(100))), (None, None));
    observer.on_connected(s(100));
    observer.on_response(QueryResponse::Info(BTreeSet::from([Command::Info, Command::OsInfo])), s(100));
    round(&mut observer, "two", s(100));
    assert_eq!(observer.take_report(s(100)).unwrap().hostname, None);
}

#[derive(Debug, Clone)]
enum ObserverInput {
    Wait(u64),
    Respond { name: u8 },
    Fail(bool),
    Reconnect,
}

fn step() -> impl Strategy<Value = ObserverInput> {
    prop_oneof![
        4 => (1u64..40_000).prop_map(ObserverInput::Wait),
        8 => (0u8..3).prop_map(|name| ObserverInput::Respond { name }),
        2 => any::<bool>().prop_map(ObserverInput::Fail),
        1 => Just(ObserverInput::Reconnect),
    ]
}

proptest! {
    /// Whatever the guest does, reports are half a minute apart and differ, no query is sent early, and the final facts
    /// are reported.
    #[test]
    fn reports_are_rare_and_the_last_is_true(steps in prop::collection::vec(step(), 0..300)) {
        let mut observer = connected();
        let mut now = Duration::ZERO;
        let mut last: Option<(Duration, GuestFacts)> = None;
        let mut sent: BTreeMap<Query, Duration> = BTreeMap::new();
        let mut name = "n0".to_owned();
        for step in steps {
            match step {
                ObserverInput::Wait(milliseconds) => now += Duration::from_millis(milliseconds),
                ObserverInput::Reconnect => {
                    observer.on_disconnected();
                    observer.on_connected(now);
                    sent.clear();
                }
                ObserverInput::Respond { .. } | ObserverInput::Fail(_) => {
                    let Some(query) = observer.due_query(now) else { continue };
                    if let Some(before) = sent.insert(query, now) {
                        prop_assert!(now - before >= PING_INTERVAL, "{query:?}");
                    }
                    match step {
                        ObserverInput::Respond { name: number } => {
                            name = format!("n{number}");
                            observer.on_response(response_to(query, &name), now);
                        }
                        ObserverInput::Fail(true) => observer.on_failure(query, QueryFailure::Timeout, now),
                        _ => observer.on_failure(query, QueryFailure::Rejected, now),
                    }
                }
            }
            if let Some(facts) = observer.take_report(now) {
                if let Some((at, before)) = &last {
                    prop_assert!(now - *at >= REPORT_INTERVAL);
                    prop_assert_ne!(before, &facts);
                }
                last = Some((now, facts));
            }
        }
        // The guest responds from here on, so the facts are current after the longest backoff plus one interval.
        let end = now + PING_INTERVAL_MAX + OTHER_FACTS_INTERVAL + REPORT_INTERVAL;
        while let Some(next) = observer.next_wakeup().filter(|next| *next <= end) {
            now = now.max(next);
            round(&mut observer, &name, now);
            if let Some(facts) = observer.take_report(now) {
                last = Some((now, facts));
            }
        }
        prop_assert_eq!(last.map(|(_, facts)| facts.hostname), Some(Some(name)));
    }
}

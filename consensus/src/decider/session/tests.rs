//! Tests of the session rules, without a runtime.

use statemachine::command::{Actor, Command, HostCandidate, HostFacts, IdempotencyKey};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::{Capacity, Fingerprint, RunStrategy, VmSpec};
use statemachine::{BootId, HostId, SiteId};
use uuid::Uuid;

use super::*;

const NOW_MS: u64 = 1_763_000_000_000;

fn root(command: Command) -> Request {
    Request { actor: Actor::Root(HostId(1)), origin: HostId(1), idempotency: None, command }
}

fn define(name: &str) -> Request {
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/srv/vmlinuz".to_owned(), ..VmSpec::default() };
    root(Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Halted })
}

/// A site with its first batch applied.
fn site() -> Fold {
    let facts = HostFacts {
        boot: BootId(Uuid::from_u128(1)),
        capacity: Capacity { cpu_threads: 4, memory_mib: 4096 },
        feature_level: FEATURE_LEVEL,
        version: "0.1.0".to_owned(),
        clock_runs_while_stopped: true,
        watchdog_timeout_ms: None,
    };
    let first_host = HostCandidate {
        name: "host1".to_owned(),
        address: "192.0.2.1:7443".to_owned(),
        public_key: Fingerprint([1; 32]),
        facts,
    };
    let command = Command::SiteInit {
        site: SiteId(Uuid::from_u128(7)),
        name: "site".to_owned(),
        ca: Fingerprint([9; 32]),
        first_host,
    };
    let mut fold = Fold::default();
    match fold.decide(&root(command), NOW_MS) {
        Decision::Batch { batch, encoded, .. } => fold.append(&batch, &encoded),
        other => panic!("a site begins, not {other:?}"),
    }
    fold
}

fn seqs(range: std::ops::RangeInclusive<u64>) -> Vec<Applied> {
    range.map(|seq| Applied::Applied(Seq(seq))).collect()
}

fn released(session: &mut DeciderSession<&'static str>) -> Vec<&'static str> {
    std::iter::from_fn(|| session.pop_ready_response()).map(|(waiter, _)| waiter).collect()
}

#[test]
fn a_response_waits_until_its_own_batch_is_applied() {
    let mut session = DeciderSession::begin(&site());
    session.decide(&define("web1"), NOW_MS, "first");
    assert_eq!(session.take_entry().unwrap().len(), 1);
    session.decide(&define("web2"), NOW_MS, "second");
    assert_eq!(session.take_entry().unwrap().len(), 1);
    assert!(released(&mut session).is_empty(), "no seq is returned before it is applied");
    session.on_entry_applied(&seqs(2..=2)).unwrap();
    assert_eq!(released(&mut session), ["first"]);
    session.on_entry_applied(&seqs(3..=3)).unwrap();
    assert_eq!(released(&mut session), ["second"]);
}

#[test]
fn a_rejection_and_a_duplicate_wait_for_the_batch_that_they_depend_on() {
    let mut keyed = define("web1");
    keyed.idempotency = Some(IdempotencyKey { key: "k".to_owned(), body_hash: [1; 32] });
    let mut session = DeciderSession::begin(&site());
    session.decide(&keyed, NOW_MS, "creates");
    session.decide(&define("web1"), NOW_MS, "name taken");
    session.decide(&keyed, NOW_MS, "retry");
    assert_eq!(session.take_entry().unwrap().len(), 1);
    assert!(released(&mut session).is_empty(), "web1 may yet be lost with its leader");
    session.on_entry_applied(&seqs(2..=2)).unwrap();
    let outcomes: Vec<_> = std::iter::from_fn(|| session.pop_ready_response()).collect();
    assert_eq!(outcomes.iter().map(|(waiter, _)| *waiter).collect::<Vec<_>>(), ["creates", "name taken", "retry"]);
    assert_eq!(outcomes[0].1, outcomes[2].1, "the retry gets the same result");
    assert!(matches!(outcomes[1].1, Err(Rejection::NameTaken { .. })));
}

#[test]
fn a_no_op_waits_for_an_empty_entry_that_confirms_the_leadership() {
    let mut session = DeciderSession::begin(&site());
    assert_eq!(session.take_entry(), None, "no command was decided");
    session.decide(&define("web1"), NOW_MS, "creates");
    assert_eq!(session.take_entry().unwrap().len(), 1);
    session.decide(&root(Command::HostActivate { host: HostId(1) }), NOW_MS, "nothing to change");
    session.decide(&root(Command::HostActivate { host: HostId(9) }), NOW_MS, "no such host");
    assert_eq!(session.take_entry(), Some(Vec::new()), "nothing for the log");
    session.on_entry_applied(&seqs(2..=2)).unwrap();
    assert_eq!(released(&mut session), ["creates"], "an entry from before the request does not confirm the leadership");
    session.on_entry_applied(&[]).unwrap();
    assert_eq!(released(&mut session), ["nothing to change", "no such host"]);
}

#[test]
fn a_superseded_batch_ends_the_session_and_all_who_wait_must_retry() {
    let mut session = DeciderSession::begin(&site());
    for (name, waiter) in [("web1", "one"), ("web2", "two"), ("web3", "three")] {
        session.decide(&define(name), NOW_MS, waiter);
        session.take_entry().unwrap();
    }
    session.on_entry_applied(&seqs(2..=2)).unwrap();
    assert_eq!(released(&mut session), ["one"]);
    let broken = session.on_entry_applied(&[Applied::Superseded]).unwrap_err();
    assert_eq!(broken, SessionError::Superseded { expected: Seq(3) });
    assert!(released(&mut session).is_empty());
    assert_eq!(session.into_waiters().collect::<Vec<_>>(), ["two", "three"]);
}

#[test]
fn a_result_for_other_batches_is_never_taken_for_ours() {
    for results in [seqs(3..=3), Vec::new()] {
        let mut session = DeciderSession::begin(&site());
        session.decide(&define("web1"), NOW_MS, "one");
        session.take_entry().unwrap();
        assert!(matches!(session.on_entry_applied(&results), Err(SessionError::UnexpectedResult { .. })));
    }
    let mut idle: DeciderSession<&str> = DeciderSession::begin(&site());
    assert!(matches!(idle.on_entry_applied(&seqs(2..=2)), Err(SessionError::UnexpectedResult { .. })));
}

#[test]
fn an_entry_is_full_at_its_count_and_holds_its_batches_in_order() {
    let mut session = DeciderSession::begin(&site());
    for index in 0..MAX_ENTRY_COMMANDS {
        assert!(!session.is_full());
        session.decide(&define(&format!("vm{index}")), NOW_MS, "waits");
    }
    assert!(session.is_full());
    let mut replay = site();
    for sealed in session.take_entry().unwrap() {
        assert!(matches!(replay.apply_encoded(&sealed), Ok(Applied::Applied(_))));
    }
    assert_eq!(replay.head.seq, Seq(1 + MAX_ENTRY_COMMANDS as u64));
    assert!(!session.is_full());
}

#[test]
fn commands_share_an_entry_while_two_are_in_flight() {
    let mut session = DeciderSession::begin(&site());
    assert!(!session.should_propose(), "nothing was decided");
    for name in ["web1", "web2"] {
        session.decide(&define(name), NOW_MS, name);
        assert!(session.should_propose(), "{name} does not wait");
        session.take_entry().unwrap();
    }
    for name in ["web3", "web4"] {
        session.decide(&define(name), NOW_MS, name);
        assert!(!session.should_propose(), "{name} waits");
    }
    session.on_entry_applied(&seqs(2..=2)).unwrap();
    session.on_entry_applied(&seqs(3..=3)).unwrap();
    assert_eq!(released(&mut session), ["web1", "web2"], "the open entry is not acknowledged");
    assert!(session.should_propose());
    assert_eq!(session.take_entry().unwrap().len(), 2);
    session.on_entry_applied(&seqs(4..=5)).unwrap();
    assert_eq!(released(&mut session), ["web3", "web4"]);
}

#[test]
fn full_entries_are_proposed_up_to_the_limit() {
    let mut session = DeciderSession::begin(&site());
    let invalid = define("");
    for in_flight in 0..=MAX_ENTRIES_IN_FLIGHT {
        (0..MAX_ENTRY_COMMANDS).for_each(|_| session.decide(&invalid, NOW_MS, "rejected"));
        assert_eq!(session.should_propose(), in_flight < MAX_ENTRIES_IN_FLIGHT, "with {in_flight} in flight");
        session.take_entry().unwrap();
    }
}

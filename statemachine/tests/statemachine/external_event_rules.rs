//! Events that other programs write to the log.

use statemachine::command::{Command, ExternalEvent, InventoryCommand};
use statemachine::ids::{HostId, VmId};

use crate::cluster::Cluster;

fn record(change: impl FnOnce(&mut ExternalEvent)) -> Command {
    let mut event = ExternalEvent { origin: "monitor".to_owned(), message: "full".to_owned(), ..Default::default() };
    change(&mut event);
    InventoryCommand::ExternalEventRecord { event: Box::new(event) }.into()
}

#[test]
fn an_external_event_needs_plain_text_and_existing_objects() {
    let mut cluster = Cluster::of(1);
    for (command, expected) in [
        (record(|it| it.message = "a\r\nBcc: b".to_owned()), "control characters"),
        (record(|it| it.message = "x".repeat(4097)), "4096"),
        (record(|it| it.origin = " ".to_owned()), "origin"),
        (record(|it| it.vm = Some(VmId::default())), "00000000"),
        (record(|it| it.host = Some(HostId(99))), "99"),
    ] {
        let error = cluster.root(command).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_custom_id_is_unique_for_its_origin_until_it_is_the_oldest_of_too_many() {
    let mut cluster = Cluster::of(1);
    let with_id = |id| record(|it| it.custom_id = Some(id));
    // The oldest id is not the lowest.
    let first = cluster.root(with_id(i32::MAX)).unwrap().seq;
    let error = cluster.root(with_id(i32::MAX)).unwrap_err().to_string();
    assert!(error.contains(&format!("event {first}")), "{error}");
    cluster.root(record(|it| (it.origin, it.custom_id) = ("other".to_owned(), Some(i32::MAX)))).unwrap();
    for id in 1..ExternalEvent::MAX_DEDUP_IDS as i32 {
        cluster.root(with_id(id)).unwrap();
    }
    assert_eq!(cluster.fold.state.external_event_ids.len(), ExternalEvent::MAX_DEDUP_IDS);
    cluster.root(with_id(1)).unwrap_err();
    cluster.root(with_id(i32::MAX)).unwrap();
}

//! The ledger, and the decisions that rest on it.

use std::fs;

use backup_protocol::*;
use rustic_core::FileType;

use super::fixture::*;
use crate::error::Error;

fn expire(fixture: &Fixture, order: RetentionOrder) -> Vec<String> {
    match fixture.run(Operation::ApplyRetention(Box::new(order)), Host::default()).unwrap() {
        Response::Expired { backups } => backups,
        other => panic!("{other:?}"),
    }
}

fn annotate(fixture: &Fixture, backup: &str, note: Option<&str>, is_protected: Option<bool>) {
    let operation = Operation::Annotate { backup: backup.into(), note: note.map(Into::into), is_protected };
    fixture.run(operation, Host::default()).unwrap();
}

/// `present`, `missing`, or who has removed the backup.
fn fates(fixture: &Fixture) -> Vec<String> {
    let fate = |entry: LedgerEntry| match entry.presence {
        Presence::Present => "present".to_owned(),
        Presence::Missing => "missing".to_owned(),
        Presence::Removed { by, .. } => by,
    };
    fixture.ledger().into_iter().map(fate).collect()
}

fn rebuild(fixture: &Fixture) {
    fixture.run(Operation::RebuildLedger { by: "carol".into() }, Host::default()).unwrap();
}

#[test]
fn the_ledger_distinguishes_removed_backups_from_those_that_restic_has_forgotten() {
    let fixture = Fixture::new();
    let ids = [1, 2, 3, 4, 5].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 4)));
    assert_eq!(expire(&fixture, retention_order(4)), ids[..1]);
    fixture.run(Operation::Remove { backups: vec![ids[1].clone()], by: "alice".into() }, Host::default()).unwrap();
    fixture.shell(&format!("restic forget {} {}", ids[2], ids[3]));
    let expired = "the retention of schedule nightly";
    assert_eq!(fates(&fixture), [expired, "alice", "missing", "missing", "present"]);
    assert_eq!(fixture.list(), ids[4..]);

    fixture.run(Operation::Remove { backups: vec![ids[2].clone()], by: "bob".into() }, Host::default()).unwrap();
    let Ok(Response::Backups(missing)) = fixture.run(Operation::ListMissing, Host::default()) else { panic!() };
    assert_eq!(missing.into_iter().map(|it| it.id).collect::<Vec<_>>(), ids[3..4]);
    rebuild(&fixture);
    assert_eq!(fates(&fixture), [expired, "alice", "bob", "carol", "present"]);
    assert_eq!(walk(&fixture.root().join("ledger")).len(), 1);
    fixture.assert_restic_check_passes();
}

#[test]
fn a_backup_that_restic_has_tagged_or_that_an_earlier_release_has_removed_is_not_missing() {
    let fixture = Fixture::new();
    let earlier = fixture.backup(&mut Disk::random(4096, 1), None).info.id;
    fs::remove_file(fixture.root().join("snapshots").join(earlier)).unwrap();
    let tagged = fixture.backup_with(&[], 1, made_at(1, 1));
    fixture.shell(&format!("restic tag --add audited {tagged}"));
    let sorted_fates = || fates(&fixture).into_iter().collect::<std::collections::BTreeSet<_>>();
    assert_eq!(Vec::from_iter(sorted_fates()), ["a program that gave it a new id", "present"]);
    fixture.delete(&fixture.list()[0]).unwrap();
    assert_eq!(Vec::from_iter(sorted_fates()), ["a program that gave it a new id", "a user"]);
}

#[test]
fn a_backup_keeps_its_protection_and_its_note_after_restic_has_tagged_it() {
    let fixture = Fixture::new();
    let ids = [1, 2, 3].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 1)));
    annotate(&fixture, &ids[0], Some("audit"), Some(true));
    fixture.shell(&format!("restic tag --add audited {}", ids[0]));
    assert_eq!(expire(&fixture, retention_order(1)), ids[1..2]);
    rebuild(&fixture);
    let tagged = fixture.ledger().into_iter().find(LedgerEntry::is_present).unwrap();
    assert_eq!((tagged.note.as_str(), &tagged.holders[..]), ("audit", &["protected".to_owned()][..]));
    annotate(&fixture, &tagged.info.id, None, Some(false));
    assert_eq!(expire(&fixture, retention_order(1)), [tagged.info.id]);
}

#[test]
fn two_backups_of_one_checkpoint_count_as_one_and_expire_together() {
    let fixture = Fixture::new();
    let first = fixture.backup_with(&[], 1, made_at(1, 2));
    let mut twins = [2, 3].map(|time| fixture.backup_with(&[], time, made_at(2, 2)));
    assert!(expire(&fixture, retention_order(2)).is_empty());
    assert_eq!(expire(&fixture, retention_order(1)), [first]);
    fixture.backup_with(&[], 4, made_at(4, 2));
    let mut expired = expire(&fixture, retention_order(1));
    expired.sort();
    twins.sort();
    assert_eq!(expired, twins);
}

#[test]
fn the_backups_of_a_restored_site_follow_those_of_its_earlier_history_after_a_clock_was_set_back() {
    let fixture = Fixture::new();
    let restored = |seq| Provenance { timeline_id: "second".into(), generation: 1, ..made_at(seq, 1) };
    let earlier = fixture.backup_with(&[], 50, made_at(9, 1));
    let later = [(10, 3), (11, 4)].map(|(day, seq)| fixture.backup_with(&[], day, restored(seq)));
    assert_eq!(fixture.list(), [earlier.clone(), later[0].clone(), later[1].clone()]);
    let timelines = vec![(0, "first".to_owned()), (2, "second".to_owned())];
    assert_eq!(expire(&fixture, RetentionOrder { timelines, ..retention_order(1) }), [earlier, later[0].clone()]);
}

#[test]
fn a_lost_or_damaged_ledger_is_rebuilt_from_the_snapshots() {
    let fixture = Fixture::new().without_cache();
    let provenance = Provenance { failover_claim: 7, is_standby: true, generation: 2, ..made_at(9, 3) };
    let id = fixture.backup_with(&[], 1, provenance.clone());
    annotate(&fixture, &id, None, Some(true));
    let before = fixture.ledger();
    assert_eq!((&before[0].provenance, &before[0].holders[..]), (&Some(provenance), &["protected".to_owned()][..]));

    flip_bit(&walk(&fixture.root().join("ledger"))[0], 20);
    assert_eq!(fixture.ledger(), before);
    assert!(fixture.verify().problems[0].contains("rebuild-ledger"));
    rebuild(&fixture);
    fixture.assert_healthy();
    fs::remove_dir_all(fixture.root().join("ledger")).unwrap();
    assert_eq!(fixture.ledger(), before);
    rebuild(&fixture);
    fs::remove_file(fixture.root().join("snapshots").join(id)).unwrap();
    assert_eq!(fates(&fixture), ["missing"]);
}

#[test]
fn a_removal_that_fails_or_overlaps_a_listing_makes_no_backup_missing() {
    let fixture = Fixture::new();
    let id = fixture.backup_with(&[], 1, made_at(1, 1));
    let failing =
        fixture.with_hook(|call, _| if call == Call::Remove { Err(Error::unreachable("down")) } else { Ok(()) });
    assert_fails(failing.delete(&id), FailureKind::Unreachable, "down");
    assert_eq!(fates(&fixture), ["present"]);

    let (id, other) = (fixture.backup_with(&[], 2, made_at(2, 1)), fixture.clone());
    let overlapped = fixture.with_hook(move |call, kind| {
        if (call, kind) == (Call::List, FileType::Snapshot) {
            other.delete(&id).unwrap();
        }
        Ok(())
    });
    assert_eq!(fates(&overlapped), ["present", "a user"]);
}

#[test]
fn a_clock_that_was_set_back_changes_neither_the_order_nor_what_retention_keeps() {
    let fixture = Fixture::new();
    let ids = [(1, 50), (2, 60), (3, 10)].map(|(seq, day)| fixture.backup_with(&[], day, made_at(seq, 1)));
    assert_eq!(fixture.list(), ids);
    assert_eq!(expire(&fixture, retention_order(1)), ids[..2]);
}

#[test]
fn a_restored_site_keeps_the_backups_of_its_lost_future_under_their_own_retention() {
    let fixture = Fixture::new();
    let known = fixture.backup_with(&[], 1, made_at(10, 30));
    let lost = [20, 21].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 2)));
    let later =
        fixture.backup_with(&[], 30, Provenance { timeline_id: "second".into(), generation: 1, ..made_at(16, 1) });
    let timelines = vec![(0, "first".into()), (15, "second".into())];
    assert_eq!(expire(&fixture, RetentionOrder { timelines, ..retention_order(1) }), [known, lost[0].clone()]);
    assert_eq!(fixture.list(), [lost[1].clone(), later]);
}

#[test]
fn the_backups_of_a_restored_copy_do_not_displace_the_later_ones_of_a_site_that_kept_running() {
    let fixture = Fixture::new();
    let of_copy =
        fixture.backup_with(&[], 1, Provenance { timeline_id: "second".into(), generation: 1, ..made_at(90, 1) });
    fixture.backup_with(&[], 2, made_at(10, 1));
    let response = fixture.run(Operation::ApplyRecordedRetention, Host::default());
    assert_eq!(response, Ok(Response::Expired { backups: vec![of_copy] }));
}

#[test]
fn a_forged_ledger_file_does_not_shorten_the_retention() {
    let fixture = Fixture::new();
    let ids = [1, 2].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 5)));
    let entries = fixture.ledger();
    fs::remove_dir_all(fixture.root().join("ledger")).unwrap();
    for mut entry in entries {
        entry.provenance.as_mut().unwrap().retention = Some(keep_last(1));
        crate::ledger::record_backup(&fixture.repository, &entry);
    }
    fixture.run(Operation::ApplyRecordedRetention, Host::default()).unwrap();
    assert_eq!(fixture.list(), ids);
}

#[test]
fn a_protected_backup_with_a_corrupt_snapshot_file_can_be_unprotected() {
    let fixture = Fixture::new();
    let id = fixture.backup_with(&[], 1, made_at(1, 1));
    annotate(&fixture, &id, None, Some(true));
    flip_bit(&fixture.root().join("snapshots").join(&id), 40);
    annotate(&fixture, &id, None, Some(false));
    assert!(fixture.ledger()[0].holders.is_empty());
}

#[test]
fn new_backups_can_extend_but_not_shorten_the_recorded_retention() {
    for (newest_keeps, expired) in [(1, 1), (4, 0)] {
        let fixture = Fixture::new();
        let mut without_provenance = Host::default().order(None);
        without_provenance.manifest.label.at_ms = 1;
        fixture.submit(without_provenance, Host::default()).unwrap();
        let ids = [(1, 3), (2, 3), (3, 3), (4, newest_keeps)]
            .map(|(seq, last)| fixture.backup_with(&[], seq, made_at(seq, last)));
        let response = fixture.run(Operation::ApplyRecordedRetention, Host::default());
        assert_eq!(response, Ok(Response::Expired { backups: ids[..expired].to_vec() }));
    }
}

#[test]
fn a_preview_names_what_the_retention_then_removes_and_both_skip_protected_backups() {
    let fixture = Fixture::new();
    let ids = [1, 2, 3].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 1)));
    annotate(&fixture, &ids[0][..8], None, Some(true));
    let files = walk(&fixture.root());
    assert_eq!(expire(&fixture, RetentionOrder { is_preview: true, ..retention_order(1) }), ids[1..2]);
    assert_eq!(walk(&fixture.root()), files);
    assert_eq!(expire(&fixture, retention_order(1)), ids[1..2]);
    annotate(&fixture, &ids[0], None, Some(false));
    assert_eq!(expire(&fixture, retention_order(1)), ids[..1]);
}

#[test]
fn merging_keeps_the_latest_note_the_removals_and_the_missing_backups() {
    let fixture = Fixture::new();
    let ids = [1, 2, 3].map(|seq| fixture.backup_with(&[], seq, made_at(seq, 9)));
    fixture.delete(&ids[0]).unwrap();
    fs::remove_file(fixture.root().join("snapshots").join(&ids[1])).unwrap();
    (0..64).rev().for_each(|number| annotate(&fixture, &ids[2], Some(&format!("note {number}")), None));
    let before = fixture.ledger();
    assert_eq!(before[2].note, "note 0");
    assert!(expire(&fixture, retention_order(9)).is_empty());
    assert_eq!(walk(&fixture.root().join("ledger")).len(), 1);
    assert_eq!(fixture.ledger(), before);
    assert_eq!(fates(&fixture), ["a user", "missing", "present"]);

    let without_snapshot_reads = fixture.without_cache().with_hook(|call, kind| match (call, kind) {
        (Call::Read, FileType::Snapshot) => Err(Error::unreachable("the ledger has every backup")),
        _ => Ok(()),
    });
    fixture.delete(&ids[1]).unwrap();
    assert_eq!(without_snapshot_reads.list(), ids[2..]);
}

#[test]
fn an_incomplete_group_does_not_displace_the_last_complete_one() {
    let fixture = Fixture::new();
    // The fixture has one VM, so a group of two lacks a member.
    let in_group = |seq: u64, size: u32| {
        fixture.backup_with(&[], seq, Provenance { group: Some(GroupLabel { id: seq, size }), ..made_at(seq, 1) })
    };
    let ids = [in_group(1, 1), in_group(2, 1), in_group(3, 2), in_group(4, 2)];
    assert_eq!(fixture.ledger()[3].group(), Some(GroupLabel { id: 4, size: 2 }));
    assert_eq!(expire(&fixture, retention_order(1)), [ids[0].clone(), ids[2].clone()]);
    in_group(5, 1);
    assert_eq!(expire(&fixture, retention_order(1)), [ids[1].clone(), ids[3].clone()]);
}

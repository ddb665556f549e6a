//! Delete, expire and prune, alone and beside backups.

use std::sync::{Arc, Mutex, Once};

use backup_protocol::*;
use jiff::{SignedDuration, Timestamp};
use rustic_core::FileType;
use rustic_core::repofile::{BlobType, IndexFile, IndexPack};

use super::fixture::*;
use crate::error::Error;
use crate::prune::GracePeriods;

/// A repository with the data of a disk, but without a backup that needs it.
fn with_unused_data() -> (Fixture, Disk) {
    let fixture = Fixture::new();
    let mut disk = Disk::random(2 * MIB, 1);
    fixture.delete(&fixture.backup(&mut disk, None).info.id).unwrap();
    (fixture, disk)
}

/// Prunes as if all packs were a day old.
fn prune(fixture: &Fixture) -> Response {
    crate::prune::run(&fixture.repository, GracePeriods { min_pack_age: SignedDuration::ZERO, ..GracePeriods::DEFAULT })
        .unwrap()
}

/// A view that runs an action once, before the first matching access to the store.
fn before(fixture: &Fixture, trigger: (Call, FileType), action: impl Fn(&Fixture) + Send + Sync + 'static) -> Fixture {
    let (other, once) = (fixture.clone(), Once::new());
    fixture.with_hook(move |call, kind| {
        if (call, kind) == trigger {
            once.call_once(|| action(&other));
        }
        Ok(())
    })
}

/// Removes all index files, and returns the packs that were live.
fn take_index(fixture: &Fixture) -> Vec<IndexPack> {
    let packs = fixture.live_packs();
    fixture.files(FileType::Index).iter().for_each(|path| std::fs::remove_file(path).unwrap());
    packs
}

fn add_marks(fixture: &Fixture, mut packs: Vec<IndexPack>, age: SignedDuration) {
    let marked = crate::rustic_time::to_rustic(Timestamp::now() - age);
    packs.iter_mut().for_each(|pack| pack.time = Some(marked));
    let file = IndexFile { packs_to_delete: packs, ..IndexFile::default() };
    let (id, data) = crate::index::encode(&fixture.repository, &file).unwrap();
    fixture.repository.store.write(FileType::Index, &id, vec![data]).unwrap();
}

#[test]
fn an_old_mark_does_not_remove_a_pack_that_is_live_again() {
    let (fixture, _) = with_unused_data();
    add_marks(&fixture, fixture.live_packs(), SignedDuration::from_hours(48));
    // The second prune finds the new marks of the first.
    for _ in 0..2 {
        assert!(matches!(prune(&fixture), Response::Pruned { freed_bytes: 0, .. }));
    }
    assert_eq!(fixture.prune_a_day_later().unwrap() / MIB, 2);
}

#[test]
fn the_grace_period_starts_at_the_latest_mark() {
    let (fixture, _) = with_unused_data();
    let packs = take_index(&fixture);
    for hours in [48, 1] {
        add_marks(&fixture, packs.clone(), SignedDuration::from_hours(hours));
    }
    assert!(matches!(prune(&fixture), Response::Pruned { freed_bytes: 0, .. }));
    assert_eq!(fixture.prune_a_day_later().unwrap() / MIB, 2);
}

#[test]
fn one_prune_makes_the_marked_packs_of_a_backup_live() {
    let (fixture, mut disk) = (Fixture::new(), Disk::random(2 * MIB, 1));
    let backup = fixture.backup(&mut disk, None);
    let packs = take_index(&fixture);
    add_marks(&fixture, packs.clone(), SignedDuration::from_hours(48));
    assert!(matches!(prune(&fixture), Response::Pruned { freed_bytes: 0, .. }));
    assert!(packs.iter().all(|pack| fixture.live_packs().iter().any(|live| live.id == pack.id)));
    fixture.assert_restores(&backup, &disk);
}

#[test]
fn prune_frees_space_only_after_the_grace_period() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(8 * MIB, 1);
    let first = fixture.backup(&mut disk, None);
    disk.write_random(0..6 * MIB, 2);
    let second = fixture.backup(&mut disk, Some(&first));
    let unknown = Operation::Delete { backups: vec![first.info.id.clone(), "0".repeat(64)] };
    assert_fails(fixture.run(unknown, Host::default()), FailureKind::NotFound, "does not exist");
    fixture.delete(&first.info.id).unwrap();
    let leftover = fixture.root().join("index/.quorate-tmp-of-a-killed-worker");
    std::fs::write(&leftover, "").unwrap();
    for _ in 0..2 {
        assert!(matches!(prune(&fixture), Response::Pruned { freed_bytes: 0, .. }));
    }
    assert!(leftover.exists());
    assert!(fixture.prune_a_day_later().unwrap() >= 8 * MIB);
    assert!(!leftover.exists());

    let Response::Pruned { stored_bytes, .. } = prune(&fixture) else { panic!() };
    let files = walk(&fixture.root())
        .into_iter()
        .filter(|path| path.is_file() && !path.ends_with("config") && !path.ends_with(".reserve-0"))
        .filter(|path| !path.parent().unwrap().ends_with("ledger"));
    assert_eq!(stored_bytes, files.map(|path| path.metadata().unwrap().len()).sum::<u64>());
    assert!((8 * MIB..9 * MIB).contains(&stored_bytes));
    fixture.assert_restores(&second, &disk);
    fixture.assert_healthy();
}

#[test]
fn a_backup_that_overlaps_a_prune_is_restorable_with_restic() {
    // The prune runs before the backup's index is written, and after the backup's last check.
    for trigger in [(Call::Write, FileType::Index), (Call::Write, FileType::Snapshot)] {
        let (fixture, mut disk) = with_unused_data();
        let backup = before(&fixture, trigger, |fixture| drop(prune(fixture))).backup(&mut disk, None);
        assert!(backup.info.added_bytes < MIB, "the backup must rely on the packs that the prune marks");
        fixture.assert_restic_restores(&backup, &[&disk]);
        fixture.prune_a_day_later().unwrap();
        fixture.prune_a_day_later().unwrap();
        fixture.without_cache().assert_restores(&backup, &disk);
        fixture.assert_healthy();
    }
}

#[test]
fn a_prune_recovers_a_backup_that_was_committed_after_its_plan() {
    let (fixture, disk) = with_unused_data();
    let (backup, source) = (Arc::new(Mutex::new(None)), disk.clone());
    let slot = backup.clone();
    let commit = move |fixture: &Fixture| *slot.lock().unwrap() = Some(fixture.backup(&mut source.clone(), None));
    prune(&before(&fixture, (Call::Write, FileType::Index), commit));
    assert!(fixture.locate_chunk(&disk, 0).0.exists(), "the pack is live again");
    fixture.assert_restores(backup.lock().unwrap().as_ref().unwrap(), &disk);
}

#[test]
fn a_backup_whose_packs_stay_marked_is_restored_and_recovered() {
    let (fixture, mut disk) = with_unused_data();
    // The worker loses the repository right after it has written the snapshot.
    let (other, once) = (fixture.clone(), Once::new());
    let dying = fixture.with_hook(move |call, kind| {
        if once.is_completed() {
            return Err(Error::unreachable("injected"));
        }
        if (call, kind) == (Call::Write, FileType::Snapshot) {
            once.call_once(|| drop(prune(&other)));
        }
        Ok(())
    });
    let backup = dying.backup(&mut disk, None);
    assert!(fixture.live_packs().is_empty());
    fixture.assert_restores(&backup, &disk);
    fixture.assert_healthy();
    assert!(fixture.locate_chunk(&disk, 0).0.exists());
}

#[test]
fn a_backup_that_outlives_the_grace_period_is_not_committed() {
    let remove_packs = |fixture: &Fixture| {
        prune(fixture);
        assert!(fixture.prune_a_day_later().unwrap() > 2 * MIB);
    };
    let age_marks = |fixture: &Fixture| {
        add_marks(fixture, take_index(fixture), SignedDuration::from_mins(22 * 60 + 30));
    };
    for pause in [remove_packs as fn(&Fixture), age_marks] {
        let (fixture, mut disk) = with_unused_data();
        let other = fixture.clone();
        let host = Host::with(&[&disk]).on_commit(move || {
            pause(&other);
            true
        });
        assert_fails(fixture.try_backup(host, None), FailureKind::Damaged, "start the backup again");
        assert!(fixture.list().is_empty());
        let retry = fixture.backup(&mut disk, None);
        fixture.prune_a_day_later().unwrap();
        fixture.assert_restores(&retry, &disk);
    }
}

#[test]
fn a_prune_that_is_interrupted_at_any_write_loses_nothing() {
    let fixture = Fixture::new().without_cache();
    let mut disk = Disk::random(2 * MIB, 1);
    let mut backup = fixture.backup(&mut disk, None);
    for allowed_writes in 0..8 {
        disk.write_random(0..MIB, 100 + allowed_writes);
        let next = fixture.backup(&mut disk, Some(&backup));
        fixture.delete(&std::mem::replace(&mut backup, next).info.id).unwrap();
        let writes = std::sync::atomic::AtomicU64::new(0);
        let interrupted = fixture.with_hook(move |call, _| match call {
            Call::Write | Call::Remove
                if writes.fetch_add(1, std::sync::atomic::Ordering::SeqCst) >= allowed_writes =>
            {
                Err(Error::unreachable("injected"))
            }
            _ => Ok(()),
        });
        let result = interrupted.prune_a_day_later();
        if result.is_err() || allowed_writes == 0 {
            assert_fails(result, FailureKind::Unreachable, "injected");
        }
        fixture.assert_restores(&backup, &disk);
        fixture.assert_healthy();
    }
    fixture.prune_a_day_later().unwrap();
    fixture.assert_restores(&backup, &disk);
}

#[test]
fn expire_judges_each_vm_of_one_site_and_schedule() {
    let fixture = Fixture::new();
    let backup = |site: &str, schedule: Option<&str>, vm: &str, day: u64| {
        let mut order = Host::default().order(None);
        let label = &mut order.manifest.label;
        (label.site, label.schedule, label.vm_id) = (site.into(), schedule.map(Into::into), vm.into());
        label.at_ms = day * 86_400_000;
        fixture.submit(order, Host::default()).unwrap().info.id
    };
    let old = backup("here", Some("nightly"), "a", 5);
    let kept = [
        backup("here", None, "a", 1),
        backup("here", Some("weekly"), "a", 2),
        backup("there", Some("nightly"), "a", 3),
        backup("here", Some("nightly"), "deleted", 4),
        backup("here", Some("nightly"), "a", 6),
        backup("here", Some("nightly"), "a", 1_000_000),
    ];
    let expire = |zone: &str| {
        let retention = Retention { last: 1, daily: 0, weekly: 0, monthly: 0, yearly: 0, zone: zone.into() };
        fixture.run(Operation::Expire { site: "here".into(), schedule: "nightly".into(), retention }, Host::default())
    };
    assert_fails(expire("Mars/Olympus"), FailureKind::Other, "time zone");
    let hold = fixture.root().join(format!("site/hold.{old}.there"));
    std::fs::write(&hold, "").unwrap();
    assert_eq!(expire("UTC"), Ok(Response::Expired { backups: vec![] }));
    std::fs::remove_file(hold).unwrap();
    assert_eq!(expire("UTC"), Ok(Response::Expired { backups: vec![old] }));
    assert_eq!(fixture.list(), kept);
}

#[test]
fn the_schedule_of_a_project_expires_only_the_backups_of_that_project() {
    let fixture = Fixture::new();
    let backup = |project: Option<&str>, day: u64| {
        let mut order = Host::default().order(None);
        order.manifest.definition[PROJECT_KEY] = project.into();
        let label = &mut order.manifest.label;
        (label.site, label.schedule, label.at_ms) = ("here".into(), Some("nightly".into()), day * 86_400_000);
        fixture.submit(order, Host::default()).unwrap().info.id
    };
    let old = backup(Some("red"), 3);
    let kept = [backup(None, 1), backup(Some("blue"), 2), backup(Some("red"), 4)];
    let order = RetentionOrder { site: "here".into(), project: Some("red".into()), ..retention_order(1) };
    let expire = Operation::ApplyRetention(Box::new(order));
    assert_eq!(fixture.run(expire, Host::default()), Ok(Response::Expired { backups: vec![old] }));
    assert_eq!(fixture.list(), kept);
}

#[test]
fn a_foreign_snapshot_is_neither_listed_nor_deleted_nor_pruned_with_restic() {
    let (fixture, _) = with_unused_data();
    fixture.shell("echo precious > file; restic backup file");
    let foreign = fixture.repository.list(FileType::Snapshot).unwrap()[0].to_hex().to_string();
    assert!(fixture.list().is_empty());
    assert_fails(fixture.delete(&foreign), FailureKind::NotFound, "does not exist");
    fixture.prune_a_day_later().unwrap();
    assert!(fixture.prune_a_day_later().unwrap() > 2 * MIB);
    fixture.assert_healthy();
    assert_eq!(fixture.shell(&format!("restic dump {foreign} /file")), "precious\n");
}

#[test]
fn prune_does_not_mark_recent_packs() {
    let (fixture, _) = with_unused_data();
    let count = fixture.live_packs().len();
    fixture.run(Operation::Prune, Host::default()).unwrap();
    assert_eq!(fixture.live_packs().len(), count);
}

#[test]
fn slow_planning_does_not_remove_the_packs_of_a_backup_that_was_committed_meanwhile() {
    let (fixture, disk) = with_unused_data();
    let periods = GracePeriods {
        before_deletion: SignedDuration::from_secs(2),
        min_pack_age: SignedDuration::ZERO,
        planning_margin: SignedDuration::from_millis(100),
    };
    let (other, source) = (fixture.clone(), disk.clone());
    // The backup has loaded the index before the packs are marked, and commits while the second prune is planning.
    let (ready, is_ready) = std::sync::mpsc::channel();
    let (commit, may_commit) = std::sync::mpsc::channel();
    let may_commit = Mutex::new(may_commit);
    let host =
        Host::with(&[&source]).on_commit(move || ready.send(()).is_ok() && may_commit.lock().unwrap().recv().is_ok());
    let running = Mutex::new(Some(std::thread::spawn(move || other.try_backup(host, None).unwrap())));
    is_ready.recv().unwrap();
    prune(&fixture);
    let slow = before(&fixture, (Call::Read, FileType::Index), move |_| {
        commit.send(()).unwrap();
        running.lock().unwrap().take().unwrap().join().unwrap();
        std::thread::sleep(periods.before_deletion.unsigned_abs());
    });
    crate::prune::run(&slow.repository, periods).unwrap();
    assert!(fixture.without_cache().restore(&fixture.list()[0], "root").unwrap() == *disk.bytes);
    fixture.assert_healthy();
}

#[test]
fn expire_neither_counts_nor_removes_damaged_backups() {
    let retention = Retention { last: 1, daily: 0, weekly: 0, monthly: 0, yearly: 0, zone: "UTC".into() };
    let expire = Operation::Expire { site: "site-1".into(), schedule: "nightly".into(), retention };
    for is_verified in [true, false] {
        let fixture = Fixture::new();
        let disks = [1, 2, 3].map(|seed| Disk::random(4096, seed));
        let [old, good, damaged] = [0, 1, 2].map(|day| {
            let host = Host::with(&[&disks[day]]);
            let mut order = host.order(None);
            order.manifest.label.at_ms = day as u64 * 86_400_000;
            fixture.submit(order, host).unwrap().info.id
        });
        std::fs::remove_file(fixture.locate_chunk(&disks[2], 0).0).unwrap();
        if is_verified {
            assert_eq!(fixture.verify().damaged_backups, [damaged.as_str()]);
        }
        assert_eq!(fixture.run(expire.clone(), Host::default()), Ok(Response::Expired { backups: vec![old] }));
        assert_eq!(fixture.list(), [good, damaged.clone()]);

        fixture.delete(&damaged).unwrap();
        let snapshots_only = fixture.with_hook(|_, kind| match kind {
            FileType::Snapshot => Ok(()),
            _ => Err(Error::unreachable("nothing expires, so nothing needs a check")),
        });
        assert_eq!(snapshots_only.run(expire.clone(), Host::default()), Ok(Response::Expired { backups: vec![] }));
    }
}

#[test]
fn verification_finds_a_damaged_marked_tree_pack_which_prune_would_read() {
    let (fixture, _) = with_unused_data();
    let trees = fixture.live_packs().into_iter().find(|pack| pack.blob_type() == BlobType::Tree).unwrap();
    prune(&fixture);
    let name = crate::store::file_name(FileType::Pack, &trees.id);
    std::fs::remove_file(fixture.root().join(&name)).unwrap();
    assert_eq!(fixture.verify().problems, [format!("{name} is missing")]);
    fixture.assert_healthy();
    assert_eq!(fixture.prune_a_day_later().unwrap() / MIB, 2);
}

#[test]
fn the_requests_of_retention_do_not_grow_with_the_number_of_trees() {
    let count_reads = |ids: &[&'static str]| {
        let fixture = Fixture::new();
        for round in 0..2 {
            let mut disks: Vec<_> = (0..ids.len() as u64).map(|seed| Disk::random(4096, 2 * seed + round)).collect();
            disks.iter_mut().zip(ids).for_each(|(disk, id)| disk.id = id);
            fixture.try_backup(Host { disks, ..Host::default() }, None).unwrap();
        }
        let (sender, calls) = std::sync::mpsc::channel();
        let observed = fixture.with_hook(move |call, kind| {
            sender.send((call, kind)).unwrap();
            Ok(())
        });
        let retention = Retention { last: 1, daily: 0, weekly: 0, monthly: 0, yearly: 0, zone: "UTC".into() };
        let expire = Operation::Expire { site: "site-1".into(), schedule: "nightly".into(), retention };
        observed.run(expire, Host::default()).unwrap();
        calls.try_iter().filter(|call| *call == (Call::Read, FileType::Pack)).count()
    };
    // One tree pack and one manifest for each backup.
    assert_eq!([count_reads(&["a"]), count_reads(&["a", "b", "c", "d"])], [4, 4]);
}

fn without_space_for_index_files(fixture: &Fixture) -> Fixture {
    fixture.with_hook(|call, kind| match (call, kind) {
        (Call::Write, FileType::Index) => Err(Error::new(FailureKind::Full, "no space")),
        _ => Ok(()),
    })
}

#[test]
fn prune_frees_the_packs_of_a_backup_that_wrote_no_index() {
    let (fixture, mut disk) = (Fixture::new(), Disk::random(MIB, 1));
    let kept = fixture.backup(&mut disk, None);
    let failed = without_space_for_index_files(&fixture).try_backup(Host::with(&[&Disk::random(3 * MIB, 2)]), None);
    assert_fails(failed, FailureKind::Full, "no space");
    assert_eq!([0, 1].map(|_| fixture.prune_a_day_later().unwrap() / MIB), [0, 3]);
    fixture.assert_restores(&kept, &disk);
}

#[test]
fn a_lost_marked_pack_damages_no_backup_even_if_the_index_cannot_be_repaired() {
    let (fixture, mut disk) = with_unused_data();
    let trees = fixture.live_packs().into_iter().find(|pack| pack.blob_type() == BlobType::Tree).unwrap();
    prune(&fixture);
    fixture.backup(&mut disk, None);
    fixture.repository.store.remove(FileType::Pack, &trees.id).unwrap();
    let found = without_space_for_index_files(&fixture).verify();
    assert_eq!((found.problems.len(), found.damaged_backups), (2, Vec::new()));
}

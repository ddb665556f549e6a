//! Errors of the source, the target and the repository's storage.

use std::fs;
use std::sync::atomic::Ordering;

use backup_protocol::*;
use rustic_core::FileType;

use super::fixture::*;
use crate::error::Error;

#[test]
fn a_read_error_leaves_no_backup_and_the_next_attempt_reuses_the_packs() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(12 * MIB, 1);
    disk.unreadable_offset = Some(9 * MIB);
    let result = fixture.try_backup(Host::with(&[&disk]), None);
    assert!(fixture.files(FileType::Snapshot).is_empty(), "a backup that lacks a part was committed");
    assert_fails(result, FailureKind::Disk, "disk root at offset 8388608: bad sector");

    disk.unreadable_offset = None;
    let backup = fixture.backup(&mut disk, None);
    assert!((4 * MIB..5 * MIB).contains(&backup.info.added_bytes), "{backup:?}");
    fixture.assert_restores(&backup, &disk);
}

#[test]
fn a_backup_without_permission_to_commit_leaves_no_snapshot() {
    let fixture = Fixture::new();
    let host = Host::with(&[&Disk::random(MIB, 1)]).on_commit(|| false);
    assert_fails(fixture.try_backup(host, None), FailureKind::Aborted, "cancelled");
    assert!(fixture.files(FileType::Snapshot).is_empty());
}

#[test]
fn a_failed_write_of_any_file_fails_the_backup() {
    let fixture = Fixture::new();
    // The first case has several packs, so the error arrives while the disk is still being read.
    for (failing, size) in [(FileType::Pack, 56 * MIB), (FileType::Index, MIB), (FileType::Snapshot, MIB)] {
        let full = fixture.with_hook(move |call, kind| match (call, kind) == (Call::Write, failing) {
            true => Err(Error::new(FailureKind::Full, "injected")),
            false => Ok(()),
        });
        assert_fails(full.try_backup(Host::with(&[&Disk::random(size, 1)]), None), FailureKind::Full, "injected");
        assert!(fixture.files(FileType::Snapshot).is_empty());
    }
    fixture.assert_healthy();
}

/// Runs the calling test again in a mount namespace, in which this returns a repository on a small file system.
fn on_small_file_system(mib: u32) -> Option<(Fixture, std::ffi::OsString)> {
    const MOUNT_POINT: &str = "QUORATE_TEST_SMALL_FILE_SYSTEM";
    let directory = tempfile::tempdir().unwrap();
    let Some(mount_point) = std::env::var_os(MOUNT_POINT) else {
        let script = format!("mount -t tmpfs -o size={mib}m none \"${MOUNT_POINT}\"; exec \"$0\" \"$1\"");
        let mut command = std::process::Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script]).arg(std::env::current_exe().unwrap());
        command.arg(std::thread::current().name().unwrap());
        let output = command.env(MOUNT_POINT, directory.path()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return None;
    };
    Some((Fixture::create(Location::Directory(mount_point.clone().into()), directory), mount_point))
}

#[test]
fn prune_frees_a_file_system_that_has_no_space_left_with_tmpfs() {
    let Some((fixture, mount_point)) = on_small_file_system(16) else { return };
    let mut disk = Disk::random(4 * MIB, 1);
    let shared = fixture.backup(&mut disk, None);
    disk.write_random(0..2 * MIB, 2);
    let kept = fixture.backup(&mut disk, Some(&shared));
    for unused in [shared, fixture.backup(&mut Disk::random(4 * MIB, 3), None)] {
        fixture.delete(&unused.info.id).unwrap();
    }
    let fill_and_prune = |_| {
        fixture.shell(&format!("! cat /dev/zero >>{}/other-data", mount_point.display()));
        fixture.prune_a_day_later().unwrap() / MIB
    };
    assert_eq!([0, 1].map(fill_and_prune), [0, 4]);
    fixture.assert_healthy();
    fixture.assert_restores(&kept, &disk);
}

#[test]
fn a_recheck_finds_a_change_that_no_layer_has_recorded() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(9 * MIB, 1);
    let parent = fixture.backup(&mut disk, None);
    disk.write(5 * MIB, b"unrecorded");
    disk.checkpoint();
    let [missed, found] = [0, 1].map(|index| {
        let host = Host::with(&[&disk]);
        let order = BackupOrder { recheck: Some(Slice { index, count: 2 }), ..host.order(Some(&parent)) };
        fixture.submit(order, host).unwrap()
    });
    assert_eq!((missed.read_bytes, missed.full_read_reason), (0, None));
    fixture.assert_restores(&found, &disk);
    assert!(found.full_read_reason.unwrap().contains("offset 4194304 changed"));
}

#[test]
fn an_export_may_have_the_entries_of_a_nas_and_its_errors_name_it() {
    let directory = tempfile::tempdir().unwrap();
    let export = format!("nas:{}/share", directory.path().display());
    let run = |operation| request(&access(Location::Nfs { export: export.clone(), version: None }), operation);
    assert_fails(run(Operation::Probe), FailureKind::Unreachable, &format!("failed to mount {export}"));
    fs::create_dir_all(directory.path().join("share/#recycle")).unwrap();
    assert_fails(run(Operation::List), FailureKind::Unreachable, &format!("repository {export}"));
    assert_eq!(run(Operation::Create), Ok(Response::Empty));
}

#[test]
fn a_full_file_system_is_reported_and_keeps_older_backups_with_tmpfs() {
    let Some((fixture, mount_point)) = on_small_file_system(4) else { return };
    let mut small = Disk::random(MIB, 1);
    let first = fixture.backup(&mut small, None);
    let result = fixture.try_backup(Host::with(&[&Disk::random(8 * MIB, 2)]), None);
    assert_fails(result, FailureKind::Full, "No space left");
    assert_eq!(fixture.list(), [first.info.id.as_str()]);
    fixture.assert_restores(&first, &small);
    assert!(!walk(mount_point.as_ref()).iter().any(|path| path.to_string_lossy().contains("quorate-tmp")));
}

#[test]
fn an_unmounted_repository_is_unreachable_and_is_not_recreated() {
    let fixture = Fixture::new();
    let mut disk = Disk::random(MIB, 1);
    let backup = fixture.backup(&mut disk, None);
    let (root, elsewhere) = (fixture.root(), fixture.directory.path().join("elsewhere"));
    for leaves_mount_point in [false, true] {
        for trigger in [(Call::Write, FileType::Pack), (Call::Write, FileType::Snapshot), (Call::Read, FileType::Pack)]
        {
            let (from, to, once) = (root.clone(), elsewhere.clone(), std::sync::Once::new());
            let vanishing = fixture.with_hook(move |call, kind| {
                if (call, kind) == trigger {
                    once.call_once(|| {
                        fs::rename(&from, &to).unwrap();
                        if leaves_mount_point {
                            fs::create_dir(&from).unwrap();
                        }
                    });
                }
                Ok(())
            });
            let result = match trigger.0 {
                Call::Write => vanishing.try_backup(Host::with(&[&Disk::random(4096, rand::random())]), None).map(drop),
                _ => vanishing.try_verify(0, 1).map(drop),
            };
            assert_fails(result, FailureKind::Unreachable, "no repository");
            assert_fails(request(&fixture.access, Operation::List), FailureKind::Unreachable, "no repository");
            assert_eq!(fs::read_dir(&root).ok().map(Iterator::count), leaves_mount_point.then_some(0));
            fs::rename(&elsewhere, &root).unwrap();
        }
    }
    assert_eq!(fixture.list(), [backup.info.id]);
    fixture.assert_healthy();
}

#[test]
fn an_outage_at_any_point_is_never_reported_as_damage() {
    let fixture = Fixture::new().without_cache();
    let mut disk = Disk::random(8192, 1);
    let backup = fixture.backup(&mut disk, None);
    let index_files = fixture.files(FileType::Index);
    for failing_call in 0.. {
        let outage = || {
            let calls = std::sync::atomic::AtomicU32::new(0);
            fixture.with_hook(move |_, _| match calls.fetch_add(1, Ordering::SeqCst) == failing_call {
                true => Err(Error::unreachable("injected")),
                false => Ok(()),
            })
        };
        match outage().restore(&backup.info.id, "root") {
            Ok(bytes) => assert!(bytes == *disk.bytes),
            result => assert_fails(result, FailureKind::Unreachable, "injected"),
        }
        match outage().try_verify(0, 1) {
            Ok(verification) => {
                assert!(failing_call > 10 && verification.problems.is_empty(), "{failing_call}: {verification:?}");
                break;
            }
            result => assert_fails(result, FailureKind::Unreachable, "injected"),
        }
    }
    assert_eq!(fixture.files(FileType::Index), index_files);
}

#[test]
fn a_write_error_on_the_target_or_a_panic_fails_the_restore() {
    let fixture = Fixture::new();
    let backup = fixture.backup(&mut Disk::random(MIB, 1), None).info.id;
    let host = Host::default();
    host.target.is_broken.store(true, Ordering::SeqCst);
    let restore = Operation::Restore { backup: backup.clone(), disk: "root".into(), target: "/volume".into() };
    assert_fails(fixture.run(restore, host), FailureKind::Disk, "failed to write /volume");

    let panicking = fixture.with_hook(|call, kind| match (call, kind) {
        (Call::Read, FileType::Pack) => panic!("injected"),
        _ => Ok(()),
    });
    assert_fails(panicking.restore(&backup, "root"), FailureKind::Other, "internal error: injected");
}

#[test]
fn a_wrong_key_is_rejected() {
    let fixture = Fixture::new();
    let access = Access { key: Secret(format!("{KEY}x")), ..fixture.access.clone() };
    assert_fails(request(&access, Operation::List), FailureKind::WrongKey, "does not open");
    assert_eq!(request(&access, Operation::Probe), Ok(Response::Probed { exists: true }));
    assert_fails(request(&access, Operation::Create), FailureKind::Other, "already has a repository");
}

#[test]
fn probe_accepts_only_an_empty_location_and_creates_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let run = |path: &str, operation| request(&access(Location::Directory(directory.path().join(path))), operation);
    assert_eq!(run("new", Operation::Probe), Ok(Response::Probed { exists: false }));
    for operation in [Operation::Probe, Operation::Create] {
        assert_fails(run("unmounted/new", operation), FailureKind::Unreachable, "No such file");
    }
    assert!(walk(directory.path()).is_empty());

    fs::create_dir(directory.path().join("lost+found")).unwrap();
    assert_eq!(run("", Operation::Probe), Ok(Response::Probed { exists: false }));
    fs::write(directory.path().join("notes.txt"), "").unwrap();
    for operation in [Operation::Probe, Operation::Create] {
        assert_fails(run("", operation), FailureKind::Other, "notes.txt");
    }
}

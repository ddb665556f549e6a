//! The files that hold the logs of sites.

use std::fs;
use std::os::unix::fs::MetadataExt;

use backup_protocol::*;
use tempfile::TempDir;

use super::fixture::*;

fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).into()).collect()
}

fn response(names: &[&str]) -> Result<Response, Failure> {
    Ok(Response::SiteFiles(strings(names)))
}

fn list(fixture: &Fixture) -> Result<Response, Failure> {
    fixture.run(Operation::SiteList, Host::default())
}

fn write(fixture: &Fixture, from: &TempDir, names: &[&str], delete: &[&str]) -> Result<Response, Failure> {
    let (directory, names, delete) = (from.path().into(), strings(names), strings(delete));
    fixture.run(Operation::SiteWrite { directory, names, delete }, Host::default())
}

fn read(fixture: &Fixture, to: &TempDir, names: &[&str]) -> Result<Response, Failure> {
    fixture.run(Operation::SiteRead { directory: to.path().into(), names: strings(names) }, Host::default())
}

fn directory(names: &[&str], content: &[u8]) -> TempDir {
    let directory = TempDir::new().unwrap();
    names.iter().for_each(|name| fs::write(directory.path().join(name), content).unwrap());
    directory
}

pub(crate) fn assert_round_trip(fixture: &Fixture) {
    assert_eq!(list(fixture), response(&[]));
    let names = ["old", "log_1-2.bin", "empty"];
    assert_eq!(write(fixture, &directory(&names, b""), &names, &[]), response(&["empty", "log_1-2.bin", "old"]));
    let content = Disk::random(MIB + 1, 1).bytes;
    let replaced = write(fixture, &directory(&names, &content), &["log_1-2.bin"], &["absent", "old"]);
    assert_eq!(replaced, response(&["empty", "log_1-2.bin"]));
    for _ in 0..2 {
        fixture.prune_a_day_later().unwrap();
    }
    let target = directory(&names, b"stale");
    assert_eq!(read(fixture, &target, &names), response(&["old"]));
    assert!(names.map(|name| fs::read(target.path().join(name)).ok()) == [None, Some(content.to_vec()), Some(vec![])]);
    let modes: Vec<_> = walk(target.path()).iter().map(|path| path.metadata().unwrap().mode() & 0o777).collect();
    assert_eq!(modes, [0o600; 2]);
}

#[test]
fn site_files_survive_a_prune_and_pass_a_check_with_restic() {
    let fixture = Fixture::new();
    assert_round_trip(&fixture);
    fixture.assert_restic_check_passes();
    fixture.shell("restic prune");
    assert_eq!(list(&fixture), response(&["empty", "log_1-2.bin"]));
}

#[test]
fn site_files_are_compressed_encrypted_and_bound_to_their_names() {
    let fixture = Fixture::new();
    let names = ["flipped", "forged", "goo", "gold", "truncated", "good"];
    let local = directory(&names, VM_NAME.repeat(10_000).as_bytes());
    write(&fixture, &local, &names, &[]).unwrap();
    let stored = |name| fixture.root().join("site").join(name);
    let good = fs::read(stored("good")).unwrap();
    assert!(good.len() < 1000 && !String::from_utf8_lossy(&good).contains(VM_NAME));

    flip_bit(&stored("flipped"), 40);
    let blob = fixture.repository.cipher.encrypt(&[b"\x01forged\n", &zstd::encode_all(&b"x"[..], 0).unwrap()]).unwrap();
    for (name, content) in [("forged", &blob[..]), ("goo", &good), ("gold", &good), ("truncated", &good[..20])] {
        fs::write(stored(name), content).unwrap();
    }
    assert_eq!(read(&fixture, &local, &names), response(&names[..5]));
    assert_eq!(walk(local.path()), [local.path().join("good")]);
}

#[test]
fn a_bad_name_changes_nothing_and_a_failed_write_deletes_nothing() {
    let fixture = Fixture::new();
    let local = directory(&["a", "b"], b"x");
    for name in ["", "..", ".a", "../config", "a/b", "A", "ä", "a\n", &"a".repeat(201)] {
        assert_fails(write(&fixture, &local, &["a", name], &[]), FailureKind::Other, "file name");
        assert_fails(write(&fixture, &local, &["a"], &[name]), FailureKind::Other, "file name");
        assert_fails(read(&fixture, &local, &[name]), FailureKind::Other, "file name");
    }
    assert_eq!(list(&fixture), response(&[]));
    assert_fails(write(&fixture, &local, &["a", "absent", "b"], &["a"]), FailureKind::Disk, "absent");
    fs::write(fixture.root().join("site/.quorate-tmp-x"), "").unwrap();
    assert_eq!(list(&fixture), response(&["a"]));
}

#[test]
fn an_unmounted_repository_is_not_an_empty_one() {
    let fixture = Fixture::new();
    let local = directory(&["a"], b"x");
    fs::remove_dir_all(fixture.root()).unwrap();
    fs::create_dir(fixture.root()).unwrap();
    let writes = [write(&fixture, &local, &["a"], &[]), write(&fixture, &local, &[], &["a"])];
    for result in [list(&fixture), read(&fixture, &local, &["a"])].into_iter().chain(writes) {
        assert_fails(result, FailureKind::Unreachable, "no repository");
    }
    assert!(walk(&fixture.root()).is_empty());
}

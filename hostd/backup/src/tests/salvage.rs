//! Verifying and salvaging one backup.

use backup_protocol::*;
use serde::Deserialize;

use super::fixture::*;

fn verify(fixture: &Fixture, backup: &Stored) -> Verification {
    match fixture.run(Operation::VerifyBackup { backup: backup.info.id.clone() }, Host::default()).unwrap() {
        Response::Verified(verification) => verification,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_backup_does_not_succeed_with_a_chunk_that_is_known_to_be_damaged() {
    let (fixture, mut disk) = (Fixture::new(), Disk::random(2 * MIB, 1));
    let first = fixture.backup(&mut disk, None);
    let (pack, offset) = fixture.locate_chunk(&disk, 1);
    flip_bit(&pack, offset + 100);
    assert_eq!(verify(&fixture, &first).damaged_backups, [first.info.id.as_str()]);
    for parent in [None, Some(&first)] {
        assert_fails(fixture.try_backup(Host::with(&[&disk]), parent), FailureKind::Damaged, "verify the repository");
    }
    fixture.backup(&mut Disk::random(MIB, 2), None);

    fixture.verify();
    let second = fixture.backup(&mut disk, Some(&first));
    fixture.assert_restores(&second, &disk);
}

#[test]
fn a_salvaged_backup_differs_from_the_disk_in_exactly_its_listed_gaps() {
    for is_index_repaired in [false, true] {
        let (fixture, mut disk) = (Fixture::new(), Disk::random(9 * MIB + 512, 1));
        let (backup, other) = (fixture.backup(&mut disk, None), fixture.backup(&mut Disk::random(MIB, 2), None));
        let salvage = || fixture.run(Operation::Salvage { backup: backup.info.id.clone() }, Host::default());
        assert_fails(salvage(), FailureKind::Other, "all its data is readable");
        let intact = Verification { read_bytes: disk.size(), problems: vec![], damaged_backups: vec![] };
        assert_eq!(verify(&fixture, &backup), intact);

        for chunk in [3, 4, 9] {
            let (pack, offset) = fixture.locate_chunk(&disk, chunk);
            flip_bit(&pack, offset + 100);
        }
        assert_eq!(verify(&fixture, &backup).damaged_backups, [backup.info.id.as_str()]);
        assert!(verify(&fixture, &other).problems.is_empty());
        let check = Operation::Check { backups: vec![backup.info.id.clone(), other.info.id] };
        let Ok(Response::Verified(checked)) = fixture.run(check, Host::default()) else { panic!("the check failed") };
        assert_eq!(checked.damaged_backups, [backup.info.id.as_str()], "a site that must not repair the index");
        if is_index_repaired {
            fixture.verify();
        }
        let Ok(Response::Stored(salvaged)) = salvage() else { panic!("the salvage failed") };
        let shown = fixture.run(Operation::Show { backup: salvaged.info.id.clone() }, Host::default());
        let Ok(Response::Manifest { manifest, .. }) = shown else { panic!("{shown:?}") };
        let gaps = Salvage::deserialize(&manifest.definition[SALVAGE_KEY]).unwrap().gaps;
        assert_eq!(
            gaps.iter().map(|it| (it.offset, it.length)).collect::<Vec<_>>(),
            [(3 * MIB, 2 * MIB), (9 * MIB, 512)]
        );
        gaps.iter().for_each(|gap| disk.write(gap.offset, &vec![0; gap.length as usize]));

        assert!(!fixture.list().contains(&salvaged.info.id), "release 0.3 would take it for the newest backup");
        fixture.delete(&backup.info.id).unwrap();
        fixture.verify();
        for _ in 0..2 {
            fixture.prune_a_day_later().unwrap();
        }
        fixture.assert_healthy();
        fixture.assert_restores(&salvaged, &disk);
    }
}

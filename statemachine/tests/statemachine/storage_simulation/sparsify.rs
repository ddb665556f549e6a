//! Rules for sparsifying a disk.

use statemachine::command::{Command, DiskOrigin, NewDisk, StorageCommand};
use statemachine::storage::{Allocation, DiskId, JobId, MIB, VolumeId};

use super::rules::{assert_rejected, snapshot};
use super::site::{NAS, SAN, Site};

fn chain(site: &Site, disk: DiskId) -> Vec<VolumeId> {
    site.state().chain_of_disk(disk).unwrap().iter().map(|(id, _)| *id).collect()
}

fn write(site: &mut Site, disk: DiskId, block: u8) {
    let (state, blocks) = (site.state(), [(block, 7)].into());
    site.oracle.wrote(disk, &blocks);
    site.medium.write(&state, state.disks.get(&disk).unwrap().top.unwrap(), &blocks).unwrap();
}

#[test]
fn only_the_top_is_replaced_and_the_old_one_is_freed() {
    for name in ["web", "db"] {
        let mut site = Site::new();
        let disk = site.state().find_disk(name).unwrap();
        for block in 0..2 {
            write(&mut site, disk, block);
            let before = chain(&site, disk);
            site.ok(StorageCommand::DiskSparsify { disk });
            assert_eq!(chain(&site, disk)[1..], before[1..]);
            assert!(!site.state().volumes.contains(&before[0]));
            site.check().unwrap();
            let create = snapshot(&site, name);
            site.ok(create);
        }
    }
}

#[test]
fn a_canceled_attempt_does_not_replace_the_top() {
    let mut site = Site::new();
    let disk = site.state().find_disk("web").unwrap();
    let before = chain(&site, disk);
    let job = JobId(site.user(StorageCommand::DiskSparsify { disk }).unwrap().0);
    let host = site.state().worker_host(site.state().jobs.get(&job).unwrap()).unwrap();
    site.take(host, job).unwrap();
    site.user(StorageCommand::JobCancel { job }).unwrap();
    write(&mut site, disk, 1);
    site.settle().unwrap();
    assert_eq!(chain(&site, disk), before);
    site.check().unwrap();
}

#[test]
fn running_and_fully_allocated_disks_and_iso_images_are_rejected() {
    let mut site = Site::new();
    site.ok(Command::VmStart { vm: site.cluster.vm("web"), host: None });
    let disk = site.state().find_disk("web").unwrap();
    assert_rejected(&mut site, StorageCommand::DiskSparsify { disk }, "stop the VM first");
    for (name, domain, allocation, from, why) in [
        ("full", NAS, Allocation::Preallocated, DiskOrigin::Blank, "preallocated"),
        ("raw", SAN, Allocation::Sparse, DiskOrigin::Blank, "or on LUNs"),
        ("medium", NAS, Allocation::Sparse, DiskOrigin::BlankIso, "ISO images"),
    ] {
        let (domain, allocation) = (Some(domain), Some(allocation));
        let disk = NewDisk { name: name.to_owned(), domain, allocation, bytes: Some(MIB), ..NewDisk::default() };
        site.ok(StorageCommand::DiskCreate { disk, from });
        let disk = site.state().find_disk(name).unwrap();
        assert_rejected(&mut site, StorageCommand::DiskSparsify { disk }, why);
    }
}

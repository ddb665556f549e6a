//! Rules for image sources. An empty disk stands in for an upload.

use statemachine::command::{
    Actor, Command, DiskOrigin, ImageSourceChange, InventoryCommand, NewDisk, NewObject, StorageCommand,
};
use statemachine::ids::{HostId, Seq};
use statemachine::state::{MachineType, RunStrategy, VmSpec};
use statemachine::storage::{DiskId, Image, ImageFormat, ImageRefreshOutcome, ImageSource, MIB};

use super::Checked;
use super::rules::assert_rejected;
use super::site::{NAS, Site, new_disk};
use crate::cluster::Cluster;
use crate::samples::image_sources::{create, name, url};

fn site() -> Site {
    let mut site = Site::new();
    site.ok(create(name(), Some(NAS)));
    site
}

fn source(site: &Site) -> ImageSource {
    site.state().image_sources.get(&name()).unwrap().clone()
}

fn start(site: &mut Site, from: DiskOrigin) -> DiskId {
    site.leader_task(StorageCommand::ImageRefreshStart { name: name() }.into());
    let id = source(site).staged.unwrap();
    let disk = NewDisk { name: format!("refresh-{id}"), domain: Some(NAS), bytes: Some(MIB), ..NewDisk::default() };
    let is_upload = matches!(from, DiskOrigin::Upload(_));
    site.user(InventoryCommand::CreateWithId { id: id.0, object: NewObject::Disk { disk, from } }).unwrap();
    if !is_upload {
        site.settle().unwrap();
    }
    id
}

fn end(site: &mut Site, disk: DiskId, outcome: ImageRefreshOutcome) -> Checked<Seq> {
    let command = StorageCommand::ImageRefreshEnd { name: name(), disk, outcome };
    site.submit(Actor::LeaderTask(HostId(1)), HostId(1), command.into())
}

fn uploaded() -> ImageRefreshOutcome {
    ImageRefreshOutcome::Uploaded { checksum: "sha256:00".to_owned() }
}

fn refresh(site: &mut Site, from: DiskOrigin) -> DiskId {
    let disk = start(site, from);
    end(site, disk, uploaded()).unwrap();
    disk
}

#[test]
fn the_newest_version_has_the_name_and_an_old_one_stays_while_it_is_used() {
    let mut site = site();
    let first = refresh(&mut site, DiskOrigin::BlankIso);
    let cdroms = vec!["disk:debian".to_owned()];
    let spec = VmSpec { machine: MachineType::QBios1, vcpus: 1, memory_mib: 256, cdroms, ..VmSpec::default() };
    site.ok(Cluster::definition("setup", spec, RunStrategy::Manual));
    let vm = site.cluster.vm("setup");
    let [second, third] = [(); 2].map(|()| refresh(&mut site, DiskOrigin::BlankIso));
    let state = site.state();
    assert_eq!(["debian-v1", "debian"].map(|it| state.find_disk(it)), [Some(first), Some(third)]);
    assert_eq!(state.vms.get(&vm).unwrap().spec.cdroms, [first.path()]);
    assert!(!state.disks.contains(&second));
    site.ok(Command::VmDelete { vm });
    refresh(&mut site, DiskOrigin::BlankIso);
    assert!(!site.state().disks.contains(&first));
}

#[test]
fn a_version_is_no_hard_disk_of_a_vm_until_it_is_renamed() {
    let mut site = site();
    let disk = refresh(&mut site, DiskOrigin::Blank);
    assert_rejected(&mut site, Cluster::define_on_disk("new", "disk:debian", false), "attach a copy");
    site.ok(StorageCommand::DiskChange { disk, name: Some("kept".to_owned()), wipe: None });
    for _ in 0..2 {
        refresh(&mut site, DiskOrigin::Blank);
    }
    site.ok(Cluster::define_on_disk("new", "disk:kept", false));
}

#[test]
fn a_failed_refresh_keeps_the_image_and_is_retried_within_an_hour() {
    let mut site = site();
    assert_eq!(site.state().due_image_source(0), Some(&name()));
    let first = refresh(&mut site, DiskOrigin::Blank);
    let is_due_after = |site: &Site, hours: u64| {
        site.state().due_image_source(source(site).checked_ms.unwrap() + hours * 3_600_000).is_some()
    };
    assert_eq!([23, 24].map(|hours| is_due_after(&site, hours)), [false, true]);

    let upload = DiskOrigin::Upload(Image { format: ImageFormat::Raw, bytes: MIB, sha256: None });
    for (from, outcome, why) in [
        (upload.clone(), ImageRefreshOutcome::Failed("no route".to_owned()), "no route"),
        (upload, uploaded(), "in progress"),
        (DiskOrigin::BlankIso, uploaded(), "ISO image"),
    ] {
        let staged = start(&mut site, from);
        end(&mut site, staged, outcome).unwrap();
        assert!(source(&site).failure.unwrap().contains(why), "{why}");
        assert_eq!((site.state().find_disk("debian"), site.state().disks.contains(&staged)), (Some(first), false));
    }
    assert_eq!([0, 1].map(|hours| is_due_after(&site, hours)), [false, true]);
}

#[test]
fn a_superseded_refresh_publishes_nothing() {
    let mut site = site();
    let of_old_leader = start(&mut site, DiskOrigin::Blank);
    let of_old_url = start(&mut site, DiskOrigin::Blank);
    let change = ImageSourceChange { url: Some(url("other.qcow2")), ..ImageSourceChange::default() };
    site.ok(StorageCommand::ImageSourceChange { name: name(), change });
    for disk in [of_old_leader, of_old_url] {
        assert!(end(&mut site, disk, uploaded()).is_err() && !site.state().disks.contains(&disk));
    }
    assert!(source(&site).is_requested);
}

#[test]
fn a_source_never_takes_or_deletes_another_disk() {
    let mut site = site();
    assert!(site.user(create("web".to_owned(), None)).is_err());
    site.ok(new_disk("debian", NAS, MIB));
    let disk = site.state().find_disk("debian").unwrap();
    refresh(&mut site, DiskOrigin::Blank);
    assert!(source(&site).failure.is_some() && site.state().find_disk("debian") == Some(disk));

    site.ok(StorageCommand::DiskRemove { disk });
    let version = refresh(&mut site, DiskOrigin::Blank);
    site.ok(StorageCommand::ImageSourceRemove { name: name() });
    assert!(site.state().disks.contains(&version) && site.state().image_versions.is_empty());
}

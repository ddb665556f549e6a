//! Which volumes are encrypted, and the keys of domains.

use statemachine::Event;
use statemachine::command::{
    CloneSource, Command, DiskOrigin, NewDisk, StorageCommand, StorageReport, VmChange, VmSpecChange,
};
use statemachine::event::{
    DiskEncryptionOrdered, DomainEncryptionChanged, DomainKeyConfirmed, DomainKeyDefined, HostSealingKeysStored,
};
use statemachine::state::{Disk, Sealed};
use statemachine::storage::EncryptionStatus::{self, Encrypted, Partial, Unencrypted};
use statemachine::storage::{Allocation, DiskId, DomainId, DomainKey, DomainMetadata, MIB, extents};

use super::Checked;
use super::site::{NAS, SAN, Site, add_domain, new_disk};
use crate::cluster::Cluster;

pub(crate) fn sample_events() -> [Event; 3] {
    [
        DomainEncryptionChanged { domain: SAN, name: "san".to_owned(), by_default: true }.into(),
        DomainKeyDefined { domain: SAN, name: "san".to_owned(), definition: key('a') }.into(),
        DiskEncryptionOrdered { disk: DiskId(SAN.0) }.into(),
    ]
}

pub(crate) fn key_copy_events(host: statemachine::HostId) -> [Event; 2] {
    [
        HostSealingKeysStored { host }.into(),
        DomainKeyConfirmed { domain: SAN, name: "san".to_owned(), fingerprint: key('a').fingerprint }.into(),
    ]
}

fn key(digit: char) -> DomainKey {
    DomainKey { fingerprint: digit.to_string().repeat(32), secret: Some(Sealed(vec![digit as u8])) }
}

/// No task that has begun copies or merges an encrypted volume into a plain one, or puts a plain overlay on it.
pub(crate) fn check_tasks(site: &Site) -> Checked {
    use statemachine::storage::{Source, Task};
    let state = site.state();
    for task in state.attempts.values().flat_map(|attempt| &attempt.tasks) {
        let (is_secret, to) = match task {
            Task::Fill { volume, source: Source::Copy(from) | Source::Overlay(from) | Source::Layer(from) } => {
                (state.has_encrypted_layer(*from), volume)
            }
            Task::CopyLayer { from, to }
            | Task::Convert { from, to, .. }
            | Task::Commit { child: from, parent: to } => (from.is_encrypted(), to),
            _ => continue,
        };
        if is_secret && !to.is_encrypted() {
            return Err(format!("{task:?} writes encrypted data as plain text"));
        }
    }
    Ok(())
}

fn status(site: &Site, disk: &str) -> EncryptionStatus {
    site.state().encryption_statuses()[&site.state().find_disk(disk).unwrap()]
}

fn encrypt(domain: DomainId) -> StorageCommand {
    StorageCommand::DomainSetEncryption { domain, by_default: true }
}

fn snapshot(site: &mut Site, vm: &str, memory: bool) {
    let vm = site.cluster.vm(vm);
    site.ok(StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory });
}

#[test]
fn a_default_encrypts_the_disks_that_arrive_and_no_others() {
    let mut site = Site::new();
    snapshot(&mut site, "db", false);
    site.ok(encrypt(NAS));
    snapshot(&mut site, "web", false);
    site.ok(new_disk("new", NAS, MIB));
    site.ok(new_disk("other", SAN, MIB));
    let db = site.state().find_disk("db").unwrap();
    site.ok(StorageCommand::DiskMove { disk: db, domain: NAS });
    assert_eq!(
        ["web", "new", "other", "db"].map(|it| status(&site, it)),
        [Unencrypted, Encrypted, Unencrypted, Encrypted]
    );
    site.ok(StorageCommand::DiskMove { disk: db, domain: SAN });
    assert_eq!(status(&site, "db"), Encrypted);
}

#[test]
fn copies_templates_and_clones_of_an_encrypted_disk_are_encrypted() {
    let mut site = Site::new();
    site.ok(Command::from(new_disk("secret", NAS, MIB)).encrypted_if(true));
    site.ok(Cluster::define_on_disk("vault", "disk:secret", false));
    let before: Vec<_> = site.state().volumes.iter().map(|(id, _)| *id).collect();
    let (original, from) = (site.state().find_disk("secret").unwrap(), CloneSource::Vm(site.cluster.vm("vault")));
    let disk = NewDisk { name: "copy".to_owned(), domain: Some(SAN), ..NewDisk::default() };
    site.ok(StorageCommand::DiskCreate { disk, from: DiskOrigin::Copy(original) });
    let (name, note) = ("base".to_owned(), String::new());
    site.ok(StorageCommand::TemplateCreate { name, note, from, domain: Some(SAN), seal: false });
    let from = CloneSource::Template(*site.state().templates.iter().next().unwrap().0);
    for (name, full) in [("thin", false), ("full", true)] {
        site.ok(StorageCommand::VmClone { name: name.to_owned(), from, full, domain: None, change: Box::default() });
    }
    let state = site.state();
    let new: Vec<_> = state.volumes.iter().map(|(id, _)| id).filter(|id| !before.contains(id)).collect();
    assert_eq!(new.iter().map(|id| id.is_encrypted()).collect::<Vec<_>>(), [true; 4]);
}

#[test]
fn the_memory_of_a_vm_is_encrypted_if_any_of_its_disks_is() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(Command::from(new_disk("secret", NAS, MIB)).encrypted_if(true));
    let mut disks = site.state().vms.get(&vm).unwrap().spec.disks.clone();
    disks.push(Disk { id: "data".to_owned(), path: "disk:secret".to_owned(), slot: None, ..disks[0].clone() });
    let spec = VmSpecChange { disks: Some(disks), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    site.ok(Command::VmStart { vm, host: None });
    snapshot(&mut site, "web", true);
    assert!(site.state().snapshots_of(vm)[0].1.memory.unwrap().is_encrypted());
    assert_eq!(status(&site, "web"), Unencrypted);
}

#[test]
fn a_move_that_is_undone_merges_no_encrypted_layer_into_a_plain_one() {
    let mut site = Site::new();
    let (vm, disk) = (site.cluster.vm("web"), site.state().find_disk("web").unwrap());
    site.ok(encrypt(SAN));
    site.ok(Command::VmStart { vm, host: None });
    site.user(StorageCommand::DiskMove { disk, domain: SAN }).unwrap();
    let (job, host) = (site.state().job_of_disk(disk).unwrap().0, site.guests[&vm].permit.host);
    let token = site.take(host, job).unwrap();
    while site.workers.contains_key(&token) {
        site.work(token, false);
    }
    site.ok(StorageCommand::JobCancel { job });
    site.ok(StorageCommand::DiskMove { disk, domain: NAS });
    assert!(site.state().disks.get(&disk).unwrap().top.unwrap().is_encrypted());
    assert_eq!(status(&site, "web"), Partial);
}

#[test]
fn a_raw_volume_on_a_lun_has_room_for_its_header() {
    let mut site = Site::new();
    let (bytes, allocation) = (Some(extents::EXTENT_BYTES), Some(Allocation::Preallocated));
    let disk = NewDisk { name: "raw".to_owned(), domain: Some(SAN), bytes, allocation, ..NewDisk::default() };
    site.ok(Command::from(StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }).encrypted_if(true));
    let state = site.state();
    let chain = state.chain_of_disk(state.find_disk("raw").unwrap()).unwrap();
    assert_eq!(extents::total_bytes(&chain[0].1.extents), 2 * extents::EXTENT_BYTES);
}

#[test]
fn a_key_is_never_replaced_and_survives_the_removal_of_its_domain() {
    let mut site = Site::new();
    for (host, digit) in [(1, 'a'), (2, 'b')] {
        site.report(site.cluster.host(host), StorageReport::KeyCreated { domain: NAS, key: key(digit) }).unwrap();
    }
    let error = site.user(StorageCommand::DomainSetKey { domain: NAS, key: key('b') }).unwrap_err();
    assert!(error.contains("this is another key"), "{error}");
    let items = DomainMetadata::from_state(&site.state(), NAS).unwrap().items;
    site.user(StorageCommand::DomainRemove { domain: NAS, force: true }).unwrap();
    let mut other = Cluster::of(1);
    for cluster in [&mut site.cluster, &mut other] {
        add_domain(cluster, NAS);
        cluster.root(StorageCommand::DomainImportRecords { domain: NAS, items: items.clone() }.into()).unwrap();
    }
    assert_eq!(site.state().domain_keys.get(&NAS), Some(&key('a')));
    assert_eq!(other.fold.state.domain_keys.get(&NAS), Some(&DomainKey { secret: None, ..key('a') }));
    assert!(other.root(StorageCommand::DomainSetKey { domain: NAS, key: key('b') }.into()).is_err());
    other.root(StorageCommand::DomainSetKey { domain: NAS, key: key('a') }.into()).unwrap();
    assert_eq!(other.fold.state.domain_keys.get(&NAS), Some(&key('a')));
}

#[test]
fn random_operations_decrypt_nothing_and_lose_nothing() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(8, |seeds| seeds.parse().expect("a number"));
    let run = |seed| super::moves::run_with_encryption(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let changes = (0..seeds).flat_map(run).filter(|name| *name == "DomainEncryptionChanged").count();
    assert!(changes as u64 > seeds, "the default changes too rarely");
}

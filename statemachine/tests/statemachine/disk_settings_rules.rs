//! The settings of a disk: who changes them, which copies have them, and what delete protection rejects.

use statemachine::command::{BackupCommand, CloneSource, DiskOrigin, RestoreParams, RestoreTarget, StorageCommand};
use statemachine::event::DiskSettingsChanged;
use statemachine::ids::DiskId;
use statemachine::settings::{DiskSetting, DiskSettings};
use statemachine::state::{Scope, UserRole, VmSpec};
use statemachine::storage::{DomainMetadata, DomainPhase, DomainPlace, MIB, exclusive_disks_of};
use statemachine::{Command, Event, codec};

use crate::escalation::site::{DEFAULT, NAS, SAN, Site, blank_disk, clone_vm, new_disk, set_phase};
use crate::{backup_rules, restore_rules, samples};

const PROTECTED: DiskSetting = DiskSetting::DeleteProtected(true);

pub(crate) fn sample_event() -> Event {
    DiskSettingsChanged { disk: DiskId(SAN.0), name: "data".to_owned(), settings: vec![PROTECTED] }.into()
}

fn set(disk: DiskId, settings: &[DiskSetting]) -> Command {
    StorageCommand::DiskSettingsChange { disk, name: None, wipe: None, settings: settings.to_vec() }.into()
}

fn spec(site: &Site, vm: &str) -> VmSpec {
    VmSpec::clone(&site.state().vms.get(&site.cluster.vm(vm)).unwrap().spec)
}

fn first_disk(spec: &VmSpec) -> DiskId {
    exclusive_disks_of(spec).next().unwrap()
}

/// The settings of: a copy of the disk, a clone, a template, a restored copy, a restored original, an imported disk.
fn derived(settings: &[DiskSetting]) -> [DiskSettings; 6] {
    let mut site = backup_rules::site();
    let (web, from) = (spec(&site, "web"), CloneSource::Vm(site.cluster.vm("web")));
    site.set_up(set(first_disk(&web), settings));
    site.set_up(new_disk("copy", MIB, DiskOrigin::Copy(first_disk(&web))));
    site.set_up(clone_vm("clone", from, Default::default()));
    let (name, note) = ("golden".to_owned(), String::new());
    site.set_up(StorageCommand::TemplateCreate { name, note, from, domain: None, seal: false }.into());

    let mut saved = restore_rules::saved(web);
    saved.disks.values_mut().for_each(|disk| disk.settings = DiskSettings::default().with(settings));
    for (name, is_copy) in [("restored-copy", true), ("restored", false)] {
        let target = RestoreTarget::NewVm { name: name.to_owned(), is_copy, cluster: Some(DEFAULT), domain: Some(NAS) };
        let vm = serde_json::from_value(serde_json::to_value(&saved).unwrap()).unwrap();
        let order = RestoreParams { repository: "vault".to_owned(), backup: samples::backup::stored(1).id, vm, target };
        let command = Command::from(BackupCommand::Restore(Box::new(order)));
        assert_eq!(command.feature_level(), 14, "a host of 0.4 cannot decode the settings");
        site.set_up(codec::decode(&codec::encode(&command)).unwrap());
    }

    site.add_domain(SAN, "san");
    site.set_up(blank_disk("moved", MIB, SAN));
    let moved = site.state().find_disk("moved").unwrap();
    site.set_up(set(moved, settings));
    let items = DomainMetadata::from_state(&site.state(), SAN).unwrap().items;
    site.set_up(set(moved, &[DiskSetting::DeleteProtected(false)]));
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    assert!(site.state().settings_of_disk(moved).is_default());
    let (name, location) = ("san".to_owned(), DomainPlace::Shared { path: "/srv/san".to_owned() });
    for command in [
        StorageCommand::DomainAdd { domain: SAN, name, location, secret: None, generation: 2 },
        StorageCommand::DomainImportRecords { domain: SAN, items },
    ] {
        site.cluster.root(command.into()).unwrap();
    }

    let (state, of_vm) = (site.state(), |vm| first_disk(&spec(&site, vm)));
    let template = first_disk(&state.versions_of("golden")[0].1.spec);
    [state.find_disk("copy").unwrap(), of_vm("clone"), template, of_vm("restored-copy"), of_vm("restored"), moved]
        .map(|disk| state.settings_of_disk(disk))
}

#[test]
fn only_a_disk_that_replaces_its_original_keeps_delete_protection() {
    assert_eq!(derived(&[PROTECTED]).map(|it| it.delete_protected), [false, false, false, false, true, true]);
}

#[test]
fn a_saved_disk_loses_its_settings_only_for_a_site_that_cannot_store_them() {
    let mut saved = restore_rules::saved(spec(&backup_rules::site(), "web"));
    let disk = saved.disks.values_mut().next().unwrap();
    assert!(!disk.reset_settings_above(13));
    disk.settings = DiskSettings::default().with(&[PROTECTED]);
    assert!(!disk.reset_settings_above(14) && disk.settings.delete_protected);
    assert!(disk.reset_settings_above(13) && disk.settings.is_default());
}

#[test]
fn every_copy_keeps_the_comment() {
    assert_eq!(derived(&[DiskSetting::Comment("ticket 17".to_owned())]).map(|it| it.comment), ["ticket 17"; 6]);
}

#[test]
fn the_admin_of_a_cluster_changes_only_the_comments_of_its_disks() {
    let mut site = Site::new();
    let admin = site.user("kim", UserRole::Admin, Scope::Cluster(DEFAULT));
    let [own, foreign] = ["web", "payroll"].map(|vm| first_disk(&spec(&site, vm)));
    let comment = |text: &str| DiskSetting::Comment(text.to_owned());
    site.set_up(set(own, &[PROTECTED]));
    site.submit(&admin, set(own, &[comment("mine,\non two lines")])).unwrap();
    for rejected in [
        set(foreign, &[comment("theirs")]),
        set(own, &[comment("both"), DiskSetting::DeleteProtected(false)]),
        set(own, &[comment(&"x".repeat(8193))]),
        set(own, &[comment("\u{1b}[2J")]),
    ] {
        site.submit(&admin, rejected).unwrap_err();
    }
    assert_eq!(
        site.state().settings_of_disk(own),
        DiskSettings::default().with(&[PROTECTED, comment("mine,\non two lines")])
    );
}

#[test]
fn no_command_deletes_a_protected_disk() {
    let mut site = Site::with_storage();
    let (state, vm) = (site.state(), site.cluster.vm("web"));
    let (archive, (template, spare)) = (state.find_disk("scratch").unwrap(), state.versions_of("spare")[0]);
    for (disk, delete) in [
        (archive, StorageCommand::DiskRemove { disk: archive }.into()),
        (first_disk(&spec(&site, "web")), Command::VmDelete { vm }),
        (first_disk(&spare.spec), StorageCommand::TemplateRemove { template }.into()),
    ] {
        site.set_up(set(disk, &[PROTECTED]));
        let rejection = site.root(delete.clone()).unwrap_err().to_string();
        assert!(rejection.contains("--delete-protection false"), "{rejection}");
        site.set_up(set(disk, &[DiskSetting::DeleteProtected(false)]));
        assert!(!site.state().disk_settings.contains(&disk), "defaults are not stored");
        site.set_up(delete);
        assert!(!site.state().disks.contains(&disk));
    }
}

#[test]
fn a_domain_with_protected_disks_is_deleted_only_after_a_detach() {
    let mut site = Site::with_storage();
    for name in ["scratch", "ledger"] {
        let disk = site.state().find_disk(name).unwrap();
        site.set_up(set(disk, &[PROTECTED]));
    }
    let delete = Command::from(StorageCommand::DomainRemove { domain: SAN, force: true });
    for next_phase in [DomainPhase::Maintenance, DomainPhase::Detaching] {
        let rejection = site.cluster.root(delete.clone()).unwrap_err().to_string();
        assert!(rejection.contains("delete protection (ledger, scratch)"), "{rejection}");
        site.cluster.root(set_phase(SAN, next_phase)).unwrap();
    }
    site.cluster.root(delete).unwrap();
}

#[test]
fn a_user_who_may_only_delete_a_disk_cannot_lift_its_protection() {
    let mut site = Site::new();
    let admin = site.user("kim", UserRole::Admin, Scope::Cluster(DEFAULT));
    let disk = first_disk(&spec(&site, "web"));
    site.set_up(set(disk, &[PROTECTED]));
    site.submit(&admin, set(disk, &[DiskSetting::DeleteProtected(false)])).unwrap_err();
    assert!(site.state().settings_of_disk(disk).delete_protected);
}

#[test]
fn a_rejected_name_changes_no_setting() {
    let mut site = Site::new();
    let disk = first_disk(&spec(&site, "web"));
    let (name, settings) = (Some("archive".to_owned()), vec![PROTECTED]);
    site.root(StorageCommand::DiskSettingsChange { disk, name, wipe: None, settings }.into()).unwrap_err();
    assert!(site.state().settings_of_disk(disk).is_default());
}

#[test]
fn a_disk_on_a_detached_domain_accepts_no_change() {
    let mut site = Site::with_storage();
    let disk = site.state().find_disk("scratch").unwrap();
    for phase in [DomainPhase::Maintenance, DomainPhase::Detaching] {
        site.cluster.root(set_phase(SAN, phase)).unwrap();
    }
    let rename = StorageCommand::DiskChange { disk, name: Some("late".to_owned()), wipe: None };
    for change in [set(disk, &[PROTECTED]), rename.into()] {
        let rejection = site.cluster.root(change).unwrap_err().to_string();
        assert!(rejection.contains("an import would undo the change"), "{rejection}");
    }
}

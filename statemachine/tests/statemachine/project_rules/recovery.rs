//! Imports and standby VMs on a site with projects.

use statemachine::backup::{Claim, RecoveryPoint, StandbyChange};
use statemachine::ids::{SiteId, TemplateId};
use statemachine::storage::{DomainMetadata, DomainPlace, DomainRecord};
use uuid::Uuid;

use super::*;

fn import_san(site: &mut Site, items: Vec<DomainRecord>) {
    let (name, location) = ("san".to_owned(), DomainPlace::Shared { path: "/srv/san".to_owned() });
    site.cluster
        .root(StorageCommand::DomainAdd { domain: SAN, name, location, secret: None, generation: 2 }.into())
        .unwrap();
    for items in [items, Vec::new()] {
        site.cluster.root(StorageCommand::DomainImportRecords { domain: SAN, items }.into()).unwrap();
    }
}

#[test]
fn an_imported_vm_returns_to_the_project_of_its_disks() {
    let (mut site, red, _) = two_projects();
    site.set_up(set_project(red.id, ProjectChange { domains: Some([NAS, SAN].into()), ..Default::default() }));
    for command in [blank_disk("new", MIB, SAN), new_vm("new", "new")] {
        site.submit(&red.admin, command).unwrap();
    }
    let (vm, items) = (site.cluster.vm("new"), DomainMetadata::from_state(&site.state(), SAN).unwrap().items);
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    site.set_up(Command::VmDelete { vm });
    import_san(&mut site, items);
    assert_eq!(site.state().project_of_vm(vm), Some(red.id));
    assert_eq!(site.state().vms.get(&vm).unwrap().cluster, OTHER);
}

#[test]
fn an_imported_template_does_not_become_a_version_of_a_projects_template() {
    let (mut site, red, _) = two_projects();
    site.submit(&red.admin, new_template("gold", CloneSource::Vm(red.vm))).unwrap();
    let (id, mut found) = (TemplateId(Uuid::from_u128(77)), site.state().versions_of("gold")[0].1.clone());
    found.version += 1;
    found.spec = Cluster::spec(1, 512).into();
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    import_san(&mut site, vec![DomainRecord::Template(id, found)]);
    assert_ne!(site.state().templates.get(&id).unwrap().name, "gold");
}

#[test]
fn a_standby_gets_the_group_that_its_network_requires() {
    let (mut site, red, _) = two_projects();
    site.set_up(new_group("base"));
    site.set_up(TrafficCommand::GroupRequire { network: "dmz".to_owned(), group: Some("base".to_owned()) }.into());
    let (vm, disk) = (VmId(Uuid::from_u128(77)), DiskId(Uuid::from_u128(78)));
    let claim = Claim { number: 1, handover: None, site: SiteId(Uuid::from_u128(79)) };
    let change = StandbyChange { repository: "vault".to_owned(), ..Default::default() };
    site.set_up(StandbyCommand::Add { vms: [(vm, ("remote".to_owned(), claim))].into(), change }.into());

    let mut spec = VmSpec::clone(&site.state().vms.get(&red.vm).unwrap().spec);
    (spec.disks, spec.nics) = (vec![Disk::raw("root", &disk.path())], vec![Nic::on_network("net0", "dmz")]);
    let point = RecoveryPoint { backup: stored(1).id, claim_number: 1, at_ms: 1, was_running: false };
    let update = StandbyCommand::Update { vm, name: "remote".to_owned(), point, saved: Box::new(saved_vm(spec)) };
    site.cluster.duty(update.into()).unwrap();
    assert!(site.state().vms.get(&vm).unwrap().spec.nics[0].security_groups.contains("base"));
}

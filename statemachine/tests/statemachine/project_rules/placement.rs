//! Where a project's objects may be, whoever acts, and what they count toward.

use statemachine::ids::{HostId, JobId};
use statemachine::quota;
use statemachine::state::Principal;
use statemachine::storage::{GIB, Outcome, Task};

use super::*;
use crate::samples::users::account;

fn limit_storage(project: ProjectId, bytes: u64) -> Command {
    let quota = QuotaChange { storage_bytes: Some(Some(bytes)), ..Default::default() };
    set_project(project, ProjectChange { quota, ..Default::default() })
}

#[test]
fn root_cannot_place_an_object_outside_its_projects_grants() {
    let (mut site, red, _) = two_projects();
    site.set_up(snapshot(red.vm, "connected"));
    site.set_up(set_project(red.id, ProjectChange { networks: Some([].into()), ..Default::default() }));
    // A withdrawn grant blocks only additions.
    site.submit(&red.admin, change(red.vm, set_ha(true))).unwrap();
    site.set_up(change(red.vm, VmSpecChange { nics: Some(Vec::new()), ..Default::default() }));
    for command in [
        define_diskless("new", DEFAULT).in_project(red.id),
        blank_disk("new", MIB, SAN).in_project(red.id),
        InventoryCommand::VmClusterSet { vm: red.vm, cluster: DEFAULT }.into(),
        StorageCommand::DiskMove { disk: disk(&site, "red"), domain: SAN }.into(),
        change(red.vm, nics(Nic::on_network("net0", "dmz"))),
        restore(&site, "red", "connected"),
        assign(&[OwnedObject::Vm(site.cluster.vm("web"))], Some(red.id)),
    ] {
        assert_rejected(&mut site, ROOT, command, "project red may not use it");
    }
}

#[test]
fn root_cannot_create_a_reference_between_projects() {
    let (mut site, red, blue) = two_projects();
    for command in [blank_disk("spare", MIB, NAS), new_group("web"), new_template("golden", CloneSource::Vm(blue.vm))] {
        site.submit(&blue.admin, command).unwrap();
    }
    for command in [
        change(red.vm, plug("spare", false)),
        change(red.vm, plug("archive", false)),
        change(site.cluster.vm("web"), plug("spare", false)),
        set_groups(red.vm, &["web"]),
        new_pool(&site, "desk", "golden").in_project(red.id),
        assign(&[OwnedObject::Disk(disk(&site, "blue"))], Some(red.id)),
        assign(&[OwnedObject::network("lan")], Some(red.id)),
    ] {
        assert_rejected(&mut site, ROOT, command, "from outside its project");
    }
    site.set_up(blank_disk("free", MIB, NAS));
    site.set_up(change(red.vm, plug("free", false)));
    assert_eq!(site.state().owner_of(&OwnedObject::Disk(disk(&site, "free"))), Some(red.id));
}

#[test]
fn a_vm_moves_with_its_disks_and_its_usage_and_back() {
    let (mut site, red, _) = two_projects();
    let (before, payroll) = (site.state(), [OwnedObject::Vm(site.cluster.vm("payroll"))]);
    site.set_up(limit_storage(red.id, GIB));
    assert_rejected(&mut site, ROOT, assign(&payroll, Some(red.id)), "storage quota of project red");
    site.set_up(limit_storage(red.id, 3 * GIB));
    site.set_up(assign(&payroll, Some(red.id)));
    let usage = quota::project_usage(&site.state(), [red.id, OTHER.into()]);
    assert_eq!(
        [red.id, OTHER.into()].map(|id| (usage[&id].vcpus, usage[&id].storage_bytes)),
        [(2, 2 * GIB + MIB), (0, GIB)]
    );
    site.set_up(assign(&payroll, None));
    assert_eq!((site.state().owners, site.state().disk_clusters), (before.owners, before.disk_clusters));
}

#[test]
fn a_quota_limits_only_its_own_project() {
    let (mut site, red, blue) = two_projects();
    site.set_up(limit_storage(red.id, MIB));
    site.set_up(limit_storage(OTHER.into(), MIB));
    let commands = |site: &Site, vm| {
        [
            upload("installer", ImageFormat::Iso),
            snapshot(vm, "new"),
            new_template("golden", CloneSource::Vm(vm)),
            restore_copy(site, vm),
        ]
    };
    for command in commands(&site, red.vm) {
        assert_rejected(&mut site, &red.admin, command, "storage quota of project red");
    }
    for command in commands(&site, blue.vm) {
        site.submit(&blue.admin, command).unwrap();
    }
}

#[test]
fn an_upload_fails_if_its_virtual_size_exceeds_the_quota() {
    let (mut site, red, _) = two_projects();
    site.set_up(limit_storage(red.id, 8 * MIB));
    let job = JobId(site.cluster.submit(red.admin, HostId(1), upload("huge", ImageFormat::Qcow2)).unwrap().seq.0);
    while let Some(known) = site.state().jobs.get(&job) {
        let host = site.state().worker_host(known).unwrap();
        let report = |site: &mut Site, report| {
            site.cluster.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into()).unwrap().seq
        };
        let attempt_id = report(&mut site, StorageReport::RequestAttempt { job });
        let tasks = site.state().attempts.get(&attempt_id).unwrap().tasks.clone();
        let sizes = tasks
            .iter()
            .filter_map(Task::created_volume)
            .filter(|_| known.steps.len() == 1)
            .map(|it| (it, GIB))
            .collect();
        report(&mut site, StorageReport::Ended { attempt_id, outcome: Outcome::Done { sizes, frozen: false } });
    }
    let failure = site.state().ended_jobs.get(&job).unwrap().failure.clone().unwrap();
    assert!(failure.contains("storage quota of project red"), "{failure}");
    assert_eq!(site.state().find_disk("huge"), None);
}

#[test]
fn a_restore_returns_to_its_isolated_cluster_and_avoids_the_domain_of_another_tenant() {
    let (mut site, _, payroll) = isolated_site();
    add_repository(&mut site, "vault");
    site.add_domain(SAN, "san");
    site.set_up(new_disk("unplaced", MIB, DiskOrigin::Blank));
    assert_eq!(site.state().disks.get(&disk(&site, "unplaced")).unwrap().domain, SAN);
    let cluster = crate::inventory_rules::create_cluster(&mut site.cluster, "Rival");
    site.set_up(
        InventoryCommand::ClusterChange {
            cluster,
            name: None,
            description: None,
            cpu_model: None,
            isolated: Some(true),
        }
        .into(),
    );
    site.user("bob", UserRole::Admin, Scope::Cluster(cluster));
    site.set_up(Command::RoleSet {
        principal: Principal::User(account("bob")),
        scope: Scope::Domain(SAN),
        role: Some(UserRole::Admin),
    });

    site.set_up(restore_copy(&site, payroll).in_project(OTHER.into()));
    let (state, restored) = (site.state(), disk(&site, "restored-root"));
    assert_eq!(
        (state.vm_by_name("restored").unwrap().1.cluster, state.disks.get(&restored).unwrap().domain),
        (OTHER, NAS)
    );
    assert!(state.owners.is_empty());
    for command in
        [StorageCommand::DiskMove { disk: restored, domain: SAN }.into(), change(payroll, plug("unplaced", false))]
    {
        assert_rejected(&mut site, ROOT, command, "another tenant administers it");
    }
}

#[test]
fn a_disk_keeps_its_owner_while_its_domain_is_removed() {
    let (mut site, red, _) = two_projects();
    let data = OwnedObject::Disk(disk(&site, "red"));
    site.set_up(StorageCommand::DomainRemove { domain: NAS, force: true }.into());
    assert_eq!(site.state().owner_of(&data), Some(red.id));
    site.set_up(Command::VmDelete { vm: red.vm });
    site.set_up(ProjectCommand::Remove { project: red.id }.into());
    assert_eq!(site.state().owner_of(&data), None);
}

#[test]
fn a_site_restore_returns_no_member_grant_or_object_that_a_project_has_lost() {
    let [(before, red, blue), (mut later, ..)] = [two_projects(), two_projects()];
    let member = (Principal::User(account("red-admin")), Scope::Project(red.id));
    later.set_up(Command::RoleSet { principal: member.0.clone(), scope: member.1, role: None });
    later.set_up(assign(&[OwnedObject::Vm(red.vm)], Some(blue.id)));
    later
        .set_up(set_project(red.id, ProjectChange { networks: Some(["dmz".to_owned()].into()), ..Default::default() }));
    let state = crate::site_restore_rules::restore(&before.cluster, |newest| *newest = later.state());
    assert!(!state.roles.contains(&member) && state.projects.get(&red.id).unwrap().networks.is_empty());
    for object in [OwnedObject::Vm(red.vm), OwnedObject::Disk(disk(&before, "red")), OwnedObject::Vm(blue.vm)] {
        assert_eq!(state.owner_of(&object), Some(blue.id));
    }
}

#[test]
fn a_required_group_stays_with_the_site() {
    let (mut site, red, _) = two_projects();
    site.set_up(new_group("base"));
    site.set_up(TrafficCommand::GroupRequire { network: "dmz".to_owned(), group: Some("base".to_owned()) }.into());
    let both = [OwnedObject::network("dmz"), OwnedObject::security_group("base")];
    assert_rejected(&mut site, ROOT, assign(&both, Some(red.id)), "network dmz requires it");
}

#[test]
fn a_disk_that_an_undo_needs_moves_only_with_its_vm() {
    let (mut site, red, blue) = two_projects();
    for command in [snapshot(red.vm, "old"), blank_disk("later", MIB, NAS), change(red.vm, plug("later", false))] {
        site.submit(&red.admin, command).unwrap();
    }
    let (snapshot, later) = (site.state().snapshots_of(red.vm)[0].0, [OwnedObject::Disk(disk(&site, "later"))]);
    site.set_up(StorageCommand::SnapshotRestore { vm: red.vm, snapshot, preview: true, memory: false }.into());
    assert_rejected(&mut site, ROOT, assign(&later, Some(blue.id)), "from outside its project");
    site.set_up(assign(&[OwnedObject::Vm(red.vm)], Some(blue.id)));
    assert_eq!(site.state().owner_of(&later[0]), Some(blue.id));
}

#[test]
fn an_attached_disk_is_not_assigned_to_another_built_in_project() {
    let (mut site, _, payroll) = isolated_site();
    site.set_up(blank_disk("ledger", MIB, NAS));
    site.set_up(change(payroll, plug("ledger", false)));
    let (ledger, default) = ([OwnedObject::Disk(disk(&site, "ledger"))], crate::escalation::site::DEFAULT);
    assert_rejected(&mut site, ROOT, assign(&ledger, Some(default.into())), "from outside its project");
}

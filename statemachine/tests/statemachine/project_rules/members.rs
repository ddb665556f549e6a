//! What the members of a project may do and see.

use statemachine::backup::{BackupObject, BackupTiming};
use statemachine::event::{DiskSettingsChanged, SecurityGroupDefined};
use statemachine::settings::DiskSetting;
use statemachine::state::{Principal, TemplateKey};
use statemachine::{Rejection, quota};

use super::*;
use crate::samples::backup::schedule;
use crate::samples::users::account;

fn back_up(vm: VmId, repository: &str) -> Command {
    BackupCommand::Create { vm, repository: repository.to_owned(), schedule: None }.into()
}

#[test]
fn members_create_and_delete_objects_that_their_project_owns() {
    let (mut site, red, _) = two_projects();
    for command in [
        upload("installer", ImageFormat::Iso),
        new_group("web"),
        set_groups(red.vm, &["web"]),
        new_template("golden", CloneSource::Vm(red.vm)),
        restore_copy(&site, red.vm),
    ] {
        site.submit(&red.admin, command).unwrap();
    }
    site.submit(&red.admin, new_pool(&site, "desk", "golden")).unwrap();
    let (state, vms) = (site.state(), ["red", "restored", "desk-1"].map(|name| site.cluster.vm(name)));
    let disks = ["red", "installer", "golden.1-root", "restored-root", "desk-1-root"].map(|name| disk(&site, name));
    let named = [OwnedObject::template("golden"), OwnedObject::pool("desk"), OwnedObject::security_group("web")];
    for object in named.into_iter().chain(vms.map(OwnedObject::Vm)).chain(disks.map(OwnedObject::Disk)) {
        assert_eq!(state.owner_of(&object), Some(red.id), "{object:?}");
    }
    assert_eq!(vms.map(|vm| state.vms.get(&vm).unwrap().cluster), [OTHER; 3]);
    assert_eq!(disks.map(|disk| state.disks.get(&disk).unwrap().domain), [NAS; 5]);
    let usage = quota::project_usage(&state, [red.id])[&red.id];
    // The hosts of this fixture report no size for the upload.
    assert_eq!((usage.vcpus, usage.storage_bytes), (3, 4 * MIB));

    assert_rejected(&mut site, ROOT, ProjectCommand::Remove { project: red.id }, "objects still belong to it");
    let storage = [
        StorageCommand::PoolRemove { name: "desk".to_owned() },
        StorageCommand::TemplateRemove { template: state.versions_of("golden")[0].0 },
        StorageCommand::DiskRemove { disk: disks[1] },
    ];
    for command in storage.map(Command::from).into_iter().chain(vms.map(|vm| Command::VmDelete { vm })) {
        site.submit(&red.admin, command).unwrap();
    }
    site.submit(&red.admin, TrafficCommand::GroupRemove { name: "web".to_owned() }.into()).unwrap();
    site.set_up(ProjectCommand::Remove { project: red.id }.into());
    assert_eq!(site.state().objects_of(red.id).count(), 0);
}

#[test]
fn neither_another_project_nor_the_admin_of_the_cluster_reaches_a_projects_objects() {
    let (mut site, red, blue) = two_projects();
    site.submit(&blue.admin, new_group("web")).unwrap();
    site.submit(&blue.admin, new_template("golden", CloneSource::Vm(blue.vm))).unwrap();
    site.submit(&blue.admin, new_pool(&site, "desk", "golden")).unwrap();
    let (data, cluster_admin) = (disk(&site, "blue"), site.user("ann", UserRole::Admin, Scope::Cluster(OTHER)));
    grant(&mut site, UserRole::Operator, Scope::Domain(NAS));
    grant(&mut site, UserRole::Operator, Scope::Template(TemplateKey::from_name("base")));
    for (actor, own, vm) in [(red.admin, red.id, red.vm), (cluster_admin, OTHER.into(), site.cluster.vm("payroll"))] {
        for command in [
            Command::VmDelete { vm: blue.vm },
            change(blue.vm, set_ha(true)),
            change(vm, plug("blue", true)),
            set_groups(blue.vm, &[]),
            back_up(blue.vm, "vault"),
            clone_vm("copy", CloneSource::Vm(blue.vm), Default::default()),
            clone_vm("copy", from_template(&site, "golden"), Default::default()),
            new_template("copy", CloneSource::Vm(blue.vm)),
            new_pool(&site, "copy", "golden"),
            new_disk("copy", 0, DiskOrigin::Copy(data)),
            StorageCommand::DiskResize { disk: data, bytes: 2 * MIB }.into(),
            StorageCommand::DiskOverwrite { disk: data }.into(),
            StorageCommand::PoolAllocateVm { name: "desk".to_owned() }.into(),
            StorageCommand::PoolRemove { name: "desk".to_owned() }.into(),
            TrafficCommand::GroupRemove { name: "web".to_owned() }.into(),
            blank_disk("gift", MIB, NAS).in_project(blue.id),
            clone_vm("gift", from_template(&site, "base"), Default::default()).in_project(blue.id),
        ] {
            for command in [command.clone(), command.clone().in_project(own), command.in_project(blue.id)] {
                let error = site.submit(&actor, command.clone()).expect_err(&format!("{command:?}"));
                assert!(matches!(error, Rejection::Forbidden { .. }), "{command:?}: {error}");
                assert!(!error.to_string().contains("blue"), "{error}");
            }
        }
        assert_rejected(
            &mut site,
            &actor,
            new_template("golden", CloneSource::Vm(vm)).in_project(own),
            "already exists",
        );
        let Actor::User { token: Some(token), .. } = actor else { unreachable!() };
        let (state, roles) = (site.state(), site.state().roles_of(token));
        assert!(
            roles.can_view_vm(&state, vm)
                && !roles.can_view_vm(&state, blue.vm)
                && !roles.can_view_template(&state, "golden")
        );
        assert!(roles.visible_groups(&state).is_empty() && !roles.managed_disks(&state).contains(&data));
        assert_eq!(roles.role_on_disk_domain(&state, data), None);
    }
}

#[test]
fn the_admin_of_two_projects_names_one() {
    let (mut site, red, blue) = two_projects();
    let principal = Principal::User(account("red-admin"));
    site.set_up(Command::RoleSet { principal, scope: Scope::Project(blue.id), role: Some(UserRole::Admin) });
    assert_rejected(&mut site, &red.admin, new_group("web"), "--project");
    site.submit(&red.admin, new_group("web").in_project(blue.id)).unwrap();
    assert_eq!(site.state().owner_of(&OwnedObject::security_group("web")), Some(blue.id));
}

#[test]
fn naming_a_built_in_project_gives_its_admin_no_permission() {
    let (mut site, ann, payroll) = isolated_site();
    for command in
        [new_group("web"), upload("installer", ImageFormat::Iso), new_template("golden", CloneSource::Vm(payroll))]
    {
        assert_rejected(&mut site, &ann, command.in_project(OTHER.into()), "admin on the site");
    }
    assert_rejected(
        &mut site,
        &ann,
        define_diskless("new", DEFAULT).in_project(OTHER.into()),
        "only in its own cluster",
    );
}

#[test]
fn members_back_up_only_their_vms_to_their_repositories() {
    let (mut site, red, blue) = two_projects();
    add_repository(&mut site, "offsite");
    assert_rejected(&mut site, &red.admin, back_up(red.vm, "offsite"), "may not use the backup repository");
    let task = site.submit(&red.admin, back_up(red.vm, "vault")).unwrap().seq;
    assert_rejected(&mut site, &blue.admin, BackupCommand::TaskCancel { task }, "admin on the project");
    site.submit(&red.admin, BackupCommand::TaskCancel { task }.into()).unwrap();

    let definition = schedule(BackupTiming::Every { minutes: 60 });
    site.submit(&red.admin, BackupCommand::ScheduleSet { name: "all".to_owned(), definition }.into()).unwrap();
    assert_eq!([red.vm, blue.vm].map(|vm| site.state().backup_schedules_of(vm).count()), [1, 0]);
    site.set_up(set_project(red.id, ProjectChange { repositories: Some([].into()), ..Default::default() }));
    assert_eq!(site.state().backup_schedules_of(red.vm).count(), 0);
}

#[test]
fn a_backup_group_has_the_vms_of_one_project() {
    let (mut site, red, blue) = two_projects();
    let group = || crate::backup_group_rules::create(&[red.vm, blue.vm]);
    for admin in [&red.admin, &blue.admin] {
        assert_rejected(&mut site, admin, group(), "admin on the site");
    }
    assert!(site.root(group().into()).unwrap_err().to_string().contains("one project"));
}

#[test]
fn members_back_up_and_restore_only_their_own_templates_and_disks() {
    let (mut site, red, blue) = two_projects();
    site.submit(&red.admin, new_template("red-base", CloneSource::Vm(red.vm))).unwrap();
    let [own, of_site] = ["red-base", "base"].map(|name| BackupObject::Template(site.state().versions_of(name)[0].0));
    let create = |object| BackupCommand::ObjectCreate { object, repository: "vault".to_owned(), schedule: None };
    assert_rejected(&mut site, &blue.admin, create(own), "admin on the project");
    assert_rejected(&mut site, &red.admin, create(of_site), "admin on the site");
    let task = site.submit(&red.admin, create(own).into()).unwrap().seq;
    site.submit(&red.admin, BackupCommand::TaskCancel { task }.into()).unwrap();
    let definition = schedule(BackupTiming::Every { minutes: 60 });
    site.submit(&red.admin, BackupCommand::ScheduleSet { name: "all".to_owned(), definition }.into()).unwrap();
    assert_eq!([own, of_site].map(|it| site.state().object_schedules_of(it).count()), [1, 0]);

    let (saved, restore) = (site.state().saved_object(own).unwrap(), crate::object_backup_rules::restore);
    assert_rejected(&mut site, &blue.admin, restore(&saved, None), "admin on the project");
    site.submit(&red.admin, restore(&saved, Some("red-copy"))).unwrap();
    assert_eq!(site.state().owner_of(&OwnedObject::template("red-copy")), Some(red.id));
    let archive = disk(&site, "archive");
    let saved = site.state().saved_object(BackupObject::Disk(archive)).unwrap();
    site.set_up(StorageCommand::DiskRemove { disk: archive }.into());
    assert_rejected(&mut site, &red.admin, restore(&saved, None), "admin on the site");
}

#[test]
fn a_lost_disk_keeps_its_owner_after_its_restore_has_failed() {
    let (mut site, red, _) = two_projects();
    let domains = [NAS, SAN];
    site.set_up(set_project(red.id, ProjectChange { domains: Some(domains.into()), ..Default::default() }));
    site.set_up(blank_disk("private", 1 << 20, SAN).in_project(red.id));
    let id = disk(&site, "private");
    let (object, repository) = (BackupObject::Disk(id), "vault".to_owned());
    site.set_up(BackupCommand::ObjectCreate { object, repository, schedule: None }.into());
    crate::backup_rules::finish_all(&mut site, false);
    let saved = site.state().saved_object(object).unwrap();
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    let seq = site.cluster.root(crate::object_backup_rules::restore(&saved, None)).unwrap().seq;
    site.set_up(StorageCommand::JobCancel { job: statemachine::ids::JobId(seq.0) }.into());
    assert!(!site.state().disks.contains(&id));
    assert_eq!(site.state().owner_of(&OwnedObject::Disk(id)), Some(red.id));
}

#[test]
fn a_floating_address_needs_a_granted_network_and_stays_in_its_project() {
    let (mut site, red, blue) = two_projects();
    let range = crate::inbound_rules::range();
    site.cluster.create_physical("office", 20).unwrap();
    site.set_up(InboundCommand::RangeSet { network: "office".to_owned(), range: Some(range) }.into());
    let to = |vm| Some(NicSelector { vm, nic: None });
    let create = Command::from(InboundCommand::FloatingCreate { network: None, ip: None, to: to(red.vm) });
    assert_rejected(&mut site, &red.admin, create.clone(), "project red may not use it");
    site.set_up(set_project(
        red.id,
        ProjectChange { networks: Some(["office".to_owned()].into()), ..Default::default() },
    ));
    site.submit(&red.admin, create).unwrap();
    for (actor, expected) in
        [(&red.admin, "permission denied"), (&blue.admin, "permission denied"), (ROOT, "outside its project")]
    {
        assert_rejected(
            &mut site,
            actor,
            InboundCommand::FloatingAttach { ip: range.first, to: to(blue.vm) },
            expected,
        );
    }
}

#[test]
fn an_object_does_not_inherit_the_events_of_a_deleted_namesake() {
    let (mut site, red, blue) = two_projects();
    let first = site.submit(&red.admin, new_group("web")).unwrap().seq;
    let definition = site.state().security_groups.get("web").unwrap().clone();
    let events = [SecurityGroupDefined { name: "web".to_owned(), definition }.into()];
    assert_eq!(site.state().projects_of_events(first, &events), [Some(red.id)]);
    site.set_up(TrafficCommand::GroupRemove { name: "web".to_owned() }.into());
    let second = site.submit(&blue.admin, new_group("web")).unwrap().seq;
    assert_eq!([first, second].map(|seq| site.state().projects_of_events(seq, &events)[0]), [None, Some(blue.id)]);
}

#[test]
fn members_see_the_event_that_changes_the_settings_of_their_disk() {
    let (mut site, red, _) = two_projects();
    let (disk, settings) = (site.state().find_disk("red").unwrap(), vec![DiskSetting::DeleteProtected(true)]);
    let change = StorageCommand::DiskSettingsChange { disk, name: None, wipe: None, settings: settings.clone() };
    let seq = site.submit(&red.admin, change.into()).unwrap().seq;
    let events = [DiskSettingsChanged { disk, name: "red".to_owned(), settings }.into()];
    assert_eq!(site.state().projects_of_events(seq, &events), [Some(red.id)]);
}

#[test]
fn changes_of_different_limits_and_grants_keep_each_other() {
    let (mut site, red, _) = two_projects();
    let vcpus = QuotaChange { vcpus: Some(Some(8)), ..Default::default() };
    let memory = QuotaChange { memory_mib: Some(Some(4096)), ..Default::default() };
    for change in [
        ProjectChange { quota: vcpus, domains: Some([NAS, SAN].into()), ..Default::default() },
        ProjectChange { quota: memory, networks: Some(["lan", "dmz"].map(String::from).into()), ..Default::default() },
    ] {
        site.set_up(set_project(red.id, change));
    }
    let project = site.state().projects.get(&red.id).unwrap().clone();
    assert_eq!((project.quota.vcpus, project.quota.memory_mib), (Some(8), Some(4096)));
    assert_eq!((project.domains.len(), project.networks.len()), (2, 2));
}

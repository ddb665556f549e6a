//! Isolated clusters, roles on networks, and custom roles.

use statemachine::command::{
    Actor, CloneSource, Command, DiskOrigin, InventoryCommand, NetworkSettings, NicPolicyChange, StorageCommand,
    TrafficCommand, VmSchedulingChange, VmSpecChange, VmSubject,
};
use statemachine::ids::VmId;
use statemachine::state::{
    Disk, NetworkKey, Nic, Permission, Principal, Probe, RunStrategy, Scope, StopMode, TemplateKey, UserRole, VmSpec,
};
use statemachine::storage::MIB;

use crate::cluster::Cluster;
use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::{
    DEFAULT, NAS, OTHER, Site, blank_disk, change, clone_vm, define_diskless, new_disk, restore, snapshot, take,
};
use crate::samples::users::account;

fn ann() -> Principal {
    Principal::User(account("ann"))
}

pub(crate) fn grant(site: &mut Site, role: UserRole, scope: Scope) {
    site.set_up(Command::RoleSet { principal: ann(), scope, role: Some(role) });
}

pub(crate) fn add_network(site: &mut Site, name: &str, subnet: &str) -> Scope {
    let settings =
        NetworkSettings { subnet: Some(subnet.parse().unwrap()), mtu: Some(1400), ..NetworkSettings::default() };
    site.set_up(Command::NetworkCreate { name: name.to_owned(), settings });
    Scope::Network(NetworkKey::from_name(name))
}

/// `ann` is the admin of the isolated cluster that has `payroll`.
pub(crate) fn isolated_site() -> (Site, Actor, VmId) {
    let mut site = Site::new();
    site.set_up(
        InventoryCommand::ClusterChange {
            cluster: OTHER,
            name: None,
            description: None,
            cpu_model: None,
            isolated: Some(true),
        }
        .into(),
    );
    let (actor, payroll) = (site.user("ann", UserRole::Admin, Scope::Cluster(OTHER)), site.cluster.vm("payroll"));
    (site, actor, payroll)
}

pub(crate) fn nics(nic: Nic) -> VmSpecChange {
    VmSpecChange { nics: Some(vec![nic]), ..VmSpecChange::default() }
}

#[test]
fn a_tenant_names_no_file_or_bridge_of_a_host() {
    let (mut site, actor, payroll) = isolated_site();
    grant(&mut site, UserRole::Operator, Scope::Domain(NAS));
    let (text, unset) = (|text: &str| Some(text.to_owned()), VmSpecChange::default);
    let mut plugged = unset();
    plugged.plug.disks.push(Disk::raw("extra", "/srv/other.raw"));
    for (spec, expected) in [
        (VmSpecChange { kernel: text("/srv/other.raw"), ..unset() }, "files of its hosts"),
        (VmSpecChange { initrd: text("/srv/other.raw"), ..unset() }, "files of its hosts"),
        (plugged, "files of its hosts"),
        (nics(Nic::new("net0", "br0")), "bridges of its hosts"),
    ] {
        assert_rejected(&mut site, &actor, change(payroll, spec.clone()), expected);
        assert_rejected(&mut site, &actor, clone_vm("copy", CloneSource::Vm(payroll), spec), expected);
    }
    assert_rejected(&mut site, &actor, define_diskless("new", OTHER), "files of its hosts");

    // What a site admin has set stays, but a snapshot does not bring back what they have removed.
    site.set_up(change(payroll, nics(Nic::new("net0", "br0"))));
    site.submit(&actor, change(payroll, VmSpecChange { highly_available: Some(true), ..unset() })).unwrap();
    site.submit(&actor, snapshot(payroll, "bridged")).unwrap();
    site.set_up(change(payroll, VmSpecChange { nics: Some(Vec::new()), ..unset() }));
    let command = restore(&site, "payroll", "bridged");
    assert_rejected(&mut site, &actor, command, "bridges of its hosts");
}

#[test]
fn a_tenant_needs_a_role_on_each_network_domain_and_template() {
    let (mut site, actor, payroll) = isolated_site();
    let network = add_network(&mut site, "shared", "10.1.0.0/24");
    site.set_up(TrafficCommand::GroupCreate { name: "trusted".to_owned(), rules: Vec::new() }.into());
    let policy = |change| Command::from(TrafficCommand::NicChange { vm: payroll, nic: "net0".to_owned(), change });
    let join = policy(NicPolicyChange { security_groups: Some(["trusted".to_owned()].into()), ..Default::default() });
    let from_template =
        clone_vm("thin", CloneSource::Template(site.state().versions_of("base")[0].0), Default::default());
    assert_rejected(&mut site, &actor, new_disk("any", MIB, DiskOrigin::Blank), "no domain is active");
    for (command, role, scope, expected) in [
        (
            change(payroll, nics(Nic::on_network("net0", "shared"))),
            UserRole::Operator,
            network,
            "operator on the network",
        ),
        (join, UserRole::Admin, network, "admin on the network"),
        (blank_disk("data", MIB, NAS), UserRole::Operator, Scope::Domain(NAS), "operator on the storage domain"),
        (
            from_template,
            UserRole::Operator,
            Scope::Template(TemplateKey::from_name("base")),
            "operator on the template",
        ),
    ] {
        grant(&mut site, if role == UserRole::Admin { UserRole::Operator } else { UserRole::Viewer }, scope);
        assert_rejected(&mut site, &actor, command.clone(), expected);
        grant(&mut site, role, scope);
        site.submit(&actor, command).unwrap();
    }

    // A later network of the same name inherits no role.
    site.set_up(change(payroll, VmSpecChange { nics: Some(Vec::new()), ..VmSpecChange::default() }));
    site.set_up(Command::NetworkRemove { name: "shared".to_owned() });
    add_network(&mut site, "shared", "10.1.0.0/24");
    assert_rejected(&mut site, &actor, change(payroll, nics(Nic::on_network("net0", "shared"))), "on the network");
}

#[test]
fn a_nic_that_only_the_running_guest_has_cannot_become_a_mirror() {
    let (mut site, actor, payroll) = isolated_site();
    let (shared, own) = (add_network(&mut site, "shared", "10.1.0.0/24"), add_network(&mut site, "own", "10.2.0.0/24"));
    grant(&mut site, UserRole::Operator, shared);
    grant(&mut site, UserRole::Admin, own);
    site.set_up(change(payroll, nics(Nic::on_network("net0", "own"))));
    let state = &mut site.cluster.fold.state;
    let running = VmSpec {
        nics: vec![Nic::on_network("net0", "shared")],
        ..VmSpec::clone(&state.vms.get(&payroll).unwrap().spec)
    };
    state.vms.update(&payroll, |vm| vm.granted_spec = Some(running.into()));
    let policy = NicPolicyChange { mirror: Some(true), ..Default::default() };
    for command in [
        TrafficCommand::NicChange { vm: payroll, nic: "net0".to_owned(), change: policy }.into(),
        change(payroll, nics(Nic { mirror: true, ..Nic::on_network("net0", "own") })),
    ] {
        assert_rejected(&mut site, &actor, command, "admin on the network");
    }
}

#[test]
fn probes_clones_and_moves_bring_nothing_into_an_isolated_cluster() {
    let (mut site, actor, payroll) = isolated_site();
    let probe = |probe| Command::VmSchedule {
        subject: VmSubject::Change { vm: payroll, change: Box::default() },
        scheduling: VmSchedulingChange { probes: Some(vec![probe]), ..Default::default() },
    };
    assert_rejected(
        &mut site,
        &actor,
        probe(Probe::Tcp { address: "192.0.2.9:443".parse().unwrap() }),
        "TCP or HTTP probe",
    );
    site.submit(&actor, probe(Probe::Agent)).unwrap();
    assert_rejected(
        &mut site,
        &actor,
        clone_vm("copy", CloneSource::Vm(payroll), Default::default()),
        "on the storage domain",
    );

    grant(&mut site, UserRole::Admin, Scope::Cluster(DEFAULT));
    let (vm, name) = (site.cluster.vm("web"), "copy".to_owned());
    let clone = InventoryCommand::VmClone {
        cluster: OTHER,
        name,
        from: CloneSource::Vm(vm),
        full: true,
        domain: None,
        change: Box::default(),
    };
    for command in [clone, InventoryCommand::VmClusterSet { vm, cluster: OTHER }] {
        assert_rejected(&mut site, &actor, command, "files of its hosts");
    }
}

#[test]
fn an_error_does_not_name_the_vm_of_another_tenant() {
    let (mut site, actor, payroll) = isolated_site();
    let network = add_network(&mut site, "shared", "10.1.0.0/24");
    grant(&mut site, UserRole::Operator, network);
    let plain = Nic::on_network("net0", "shared");
    let (mac, ip) = (Some("52:54:00:00:00:01".parse().unwrap()), Some("10.1.0.9".parse().unwrap()));
    let spec = VmSpec { nics: vec![Nic { mac, ip, ..plain.clone() }], ..Cluster::spec(1, 64) };
    site.set_up(Command::VmDefine {
        name: "secret".to_owned(),
        cluster: Some(DEFAULT),
        spec,
        run_strategy: RunStrategy::Manual,
    });
    for nic in [Nic { mac, ..plain.clone() }, Nic { ip, ..plain }] {
        let error = site.submit(&actor, change(payroll, nics(nic))).unwrap_err().to_string();
        assert!(error.contains("VM") && !error.contains("secret"), "{error}");
    }
}

fn define_role(permissions: &[Permission], is_new: bool) -> Command {
    let permissions = Some(permissions.iter().copied().collect());
    InventoryCommand::CustomRoleSet { name: "Helpdesk".to_owned(), is_new, description: None, permissions }.into()
}

fn custom_grant(scope: Scope, is_granted: bool) -> Command {
    InventoryCommand::CustomRoleGrant { role: "helpdesk".to_owned(), principal: ann(), scope, is_granted }.into()
}

#[test]
fn each_permission_allows_its_own_commands_on_its_own_scope() {
    let mut site = Site::new();
    let actor = site.user("ann", UserRole::Viewer, Scope::Cluster(OTHER));
    site.set_up(define_role(&[Permission::VmConsole], true));
    site.set_up(custom_grant(Scope::Cluster(DEFAULT), true));
    let commands = |vm, cluster| {
        [
            (Permission::VmPower, Command::VmStop { vm, mode: StopMode::PowerOff }),
            (
                Permission::VmAgent,
                InventoryCommand::GuestAccess {
                    vm,
                    operation: statemachine::command::GuestOperation::SetPassword,
                    guest_user: None,
                }
                .into(),
            ),
            (Permission::VmMigrate, Command::VmCancelMigration { vm }),
            (Permission::VmSnapshot, snapshot(vm, "new")),
            (Permission::VmEdit, change(vm, VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() })),
            (Permission::VmCreate, define_diskless("new", cluster)),
            (Permission::VmDelete, Command::VmDelete { vm }),
        ]
    };
    let (own, other) = (commands(site.cluster.vm("web"), DEFAULT), commands(site.cluster.vm("payroll"), OTHER));
    for (held, ..) in Permission::ALL {
        site.set_up(define_role(&[held], false));
        let is_permitted = |command: &Command| {
            let request = statemachine::command::Request {
                actor: actor.clone(),
                origin: site.cluster.host(0),
                idempotency: None,
                command: command.clone(),
            };
            let fold = &site.cluster.fold;
            let decided = statemachine::decide::decide(&fold.state, &request, fold.head.seq.next(), fold.stamp);
            !matches!(decided, Err(statemachine::Rejection::Forbidden { .. }))
        };
        for (needed, command) in &own {
            assert_eq!(is_permitted(command), *needed == held, "{held}: {command:?}");
        }
        assert!(!other.iter().any(|(_, command)| is_permitted(command)), "{held}");
        assert!(!is_permitted(&Command::HostMaintenance { host: site.cluster.host(2) }), "{held}");
    }
}

#[test]
fn all_permissions_on_the_site_give_no_further_role() {
    let mut site = Site::new();
    let actor = site.user("ann", UserRole::Viewer, Scope::Site);
    site.set_up(define_role(&Permission::ALL.map(|(permission, ..)| permission), true));
    site.set_up(custom_grant(Scope::Site, true));
    site.submit(&actor, Command::HostMaintenance { host: site.cluster.host(2) }).unwrap();
    let job = statemachine::ids::JobId(site.cluster.root(snapshot(site.cluster.vm("db"), "unfinished")).unwrap().seq.0);
    assert_rejected(&mut site, &actor, StorageCommand::JobCancel { job }, "admin on the site");
    let assignments = site.state().roles.len();
    site.submit(&actor, clone_vm("copy", CloneSource::Vm(site.cluster.vm("web")), Default::default())).unwrap();
    assert_eq!(site.state().roles.len(), assignments);
    for command in [
        Command::RoleSet { principal: ann(), scope: Scope::Site, role: Some(UserRole::Admin) },
        define_role(&[Permission::VmPower], false),
        custom_grant(Scope::Cluster(OTHER), true),
        Command::UserTokenCreate { user: account("ann"), secret_hash: [9; 32], ttl_ms: 9000, note: String::new() },
        StorageCommand::DomainRemove { domain: NAS, force: true }.into(),
        InventoryCommand::QuotaSet { cluster: OTHER, quota: Default::default() }.into(),
    ] {
        assert_rejected(&mut site, &actor, command, "admin on the site");
    }
}

#[test]
fn a_custom_role_ends_with_its_user_its_object_and_the_taking_of_a_pool_vm() {
    let mut site = Site::new();
    site.user("ann", UserRole::Viewer, Scope::Site);
    assert_rejected(&mut site, ROOT, define_role(&[], true), "at least one");
    site.set_up(define_role(&[Permission::VmConsole], true));
    let [db, first, second] = ["db", "lab-1", "lab-2"].map(|name| site.cluster.vm(name));
    for scope in [Scope::Site, Scope::Vm(db), Scope::Vm(first), Scope::Vm(second)] {
        site.set_up(custom_grant(scope, true));
    }
    let remove = InventoryCommand::CustomRoleRemove { name: "helpdesk".to_owned() };
    assert_rejected(&mut site, ROOT, remove.clone(), "ann@local still has the role");
    for (command, left) in
        [(Command::VmDelete { vm: db }, 3), (take(), 2), (Command::UserRemove { user: account("ann") }, 0)]
    {
        site.set_up(command);
        assert_eq!(site.state().custom_grants.len(), left);
    }
    site.set_up(remove.into());
}

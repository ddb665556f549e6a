//! No sequence of permitted commands takes a user beyond the limits in `docs/guides/users.md`.
//!
//! [`generator`] makes the commands, and [`limits`] compares the state before and after each, without using the
//! permission rules. [`regressions`] has one test for each known escalation.

mod generator;
mod limits;
mod regressions;
pub(crate) mod site;
mod storage;

use std::collections::BTreeSet;

use statemachine::Command;
use statemachine::command::StorageCommand;
use statemachine::state::{Created, PoolKey, Scope, UserRole};

use self::generator::Generator;
use self::limits::Limits;
use self::site::{DEFAULT, OTHER, SAN, Site, restore};

const SEEDS: u64 = 3;
const STEPS: usize = 150;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Workload {
    Vms,
    /// Runs on [`Site::with_storage`], and half of the commands name a storage domain or a template. Not for cluster
    /// admins, who may clone the template `secret`.
    Storage,
}

fn command_name(command: &Command) -> String {
    let text = match command {
        Command::Storage(command) => format!("{command:?}"),
        other => format!("{other:?}"),
    };
    text.split(' ').next().unwrap_or_default().to_owned()
}

/// Returns the names of the user's commands that were accepted.
fn run(workload: Workload, role: UserRole, scope: fn(&Site) -> Scope, seed: u64) -> BTreeSet<String> {
    let mut site = match workload {
        Workload::Vms => Site::new(),
        Workload::Storage => Site::with_storage(),
    };
    let scope = scope(&site);
    let user = site.user("ann", role, scope);
    let mut limits = Limits::new(role, scope, &site.state());
    let (mut generator, mut accepted) = (Generator::new(seed), BTreeSet::new());
    // Every run starts with the snapshots of `web`, which later steps may delete.
    let mut opening = vec![restore(&site, "web", "plain"), restore(&site, "web", "ha")];
    if workload == Workload::Storage {
        opening.extend(storage::permitted_commands(&site).into_iter().rev());
    }
    for step in 0..STEPS {
        if opening.is_empty() && generator.one_in(4) {
            let _ = site.root(generator.admin_command(&site.state()));
            limits.forget_returned(&site.state());
            continue;
        }
        let before = site.state();
        let command = opening.pop().unwrap_or_else(|| match workload {
            Workload::Storage if generator.one_in(2) => generator.storage_command(&before),
            Workload::Storage | Workload::Vms => generator.user_command(&before),
        });
        let Ok(result) = site.submit(&user, command.clone()) else { continue };
        let is_take = matches!(&command, Command::Storage(it) if matches!(**it, StorageCommand::PoolTake { .. }));
        let taken = match result.created {
            Some(Created::Vm(vm)) if is_take => Some(vm),
            _ => None,
        };
        if let Err(violation) = limits.check(&before, &site.state(), taken) {
            panic!("{role} on {scope:?}, seed {seed}, step {step}: {violation}, after {command:?}");
        }
        accepted.insert(command_name(&command));
    }
    accepted
}

fn check(role: UserRole, scope: fn(&Site) -> Scope, expected: &[&str]) {
    check_with(Workload::Vms, role, scope, expected);
}

/// `expected` are commands that must have been accepted, so that the test cannot pass by rejecting everything.
fn check_with(workload: Workload, role: UserRole, scope: fn(&Site) -> Scope, expected: &[&str]) {
    let accepted: BTreeSet<String> = (0..SEEDS).flat_map(|seed| run(workload, role, scope, seed)).collect();
    for name in expected {
        assert!(accepted.contains(*name), "{role}: no {name} was accepted, only {accepted:?}");
    }
    assert!(role != UserRole::Viewer || accepted.is_empty(), "a viewer could send {accepted:?}");
}

#[test]
fn roles_on_a_vm_stay_within_their_limits() {
    let web = |site: &Site| Scope::Vm(site.cluster.vm("web"));
    check(UserRole::Viewer, web, &[]);
    check(UserRole::Operator, web, &["VmStart", "VmStop"]);
    check(UserRole::Admin, web, &["VmChange", "SnapshotCreate", "SnapshotRestore"]);
}

#[test]
fn roles_on_a_cluster_stay_within_their_limits() {
    check(UserRole::Viewer, |_| Scope::Cluster(DEFAULT), &[]);
    check(UserRole::Operator, |_| Scope::Cluster(DEFAULT), &["VmStart", "PoolTake"]);
    let expected = ["VmDefine", "VmChange", "VmClone", "DiskCreate", "DiskResize", "SnapshotRestore"];
    check(UserRole::Admin, |_| Scope::Cluster(DEFAULT), &expected);
}

#[test]
fn roles_on_a_second_cluster_stay_within_their_limits() {
    check(UserRole::Operator, |_| Scope::Cluster(OTHER), &[]);
    check(UserRole::Admin, |_| Scope::Cluster(OTHER), &["DiskCreate", "VmClone"]);
}

#[test]
fn roles_on_a_pool_stay_within_their_limits() {
    let lab = |_: &Site| Scope::Pool(PoolKey::of("lab"));
    check(UserRole::Viewer, lab, &[]);
    check(UserRole::Operator, lab, &["PoolTake"]);
    check(UserRole::Admin, lab, &["PoolTake"]);
}

#[test]
fn roles_on_a_storage_domain_stay_within_their_limits() {
    let san = |_: &Site| Scope::Domain(SAN);
    check_with(Workload::Storage, UserRole::Viewer, san, &[]);
    check_with(Workload::Storage, UserRole::Operator, san, &["DiskCreate"]);
    check_with(Workload::Storage, UserRole::Admin, san, &["DiskCreate", "DiskResize", "DiskRemove", "DomainChange"]);
}

#[test]
fn roles_on_a_template_stay_within_their_limits() {
    let spare = |_: &Site| storage::spare();
    check_with(Workload::Storage, UserRole::Viewer, spare, &[]);
    check_with(Workload::Storage, UserRole::Operator, spare, &["VmClone"]);
    check_with(Workload::Storage, UserRole::Admin, spare, &["VmClone", "TemplateRemove"]);
}

#[test]
fn an_operator_of_the_site_is_no_operator_of_its_domains_and_templates() {
    check_with(Workload::Storage, UserRole::Operator, |_| Scope::Site, &["VmStart"]);
}

#[test]
fn viewers_and_operators_of_the_site_stay_within_their_limits() {
    check(UserRole::Viewer, |_| Scope::Site, &[]);
    check(UserRole::Operator, |_| Scope::Site, &["VmStart", "PoolTake"]);
}

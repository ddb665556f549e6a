//! No sequence of permitted commands takes a user beyond the limits in `docs/guides/users.md`.
//!
//! The user `ann` has one role. [`limits`] compares the state before and after each of her commands, without using the
//! permission rules.

mod limits;
mod site;

use std::collections::BTreeSet;

use serde_json::json;
use statemachine::State;
use statemachine::state::{PoolKey, Scope, TemplateKey, UserRole};

use self::limits::Limits;
use self::site::{cluster_named, domain_named, vm_named};
use crate::checks::{Check, CheckResult, Finding};
use crate::generators::{self, Generator};
use crate::random::Random;
use crate::setup::Setup;
use crate::world::World;
use crate::{kinds, names, script};

const SEEDS_MIN: u64 = 2;
const SEEDS_MAX: u64 = 30;
const STEPS: usize = 300;

/// The kinds of commands whose permitted effects [`limits`] describes.
const USER_KINDS: &str = "VmDefine VmChange VmSchedule VmDelete VmStart VmStop RoleSet Storage.VmClone \
    Storage.SnapshotCreate Storage.SnapshotRestore Storage.SnapshotRemove Storage.DiskCreate Storage.DiskResize \
    Storage.DiskMove Storage.DiskRemove Storage.DiskAdopt Storage.TemplateCreate Storage.TemplateRemove \
    Storage.PoolSet Storage.PoolTake Storage.PoolRemove Storage.DomainAdd Storage.DomainChange Storage.DomainRemove";
/// What root does between her commands.
const ROOT_KINDS: &str = "VmChange VmStop Storage.SnapshotCreate Storage.PoolTake";

/// Deletions are left out while `is_early`, because the role ends with its object.
fn choices(kinds: &str, is_early: bool) -> Vec<&'static Generator> {
    let wanted = kinds.split(' ').filter(|kind| !is_early || !matches!(*kind, "VmDelete" | "Storage.TemplateRemove"));
    script::repeat_by_weight(wanted.map(|kind| generators::find(kind).expect("the kind exists")))
}

fn has_same_attachments(before: &State, after: &State) -> bool {
    before.vms.iter().all(|(id, old)| after.vms.get(id).is_some_and(|new| old.spec.disks == new.spec.disks))
}

/// Adds the kinds of the user's commands that were accepted to `accepted`.
fn run(mut world: World, mut limits: Limits, seed: u64, accepted: &mut BTreeSet<&'static str>) -> CheckResult {
    let random = Random::new(seed);
    let (of_root, early, late) = (choices(ROOT_KINDS, false), choices(USER_KINDS, true), choices(USER_KINDS, false));
    for step in 0..STEPS {
        let (user, choices) = match step {
            _ if random.one_in(8) => ("root", &of_root),
            _ if step < STEPS / 2 => ("ann", &early),
            _ => ("ann", &late),
        };
        let generator = choices[random.next_below(choices.len() as u64) as usize];
        let Some(generated) = generator.generate(&world, user, random.next_u64()) else { continue };
        // Some generators choose another sender.
        let request = world.request(world.actor(user).expect("the token is valid"), generated.command);
        let before = world.clone();
        let Ok(created) = world.submit(&request)? else { continue };
        world.run_until_idle()?;
        if user == "root" {
            // Root may move data between clusters, which the limits would blame on the user.
            if !has_same_attachments(before.state(), world.state()) {
                world = before;
            }
            limits.forget_returned(world.state());
            continue;
        }
        if let Err(violation) = limits.check(before.state(), world.state(), &request.command, created) {
            let fields = names::format_with_names(before.state(), kinds::split(&request.command).1);
            return Check::TenantEffect.fail(format!("step {step}: {violation}, after {} {fields}", generator.kind));
        }
        accepted.insert(generator.kind);
    }
    Ok(())
}

/// `expected` are commands that must have been accepted, so that the test cannot pass by rejecting everything.
fn check(site: fn() -> Result<Setup, Finding>, role: UserRole, scope: fn(&State) -> Scope, expected: &[&str]) {
    let mut site = site().expect("the initial site is valid");
    let scope = scope(site.world.state());
    site.add_user("ann", json!(scope), role).expect("root manages users");
    let mut accepted = BTreeSet::new();
    for seed in 1..=SEEDS_MAX {
        let limits = Limits::new(role, scope, site.world.state());
        if let Err(finding) = run(site.world.clone(), limits, seed, &mut accepted) {
            panic!("{role} on {scope:?}, seed {seed}: {finding}");
        }
        if seed >= SEEDS_MIN && expected.iter().all(|kind| accepted.contains(kind)) {
            assert!(role != UserRole::Viewer || accepted.is_empty(), "a viewer could send {accepted:?}");
            return;
        }
    }
    panic!("{role} on {scope:?}: expected {expected:?} to be accepted, but got only {accepted:?}");
}

#[test]
fn roles_on_a_vm_stay_within_their_limits() {
    let web = |state: &State| Scope::Vm(vm_named(state, "web"));
    check(site::with_vms, UserRole::Viewer, web, &[]);
    check(site::with_vms, UserRole::Operator, web, &["VmStart", "VmStop"]);
    check(site::with_vms, UserRole::Admin, web, &["VmChange", "Storage.SnapshotCreate", "Storage.SnapshotRestore"]);
}

#[test]
fn roles_on_a_cluster_stay_within_their_limits() {
    let default = |state: &State| Scope::Cluster(cluster_named(state, "Default"));
    check(site::with_vms, UserRole::Viewer, default, &[]);
    check(site::with_vms, UserRole::Operator, default, &["VmStart", "Storage.PoolTake"]);
    let expected = [
        "VmDefine",
        "VmChange",
        "Storage.VmClone",
        "Storage.DiskCreate",
        "Storage.DiskResize",
        "Storage.SnapshotRestore",
    ];
    check(site::with_vms, UserRole::Admin, default, &expected);
}

#[test]
fn roles_on_a_second_cluster_stay_within_their_limits() {
    let other = |state: &State| Scope::Cluster(cluster_named(state, "Other"));
    check(site::with_vms, UserRole::Operator, other, &[]);
    check(site::with_vms, UserRole::Admin, other, &["Storage.DiskCreate", "Storage.VmClone"]);
}

#[test]
fn roles_on_a_pool_stay_within_their_limits() {
    let lab = |_: &State| Scope::Pool(PoolKey::from_name("lab"));
    check(site::with_vms, UserRole::Viewer, lab, &[]);
    check(site::with_vms, UserRole::Operator, lab, &["Storage.PoolTake"]);
    check(site::with_vms, UserRole::Admin, lab, &["Storage.PoolTake"]);
}

#[test]
fn roles_on_a_storage_domain_stay_within_their_limits() {
    let san = |state: &State| Scope::Domain(domain_named(state, "san"));
    check(site::with_storage, UserRole::Viewer, san, &[]);
    check(site::with_storage, UserRole::Operator, san, &["Storage.DiskCreate"]);
    let expected = ["Storage.DiskCreate", "Storage.DiskResize", "Storage.DiskRemove", "Storage.DomainChange"];
    check(site::with_storage, UserRole::Admin, san, &expected);
}

#[test]
fn roles_on_a_template_stay_within_their_limits() {
    let spare = |_: &State| Scope::Template(TemplateKey::from_name("spare"));
    check(site::with_storage, UserRole::Viewer, spare, &[]);
    check(site::with_storage, UserRole::Operator, spare, &["Storage.VmClone"]);
    check(site::with_storage, UserRole::Admin, spare, &["Storage.VmClone", "Storage.TemplateRemove"]);
}

#[test]
fn an_operator_of_the_site_is_no_operator_of_its_domains_and_templates() {
    check(site::with_storage, UserRole::Operator, |_| Scope::Site, &["VmStart"]);
}

#[test]
fn viewers_and_operators_of_the_site_stay_within_their_limits() {
    check(site::with_vms, UserRole::Viewer, |_| Scope::Site, &[]);
    check(site::with_vms, UserRole::Operator, |_| Scope::Site, &["VmStart", "Storage.PoolTake"]);
}

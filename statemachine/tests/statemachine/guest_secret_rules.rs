//! A VM's password always reaches its guest, and ends with the settings that carry it.

use statemachine::command::{Command, VmChange, VmSpecChange};
use statemachine::decide::CheckedDocument;
use statemachine::state::{
    FirstBoot, FirstUser, GuestDocument, GuestSecret, Interface, Nic, RunInitialization, RunStrategy, SealedDocument,
    VmFields, VmSpec,
};
use statemachine::{Rejection, VmId};

use crate::cluster::Cluster;

fn sealed(byte: u8) -> GuestSecret {
    GuestSecret::from_ciphertext(vec![byte; 40])
}

fn define(spec: VmSpec) -> (Cluster, VmId) {
    let mut cluster = Cluster::of(1);
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/srv/vmlinuz".to_owned(), ..spec };
    let name = "web".to_owned();
    cluster.root(Command::VmDefine { name, cluster: None, spec, run_strategy: RunStrategy::Manual }).unwrap();
    let vm = cluster.vm("web");
    (cluster, vm)
}

fn change(cluster: &mut Cluster, vm: VmId, spec: VmSpecChange) -> Result<VmSpec, Rejection> {
    cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } })?;
    Ok(VmSpec::clone(&cluster.fold.state.vms.get(&vm).unwrap().spec))
}

fn set_password(password: GuestSecret) -> VmSpecChange {
    VmSpecChange { fields: VmFields { password: Some(password), ..VmFields::default() }, ..VmSpecChange::default() }
}

fn set_first_boot(first_boot: FirstBoot) -> VmSpecChange {
    VmSpecChange { first_boot: Some(first_boot), ..VmSpecChange::default() }
}

fn keyless_user() -> FirstBoot {
    FirstBoot { user: Some(FirstUser { name: "ann".to_owned(), ssh_keys: Vec::new() }), ..FirstBoot::default() }
}

#[test]
fn a_password_brings_a_seed_and_is_removed_with_it() {
    let (mut cluster, vm) = define(VmSpec::default());
    let spec = change(&mut cluster, vm, set_password(sealed(1))).unwrap();
    assert_eq!(spec.first_boot.unwrap().host_name, "web");
    for kept in [set_first_boot(keyless_user()), set_password(GuestSecret::redacted())] {
        assert_eq!(change(&mut cluster, vm, kept).unwrap().password, sealed(1));
    }
    let locked_out = change(&mut cluster, vm, set_password(GuestSecret::default())).unwrap_err();
    assert!(locked_out.to_string().contains("unable to log in"), "{locked_out}");
    let spec = change(&mut cluster, vm, set_first_boot(FirstBoot::default())).unwrap();
    assert!(spec.first_boot.is_none() && !spec.has_secrets());
}

#[test]
fn a_definition_from_a_backup_is_valid_without_its_password() {
    let saved = VmSpec { password: GuestSecret::redacted(), first_boot: Some(keyless_user()), ..VmSpec::default() };
    let (cluster, vm) = define(saved);
    let spec = &cluster.fold.state.vms.get(&vm).unwrap().spec;
    assert!(!spec.has_secrets() && spec.first_boot.as_ref().unwrap().user.is_none());
}

#[test]
fn the_password_of_one_run_stays_out_of_the_definition() {
    let (mut cluster, vm) = define(VmSpec { password: sealed(1), ..VmSpec::default() });
    let initialization = Box::new(RunInitialization { secrets: [Some(sealed(2)), None, None], ..Default::default() });
    let (settings, preflight_failures) = Default::default();
    cluster
        .root(Command::VmRunOnceInitialize { vm, host: None, settings, initialization, preflight_failures })
        .unwrap();
    let known = cluster.fold.state.vms.get(&vm).unwrap();
    assert_eq!((&known.spec.password, &known.granted_spec.as_ref().unwrap().password), (&sealed(1), &sealed(2)));
    assert!(!cluster.fold.state.has_pending_changes(vm, known));
}

#[test]
fn search_domains_wait_for_the_first_nic() {
    let (mut cluster, vm) = define(VmSpec { dns_search: vec!["example.com".to_owned()], ..VmSpec::default() });
    let nics = VmSpecChange { nics: Some(vec![Nic::new("lan", "br0")]), ..VmSpecChange::default() };
    let interfaces = change(&mut cluster, vm, nics).unwrap().first_boot.unwrap().interfaces;
    assert_eq!(interfaces, [Interface { nic: "lan".to_owned(), addresses: Vec::new(), gateway: None }]);
}

#[test]
fn seeds_that_earlier_releases_cannot_build_need_level_13() {
    let level = |first_boot| VmSpec { first_boot: Some(first_boot), ..VmSpec::default() }.feature_level();
    let user_data = |text: &str| FirstBoot { user_data: Some(text.to_owned()), ..FirstBoot::default() };
    let interfaces = vec![Interface { nic: "lan".to_owned(), addresses: vec!["slaac".to_owned()], gateway: None }];
    assert!(level(user_data("#!/bin/sh")) < 12);
    assert_eq!([level(user_data("{}")), level(FirstBoot { interfaces, ..FirstBoot::default() })], [13, 13]);
}

fn with_user_data(text: &str) -> FirstBoot {
    FirstBoot { user_data: Some(text.to_owned()), ..FirstBoot::default() }
}

#[test]
fn a_sealed_document_is_validated_by_its_outline_and_kept_by_the_mask() {
    let config = r#"{"ignition":{"config":{"replace":{"source":"https://example.com/"}}}}"#;
    let outline = CheckedDocument::parse(GuestDocument::UserData, config).unwrap().outline;
    let stored = SealedDocument { ciphertext: "AAAA", outline }.to_string();
    assert!(CheckedDocument::parse(GuestDocument::UserData, &stored).is_err());

    let (mut cluster, vm) = define(VmSpec::default());
    let masked = || set_first_boot(with_user_data(GuestSecret::MASK));
    assert!(change(&mut cluster, vm, masked()).is_err());
    let spec = change(&mut cluster, vm, set_first_boot(with_user_data(&stored))).unwrap();
    assert_eq!((spec.document(GuestDocument::UserData), spec.feature_level()), (Some(&*stored), 13));
    assert_eq!(change(&mut cluster, vm, masked()).unwrap(), spec);
    let why = change(&mut cluster, vm, set_password(sealed(1))).unwrap_err();
    assert!(why.to_string().contains("ignition.config.replace"), "{why}");
}

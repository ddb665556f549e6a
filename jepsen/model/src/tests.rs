use data_encoding::HEXLOWER;
use statemachine::codec;
use statemachine::command::Request;
use statemachine::mutant::{SiteMutant, switch_on_site_mutant};

use crate::checks::Check;
use crate::script::{self, Failure, Step};
use crate::world::World;
use crate::{generators, kinds, real_site, setup};

fn site() -> World {
    setup::site().expect("the initial site is valid")
}

fn first_failure(site: &World, seeds: u64, steps: usize) -> Option<Failure> {
    (1..=seeds).find_map(|seed| script::run(site, &script::generate(seed, steps)).err())
}

#[test]
fn every_command_has_one_generator() {
    let kinds = kinds::all();
    let missing: Vec<_> = kinds.iter().filter(|kind| generators::find(kind).is_none()).collect();
    assert!(missing.is_empty(), "add a row in jepsen/model/src/generators for {missing:?}");
    assert_eq!(generators::all().count(), kinds.len());
}

#[test]
fn random_scripts_pass_all_checks() {
    let site = site();
    if let Some(failure) = first_failure(&site, 4, 1000) {
        panic!("{}", script::describe(&site, &script::shrink(&site, failure)));
    }
}

#[test]
fn random_scripts_catch_every_planted_fault() {
    let site = site();
    for (mutant, focus, check) in [
        (SiteMutant::PreviewReleasesAddresses, "Preview", Check::RoundTrip),
        (SiteMutant::MoveDropsBackingVolume, "Move", Check::RoundTrip),
        (SiteMutant::CopyKeepsSerial, "Clone", Check::Identity),
        (SiteMutant::CopyKeepsTpm, "Clone", Check::Identity),
        (SiteMutant::DeletedVmStaysInGroup, "Affinity VmDelete", Check::References),
        (SiteMutant::MergeNeverEnds, "Snapshot", Check::JobsEnd),
        (SiteMutant::WipedVolumesNotSwept, "Disk", Check::Teardown),
        (SiteMutant::PermitIndexNotRestored, "VmStart", Check::Replay),
        (SiteMutant::AnyUserStopsVm, "VmStop", Check::TenantEffect),
        (SiteMutant::AddressConflictNamesVm, "VmDefine VmChange", Check::TenantDisclosure),
        (SiteMutant::FurtherAddressAssigned, "NicAddressesSet NicMove VmDefine", Check::Topology),
        (SiteMutant::RouterSpansProjects, "Overlay InProject", Check::Topology),
        (SiteMutant::ImportSkipsStopCheck, "VmImport.Set CreateWithId VmStart", Check::Invariants),
        (SiteMutant::OverlapWithinProject, "Overlay InProject", Check::Topology),
    ] {
        switch_on_site_mutant(Some(mutant));
        // Leaving out the unrelated kinds only saves time.
        let is_related = |step: &Step| match step {
            Step::Run { kind, .. } => focus.split(' ').any(|word| kind.contains(word)),
            _ => *step == Step::Settle,
        };
        let mut scripts =
            (1..=1000).map(|seed| Vec::from_iter(script::generate(seed, 2000).into_iter().filter(is_related)));
        let failure = scripts.find_map(|steps| script::run(&site, &steps).err());
        let Failure { finding, steps } = failure.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        println!("{mutant:?}: {finding}");
        assert_eq!(finding.check, check, "{mutant:?}: {finding}");
        switch_on_site_mutant(None);
        assert_eq!(script::run(&site, &steps).err().map(|it| it.finding), None, "without {mutant:?}");
    }
}

#[test]
fn a_failure_shrinks_to_a_short_script_that_replays() {
    let site = site();
    switch_on_site_mutant(Some(SiteMutant::CopyKeepsSerial));
    let failure = script::shrink(&site, first_failure(&site, 100, 500).expect("the fault is found"));
    let text = script::describe(&site, &failure);
    let steps = script::parse(&text).expect("a printed script is valid");
    // The jobs that the commands order take a few rounds.
    let commands = steps.iter().filter(|step| matches!(step, Step::Run { .. })).count();
    assert!(commands <= 3 && steps.len() <= 8, "{text}");
    assert_eq!(script::run(&site, &steps).err().map(|it| it.finding), Some(failure.finding));
    switch_on_site_mutant(None);
    assert!(script::run(&site, &steps).is_ok());
}

#[test]
fn malformed_steps_are_rejected() {
    for line in ["root VmStart", "root VmStart x", "root VmLaunch 1", "nobody VmStart 1"] {
        assert!(script::parse(line).is_err(), "{line}");
    }
}

#[test]
fn commands_for_a_real_site_are_valid_and_name_no_host_resource() {
    let site = site();
    let log: Vec<u8> = site.log.iter().flat_map(|batch| batch.as_bytes()).copied().collect();
    let real = real_site::load(&log).expect("the log is complete");
    let commands = real_site::next_commands(&real, 1, 200, &[]).expect("no kind is named");
    assert_eq!(commands.len(), 200);
    for command in commands {
        let (hex, fields) = (command["request"].as_str().expect("a string"), command["command"].to_string());
        let bytes = HEXLOWER.decode(hex.as_bytes()).expect("hex");
        let request: Request = codec::decode(&bytes).expect("a request");
        assert!(matches!(site.clone().submit(&request), Ok(Ok(_))), "{fields}");
        assert!(["\"/", "://", "192.0.2.", "br0"].iter().all(|it| !fields.contains(it)), "{fields}");
    }
    assert!(real_site::next_commands(&real, 1, 1, &["WebhookSet".to_owned()]).is_err());
    assert!(real_site::load(&log[..log.len() - 1]).is_err());
    assert!(real_site::load(&log[site.log[0].as_bytes().len()..]).is_err());
}

#[test]
fn a_disk_that_is_being_adopted_gets_no_second_vm() {
    let site = setup::site().unwrap();
    let steps = "root VmDefine 1907216629\nroot Storage.DiskAdopt 3015741256\nroot VmDefine 3089015941";
    assert!(script::run(&site, &script::parse(steps).unwrap()).is_ok());
    let rejection = site.coverage.borrow()["VmDefine"].last_rejection.clone().expect("the second VM is rejected");
    assert!(rejection.to_string().contains("is in progress"), "{rejection}");
}

#[test]
fn a_stateless_pool_takes_no_vm_that_could_not_reach_its_template() {
    let site = site();
    let steps = "beta InProject 2521832952\nroot Storage.DomainAdd 435061769\nadmin Storage.DomainStock 834057547\n\
        root Storage.TemplateCreate 2481602203\nsettle\nroot Storage.PoolSet 1102998266\n\
        root Backup.RestoreLive 368153168\nroot Inventory.PoolVmAdd 3555935846";
    assert!(script::run(&site, &script::parse(steps).unwrap()).is_ok());
    let rejection = site.coverage.borrow()["Inventory.PoolVmAdd"].last_rejection.clone().expect("it is rejected");
    assert!(rejection.to_string().contains("outside the VM's cluster"), "{rejection}");
}

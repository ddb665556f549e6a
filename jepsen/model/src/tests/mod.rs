mod escalation;

use data_encoding::HEXLOWER;
use serde_json::json;
use statemachine::command::{Actor, Request};
use statemachine::mutant::{Mutant, SiteMutant, switch_on, switch_on_site_mutant};
use statemachine::state::VmSpec;
use statemachine::{Event, Fold, codec};

use crate::checks::Check;
use crate::kinds::with_defaults;
use crate::random::Random;
use crate::script::{self, Failure, Step};
use crate::world::World;
use crate::{generators, kinds, real_site, setup};

fn site() -> World {
    setup::initial_site().expect("the initial site is valid")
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

#[track_caller]
fn run_or_explain(site: &World, steps: &[Step]) -> World {
    script::run(site, steps).unwrap_or_else(|it| panic!("{}", script::describe(site, &script::shrink(site, it))))
}

/// A random script in which every other step is one of `kinds`, sent by root.
fn focused_script(seed: u64, kinds: &str, length: usize) -> Vec<Step> {
    let random = Random::new(!seed);
    let focused = || {
        let kind = random.pick(kinds.split(' ')).unwrap_or_default().to_owned();
        Step::Run { user: "root".to_owned(), kind, seed: random.next_below(1 << 32) }
    };
    script::generate(seed, length / 2).into_iter().flat_map(|step| [step, focused()]).collect()
}

/// Leaving out the unrelated kinds only saves time.
fn first_focused_failure(site: &World, focus: &str) -> Option<Failure> {
    let is_related = |step: &Step| match step {
        Step::Run { kind, .. } => focus.split(' ').any(|word| kind.contains(word)),
        _ => *step == Step::RunUntilIdle,
    };
    let mut scripts =
        (1..=1000).map(|seed| Vec::from_iter(script::generate(seed, 2000).into_iter().filter(is_related)));
    scripts.find_map(|steps| script::run(site, &steps).err())
}

#[test]
fn random_scripts_pass_all_checks_and_reach_every_command_and_event() {
    let site = site();
    for seed in 1..=100 {
        run_or_explain(&site, &script::generate(seed, 1000));
        if seed >= 10 && site.coverage.borrow().gaps().is_empty() {
            println!("{seed} seeds: {}", site.coverage.borrow().summary());
            return;
        }
    }
    let gaps = site.coverage.borrow().gaps();
    panic!("improve the generators in jepsen/model/src/generators:\n{}", gaps.join("\n"));
}

#[test]
fn random_scripts_never_give_two_vms_one_host_device() {
    let site = site();
    let kinds = "HostDevice.Report HostDevice.CreateMapping HostDevice.ChangeMapping VmDefine VmChange VmChange \
        VmChange VmChange VmStart VmStart VmStart VmStop";
    for seed in 1..=40 {
        run_or_explain(&site, &focused_script(seed, kinds, 500));
        if site.coverage.borrow().events.get("VmHostDevicesBooked").is_some_and(|bookings| *bookings > 30) {
            return;
        }
    }
    panic!("too few guests got a host device");
}

#[test]
fn random_scripts_never_start_a_vm_that_its_import_holds() {
    let (site, mut starts) = (site(), 0);
    let kinds = "VmImport.Set VmImport.Set Inventory.CreateWithId VmStart VmStart VmStart VmStop";
    for seed in 1..=40 {
        let mut fold = Fold::default();
        for sealed in run_or_explain(&site, &focused_script(seed, kinds, 200)).log {
            let is_imported = |event: &&Event| match event {
                Event::VmPermitGranted(granted) => fold.state.vm_imports.contains(&granted.vm),
                _ => false,
            };
            let batch = sealed.decode().expect("the model has replayed it");
            starts += batch.events.iter().filter(is_imported).count();
            fold.append(&batch, &sealed);
        }
        if starts > 5 {
            return;
        }
    }
    panic!("only {starts} imported VMs were started");
}

#[test]
fn random_scripts_catch_late_reports_and_overbooked_hosts() {
    let site = site();
    for (mutant, kinds, invariant) in [
        (Mutant::StaleReportAccepted, "VmStart VmStart ReportVmStatus ReportVmExited", "R2"),
        (Mutant::CapacityIgnoresPending, "VmChange VmChange VmStart VmStart VmStop", "R3"),
    ] {
        switch_on(Some(mutant));
        let failure = (1..=100).find_map(|seed| script::run(&site, &focused_script(seed, kinds, 200)).err());
        let Failure { finding, steps } = failure.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        assert!(finding.detail.contains(invariant), "{mutant:?}: {finding}");
        switch_on(None);
        assert_eq!(script::run(&site, &steps).err().map(|it| it.finding), None, "without {mutant:?}");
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
        let failure = first_focused_failure(&site, focus);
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
    let mut site = site();
    let definition = |name: &str, path: &str| {
        let spec = json!({"machine": "q-bios-3", "vcpus": 1, "memory_mib": 256, "disks": [{"id": "d0", "path": path}]});
        json!({"name": name, "spec": with_defaults::<VmSpec>(spec), "run_strategy": "Manual"})
    };
    site.submit_as_root("VmDefine", definition("first", "/srv/images/first")).unwrap().unwrap();
    let before = site.state().clone();
    site.submit_as_root("Storage.DiskAdopt", json!({"vm": before.vm_names.get("first")})).unwrap().unwrap();
    let adopted = site.state().disks.iter().map(|(id, _)| *id).find(|id| !before.disks.contains(id)).unwrap();
    let rejection = site.submit_as_root("VmDefine", definition("second", &adopted.path())).unwrap().unwrap_err();
    assert!(rejection.to_string().contains("is in progress"), "{rejection}");
}

#[test]
fn a_stateless_pool_takes_no_vm_that_could_not_reach_its_template() {
    let mut site = site();
    let (vm, domain) = (*site.state().vm_names.get("root-vm").unwrap(), Random::new(1).uuid());
    let host = *site.state().hosts.iter().find(|(_, it)| it.name == "host4").unwrap().0;
    let place = json!({"local": {"host": host, "path": "/srv/local"}});
    for (kind, fields) in [
        ("Storage.DomainAdd", json!({"domain": domain, "name": "local", "place": place, "generation": 1})),
        ("Storage.DomainStock", json!({"domain": domain, "items": []})),
        (
            "Storage.TemplateCreate",
            json!({"name": "base", "note": "", "from": {"Vm": vm}, "domain": domain, "seal": false}),
        ),
    ] {
        site.submit_as(Actor::Root(host), kind, fields).unwrap().unwrap();
        site.run_until_idle().unwrap();
    }
    let pool =
        json!({"template": site.state().versions_of("base")[0].0, "size": 1, "prestarted": 0, "stateless": true});
    site.submit_as_root("Storage.PoolSet", json!({"name": "lab", "pool": pool})).unwrap().unwrap();
    let member = json!({"pool": "lab", "vm": vm, "is_taken": false, "allows_reset": true});
    let rejection = site.submit_as_root("Inventory.PoolVmAdd", member).unwrap().unwrap_err();
    assert!(rejection.to_string().contains("outside the VM's cluster"), "{rejection}");
}

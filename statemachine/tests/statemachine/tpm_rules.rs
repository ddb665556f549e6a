//! A copy of a VM has its own TPM keys.

use statemachine::Command;
use statemachine::command::{
    CloneSource, DiskOrigin, RestoreParams, RestoreTarget, SavedDisk, SavedVm, StorageCommand, VmCopy,
};
use statemachine::state::{Disk, MachineType, RunStrategy, StopMode, VmSpec};
use statemachine::storage::{Allocation, MIB, VmPool, exclusive_disks_of};

use crate::cluster::Cluster;
use crate::escalation::site::{Site, new_disk, restore, snapshot};
use crate::samples::backup::stored;

/// The number of jobs that erase a TPM state because of this command.
fn resets(site: &mut Site, command: Command) -> usize {
    let before = site.cluster.fold.head.seq.0;
    site.set_up(command);
    site.state().tpm_resets.iter().filter(|(job, _)| job.0 > before).count()
}

/// The VM `win` has a TPM.
fn site_with_tpm() -> Site {
    let mut site = crate::backup_rules::site();
    site.set_up(new_disk("win", MIB, DiskOrigin::Blank));
    let (disks, kernel, cmdline) = (vec![Disk::raw("root", "disk:win")], String::new(), String::new());
    let spec = VmSpec { machine: MachineType::QUefi1, tpm: true, disks, kernel, cmdline, ..Cluster::spec(1, 512) };
    site.set_up(Cluster::definition("win", spec, RunStrategy::Manual));
    site
}

#[test]
fn clones_templates_and_pools_reset_the_tpm_unless_it_is_kept() {
    let mut site = site_with_tpm();
    let vm = site.cluster.vm("win");
    let from = CloneSource::Vm(vm);
    for (name, keep_tpm, expected) in [("new", false, 1), ("kept", true, 0)] {
        let clone = VmCopy::Clone {
            id: None,
            cluster: None,
            name: name.to_owned(),
            from,
            full: true,
            domain: None,
            change: Box::default(),
        };
        let template = VmCopy::Template { name: name.to_owned(), note: String::new(), from, domain: None, seal: false };
        for copy in [clone, template] {
            assert_eq!(resets(&mut site, copy.into_command(keep_tpm)), expected, "{name}");
        }
    }
    assert_eq!(resets(&mut site, snapshot(vm, "early")), 0);
    let command = restore(&site, "win", "early");
    assert_eq!(resets(&mut site, command), 0);

    let pool = VmPool { template: site.state().versions_of("kept")[0].0, size: 1, prestarted: 0, stateless: true };
    assert_eq!(resets(&mut site, StorageCommand::PoolSet { name: "desk".to_owned(), pool }.into()), 1);
    assert_eq!(resets_after_use(&mut site, "desk"), 1);
    for (name, keep_tpm, expected) in [("kiosk", true, 0), ("kiosk", false, 1), ("desk", true, 0)] {
        let copy = VmCopy::Pool { name: name.to_owned(), pool, keep_tpm };
        assert_eq!(resets(&mut site, Command::KeepTpm { copy }), 0, "{name}");
        assert_eq!(resets_after_use(&mut site, name), expected, "{name}");
    }
}

/// Takes and stops the only VM of a stateless pool.
fn resets_after_use(site: &mut Site, pool: &str) -> usize {
    site.set_up(StorageCommand::PoolAllocateVm { name: pool.to_owned() }.into());
    let vm = site.cluster.vm(&format!("{pool}-1"));
    resets(site, Command::VmStop { vm, mode: StopMode::Shutdown })
}

#[test]
fn a_pool_from_before_level_13_keeps_its_tpm_keys() {
    let mut site = site_with_tpm();
    let (name, from) = ("gold".to_owned(), CloneSource::Vm(site.cluster.vm("win")));
    site.set_up(VmCopy::Template { name, note: String::new(), from, domain: None, seal: false }.into_command(true));
    let pool = VmPool { template: site.state().versions_of("gold")[0].0, size: 1, prestarted: 0, stateless: true };
    let resize =
        |size| Command::from(StorageCommand::PoolSet { name: "old".to_owned(), pool: VmPool { size, ..pool } });
    site.cluster.root(resize(0)).unwrap();
    site.cluster.fold.state.pool_tpm_resets.retain(|_, _| false);
    assert_eq!(resets(&mut site, resize(1)), 0);
    assert_eq!(resets_after_use(&mut site, "old"), 0);
}

#[test]
fn a_restore_resets_the_tpm_only_of_a_copy() {
    // `None` overwrites the disks of the VM.
    let cases = [(Some(true), false, 1), (Some(true), true, 0), (Some(false), false, 0), (None, false, 0)];
    for is_live in [false, true] {
        for (is_copy, keep_tpm, expected) in cases {
            let mut site = site_with_tpm();
            let id = site.cluster.vm("win");
            let spec = VmSpec::clone(&site.state().vms.get(&id).unwrap().spec);
            let disk = SavedDisk { bytes: 2 * MIB, allocation: Allocation::Sparse, ..SavedDisk::default() };
            let disks = exclusive_disks_of(&spec).map(|id| (id, disk.clone())).collect();
            let vm = SavedVm {
                cluster: "Default".to_owned(),
                run_strategy: RunStrategy::Manual,
                spec,
                metadata: Default::default(),
                scheduling: Default::default(),
                disks,
                replica: Default::default(),
            };
            let target = match is_copy {
                Some(is_copy) => RestoreTarget::NewVm { name: "back".to_owned(), is_copy, cluster: None, domain: None },
                None => RestoreTarget::Disks { vm: id, devices: Vec::new() },
            };
            let order = Box::new(RestoreParams { repository: "vault".to_owned(), backup: stored(1).id, vm, target });
            site.cluster.root(VmCopy::Restore { order, is_live }.into_command(keep_tpm)).unwrap();
            assert_eq!(site.state().tpm_resets.len(), expected, "{is_live} {is_copy:?} {keep_tpm}");
        }
    }
}

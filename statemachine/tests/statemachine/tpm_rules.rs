//! A copy of a VM has its own TPM keys.

use statemachine::Command;
use statemachine::command::{CloneSource, DiskOrigin, StorageCommand, VmCopy};
use statemachine::state::{Disk, MachineType, RunStrategy, StopMode, VmSpec};
use statemachine::storage::{MIB, VmPool};

use crate::cluster::Cluster;
use crate::escalation::site::{Site, new_disk, restore, snapshot};

/// The number of jobs that erase a TPM state because of this command.
fn resets(site: &mut Site, command: Command) -> usize {
    let before = site.cluster.fold.head.seq.0;
    site.set_up(command);
    site.state().tpm_resets.iter().filter(|(job, _)| job.0 > before).count()
}

#[test]
fn clones_templates_and_pools_reset_the_tpm_unless_it_is_kept() {
    let mut site = Site::new();
    site.set_up(new_disk("win", MIB, DiskOrigin::Blank));
    let (disks, kernel, cmdline) = (vec![Disk::raw("root", "disk:win")], String::new(), String::new());
    let spec = VmSpec { machine: MachineType::QUefi1, tpm: true, disks, kernel, cmdline, ..Cluster::spec(1, 512) };
    site.set_up(Cluster::definition("win", spec, RunStrategy::Manual));
    let vm = site.cluster.vm("win");
    let from = CloneSource::Vm(vm);
    for (name, keep_tpm, level, expected) in [("new", false, 13, 1), ("kept", true, 13, 0)] {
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
            assert_eq!(resets(&mut site, copy.into_command(keep_tpm, level)), expected, "{name}");
        }
    }
    assert_eq!(resets(&mut site, snapshot(vm, "early")), 0);
    let command = restore(&site, "win", "early");
    assert_eq!(resets(&mut site, command), 0);

    let pool = VmPool { template: site.state().versions_of("kept")[0].0, size: 1, prestarted: 0, stateless: true };
    assert_eq!(resets(&mut site, StorageCommand::PoolSet { name: "desk".to_owned(), pool }.into()), 1);
    site.set_up(StorageCommand::PoolTake { name: "desk".to_owned() }.into());
    let stop = Command::VmStop { vm: site.cluster.vm("desk-1"), mode: StopMode::Shutdown };
    assert_eq!(resets(&mut site, stop), 1);
}

//! Tests of passing disk files to a VMM that requests them.

use super::*;

fn wants(agent: &mut Agent, vm: VmId, disks: &[&str]) {
    let wanted = disks.iter().map(|disk| (*disk).to_owned()).collect();
    agent.guests.get_mut(&vm).unwrap().observe_file_requests(wanted);
}

/// The planned handovers, which are recorded as started.
fn handed(agent: &mut Agent) -> Vec<(Epoch, String)> {
    let now = agent.now;
    let mut handed = Vec::new();
    for action in agent.plan() {
        if let Action::PassDiskFiles { vm, epoch, disk } = action {
            agent.guests.get_mut(&vm).unwrap().begin_file_handover(&disk, now);
            handed.push((epoch, disk));
        }
    }
    handed
}

fn finish_handover(agent: &mut Agent, vm: VmId, disk: &str) {
    agent.guests.get_mut(&vm).unwrap().file_handovers.remove(disk);
}

#[test]
fn files_need_a_grant_and_one_handover_per_disk_is_in_flight() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Lease);
    wants(&mut agent, vm, &["root"]);
    assert_eq!(handed(&mut agent), [], "no grant names it");
    agent.receive_grant();
    assert_eq!(handed(&mut agent), [(epoch, "root".to_owned())]);
    wants(&mut agent, vm, &["data", "root"]);
    assert_eq!(handed(&mut agent), [(epoch, "data".to_owned())], "the other is in flight, without a timeout");
    agent.now = agent.now.plus_ms(60_000);
    agent.receive_grant();
    assert_eq!(handed(&mut agent), []);
    finish_handover(&mut agent, vm, "root");
    finish_handover(&mut agent, vm, "data");
    wants(&mut agent, vm, &["data"]);
    assert_eq!(handed(&mut agent), [(epoch, "data".to_owned())], "the first attempt failed");
    finish_handover(&mut agent, vm, "data");
    assert_eq!(handed(&mut agent), [], "the retry is delayed");
    wants(&mut agent, vm, &[]);
    wants(&mut agent, vm, &["data"]);
    assert_eq!(handed(&mut agent), [(epoch, "data".to_owned())], "the backoff was reset by a success");
}

#[test]
fn an_incoming_guest_gets_its_files_when_its_permit_is_here() {
    let mut agent = Agent::new();
    let (vm, id) = agent.incoming();
    agent.start_receiving(vm, id, true);
    agent.catch_up();
    agent.receive_grant();
    wants(&mut agent, vm, &["root"]);
    assert_eq!(handed(&mut agent), [], "another host has the permit (R4)");
    let epoch = agent.commit(vm, id, agent.host());
    agent.catch_up();
    assert_eq!(handed(&mut agent), [], "no grant names it");
    agent.receive_grant();
    assert_eq!(handed(&mut agent), [(epoch, "root".to_owned())]);
    // The guest runs before the result arrives, which is dropped because it carries the migration id. Later its lease
    // expires and is renewed.
    agent.guests.get_mut(&vm).unwrap().assign_epoch(epoch);
    wants(&mut agent, vm, &[]);
    wants(&mut agent, vm, &["root"]);
    assert_eq!(handed(&mut agent), [(epoch, "root".to_owned())]);
}

//! One simulation run: a random sequence of user operations and faults.

use statemachine::command::{Actor, CloneSource, Command, StorageCommand};
use statemachine::ids::{DataCenterId, HostId, VmId};
use statemachine::state::ExitReason;
use statemachine::storage::{DomainMetadata, JobKind, MIB, Outcome, OverwriteMode};

use super::Checked;
use super::oracle::disk_of;
use super::site::{NAS, SAN, Site, add_domain};
use super::snapshot_disks::from_snapshot;
use crate::cluster::Cluster;

const MOVES: u64 = 2500;

struct Rng(blake3::OutputReader);

impl Rng {
    fn below(&mut self, end: usize) -> usize {
        let mut bytes = [0; 4];
        self.0.fill(&mut bytes);
        u32::from_le_bytes(bytes) as usize % end
    }

    fn toss(&mut self) -> bool {
        self.below(2) == 0
    }

    fn key<'a, K: Copy + 'a, V>(&mut self, table: impl Iterator<Item = (&'a K, V)>) -> Option<K> {
        let keys: Vec<K> = table.map(|(key, _)| *key).collect();
        keys.get(self.below(keys.len().max(1))).copied()
    }
}

/// Runs the simulation for `seed`, and returns the names of its events.
pub(crate) fn run(seed: u64) -> Checked<Vec<&'static str>> {
    run_moves(seed, one_move)
}

/// Like [`run`], with the operations of [`disk_operation`] too.
pub(crate) fn run_with_disk_operations(seed: u64) -> Checked<Vec<&'static str>> {
    run_moves(seed, |site, rng, number| match rng.below(16) {
        0 => site.user(disk_operation(site, rng, number)?).ok().map(drop),
        _ => one_move(site, rng, number),
    })
}

/// Like [`run`], while the domains switch between encrypting new disks and not.
pub(crate) fn run_with_encryption(seed: u64) -> Checked<Vec<&'static str>> {
    run_moves(seed, |site, rng, number| match rng.below(40) {
        0 => {
            let (domain, by_default) = (rng.key(site.state().domains.iter())?, rng.toss());
            site.user(StorageCommand::DomainSetEncryption { domain, by_default }).ok().map(drop)
        }
        _ => one_move(site, rng, number),
    })
}

fn run_moves(seed: u64, step: fn(&mut Site, &mut Rng, u64) -> Option<()>) -> Checked<Vec<&'static str>> {
    let (mut site, mut rng) = (Site::new(), Rng(blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof()));
    for number in 0..MOVES {
        if step(&mut site, &mut rng, number).is_some() {
            site.check().map_err(|why| format!("move {number}: {why}"))?;
        }
    }
    site.stopped.clone().into_iter().for_each(|host| wake(&mut site, host));
    for (job, _) in site.state().jobs.iter().filter(|(_, job)| job.kind == JobKind::Overwrite) {
        site.user(StorageCommand::JobCancel { job: *job })?;
    }
    site.settle()?;
    import_elsewhere(&site)?;
    let state = site.state();
    for (vm, _) in state.vms.iter() {
        shut_down(&mut site, *vm);
        site.user(Command::VmDelete { vm: *vm })?;
    }
    for (template, _) in state.templates.iter() {
        site.user(StorageCommand::TemplateRemove { template: *template })?;
    }
    for (disk, _) in site.state().disks.iter() {
        site.user(StorageCommand::DiskRemove { disk: *disk })?;
    }
    site.settle()?;
    match site.state().volumes.is_empty() && site.medium.is_empty() {
        true => Ok(site.events),
        false => Err(format!("all is deleted, and this is left: {:?}", site.medium)),
    }
}

/// Executes one random step. `None` if it had no effect.
fn one_move(site: &mut Site, rng: &mut Rng, number: u64) -> Option<()> {
    let (state, host) = (site.state(), site.cluster.host(rng.below(3)));
    let awake = site.workers.iter().filter(|(_, worker)| !site.stopped.contains(&worker.host));
    let (token, guest) = (rng.key(awake), rng.key(site.guests.iter()));
    match rng.below(200) {
        0..60 => site.work(token?, rng.toss()),
        60..120 => drop(site.take(host, rng.key(state.jobs.iter())?)?),
        120..145 => site.write(guest?, rng.below(6) as u8, number)?,
        145..175 => drop(site.user(order(site, rng, number)?).ok()?),
        175..185 => site.tick(),
        185..188 => drop(site.user(Command::VmStart { vm: rng.key(state.vms.iter())?, host: None })),
        188 => shut_down(site, guest?),
        189 if rng.toss() => site.end(token?, Outcome::Interrupted),
        189 => site.end(token?, Outcome::Failed("an I/O error".to_owned())),
        190..193 => wake(site, host),
        _ if host == HostId(1) => {}
        193..196 if site.workers.values().any(|worker| worker.host == host) => drop(site.stopped.insert(host)),
        _ if site.stopped.contains(&host) => {
            site.leader_task(Command::HostLost { host });
            (rng.below(4) > 0).then(|| site.user(Command::HostConfirmOff { host }));
            site.tick();
        }
        // Move the SPM role to a host that can fail.
        _ if state.metadata_owner(NAS) == Some(HostId(1)) => {
            let _ =
                site.submit(Actor::Host(HostId(1)), HostId(1), Command::SpmRelease { data_center: DataCenterId(1) });
            site.leader_task(Command::SpmGrant { data_center: DataCenterId(1), host });
        }
        _ => {}
    }
    Some(())
}

fn order(site: &Site, rng: &mut Rng, number: u64) -> Option<Command> {
    use StorageCommand::*;
    let (state, name, note) = (site.state(), format!("n{number}"), String::new());
    let (vm, disk, domain) = (rng.key(state.vms.iter())?, rng.key(state.disks.iter())?, [NAS, SAN][rng.below(2)]);
    let (kept, template) = (rng.key(state.snapshots.iter()), rng.key(state.templates.iter()));
    let from = [None, kept.map(|(vm, id)| CloneSource::Snapshot(vm, id)), template.map(CloneSource::Template)];
    let from = from[rng.below(3)].unwrap_or(CloneSource::Vm(vm));
    let command = match rng.below(24) {
        0..6 => SnapshotCreate { vm, name: Some(name), note, memory: rng.below(4) == 0 },
        6..11 => SnapshotRemove { vm: kept?.0, snapshot: kept?.1 },
        11..13 => SnapshotRestore { vm: kept?.0, snapshot: kept?.1, preview: rng.toss(), memory: false },
        13..16 => DiskMove { disk, domain },
        16 => DiskResize { disk, bytes: (1 + number / 32) * MIB },
        17..20 if state.vms.len() < 5 => {
            VmClone { name, from, full: false, domain: rng.toss().then_some(domain), change: Box::default() }
        }
        20 if state.templates.len() < 2 => TemplateCreate { name, note, from, domain: Some(domain), seal: false },
        21 => TemplateRemove { template: template? },
        22 => JobCancel { job: rng.key(state.jobs.iter())? },
        23 if state.vms.len() > 2 => return Some(Command::VmDelete { vm }),
        _ => return None,
    };
    Some(command.into())
}

/// Overwrites in place, partial snapshots, and overlays on snapshots with guests of their own.
fn disk_operation(site: &Site, rng: &mut Rng, number: u64) -> Option<Command> {
    use StorageCommand::*;
    let (state, name) = (site.state(), format!("n{number}"));
    let (vm, disk) = (rng.key(state.vms.iter())?, rng.key(state.disks.iter())?);
    let overwrite = rng.key(state.jobs.iter().filter(|(_, job)| job.kind == JobKind::Overwrite));
    let kept = rng.key(state.snapshots.iter());
    let kept_disk = kept.and_then(|key| Some(disk_of(&state.snapshots.get(&key)?.spec)));
    let command = match rng.below(12) {
        0..2 => DiskOverwriteWith { disk, mode: OverwriteMode::InPlace },
        2..4 => DiskOverwriteCommit { job: overwrite? },
        4..6 => JobCancel { job: overwrite? },
        6 => SnapshotCreatePartial { vm, name: Some(name), note: String::new(), memory: false, disks: [].into() },
        7 => SnapshotRemoveDisk { vm: kept?.0, snapshot: kept?.1, disk: kept_disk? },
        8..10 if state.disks.len() < 8 => return Some(from_snapshot(&name, kept?, kept_disk?, None)),
        10 if state.disks.get(&disk)?.top.is_some() => {
            return Some(Cluster::define_on_disk(&name, &disk.path(), false));
        }
        _ => DiskRemoveWithSnapshots { disk },
    };
    Some(command.into())
}

fn wake(site: &mut Site, host: HostId) {
    site.stopped.remove(&host);
    site.leader_task(Command::HostRecover { host });
}

fn shut_down(site: &mut Site, vm: VmId) {
    if site.guests.get(&vm).is_some_and(|guest| !site.stopped.contains(&guest.permit.host)) {
        site.guests.remove(&vm);
        site.cluster.exit(&site.state().vms.get(&vm).expect("it runs").name, ExitReason::GuestPoweredOff);
    }
}

/// The domain metadata is enough for a new site to import everything, and that site deletes nothing while it has only
/// one of the domains.
fn import_elsewhere(site: &Site) -> Checked {
    let old = site.state();
    for domains in [[NAS, SAN], [SAN, NAS]] {
        let mut new_site = Cluster::of(1);
        for domain in domains {
            add_domain(&mut new_site, domain);
            let found = DomainMetadata::from_state(&old, domain).expect("a domain").items;
            for items in found.chunks(7).map(<[_]>::to_vec).chain([Vec::new()]) {
                new_site
                    .root(StorageCommand::DomainImportRecords { domain, items }.into())
                    .map_err(|why| why.to_string())?;
            }
            if let Some(command) =
                statemachine::storage::background_tasks::pending_commands(&new_site.fold.state, 0).first()
            {
                return Err(format!("the new site considers something unused: {command:?}"));
            }
        }
        let new = &new_site.fold.state;
        if (&new.disks, &new.snapshots, &new.templates, new.vms.len())
            != (&old.disks, &old.snapshots, &old.templates, old.vms.len())
        {
            return Err("the new site has another inventory".to_owned());
        }
        site.oracle.check(new, &site.medium)?;
    }
    Ok(())
}

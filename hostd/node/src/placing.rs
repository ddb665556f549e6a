//! Before a VM gets a host, that host is asked. What it lacks is known there alone: a file, a bridge, huge pages, KVM itself.
//!
//! Whoever proposes a start, a placement or a migration asks the hosts in the order in which the scheduler would take them, until one
//! has nothing against it ([`considered`]). The objections travel with the command, so `decide` leaves those hosts out and the reasons
//! stand in the explanation of the placement. Nothing is remembered: what was put right counts at the next try.
//! [`crate::agent::able`] answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use statemachine::command::{Command, Objection, Placing};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, VmId};
use statemachine::scheduler::Explanation;
use statemachine::state::{Vm, VmSpec};
use statemachine::{codec, scheduler};

use crate::cluster::Cluster;
use crate::peer::kind;
use crate::text::one_line;

/// A host that is alive looks at a few files in this time, and what it does not know by then it does not object to.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Hosts that are asked at once, at most; the first is asked alone.
const ASKED_AT_ONCE: usize = 64;

/// What a host is asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Question {
    pub vm: VmId,
    pub name: String,
    pub spec: Arc<VmSpec>,
    /// The guest comes while it runs.
    pub incoming: bool,
}

/// Hosts that did not answer lately, and how: they are not waited for again.
pub type Silent = BTreeMap<HostId, String>;

/// The command, with the objections of hosts that cannot do it; any other command as it is.
pub async fn considered(cluster: &dyn Cluster, command: Command, silent: &mut Silent) -> Command {
    considered_on(cluster, &cluster.fold(), command, silent).await
}

/// The same on another state than that of now.
pub async fn considered_on(cluster: &dyn Cluster, fold: &Fold, command: Command, silent: &mut Silent) -> Command {
    let Some(placing) = Placing::of(&command) else { return command };
    let objections = match fold.state.vms.get(&placing.vm()) {
        Some(vm) if is_due(fold, placing, vm) => {
            objections(cluster, fold, (placing.vm(), vm), placing.pinned(), silent).await
        }
        _ => Vec::new(),
    };
    match objections.is_empty() {
        true => command,
        false => Command::Considered { placing, objections },
    }
}

/// Of a VM that waits for a host: why none can run it. Hosts are asked through `cluster`; in a former state they cannot be.
pub async fn obstacle(cluster: Option<&dyn Cluster>, fold: &Fold, id: VmId, vm: &Vm) -> Option<Explanation> {
    if !vm.waits() || fold.state.waits_for_storage(id, vm) || fold.state.suspensions.contains(&id) {
        return None;
    }
    let objections = match cluster {
        Some(cluster) => objections(cluster, fold, (id, vm), None, &mut Silent::new()).await,
        None => Vec::new(),
    };
    scheduler::place_among(&fold.state, vm, None, &objections, fold.head.seq).err()
}

/// A guest that is suspended resumes where it is, or nowhere.
fn is_due(fold: &Fold, placing: Placing, vm: &Vm) -> bool {
    let moves = matches!(placing, Placing::Migrate { .. });
    !fold.state.waits_for_storage(placing.vm(), vm)
        && fold.state.feature_level() >= 4
        && moves == vm.permit.is_some()
        && !fold.state.suspensions.contains(&placing.vm())
}

/// What the hosts that the scheduler likes better than the first able one have against this VM. One that the cluster starts again may do
/// without the images of its CD-ROM drives, where no host has them.
pub async fn objections(
    cluster: &dyn Cluster,
    fold: &Fold,
    (id, vm): (VmId, &Vm),
    pinned: Option<HostId>,
    silent: &mut Silent,
) -> Vec<Objection> {
    // A migration copies local disks, so hosts need not have those, but must have a domain for them.
    let mirrored = fold.state.placement_with_mirror(id, vm);
    let (vm, known) = mirrored.as_ref().map_or((vm, &[][..]), |(vm, lacking)| (vm, &lacking[..]));
    let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec).clone();
    let question = Question { vm: id, name: vm.name.clone(), spec, incoming: vm.permit.is_some() };
    let against = objections_to(&question, cluster, fold, (vm, known), pinned, silent).await;
    // One that runs may have locked its drives, and is not moved away from what it uses.
    let does_without = vm.permit.is_none() && vm.starts_again();
    let nobody_can = || scheduler::rank_among(&fold.state, vm, pinned, &against, fold.head.seq).1.is_empty();
    if !does_without || question.spec.media().next().is_none() || !nobody_can() {
        return against;
    }
    let cdroms = vec![String::new(); question.spec.cdroms.len()];
    let spec = Arc::new(VmSpec { cdroms, ..VmSpec::clone(&question.spec) });
    objections_to(&Question { spec, ..question }, cluster, fold, (vm, known), pinned, silent).await
}

async fn objections_to(
    question: &Question,
    cluster: &dyn Cluster,
    fold: &Fold,
    (vm, known): (&Vm, &[Objection]),
    pinned: Option<HostId>,
    silent: &mut Silent,
) -> Vec<Objection> {
    let body = Bytes::from(codec::encode(question));
    let mut against = Vec::new();
    let mut at_once = 1;
    loop {
        let (_, ranked) = scheduler::rank_among(&fold.state, vm, pinned, &[known, &against].concat(), fold.head.seq);
        let asked = ranked.iter().take(at_once).map(|ranked| ask(cluster, ranked.host, body.clone(), silent));
        let answers = join_all(asked).await;
        let all_object = answers.iter().all(|(_, answer)| *answer != Answer::Able);
        for (host, answer) in answers {
            let why = match answer {
                Answer::Able => continue,
                Answer::Objects(why) => why,
                Answer::Silent(why) => {
                    silent.insert(host, why.clone());
                    why
                }
            };
            against.push(Objection { host, why });
        }
        if !all_object || ranked.is_empty() || against.len() >= Objection::MAX {
            against.truncate(Objection::MAX);
            return against;
        }
        at_once = (at_once * 4).min(ASKED_AT_ONCE);
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Answer {
    Able,
    Objects(String),
    Silent(String),
}

async fn ask(cluster: &dyn Cluster, host: HostId, question: Bytes, silent: &Silent) -> (HostId, Answer) {
    if let Some(why) = silent.get(&host) {
        return (host, Answer::Silent(why.clone()));
    }
    let answer = match cluster.peer_call(host, kind::MAY_RUN, question, ANSWER_WITHIN).await {
        Ok(answer) => match codec::decode::<Option<String>>(&answer) {
            Ok(None) => Answer::Able,
            Ok(Some(why)) => Answer::Objects(one_line(&why, Objection::MAX_WORDS)),
            Err(error) => Answer::Objects(one_line(&error.to_string(), Objection::MAX_WORDS)),
        },
        Err(error) => {
            let why = format!("does not answer at its address: {error}");
            Answer::Silent(one_line(&why, Objection::MAX_WORDS))
        }
    };
    (host, answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::{Site, TestCluster, spec};
    use statemachine::command::VmChange;
    use statemachine::state::{ExitReason, GuestStatus, ReleaseClass, RunStrategy};

    async fn ask(hosts: usize, cannot: &[usize], command: impl Fn(VmId) -> Command) -> (Arc<Site>, Command) {
        let site = Arc::new(Site::with_hosts(hosts));
        let cluster = TestCluster::of(&site, site.hosts[0]);
        for host in cannot {
            cluster.objections.lock().unwrap().insert(site.hosts[*host], "no bridge br0".to_owned());
        }
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let command = considered(cluster.as_ref(), command(vm), &mut Silent::new()).await;
        (site, command)
    }

    #[tokio::test]
    async fn a_vm_goes_to_the_host_that_can_run_it() {
        let start = |vm| Command::VmStart { vm, host: None };
        let (site, command) = ask(5, &[0, 1, 2, 4], start).await;
        let Command::Considered { objections, .. } = &command else { panic!("four hosts object: {command:?}") };
        assert!(objections.len() >= 3 && objections.iter().all(|it| it.host != site.hosts[3]), "{objections:?}");
        site.root(command);
        let state = site.now().state;
        let permit = state.vm_by_name("web").unwrap().1.permit.unwrap();
        assert_eq!(permit.host, site.hosts[3]);
    }

    #[tokio::test]
    async fn where_nobody_objects_the_command_is_what_it_was() {
        let start = |vm| Command::VmStart { vm, host: None };
        assert!(matches!(ask(2, &[], start).await.1, Command::VmStart { .. }));
        let delete = |vm| Command::VmDelete { vm };
        assert!(matches!(ask(2, &[0, 1], delete).await.1, Command::VmDelete { .. }));
        // It runs nowhere: there is nothing to move, and nobody to ask.
        let migrate = |vm| Command::VmMigrate { vm, host: None };
        assert!(matches!(ask(2, &[0, 1], migrate).await.1, Command::VmMigrate { .. }));
    }

    #[tokio::test]
    async fn a_guest_that_starts_again_prefers_hosts_with_its_image_and_does_without_where_there_is_none() {
        let site = Arc::new(Site::with_hosts(3));
        let cluster = TestCluster::of(&site, site.hosts[0]);
        let lacks = |hosts: &[usize]| {
            *cluster.without_images.lock().unwrap() = hosts.iter().map(|host| site.hosts[*host]).collect();
        };
        let cdroms = vec!["/a.iso".to_owned()];
        let vm = site.define("web", VmSpec { cdroms, ..spec(ReleaseClass::Operator) });
        let against = async |command: Command| match considered(cluster.as_ref(), command, &mut Silent::new()).await {
            Command::Considered { objections, .. } => objections.into_iter().map(|objection| objection.host).collect(),
            _ => Vec::new(),
        };
        lacks(&[0, 1, 2]);
        assert_eq!(against(Command::VmStart { vm, host: None }).await.len(), 3, "it is to boot from that image");

        let epoch = site.start(vm, site.hosts[0]);
        site.status(vm, site.hosts[0], GuestStatus::Up);
        let migrate = || Command::VmMigrate { vm, host: None };
        assert_eq!(against(migrate()).await.len(), 2, "it may be using that image");
        let mut left_out = Vec::new();
        for host in [1, 2] {
            lacks(&[host]);
            left_out.extend(against(migrate()).await);
        }
        assert_eq!(left_out.len(), 1, "the one that would be taken first, where it has no image");
        lacks(&[0, 1, 2]);
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.root(Command::VmChange { vm, change });
        site.exited(vm, epoch, site.hosts[0]);
        assert_eq!(against(Command::VmPlace { vm }).await, [], "it starts again");
        let mut known = site.now().state.vms.get(&vm).unwrap().clone();
        known.last_exit.as_mut().unwrap().reason = ExitReason::StartFailed;
        assert!(known.starts_again(), "one start that fails does not keep it down");
    }

    #[tokio::test]
    async fn a_vm_that_waits_is_shown_with_what_its_hosts_lack() {
        let site = Arc::new(Site::with_hosts(1));
        let cluster = TestCluster::of(&site, site.hosts[0]);
        cluster.objections.lock().unwrap().insert(site.hosts[0], "no bridge br0".to_owned());
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let why = async || {
            let fold = site.now();
            let known = fold.state.vms.get(&vm).unwrap();
            obstacle(Some(cluster.as_ref()), &fold, vm, known).await.map(|it| it.summary())
        };
        assert_eq!(why().await, None, "nobody wants it to run");
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.root(Command::VmChange { vm, change });
        assert!(why().await.unwrap().contains("h1: no bridge br0"));
        cluster.objections.lock().unwrap().clear();
        assert_eq!(why().await, None);
    }

    #[tokio::test]
    async fn when_nobody_can_the_refusal_says_why() {
        let (site, command) = ask(2, &[0, 1], |vm| Command::VmStart { vm, host: None }).await;
        let refusal = site.try_command(statemachine::command::Actor::Root(site.hosts[0]), command).unwrap_err();
        assert!(refusal.to_string().contains("h1: no bridge br0"), "{refusal}");
    }
}

//! Determines why VMs wait for a host, from the scheduler and the preflight checks of candidate hosts. The check
//! results are not in the log, so they are polled while there are subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_api::rows::Message;
use statemachine::{Fold, VmId, scheduler};
use tokio::sync::watch;

use crate::background::{Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::preflight::{self, UnresponsiveHosts};
use crate::stalls;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of VMs that get a reason in their row. For the others, it is on the VM's page.
const VMS_MAX: usize = 64;

pub(crate) fn task(cluster: Arc<dyn Cluster>, notices: watch::Sender<BTreeMap<VmId, Message>>) -> Task {
    let state = (cluster, notices);
    Task::new("rows-waiting-vms", POLL_INTERVAL, state, |(cluster, notices)| publish(&**cluster, notices).boxed())
}

async fn publish(cluster: &dyn Cluster, notices: &watch::Sender<BTreeMap<VmId, Message>>) -> PassResult {
    let new_notices = waiting_vm_notices(cluster, &cluster.fold()).await;
    notices.send_if_modified(|current| std::mem::replace(current, new_notices) != *current);
    Ok(Pass::Done)
}

async fn waiting_vm_notices(cluster: &dyn Cluster, fold: &Fold) -> BTreeMap<VmId, Message> {
    let (state, now_ms) = (&fold.state, cluster.platform().clock.wall_ms());
    let waiting = state.vms.iter().filter(|(id, vm)| vm.awaits_placement() && !state.suspensions.contains(id));
    let (mut notices, mut unresponsive_hosts) = (BTreeMap::new(), UnresponsiveHosts::new());
    for (id, vm) in waiting.take(VMS_MAX) {
        let preflight_failures =
            preflight::run_preflight(cluster, fold, (*id, vm), None, &mut unresponsive_hosts).await;
        let preflight_failures = [state.claim_preflight_failures(*id), preflight_failures].concat();
        if let Err(explanation) = scheduler::place_with_preflight(state, vm, None, &preflight_failures, fold.head.seq) {
            let (why, message) = (explanation.summary(), explanation.message());
            let text = format!("no host can run it: {message}; it starts automatically when a host can");
            notices.insert(*id, Message::new("vm-fits-nowhere", [("vm", vm.name.clone()), ("why", why)], text));
        } else if let Some(why) = stalls::start_rejection(fold, cluster.host(), now_ms, *id, vm) {
            notices.insert(*id, stalls::start_blocked_alarm(&vm.name, &why));
        }
    }
    notices
}

#[cfg(test)]
mod tests {
    use statemachine::command::{Command, VmChange};
    use statemachine::state::{ReleaseClass, RunStrategy};

    use super::*;
    use crate::test_site::{Site, TestCluster, spec};

    #[tokio::test]
    async fn a_waiting_vm_shows_failed_preflight_checks() {
        let site = Arc::new(Site::with_hosts(1));
        let cluster = TestCluster::new(&site, site.hosts[0]);
        cluster.preflight_failures.lock().unwrap().insert(site.hosts[0], "no bridge br0".to_owned());
        let vm = site.define("web", spec(ReleaseClass::Operator));
        assert!(
            waiting_vm_notices(cluster.as_ref(), &site.current_fold()).await.is_empty(),
            "the VM is not meant to run"
        );
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.run_as_root(Command::VmChange { vm, change });
        let found = waiting_vm_notices(cluster.as_ref(), &site.current_fold()).await;
        assert!(found[&vm].text.contains("h1: no bridge br0"), "{found:?}");
        cluster.preflight_failures.lock().unwrap().clear();
        assert!(waiting_vm_notices(cluster.as_ref(), &site.current_fold()).await.is_empty(), "it is about to start");
    }
}

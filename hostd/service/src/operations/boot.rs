//! The boot check of a VM ([`crate::bootable`]), on the host that runs the VM, or on this host if the VM is down.

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::rows::Message;
use statemachine::state::Vm;
use statemachine::storage::disks_of;
use statemachine::{State, VmId};

use super::Reader;
use crate::auth::Caller;
use crate::work_limit::WorkLimit;
use crate::{bootable, network_alarms, protection};

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the threads that unresponsive storage can block. [`CHECK_TIMEOUT`] ends the wait for a slot.
static CHECK_SLOTS: WorkLimit = WorkLimit::new("boot checks", 4, Duration::MAX);

/// Reasons why a VM will not boot, or will not restart on another host.
pub async fn warnings(reader: &Reader, name: &str, query: &ReadQuery) -> Result<List<Message>, Problem> {
    let Reader { host, caller, .. } = reader;
    let fold = host.member.read(query).await?;
    let ((id, vm), applied_seq) = (caller.authorized_vm(&fold.state, name)?, fold.head.seq);
    // The warnings about a run-once guest describe what it boots now.
    let spec = vm.granted_spec.as_ref().filter(|_| fold.state.run_once.contains(&id)).unwrap_or(&vm.spec);
    let (name, spec, preflight) = (vm.name.clone(), spec.clone(), host.preflight.clone());
    let local_host = host.member.local_host_id();
    let mut config_warnings = protection::warnings(&host.member, &fold.state, vm);
    config_warnings.extend(missing_labels_warning(&fold.state, id, vm));
    config_warnings.extend(network_alarms::nic_address_warnings(&fold.state, id, vm));
    config_warnings.extend(network_alarms::limited_nic_warnings(&fold.state, id, vm));
    config_warnings.extend(network_alarms::blocked_probe_warnings(&fold.state, id, vm));
    let dangling = statemachine::references::vm_dangling_references(&fold.state, id);
    config_warnings.extend(dangling.into_iter().map(crate::alarms::dangling_reference));
    let is_unreachable = |domain| fold.state.domain_access_error(domain, local_host).is_some();
    if vm.permit.is_none()
        && (fold.state.waits_for_storage(id, vm)
            || fold.state.domains_of_disks(disks_of(&spec)).into_iter().any(is_unreachable))
    {
        return Ok(List { applied_seq, items: config_warnings });
    }
    let named_spec = fold.state.with_disk_names(&spec);
    // A request from another host is not forwarded again.
    let remote_host = vm.permit.map(|it| it.host).filter(|it| *it != local_host && !matches!(caller, Caller::Host(_)));
    let check = async {
        if let Some(remote_host) = remote_host.filter(|_| spec.machine.has_firmware()) {
            return host
                .member
                .peers()
                .get_json(&fold, remote_host, &format!("/v1/vms/{id}/boot?min_seq={applied_seq}"))
                .await;
        }
        let find_warnings = move || {
            preflight
                .resolve(&spec)
                .map(|resolved| bootable::warnings(&name, &resolved.spec, &resolved.allowed, &named_spec))
        };
        let boot_warnings = CHECK_SLOTS.run_blocking(move || find_warnings().unwrap_or_default()).await?;
        Ok(List { applied_seq, items: [boot_warnings, config_warnings].concat() })
    };
    let timeout_error =
        |_| Problem::new(Code::HostUnreachable, "the boot check timed out: the VM's host or storage is not responding");
    tokio::time::timeout(CHECK_TIMEOUT, check).await.map_err(timeout_error)?
}

/// Users of Kubernetes set a label where they mean a tag.
fn missing_labels_warning(state: &State, id: VmId, vm: &Vm) -> Option<Message> {
    let required = &state.vm_scheduling.get(&id)?.labels;
    let hosts = state.hosts.iter().filter(|(_, host)| host.cluster == vm.cluster);
    let mut host_labels = hosts.filter_map(|(host, _)| state.host_labels.get(host));
    if required.is_empty() || host_labels.any(|labels| required.is_subset(labels)) {
        return None;
    }
    let (name, labels) = (&vm.name, Vec::from_iter(required.iter().cloned()).join(", "));
    let text = format!(
        "VM {name} cannot start, because no host of its cluster has the required labels ({labels}); label a host, or \
         remove them and use tags"
    );
    Some(Message::new("labels-on-no-host", [("vm", name.clone()), ("labels", labels)], text))
}

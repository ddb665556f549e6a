//! `/v1/hosts` and `/v1/spm`: hosts, their fence devices, and the SPM role.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::evacuation::{self, EvacuationAction};
use statemachine::fencing;
use statemachine::redact::Redact;
use statemachine::state::{
    AdministrativeState, Capacity, Desired, FenceDevice, Host, HostMachine, HostUsage, PowerAction, PowerOperation,
    PowerOutcome, UpgradeStep,
};
use statemachine::view::{HostStatus, host_status_in};
use statemachine::{BootId, ClusterId, DataCenterId, HostId, Seq, State, VmId};
use utoipa::ToSchema;

use crate::numa::NumaNodeView;
use crate::power_saving::HostPowerSavingView;
use crate::secret::SecretText;
use crate::time;

/// Fields added after the first release may be missing in the response of an older host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostView {
    #[schema(value_type = u64)]
    pub id: HostId,
    pub name: String,
    /// `ip:port`.
    pub address: String,
    /// oVirt's `VDSStatus`: `Up`, `Maintenance`, `Connecting`, `NonResponsive`, ...
    #[schema(inline)]
    pub status: HostStatus,
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub cluster_name: String,
    /// Whether the host is the SPM of its data center.
    pub spm: bool,
    /// 0 to 10, or -1 to never become the SPM.
    pub spm_priority: i8,
    /// Hosts in one failure domain may fail together. Empty if the host is in none.
    pub failure_domain: String,
    /// Resources available to guests.
    #[schema(inline)]
    pub capacity: Capacity,
    /// Resources allocated by permits, including pending starts.
    #[schema(inline)]
    pub usage: HostUsage,
    pub version: String,
    pub feature_level: u32,
    #[schema(value_type = String, format = Uuid)]
    pub boot: BootId,
    /// Timeout of its armed watchdog, if it has one.
    #[schema(required = true)]
    pub watchdog_timeout_ms: Option<u32>,
    pub clock_runs_while_stopped: bool,
    /// Human-readable description of what happens to the host's guests if it is, or becomes, unreachable.
    #[serde(default)]
    #[schema(required = true)]
    pub fencing: String,
    /// Labels that VMs can require.
    #[serde(default)]
    #[schema(required = true)]
    pub labels: BTreeSet<String>,
    /// CPU load has been high for minutes. The host gets new guests only if no other host can run them.
    #[serde(default)]
    #[schema(required = true)]
    pub busy: bool,
    /// Guests that remain on a host in maintenance, and how each is evacuated.
    #[serde(default)]
    #[schema(required = true)]
    pub leaving: Vec<LeavingGuest>,
    #[serde(default)]
    #[schema(required = true)]
    pub fence_devices: Vec<FenceDeviceView>,
    #[schema(required = true)]
    pub power_order: Option<PowerOrderView>,
    /// The host's progress in the latest site upgrade.
    #[schema(inline, required = true)]
    pub upgrade: Option<UpgradeStep>,
    #[schema(required = true)]
    pub certificate: Option<CertificateView>,
    /// Not reported by hosts of older releases.
    #[serde(default)]
    #[schema(required = true)]
    pub machine: Option<HostMachine>,
    /// Absent until the host has reported its topology.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub numa_nodes: Vec<NumaNodeView>,
    /// Present from the moment that power saving powers the host off until it is active again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_saving: Option<HostPowerSavingView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeavingGuest {
    pub vm: String,
    /// Description of where the guest goes, or of what blocks it and how to fix that.
    pub how: String,
    /// The guest stays until an operator intervenes.
    pub stays: bool,
}

impl LeavingGuest {
    pub(crate) fn of_host(state: &State, id: HostId, host: &Host) -> Vec<LeavingGuest> {
        if host.administrative != AdministrativeState::Maintenance {
            return Vec::new();
        }
        let leaving = state.permits_on(id).map(|(vm, stored_vm, _)| {
            let destination = state.active_migration(vm).and_then(|migration| state.hosts.get(&migration.to));
            let (how, stays) = match evacuation::evacuation_action(state, vm, stored_vm) {
                _ if stored_vm.desired != Desired::Running => ("it is being stopped".to_owned(), false),
                EvacuationAction::Migrate => match destination {
                    Some(destination) => (format!("it is migrating to {}", destination.name), false),
                    None => (
                        format!(
                            "it is waiting for a host; run `quorate simulate maintenance {}` for the reason",
                            host.name
                        ),
                        false,
                    ),
                },
                EvacuationAction::Restart if state.has_evacuation_timed_out(vm) => {
                    (statemachine::reasons::evacuation_shutdown_timed_out(&stored_vm.name), true)
                }
                EvacuationAction::Restart => ("it shuts down and restarts on another host".to_owned(), false),
                EvacuationAction::Blocked(why) => (why, true),
            };
            LeavingGuest { vm: stored_vm.name.clone(), how, stays }
        });
        leaving.collect()
    }
}

/// `PATCH /v1/hosts/{host}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HostPatch {
    /// 0 to 10, or -1 to never become the SPM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spm_priority: Option<i8>,
    /// Hosts in one failure domain may fail together. An empty string removes the host from its domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The `ip:port` at which other hosts reach this host. Change it both here and in the host's `hostd.toml`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Replaces all labels. VMs can require labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeSet<String>>,
}

/// `POST /v1/hosts/{host}/fence`: allows the host's guests to start elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HostFence {
    /// The caller confirms that the host is powered off, or was powered off after it stopped responding. A false
    /// confirmation causes split-brain.
    pub is_off: bool,
}

/// `POST /v1/hosts/{host}/fence-devices`: creates a device, or replaces the one with the same name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FenceDeviceBody {
    pub name: String,
    /// An executable from the fence-agents package, such as `fence_ipmilan`.
    #[schema(example = "fence_ipmilan")]
    pub agent: String,
    /// Options for the agent, such as `ip`, `username` and `plug`.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    /// Secret options, such as `password`, which cannot be read back.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub secrets: BTreeMap<String, SecretText>,
    /// Lower numbers are tried first. Devices with the same number are switched together, as for redundant power
    /// supplies.
    #[serde(default = "default_fence_order")]
    pub order: u8,
}

/// `PATCH /v1/hosts/{host}/fence-devices/{device}`. Omitted fields and the secrets are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct FenceDevicePatch {
    /// Replaces all options. They cannot include a credential, or another address or port of the device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<u8>,
}

/// Hides the credentials among the options too, because the log has a hash of this output.
impl std::fmt::Debug for FenceDeviceBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let FenceDeviceBody { name, agent, options, secrets, order } = self;
        let options: BTreeMap<_, _> = options
            .iter()
            .map(|(option, value)| (option, if FenceDevice::is_credential(option) { "hidden" } else { value.as_str() }))
            .collect();
        f.debug_struct("FenceDeviceBody")
            .field("name", name)
            .field("agent", agent)
            .field("options", &options)
            .field("secrets", secrets)
            .field("order", order)
            .finish()
    }
}

fn default_fence_order() -> u8 {
    1
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceDeviceView {
    pub name: String,
    pub agent: String,
    pub options: BTreeMap<String, String>,
    /// Names of the secret options.
    pub secrets: Vec<String>,
    pub order: u8,
}

/// `POST /v1/hosts/{host}/fence-devices/test`: the host's power state according to one device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = DeviceAnswer)]
pub struct FenceDeviceTestResult {
    pub device: String,
    /// `None` if the device reported no power state.
    pub power: Option<PowerAction>,
    /// Why the device would not fence the host. Also set when it reports a running host as off.
    pub error: Option<String>,
}

/// `POST /v1/hosts/{host}/power`: a power action through the host's fence devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PowerRequest {
    #[schema(inline)]
    pub action: PowerAction,
}

/// The latest power action for a host that has not been heard from since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerOrderView {
    #[schema(value_type = u64)]
    pub seq: Seq,
    #[schema(inline)]
    pub action: PowerAction,
    /// The host that executes the action.
    pub by: String,
    /// `None` while the action is in progress.
    #[schema(inline, required = true)]
    pub outcome: Option<PowerOutcome>,
}

/// `POST /v1/drain`: the guests that remain on a host that is shutting down.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct DrainView {
    /// The host may shut down when this is empty and `wait_reason` is absent.
    pub guests: Vec<DrainedGuest>,
    /// Why the host must stay up although it has no guests, such as guests of other hosts that need its vote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainedGuest {
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub name: String,
    /// `true` if the guest is being shut down, `false` if it is to migrate.
    pub shuts_down: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    pub serial: String,
    /// blake3 of the certificate, hexadecimal.
    pub fingerprint: String,
    #[schema(value_type = String, format = DateTime)]
    pub not_after: Timestamp,
}

/// The status to display. A host that is shutting down is evacuated like one that enters maintenance.
pub(crate) fn status_in(state: &State, id: HostId, host: &Host) -> HostStatus {
    match host_status_in(state, id, host) {
        HostStatus::Up if state.host_shutdowns.contains(&id) => HostStatus::PreparingForMaintenance,
        HostStatus::Up
            if state.required_storage_problem(id).or_else(|| state.required_network_problem(id)).is_some() =>
        {
            HostStatus::NonOperational
        }
        status => status,
    }
}

impl FenceDeviceView {
    fn of(device: &FenceDevice) -> FenceDeviceView {
        let mut device = device.clone();
        device.redact();
        let FenceDevice { name, agent, options, secrets, order } = device;
        FenceDeviceView { name, agent, options, secrets: secrets.into_keys().collect(), order }
    }
}

impl PowerOrderView {
    fn of(state: &State, order: &PowerOperation) -> PowerOrderView {
        let by =
            state.hosts.get(&order.proxy_host).map_or_else(|| order.proxy_host.to_string(), |host| host.name.clone());
        PowerOrderView { seq: order.at, action: order.action, by, outcome: order.outcome.clone() }
    }
}

impl HostView {
    pub fn of(state: &State, id: HostId, host: &Host) -> HostView {
        let cluster = state.clusters.get(&host.cluster);
        let holds_spm = |data_center: DataCenterId| {
            state
                .data_centers
                .get(&data_center)
                .and_then(|data_center| data_center.spm)
                .is_some_and(|spm| spm.host == id)
        };
        HostView {
            id,
            name: host.name.clone(),
            address: host.address.clone(),
            status: status_in(state, id, host),
            cluster: host.cluster,
            cluster_name: cluster.map(|cluster| cluster.name.clone()).unwrap_or_default(),
            spm: cluster.is_some_and(|cluster| holds_spm(cluster.data_center)),
            spm_priority: host.spm_priority,
            failure_domain: host.failure_domain.clone(),
            capacity: host.facts.capacity,
            usage: host.usage,
            version: host.facts.version.clone(),
            feature_level: host.facts.feature_level,
            boot: host.facts.boot,
            watchdog_timeout_ms: host.facts.watchdog_timeout_ms,
            clock_runs_while_stopped: host.facts.clock_runs_while_stopped,
            fencing: fencing::failover_summary(state, id),
            fence_devices: state.fence_devices.get(&id).into_iter().flatten().map(FenceDeviceView::of).collect(),
            labels: state.host_labels.get(&id).cloned().unwrap_or_default(),
            busy: state.busy_hosts.contains(&id),
            leaving: LeavingGuest::of_host(state, id, host),
            power_order: state.power_orders.get(&id).map(|order| PowerOrderView::of(state, order)),
            upgrade: state.upgrades.get(&id).map(|upgrade| upgrade.step.clone()),
            machine: state.host_inventories.get(&id).cloned(),
            numa_nodes: NumaNodeView::of_host(state, id),
            power_saving: HostPowerSavingView::of(state, id),
            certificate: host.certificate.as_ref().map(|certificate| CertificateView {
                serial: certificate.serial.clone(),
                fingerprint: certificate.fingerprint.to_string(),
                not_after: time::of_ms(certificate.not_after_ms),
            }),
        }
    }
}

/// The SPM of a data center.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpmView {
    #[schema(value_type = u64)]
    pub data_center: DataCenterId,
    pub data_center_name: String,
    #[schema(value_type = Option<u64>)]
    pub host: Option<HostId>,
    pub host_name: Option<String>,
    /// The fencing token: seq of the grant.
    #[schema(value_type = Option<u64>)]
    pub token: Option<Seq>,
}

impl SpmView {
    pub fn all(state: &State) -> Vec<SpmView> {
        let views = state.data_centers.iter().map(|(id, data_center)| {
            let host = data_center.spm.map(|spm| spm.host);
            SpmView {
                data_center: *id,
                data_center_name: data_center.name.clone(),
                host,
                host_name: host.and_then(|host| state.hosts.get(&host)).map(|host| host.name.clone()),
                token: data_center.spm.map(|spm| spm.fencing_token),
            }
        });
        views.collect()
    }
}

//! The site, its data centers, clusters and hosts, and their failures.

use serde_json::{Value, json};
use statemachine::HostId;
use statemachine::command::Actor;
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::{AdministrativeState, ClusterSettings, FenceDevice, Liveness, TokenPurpose, TokenStatus};
use statemachine::storage::MIB;

use super::{GeneratorContext, generators};
use crate::background;
use crate::kinds::merged;
use crate::random::Random;

generators! { draw;
    "SiteInit" Infrastructure 1
        => {"site": draw.uuid(), "name": "model", "ca": draw.secret(), "first_host": join_candidate(draw, 1)};
    "VoterCount" Infrastructure 2 => {"voters": draw.pick([3, 5])};
    "SiteUpgrade" Infrastructure 4 => {"hosts": [], "reboot": draw.next_bool()};
    "SiteUpgradeStop" Infrastructure 30 => null;
    "Inventory.DataCenterCreate" Admin 3 => {"name": draw.random_name("center")};
    "Inventory.DataCenterRename" Admin 1 => {"data_center": draw.data_center()?, "name": draw.random_name("center")};
    "Inventory.DataCenterRemove" Admin 2 => {"data_center": draw.data_center()?};
    "Inventory.ClusterCreate" Admin 2
        => {"name": draw.random_name("cluster"), "settings": ClusterSettings::default(), "data_center": draw.data_center()};
    "Inventory.ClusterChange" Admin 1 => {"cluster": draw.cluster()?, "name": draw.random_name("cluster")};
    "Inventory.ClusterRemove" Admin 3 => {"cluster": draw.cluster()?};
    "Inventory.QuotaSet" Admin 2 => {"cluster": draw.cluster()?, "quota": quota(draw)};
    "Inventory.QuotaChange" Admin 2 => {"cluster": draw.cluster()?, "change": quota(draw)};
    "Inventory.MemoryPolicySet" Infrastructure 1
        => {"cluster": draw.cluster()?, "ballooning": true, "ksm": draw.next_bool()};
    "ClusterMigrationPolicy" Admin 1 => {"cluster": draw.cluster()?, "policy": {"downtime_ms": 100 + draw.next_below(400)}};
    "ClusterSchedule" Admin 2 => {"cluster": draw.cluster()?, "change": {
        "policy": draw.rarely("cluster_maintenance")
            .or(draw.pick(["none", "power_saving", "evenly_distributed", "vm_evenly_distributed"])),
        "cpu_overcommit_percent": draw.rarely(50 + draw.next_below(400)),
        "balance": draw.rarely(draw.next_bool()), "ha_reservation": draw.rarely(draw.next_bool()),
    }};

    "HostJoin" System 10, () = draw.set_actor(Actor::JoiningHost), token = draw.pick(draw.state.tokens.values().filter(|it| {
        (it.purpose, it.status) == (TokenPurpose::Join, TokenStatus::Valid) || draw.one_in(40)
    }))? => {"secret_hash": token.secret_hash, "candidate": join_candidate(draw, 10 + draw.next_below(90))};
    "HostMaintenance" Infrastructure 5 => {"host": draw.host()?};
    "HostActivate" Infrastructure 6 => {"host": host_in_maintenance(draw)?};
    "PowerSaving.Set" Infrastructure 1
        => {"cluster": draw.cluster()?, "power_off_idle_hosts": draw.next_bool(), "hosts_in_reserve": draw.next_below(2)};
    "PowerSaving.PowerOff" System 2 => {"host": host_with_live_peer(draw)?};
    "PowerSaving.PowerOn" System 4, (host, _) = draw.pick(draw.state.power_saving_hosts.iter())?
        => {"host": host, "reason": "reserve"};
    "PowerSaving.Activate" System 4, (host, _) = draw.pick(draw.state.power_saving_hosts.iter())? => {"host": host};
    "PowerSaving.Fail" System 2, (host, it) = draw.pick(draw.state.power_saving_hosts.iter())?
        => {"host": host, "since": it.since, "action": draw.pick(["off", "on"])};
    "HostCallBack" Infrastructure 4 => {"host": host_in_maintenance(draw)?};
    "HostRemove" Infrastructure 4 => {"host": host_in_maintenance(draw).filter(|it| *it != draw.world.leader())?};
    "Inventory.HostClusterSet" Infrastructure 6 => {"host": host_in_maintenance(draw)?, "cluster": draw.cluster()?};
    "HostChange" Admin 3 => {"host": draw.host()?, "change": {
        "spm_priority": draw.rarely(-1).unwrap_or(draw.next_below(10) as i8),
        "failure_domain": draw.pick(["", "rack1", "rack2"]).filter(|_| !draw.world.is_real_site),
    }};
    "HostLabels" Admin 2 => {"host": draw.host()?, "labels": labels(draw)};
    "HostRename" Infrastructure 2 => {"host": draw.host()?, "name": format!("host{}", draw.next_below(9))};
    "HostMove" Infrastructure 2 => {"host": draw.host()?, "address": format!("192.0.2.{}:7443", 100 + draw.next_below(3))};
    "HostNetwork.Change" Infrastructure 8 => {"host": host_in_maintenance(draw)?, "change": {
        "config": {"interfaces": {"eth0": {"dhcp": true}}}, "timeout_s": 60, "discard": false, "skip_checks": false,
    }};
    "HostNetwork.ChangeWithOptions" Infrastructure 6 => {"host": host_in_maintenance(draw)?, "change": {
        "config": {"interfaces": {"eth0": {"dhcp": true}}}, "timeout_s": 60, "discard": false, "skip_checks": false,
    }, "options": {"interfaces": {"eth0": {"metric": 1 + draw.next_below(200)}}}};
    "HostNetwork.Confirm" Infrastructure 15 => {"host": host_with_network_change(draw)?};
    "HostNetwork.Cancel" Infrastructure 15 => {"host": host_with_network_change(draw)?};
    "HostNetwork.RoleSet" Infrastructure 4
        => {"cluster": draw.cluster()?, "role": "migration", "subnet": draw.maybe("192.0.2.0/24")};

    "FencingSwitch" Infrastructure 2 => {"armed": !draw.state.disarmed.is_empty()};
    "FailoverProfileSet" Infrastructure 2
        => {"profile": if draw.state.failover_settings.is_empty() { "fast" } else { "default" }};
    "FenceDeviceSet" Infrastructure 4 => {"host": draw.host()?, "device": {
        "name": "bmc",
        "agent": "fence_ipmilan", "options": {"ip": draw.random_name("bmc") + ".invalid"}, "secrets": {}, "order": 1,
    }};
    "FenceDeviceRemove" Infrastructure 2, (host, device) = fence_device(draw)? => {"host": host, "name": device.name};
    "HostPower" Infrastructure 4 => {"host": fence_device(draw)?.0, "action": draw.pick(["off", "on"])};
    "HostConfirmOff" Infrastructure 10 => {"host": draw.pick_key(&draw.state.lost_hosts)?};

    "FeatureLevelActivate" System 1 => (draw.pick_due_command()?);
    "LeaderChange" System 1 => (draw.pick_due_command()?);
    "SpmGrant" System 2 => (draw.pick_due_command_or(|| Some(json!({"data_center": draw.data_center()?, "host": draw.host()?})))?);
    "SpmRelease" System 2, id = draw.data_center()?, _ = draw.report_as_host(draw.state.data_centers.get(&id)?.spm?.host)?
        => {"data_center": id};
    "HostUpgrade" System 1 => (draw.pick_due_command()?);
    "ReportUpgrade" System 10, _ = draw.pick_key(&draw.state.upgrades)?
        => (merged(draw.pick_due_command()?, json!({"failure": draw.maybe("no space")})));
    "HostFence" System 10, (host, loss) = draw.pick(draw.state.lost_hosts.iter())?
        => {"host": host, "lost_at": loss.at, "evidence": draw.pick(["lease", "power"])};
    "ReportPower" System 10, (host, order) = draw.pick(draw.state.power_orders.iter())? => {
        "by": draw.report_as_host(order.proxy_host)?.host, "host": host, "order": order.at,
        "outcome": draw.pick([json!("done"), json!({"failed": "no response"})]),
    };
    "HostNetwork.ReportChecked" System 1 => (draw.pick_due_command()?);
    "HostNetwork.Report" System 1 => (draw.pick_due_command()?);
    "HostNetwork.ReportWithOptions" System 1 => {
        "host": draw.report_as_host(draw.host()?)?.host,
        "status": {"config": {"interfaces": {"eth0": {"dhcp": true}}}, "edited": [], "is_restored": false},
        "options": {"interfaces": {"eth0": {"metric": 1 + draw.next_below(200)}}},
    };
    "SiteRecover" System 1, _ = draw.pick_key(&draw.state.lost_hosts)?
        => {"generation": draw.state.site.as_ref()?.generation + 1, "ca": draw.secret()};
    "EventsTrim" System 1 => {"upto": draw.world.fold.head.seq.0 / 2};
    "CertificateIssue" System 1 => {
        "host": draw.host()?,
        "serial": draw.random_name(""), "fingerprint": draw.secret(), "not_after_ms": 2 * draw.world.clock_ms,
    };
    "HostSuspect" System 2 => {"host": host_with_live_peer(draw)?};
    "HostLost" System 4 => {"host": host_with_live_peer(draw)?};
    "HostRecover" System 12 => {"host": draw.host_where(|_, it| it.liveness != Liveness::Alive)?};
    "FenceDeviceCheck" System 6, (host, device) = fence_device(draw)?
        => {"host": host, "device": device, "power": draw.rarely("off").unwrap_or("on")};
    "FenceDeviceHealth" System 3, (host, device) = fence_device(draw)?
        => {"host": host, "device": device, "is_failing": draw.next_bool()};
    "ReportHost" System 6 => (host_report(draw)?);
    "HostShutDown" System 1 => (draw.report_as_host(draw.host()?)?);
    "ReportService" System 2, it = draw.report_as_host(draw.host()?)?
        => {"host": it.host, "boot": it.boot, "is_stopped": draw.state.stopped_services.is_empty()};
    "ReportWatchdog" System 4 => {
        "host": draw.report_as_host(draw.host()?)?.host, "disarmed_at": draw.state.disarmed.values().next()?,
        "is_suspended": draw.next_bool(),
    };
    "ReportFailoverTerms" System 3, it = draw.report_as_host(draw.host()?)? => {
        "host": it.host, "boot": it.boot, "setting": draw.state.failover_settings.values().next()?.since,
        "watchdog_timeout_ms": draw.maybe(5_000),
    };
    "ReportLoad" System 2 => {"report": draw.report_as_host(draw.host()?)?, "busy": draw.next_bool()};
    "ReportMachine" System 3, host = draw.host()? => {"report": draw.report_as_host(host)?, "machine": {
        "nics": [{"name": "eth0", "addresses": [draw.state.hosts.get(&host)?.address.replace(":7443", "/24")]}],
    }};
    "ReportProcessor" System 2 => {"report": draw.report_as_host(draw.host()?)?, "processor": {
        "vendor": "GenuineIntel", "model_name": "Xeon", "fingerprint": draw.pick(["00", "01"]),
        "models": draw.pick([vec!["x86-64-v2"], vec!["x86-64-v2", "x86-64-v3"]]),
        "tsc_khz": 2_000_000, "scales_tsc": true,
    }};
    "ReportCapabilities" System 1, it = draw.report_as_host(draw.host()?)? => {"host": it.host, "boot": it.boot,
        "capabilities": [{"name": "landlock", "status": "missing", "detail": draw.next_bool().to_string()}],
    };
    // The cores differ between reports, as if CPUs went offline while they are booked.
    "ReportTopology" System 5, it = draw.report_as_host(draw.host()?)? => {"host": it.host, "boot": it.boot, "topology": {
        "nodes": [{
            "id": 0, "cores": Vec::from_iter((draw.next_below(2)..4).map(|core| [2 * core, 2 * core + 1])),
            "memory_mib": 8192, "huge_2m_mib": 0, "huge_1g_mib": 0,
        }],
    }};
}

pub(crate) fn join_candidate(random: &Random, number: u64) -> Value {
    json!({
        "name": format!("host{number}"), "address": format!("192.0.2.{number}:7443"), "public_key": random.secret(),
        "facts": {
            "boot": random.uuid(), "capacity": {"cpu_threads": 16, "memory_mib": 8192}, "feature_level": FEATURE_LEVEL,
            "version": "model", "clock_runs_while_stopped": true, "watchdog_timeout_ms": 10_000,
        },
    })
}

/// A reboot, sometimes into a boot that the host has had before, or new facts of the current boot.
fn host_report(draw: &GeneratorContext<'_>) -> Option<Value> {
    let report = draw.report_as_host(draw.host()?)?;
    let mut fields = background::reboot_report(draw.world, report.host)?;
    if draw.next_bool() {
        fields["report"] = json!(report);
        fields["facts"]["capacity"]["memory_mib"] = json!(2048 << draw.next_below(3));
        fields["facts"]["watchdog_timeout_ms"] = json!((!draw.one_in(3)).then_some(10_000));
    } else if draw.next_bool() {
        fields["report"]["boot"] = json!(uuid::Uuid::from_u64_pair(report.host.0, draw.next_below(2)));
    }
    fields["facts"]["boot"] = fields["report"]["boot"].clone();
    Some(fields)
}

/// Few labels, so that hosts have those that VMs require.
pub(super) fn labels(draw: &GeneratorContext<'_>) -> Vec<&'static str> {
    ["ssd", "gpu"].into_iter().filter(|_| draw.next_bool()).collect()
}

pub(super) fn quota(draw: &GeneratorContext<'_>) -> Value {
    json!({"vcpus": draw.maybe(2 + draw.next_below(20)), "storage_bytes": draw.maybe((16 + draw.next_below(1000)) * MIB)})
}

fn host_in_maintenance(draw: &GeneratorContext<'_>) -> Option<HostId> {
    draw.host_where(|_, it| it.administrative == AdministrativeState::Maintenance)
}

fn host_with_network_change(draw: &GeneratorContext<'_>) -> Option<HostId> {
    draw.host_where(|id, _| draw.state.network_change(id).is_some())
}

/// A host that can fail, because another one can lead. That one becomes the sender.
fn host_with_live_peer(draw: &GeneratorContext<'_>) -> Option<HostId> {
    let host = draw.host()?;
    draw.set_actor(Actor::LeaderTask(draw.host_where(|id, it| id != host && it.liveness == Liveness::Alive)?));
    Some(host)
}

fn fence_device<'a>(draw: &GeneratorContext<'a>) -> Option<(HostId, &'a FenceDevice)> {
    let (host, devices) = draw.pick(draw.state.fence_devices.iter())?;
    Some((*host, devices.first()?))
}

//! The site, its data centers, clusters and hosts, and their failures.

use serde_json::{Value, json};
use statemachine::HostId;
use statemachine::command::Actor;
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::{AdministrativeState, ClusterSettings, FenceDevice, Liveness, TokenPurpose, TokenStatus};
use statemachine::storage::MIB;

use super::{Draw, generators};
use crate::background;
use crate::random::Random;

generators! { draw;
    "SiteInit" Infrastructure 1
        => {"site": draw.uuid(), "name": "model", "ca": draw.secret(), "first_host": candidate(draw, 1)};
    "VoterCount" Infrastructure 2 => {"voters": draw.pick([3, 5])};
    "SiteUpgrade" Infrastructure 4 => {"hosts": [], "reboot": false};
    "SiteUpgradeStop" Infrastructure 30 => null;
    "Inventory.DataCenterCreate" Admin 3 => {"name": draw.name("center")};
    "Inventory.DataCenterRename" Admin 1 => {"data_center": draw.data_center()?, "name": draw.name("center")};
    "Inventory.DataCenterRemove" Admin 2 => {"data_center": draw.data_center()?};
    "Inventory.ClusterCreate" Admin 2
        => {"name": draw.name("cluster"), "settings": ClusterSettings::default(), "data_center": draw.data_center()};
    "Inventory.ClusterChange" Admin 1 => {"cluster": draw.cluster()?, "name": draw.name("cluster")};
    "Inventory.ClusterRemove" Admin 3 => {"cluster": draw.cluster()?};
    "Inventory.QuotaSet" Admin 2 => {"cluster": draw.cluster()?, "quota": quota(draw)};
    "Inventory.QuotaChange" Admin 2 => {"cluster": draw.cluster()?, "change": quota(draw)};
    "Inventory.MemoryPolicySet" Infrastructure 1
        => {"cluster": draw.cluster()?, "ballooning": true, "ksm": draw.flag()};
    "ClusterMigrationPolicy" Admin 1 => {"cluster": draw.cluster()?, "policy": {"downtime_ms": 100 + draw.below(400)}};
    "ClusterSchedule" Admin 1
        => {"cluster": draw.cluster()?, "change": {"policy": draw.pick(["none", "power_saving"])}};

    "HostJoin" System 10, () = draw.send_as(Actor::Joiner), token = draw.pick(draw.state.tokens.values().filter(|it| {
        (it.purpose, it.status) == (TokenPurpose::Join, TokenStatus::Valid)
    }))? => {"secret_hash": token.secret_hash, "candidate": candidate(draw, 10 + draw.below(90))};
    "HostMaintenance" Infrastructure 5 => {"host": draw.host()?};
    "HostActivate" Infrastructure 6 => {"host": in_maintenance(draw)?};
    "PowerSaving.Set" Infrastructure 1
        => {"cluster": draw.cluster()?, "power_off_idle_hosts": draw.flag(), "hosts_in_reserve": draw.below(2)};
    "PowerSaving.PowerOff" System 2 => {"host": replaceable(draw)?};
    "PowerSaving.PowerOn" System 4, (host, _) = draw.pick(draw.state.power_saving_hosts.iter())?
        => {"host": host, "reason": "reserve"};
    "PowerSaving.Activate" System 4, (host, _) = draw.pick(draw.state.power_saving_hosts.iter())? => {"host": host};
    "PowerSaving.Fail" System 2, (host, it) = draw.pick(draw.state.power_saving_hosts.iter())?
        => {"host": host, "since": it.since, "action": draw.pick(["off", "on"])};
    "HostCallBack" Infrastructure 4 => {"host": in_maintenance(draw)?};
    "HostRemove" Infrastructure 4 => {"host": in_maintenance(draw).filter(|it| *it != draw.world.leader())?};
    "Inventory.HostClusterSet" Infrastructure 6 => {"host": in_maintenance(draw)?, "cluster": draw.cluster()?};
    "HostChange" Admin 1 => {"host": draw.host()?, "change": {"spm_priority": draw.below(10)}};
    "HostLabels" Admin 1 => {"host": draw.host()?, "labels": [draw.name("label")]};
    "HostRename" Infrastructure 2 => {"host": draw.host()?, "name": draw.name("host")};
    "HostMove" Infrastructure 2 => {"host": draw.host()?, "address": format!("192.0.2.{}:7443", 100 + draw.below(90))};
    "HostNetwork.Change" Infrastructure 8 => {"host": in_maintenance(draw)?, "change": {
        "config": {"interfaces": {"eth0": {"dhcp": true}}}, "timeout_s": 60, "discard": false, "skip_checks": false,
    }};
    "HostNetwork.ChangeWithOptions" Infrastructure 6 => {"host": in_maintenance(draw)?, "change": {
        "config": {"interfaces": {"eth0": {"dhcp": true}}}, "timeout_s": 60, "discard": false, "skip_checks": false,
    }, "options": {"interfaces": {"eth0": {"metric": 1 + draw.below(200)}}}};
    "HostNetwork.Confirm" Infrastructure 15 => {"host": changing_network(draw)?};
    "HostNetwork.Cancel" Infrastructure 15 => {"host": changing_network(draw)?};
    "HostNetwork.RoleSet" Infrastructure 4
        => {"cluster": draw.cluster()?, "role": "migration", "subnet": draw.maybe("192.0.2.0/24")};

    "FencingSwitch" Infrastructure 2 => {"armed": !draw.state.disarmed.is_empty()};
    "FailoverProfileSet" Infrastructure 2
        => {"profile": if draw.state.failover_settings.is_empty() { "fast" } else { "default" }};
    "FenceDeviceSet" Infrastructure 4 => {"host": draw.host()?, "device": {
        "name": "bmc",
        "agent": "fence_ipmilan", "options": {"ip": draw.name("bmc") + ".invalid"}, "secrets": {}, "order": 1,
    }};
    "FenceDeviceRemove" Infrastructure 2, (host, device) = fence_device(draw)? => {"host": host, "name": device.name};
    "HostPower" Infrastructure 4 => {"host": fence_device(draw)?.0, "action": draw.pick(["off", "on"])};
    "HostConfirmOff" Infrastructure 10 => {"host": draw.key(&draw.state.losses)?};

    "FeatureLevelActivate" System 1 => (draw.due()?);
    "LeaderChange" System 1 => (draw.due()?);
    "SpmGrant" System 1 => (draw.due()?);
    "SpmRelease" System 1 => (draw.due()?);
    "HostUpgrade" System 1 => (draw.due()?);
    "ReportUpgrade" System 1 => (draw.due()?);
    "HostFence" System 1 => (draw.due()?);
    "ReportPower" System 1 => (draw.due()?);
    "HostNetwork.ReportChecked" System 1 => (draw.due()?);
    "HostNetwork.Report" System 1 => (draw.due()?);
    "HostNetwork.ReportWithOptions" System 1 => {
        "host": draw.report(draw.host()?)?.host,
        "status": {"config": {"interfaces": {"eth0": {"dhcp": true}}}, "edited": [], "is_restored": false},
        "options": {"interfaces": {"eth0": {"metric": 1 + draw.below(200)}}},
    };
    "SiteRecover" System 1, _ = draw.key(&draw.state.losses)?
        => {"generation": draw.state.site.as_ref()?.generation + 1, "ca": draw.secret()};
    "EventsTrim" System 1 => {"upto": draw.world.fold.head.seq.0 / 2};
    "CertificateIssue" System 1 => {
        "host": draw.host()?,
        "serial": draw.name(""), "fingerprint": draw.secret(), "not_after_ms": 2 * draw.world.clock_ms,
    };
    "HostSuspect" System 2 => {"host": replaceable(draw)?};
    "HostLost" System 4 => {"host": replaceable(draw)?};
    "HostRecover" System 12 => {"host": draw.host_where(|_, it| it.liveness != Liveness::Alive)?};
    "FenceDeviceCheck" System 6, (host, device) = fence_device(draw)?
        => {"host": host, "device": device, "power": "on"};
    "FenceDeviceHealth" System 3, (host, device) = fence_device(draw)?
        => {"host": host, "device": device, "is_failing": draw.flag()};
    "ReportHost" System 3 => (background::reboot_report(draw.world, draw.report(draw.host()?)?.host)?);
    "HostShutDown" System 1 => (draw.report(draw.host()?)?);
    "ReportService" System 2, it = draw.report(draw.host()?)?
        => {"host": it.host, "boot": it.boot, "is_stopped": draw.state.stopped_services.is_empty()};
    "ReportWatchdog" System 4 => {
        "host": draw.report(draw.host()?)?.host, "disarmed_at": draw.state.disarmed.values().next()?,
        "is_suspended": draw.flag(),
    };
    "ReportFailoverTerms" System 3, it = draw.report(draw.host()?)? => {
        "host": it.host, "boot": it.boot, "setting": draw.state.failover_settings.values().next()?.since,
        "watchdog_timeout_ms": draw.maybe(5_000),
    };
    "ReportLoad" System 2 => {"report": draw.report(draw.host()?)?, "busy": draw.flag()};
    "ReportMachine" System 3, host = draw.host()? => {"report": draw.report(host)?, "machine": {
        "nics": [{"name": "eth0", "addresses": [draw.state.hosts.get(&host)?.address.replace(":7443", "/24")]}],
    }};
    "ReportProcessor" System 1 => {"report": draw.report(draw.host()?)?, "processor": {
        "vendor": "GenuineIntel", "model_name": "Xeon", "models": ["x86-64-v2"], "fingerprint": "00",
        "tsc_khz": 2_000_000, "scales_tsc": true,
    }};
    "ReportCapabilities" System 1, it = draw.report(draw.host()?)? => {"host": it.host, "boot": it.boot,
        "capabilities": [{"name": "landlock", "status": "missing", "detail": draw.flag().to_string()}],
    };
    "ReportTopology" System 1, it = draw.report(draw.host()?)? => {"host": it.host, "boot": it.boot, "topology": {
        "nodes": [{"id": 0, "cores": [[0, 1], [2, 3]], "memory_mib": 8192, "huge_2m_mib": 0, "huge_1g_mib": 0}],
    }};
}

pub(crate) fn candidate(random: &Random, number: u64) -> Value {
    json!({
        "name": format!("host{number}"), "address": format!("192.0.2.{number}:7443"), "public_key": random.secret(),
        "facts": {
            "boot": random.uuid(), "capacity": {"cpu_threads": 16, "memory_mib": 8192}, "feature_level": FEATURE_LEVEL,
            "version": "model", "clock_runs_while_stopped": true, "watchdog_timeout_ms": 10_000,
        },
    })
}

pub(super) fn quota(draw: &Draw<'_>) -> Value {
    json!({"vcpus": draw.maybe(2 + draw.below(20)), "storage_bytes": draw.maybe((16 + draw.below(1000)) * MIB)})
}

fn in_maintenance(draw: &Draw<'_>) -> Option<HostId> {
    draw.host_where(|_, it| it.administrative == AdministrativeState::Maintenance)
}

fn changing_network(draw: &Draw<'_>) -> Option<HostId> {
    draw.host_where(|id, _| draw.state.network_change(id).is_some())
}

/// A host that can fail, because another one can lead. That one becomes the sender.
fn replaceable(draw: &Draw<'_>) -> Option<HostId> {
    let host = draw.host()?;
    draw.send_as(Actor::Duty(draw.host_where(|id, it| id != host && it.liveness == Liveness::Alive)?));
    Some(host)
}

fn fence_device<'a>(draw: &Draw<'a>) -> Option<(HostId, &'a FenceDevice)> {
    let (host, devices) = draw.pick(draw.state.fence_devices.iter())?;
    Some((*host, devices.first()?))
}

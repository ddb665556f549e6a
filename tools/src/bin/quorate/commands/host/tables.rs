//! Tables of hosts.

use hostd_api::host::HostView;
use hostd_api::host_capability::CapabilityView;
use hostd_api::numa::NumaNodeView;
use hostd_api::read::{Item, List};
use jiff::Timestamp;
use statemachine::state::{Capacity, HostMachine, MemoryPages, PowerOutcome, UpgradeStep};

use crate::output::{Show, Table, format_mib, or_dash, relative_time, serialized_name, yes_no};

impl Show for List<HostView> {
    fn table(&self) -> String {
        let has_clusters = self.items.iter().any(|host| host.cluster != self.items[0].cluster);
        let mut header = vec!["NAME", "ID", "STATUS", "ADDRESS", "VMS", "VCPUS/THREADS", "MEMORY", "SPM", "VERSION"];
        header.extend(has_clusters.then_some("CLUSTER"));
        let has_power_saving = self.items.iter().any(|host| host.power_saving.is_some());
        header.extend(has_power_saving.then_some("POWER SAVING"));
        let mut table = Table::with_header(&header);
        for host in &self.items {
            let memory_use = match host.capacity == Capacity::WITNESS {
                true => "witness".to_owned(),
                false => format!("{} of {}", format_mib(host.usage.memory_mib), format_mib(host.capacity.memory_mib)),
            };
            let mut row = vec![
                host.name.clone(),
                host.id.to_string(),
                host.status.to_string(),
                host.address.clone(),
                host.usage.vms.to_string(),
                format!("{}/{}", host.usage.vcpus, host.capacity.cpu_threads),
                memory_use,
                yes_no(host.spm).to_owned(),
                host.version.clone(),
            ];
            row.extend(has_clusters.then(|| host.cluster_name.clone()));
            row.extend(
                has_power_saving.then(|| or_dash(host.power_saving.as_ref().map(|it| serialized_name(&it.phase)))),
            );
            table.row(row);
        }
        table.internal_column("ID").sorted().render()
    }
}

/// The output of `host show`.
#[derive(serde::Serialize)]
pub(crate) struct HostDetails<'a> {
    #[serde(flatten)]
    pub host: &'a Item<HostView>,
    pub capabilities: Vec<CapabilityView>,
}

impl Show for HostDetails<'_> {
    fn table(&self) -> String {
        render_host(&self.host.item, &self.capabilities, Timestamp::now())
    }
}

fn numa_node_line(node: &NumaNodeView) -> String {
    let cpus = match (node.cpus.as_str(), node.dedicated_cpus.as_str()) {
        ("", _) => "no CPUs".to_owned(),
        (cpus, "") => format!("CPUs {cpus}"),
        (cpus, dedicated) => format!("CPUs {cpus} (dedicated: {dedicated})"),
    };
    let pools = node.memory.iter().map(|pool| {
        let pages = if pool.pages == MemoryPages::Any {
            String::new()
        } else {
            format!(" in {} pages", serialized_name(&pool.pages))
        };
        format!("{} of {}{pages} booked", format_mib(pool.booked_mib), format_mib(pool.total_mib))
    });
    std::iter::once(cpus).chain(pools).collect::<Vec<_>>().join("; ")
}

fn render_host(host: &HostView, capabilities: &[CapabilityView], now: Timestamp) -> String {
    let mut table = Table::without_header();
    table.field("name", &host.name);
    table.field("id", host.id);
    table.field("status", host.status);
    if let Some(power_saving) = &host.power_saving {
        table.field("power saving", &power_saving.message);
    }
    table.field("address", &host.address);
    table.field("cluster", &host.cluster_name);
    table.field(
        "guests",
        format!("{}, {} vCPUs, {}", host.usage.vms, host.usage.vcpus, format_mib(host.usage.memory_mib)),
    );
    let capacity = &host.capacity;
    table.field("capacity", format!("{} CPU threads, {}", capacity.cpu_threads, format_mib(capacity.memory_mib)));
    table.field("SPM", format!("{}, priority {}", yes_no(host.spm), host.spm_priority));
    table.field("failure domain", or_dash(Some(&host.failure_domain).filter(|domain| !domain.is_empty())));
    if !host.labels.is_empty() {
        table.field("labels", host.labels.iter().cloned().collect::<Vec<_>>().join(", "));
    }
    if host.busy {
        table.field("load", "sustained high CPU load: gets new guests only if no other host fits");
    }
    if let Some(machine) = &host.machine {
        let HostMachine { manufacturer, product, serial, os, kernel, sockets, cores, .. } = machine;
        let hardware_model = [manufacturer, product, serial].map(String::as_str).join(" ");
        table.field("hardware", format!("{} {sockets} sockets, {cores} cores", hardware_model.trim()).trim());
        table.field("os", format!("{os}, Linux {kernel}"));
        for nic in &machine.nics {
            let speed = nic.speed_mbps.map(|speed| format!(" {speed} Mbit/s")).unwrap_or_default();
            let addresses: Vec<String> = nic.addresses.iter().map(ToString::to_string).collect();
            let master_note = nic.master.as_ref().map(|master| format!(" in {master}")).unwrap_or_default();
            let mac = nic.mac.map(|mac| mac.to_string()).unwrap_or_default();
            table.field(
                &format!("interface {}", nic.name),
                format!("{mac}{speed}{master_note} {}", addresses.join(" ")).trim(),
            );
        }
    }
    for node in &host.numa_nodes {
        table.field(&format!("numa node {}", node.id), numa_node_line(node));
    }
    if capabilities.is_empty() {
        table.field("capabilities", "not reported");
    }
    for capability in capabilities {
        let fallback = capability.consequence.as_ref().zip(capability.fix.as_ref());
        let fallback = fallback.map(|(consequence, fix)| format!(": {consequence}; {fix}")).unwrap_or_default();
        table.field(&capability.name, format!("{} ({}){fallback}", capability.status.as_str(), capability.detail));
    }
    table.internal_field("boot id", host.boot);
    table.field(
        "watchdog",
        match host.watchdog_timeout_ms {
            Some(timeout_ms) => format!("armed, {} s", timeout_ms / 1000),
            None => "none".to_owned(),
        },
    );
    table.field(
        "clock",
        match host.clock_runs_while_stopped {
            true => "runs while the host is stopped",
            false => "may stop while the host is stopped",
        },
    );
    for guest in &host.leaving {
        table.field(&format!("guest {}", guest.vm), &guest.how);
    }
    table.field("fencing", &host.fencing);
    for device in &host.fence_devices {
        let options: Vec<String> = device.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let text = format!("{}, order {}, {} {}", device.name, device.order, device.agent, options.join(" "));
        table.field("fence device", text.trim_end());
    }
    if let Some(power_order) = &host.power_order {
        let outcome = match &power_order.outcome {
            None => "in progress".to_owned(),
            Some(PowerOutcome::Done) => "done".to_owned(),
            Some(PowerOutcome::Failed(why)) => format!("failed: {why}"),
        };
        table.field("power", format!("{} by {}: {outcome}", serialized_name(&power_order.action), power_order.by));
    }
    if let Some(step) = &host.upgrade {
        let text = match step {
            UpgradeStep::Queued => "queued".to_owned(),
            UpgradeStep::InProgress { started_seq, .. } => format!("in progress since seq {started_seq}"),
            UpgradeStep::Done => "done".to_owned(),
            UpgradeStep::Failed(why) => format!("failed: {why}"),
        };
        table.field("upgrade", text);
    }
    table.field("version", format!("{}, feature level {}", host.version, host.feature_level));
    let certificate = host.certificate.as_ref();
    table.field(
        "certificate",
        or_dash(certificate.map(|it| format!("{}, expires {}", it.serial, relative_time(it.not_after, now)))),
    );
    table.render()
}

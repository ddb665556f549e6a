//! Clusters: their creation, settings and scheduling policy, and moving hosts and VMs between them.

use super::context::wrong_state;
use super::storage::attach;
use super::{Context, Decided, HOSTS_MAX, data_center, metadata, validate};
use crate::command::ClusterSchedulingChange;
use crate::event::{
    ClusterChanged, ClusterCreated, ClusterMemoryPolicyChanged, ClusterRemoved, ClusterSchedulingChanged,
    HostClusterChanged, VmClusterChanged,
};
use crate::ids::{ClusterId, DataCenterId, HostId, VmId};
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{ClusterOptions, ClusterSettings, CpuModel, Created, MemoryPolicy, SchedulingPolicy};

pub(super) fn create(
    context: &Context<'_>,
    name: &str,
    settings: &ClusterSettings,
    data_center: Option<DataCenterId>,
) -> Result<Decided, Rejection> {
    if context.state.clusters.len() >= HOSTS_MAX {
        return Err(validate::invalid("cluster", reasons::too_many_clusters(&HOSTS_MAX)));
    }
    let cluster = ClusterId(context.seq.0);
    let name = checked_name(context, cluster, name)?;
    check_settings(settings)?;
    let data_center = data_center.unwrap_or(context.cluster(context.cluster_or_default(None)?)?.data_center);
    context.data_center(data_center)?;
    let created = ClusterCreated { cluster, data_center, name: name.clone(), scheduling: SchedulingPolicy::default() };
    // Older hosts assume one cluster. The second event has the feature level that keeps them from getting another.
    let events = vec![created.into(), ClusterChanged { cluster, name, settings: settings.clone() }.into()];
    Ok(Decided::many(events).with_created(Created::Cluster(cluster)))
}

pub(super) fn change(
    context: &Context<'_>,
    cluster: ClusterId,
    name: Option<&str>,
    description: Option<&str>,
    cpu_model: Option<CpuModel>,
    isolated: Option<bool>,
) -> Result<Decided, Rejection> {
    let (stored_cluster, old_settings) = (context.cluster(cluster)?, context.state.settings_of_cluster(cluster));
    let name = checked_name(context, cluster, name.unwrap_or(&stored_cluster.name))?;
    let description = description.unwrap_or(&old_settings.description).to_owned();
    let settings = ClusterSettings {
        description,
        cpu_model: cpu_model.unwrap_or(old_settings.cpu_model),
        isolated: isolated.unwrap_or(old_settings.isolated),
    };
    check_settings(&settings)?;
    if settings.cpu_model != old_settings.cpu_model {
        let mut members = context.state.hosts.iter().filter(|(_, host)| host.cluster == cluster);
        members.try_for_each(|(host, _)| check_cpu(context, *host, &name, settings.cpu_model))?;
    }
    match (&name, &settings) == (&stored_cluster.name, &old_settings) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(ClusterChanged { cluster, name, settings })),
    }
}

fn checked_name(context: &Context<'_>, cluster: ClusterId, requested_name: &str) -> Result<String, Rejection> {
    let projects = context.state.projects.values().map(|it| &it.name);
    let other_clusters = context.state.clusters.iter().filter(|(id, _)| **id != cluster);
    unique_name(EntityKind::Cluster, requested_name, other_clusters.map(|(_, other)| &other.name).chain(projects))
}

/// Validates the name of a cluster or data center. Commands take a name or an id, so a name is never a number.
pub(super) fn unique_name<'a>(
    noun: EntityKind,
    requested_name: &str,
    mut taken_names: impl Iterator<Item = &'a String>,
) -> Result<String, Rejection> {
    let field = format!("{noun} name");
    let name = names::normalize_vm(requested_name).map_err(|why| validate::invalid(&field, why))?;
    if name.parse::<u64>().is_ok() {
        return Err(validate::invalid(&field, reasons::NAME_LIKE_ID));
    }
    match taken_names.find(|taken| taken.to_lowercase() == name.to_lowercase()) {
        Some(taken) => Err(Rejection::NameTaken { noun, name: taken.clone() }),
        None => Ok(name),
    }
}

fn check_settings(settings: &ClusterSettings) -> Result<(), Rejection> {
    if settings.cpu_model == CpuModel::HostNested {
        return Err(validate::invalid("CPU model", reasons::CLUSTER_CPU_NESTED));
    }
    validate::text("description", &settings.description, metadata::DESCRIPTION_MAX)
}

/// A host that has not reported its CPU yet is accepted, and the scheduler checks it later.
fn check_cpu(context: &Context<'_>, host: HostId, cluster: &str, model: CpuModel) -> Result<(), Rejection> {
    if context.state.processors.get(&host).is_none_or(|cpu| cpu.supports_model(model)) {
        return Ok(());
    }
    let (host, model) = (&context.host(host)?.name, model.name());
    let why = reasons::cluster_cpu_unsupported(&host, &model);
    Err(Rejection::ClusterState { name: cluster.to_owned(), why })
}

pub(super) fn remove(context: &Context<'_>, cluster: ClusterId) -> Result<Decided, Rejection> {
    let (state, name) = (context.state, context.cluster(cluster)?.name.clone());
    match state.default_cluster() == Some(cluster) {
        true => Err(Rejection::ClusterState { name, why: reasons::CLUSTER_IS_DEFAULT.to_owned() }),
        false => Ok(Decided::one(ClusterRemoved { cluster, name })),
    }
}

pub(super) fn move_host(context: &Context<'_>, host: HostId, to: ClusterId) -> Result<Decided, Rejection> {
    let (state, stored_host, target) = (context.state, context.host(host)?, context.cluster(to)?);
    if stored_host.cluster == to {
        return Ok(Decided::nothing());
    }
    check_cpu(context, host, &target.name, state.settings_of_cluster(to).cpu_model)?;
    let why = if stored_host.usage.vms > 0 || state.migrations.values().any(|it| it.from == host || it.to == host) {
        reasons::cluster_change_host_runs_vms(&stored_host.name)
    } else if let Some((job, _)) = state.jobs.iter().find(|(_, job)| job.host == Some(host) && job.vm.is_some()) {
        reasons::cluster_change_job_running(&job)
    } else {
        let mut events = vec![HostClusterChanged { host, from: stored_host.cluster, to }.into()];
        events.extend(data_center::move_host(context, host, target.data_center)?);
        return Ok(Decided::many(events));
    };
    Err(Rejection::HostState { name: stored_host.name.clone(), why })
}

pub(super) fn move_vm(context: &Context<'_>, vm: VmId, to: ClusterId) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.vm(vm)?);
    context.cluster(to)?;
    if stored_vm.cluster == to {
        return Ok(Decided::nothing());
    }
    attach::check_idle(state, vm, stored_vm)?;
    super::context::check_not_shutting_down(stored_vm)?;
    match state.active_or_suspended_spec(&vm, stored_vm) {
        Some(_) => Err(wrong_state(stored_vm, reasons::cluster_change_vm_running(&stored_vm.name))),
        None => Ok(Decided::one(VmClusterChanged { vm, from: stored_vm.cluster, to })),
    }
}

pub(super) fn change_scheduling(
    context: &Context<'_>,
    cluster: ClusterId,
    change: &ClusterSchedulingChange,
) -> Result<Decided, Rejection> {
    let current = &context.cluster(cluster)?.scheduling;
    let scheduling = SchedulingPolicy {
        policy: change.policy.unwrap_or(current.policy),
        memory_overcommit_percent: change.memory_overcommit_percent.unwrap_or(current.memory_overcommit_percent),
        cpu_overcommit_percent: change.cpu_overcommit_percent.unwrap_or(current.cpu_overcommit_percent),
        spm_vm_grace: current.spm_vm_grace,
    };
    let check_percent = |field, value, max| match (100..=max).contains(&value) {
        true => Ok(()),
        false => Err(validate::invalid(field, reasons::percent_out_of_range(&max))),
    };
    check_percent("memory overcommit", scheduling.memory_overcommit_percent, SchedulingPolicy::MAX_MEMORY_PERCENT)?;
    check_percent("CPU overcommit", scheduling.cpu_overcommit_percent, SchedulingPolicy::MAX_CPU_PERCENT)?;
    let old_options = context.state.cluster_options.get(&cluster).copied().unwrap_or_default();
    let options = ClusterOptions {
        balance: change.balance.unwrap_or(old_options.balance),
        ha_reservation: change.ha_reservation.unwrap_or(old_options.ha_reservation),
    };
    match (&scheduling, options) == (current, old_options) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(ClusterSchedulingChanged { cluster, scheduling, options })),
    }
}

pub(super) fn set_memory_policy(
    context: &Context<'_>,
    cluster: ClusterId,
    ballooning: Option<bool>,
    ksm: Option<bool>,
) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    let before = context.state.memory_policies.get(&cluster).copied().unwrap_or_default();
    let policy = MemoryPolicy { ballooning: ballooning.unwrap_or(before.ballooning), ksm: ksm.unwrap_or(before.ksm) };
    match policy == before {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(ClusterMemoryPolicyChanged { cluster, policy })),
    }
}

//! CPU and migration options of a VM. The value `none` clears a setting.

use std::time::Duration;

use clap::Args;
use statemachine::state::{Cpu, CpuModel, MigrationPolicy, Topology};

use crate::args::{ClearableValue, parse_count, parse_duration, parse_rate_kbps};

const BYTES_PER_KILOBIT: u64 = 125;

/// vCPU options.
#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "CPU")]
pub(crate) struct CpuArgs {
    /// CPU model: cluster, host, host-nested, x86-64-v2, x86-64-v3, x86-64-v4 [default: cluster]
    ///
    /// `cluster` is resolved when the guest starts: the full host CPU if all hosts are identical, else the highest
    /// named model that all support. A guest migrates only between hosts that support its model; with `host`, only
    /// between identical CPUs. `host-nested` enables nested virtualization and prevents migration. Named models are
    /// versioned (x86-64-v3.2); without a version, the newest that all hosts of the cluster support is used, but
    /// x86-64-v3.5 to .7 and x86-64-v4 only on request.
    #[arg(long, value_name = "MODEL", value_parser = parse_model)]
    pub cpu: Option<CpuModel>,
    /// SOCKETSxCORESxTHREADS, such as 1x2x2; the product is the vCPU count [default: none, one core per vCPU in one
    /// socket per NUMA node]
    #[arg(long, value_name = "SxCxT", value_parser = parse_topology)]
    pub topology: Option<ClearableValue<Topology>>,
    /// CPU share relative to other guests on a busy host, 1 to 10000 [default: 100]
    #[arg(long, value_name = "N", value_parser = parse_count)]
    pub cpu_weight: Option<ClearableValue<u32>>,
    /// CPU limit in percent of one CPU thread [default: none]
    #[arg(long, value_name = "PERCENT", value_parser = parse_count)]
    pub cpu_cap: Option<ClearableValue<u32>>,
}

impl CpuArgs {
    pub(crate) fn is_given(&self) -> bool {
        *self != CpuArgs::default()
    }

    pub(crate) fn apply(self, cpu: &mut Option<Cpu>) {
        if !self.is_given() {
            return;
        }
        let cpu = cpu.get_or_insert_default();
        cpu.model = self.cpu.unwrap_or(cpu.model);
        cpu.topology = ClearableValue::merge(self.topology, cpu.topology);
        cpu.weight = ClearableValue::merge(self.cpu_weight, cpu.weight);
        cpu.cap_percent = ClearableValue::merge(self.cpu_cap, cpu.cap_percent);
    }
}

pub(crate) fn parse_model(text: &str) -> Result<CpuModel, String> {
    let models = CpuModel::ALL;
    let matching_model = models.into_iter().find(|model| model.name() == text);
    matching_model
        .ok_or_else(|| format!("invalid CPU model {text:?}; use one of {}", models.map(CpuModel::name).join(", ")))
}

fn parse_topology(text: &str) -> Result<ClearableValue<Topology>, String> {
    if text == "none" {
        return Ok(ClearableValue::None);
    }
    let numbers: Option<Vec<u32>> = text.split('x').map(|number| number.parse().ok()).collect();
    match numbers.as_deref() {
        Some([sockets, cores, threads]) => {
            Ok(ClearableValue::Some(Topology { sockets: *sockets, cores: *cores, threads: *threads }))
        }
        _ => Err(format!("invalid topology {text:?}; use SOCKETSxCORESxTHREADS, such as 1x2x2, or `none`")),
    }
}

/// Live migration options.
#[derive(Debug, Clone, Copy, Default, PartialEq, Args)]
#[command(next_help_heading = "Migration")]
pub(crate) struct MigrationArgs {
    /// Allow automatic migration, such as when a host enters maintenance [default: true]
    #[arg(long)]
    pub migrate_automatically: Option<bool>,
    /// Maximum downtime [default: 300ms]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_in_units(text, Duration::from_millis(1)))]
    pub migrate_downtime: Option<ClearableValue<u32>>,
    /// Bandwidth limit, such as 200MiB/s or 1Gbit, rounded down to whole MiB/s [default: none]
    #[arg(long, value_name = "RATE", value_parser = parse_mib_per_second)]
    pub migrate_bandwidth: Option<ClearableValue<u32>>,
    /// Timeout per GiB of memory [default: 800s]
    ///
    /// A migration that takes longer is canceled.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_in_units(text, Duration::from_secs(1)))]
    pub migrate_timeout: Option<ClearableValue<u32>>,
}

/// A duration in multiples of `unit`, or `none`.
fn parse_duration_in_units(text: &str, unit: Duration) -> Result<ClearableValue<u32>, String> {
    if text == "none" {
        return Ok(ClearableValue::None);
    }
    let duration = parse_duration(text)?;
    let count = u32::try_from(duration.as_nanos() / unit.as_nanos()).map_err(|_| format!("{text:?} is too long"))?;
    (unit * count == duration)
        .then_some(ClearableValue::Some(count))
        .ok_or_else(|| format!("use a multiple of {unit:?}"))
}

pub(crate) fn parse_mib_per_second(text: &str) -> Result<ClearableValue<u32>, String> {
    if text == "none" {
        return Ok(ClearableValue::None);
    }
    // The rate is rounded to kbit/s, which must not cost a whole MiB/s.
    match ((u64::from(parse_rate_kbps(text)?) + 1) * BYTES_PER_KILOBIT) >> 20 {
        0 => Err("the minimum is 1MiB/s".to_owned()),
        mib => Ok(ClearableValue::Some(mib as u32)),
    }
}

impl MigrationArgs {
    pub(crate) fn is_given(&self) -> bool {
        *self != MigrationArgs::default()
    }

    pub(crate) fn apply(self, policy: &mut Option<MigrationPolicy>) {
        if !self.is_given() {
            return;
        }
        let policy = policy.get_or_insert_default();
        policy.automatic = self.migrate_automatically.or(policy.automatic);
        policy.downtime_ms = ClearableValue::merge(self.migrate_downtime, policy.downtime_ms);
        policy.mib_per_second = ClearableValue::merge(self.migrate_bandwidth, policy.mib_per_second);
        policy.seconds_per_gib = ClearableValue::merge(self.migrate_timeout, policy.seconds_per_gib);
    }

    /// Replaces `none` with the built-in default, because a cluster has no parent to inherit from.
    pub(crate) fn with_defaults(self) -> MigrationArgs {
        let or_default = |setting: Option<ClearableValue<u32>>, default| {
            setting.map(|setting| ClearableValue::Some(setting.value().unwrap_or(default)))
        };
        let MigrationPolicy { downtime_ms, .. } = MigrationPolicy::DEFAULT;
        MigrationArgs {
            migrate_automatically: self.migrate_automatically,
            migrate_downtime: or_default(
                self.migrate_downtime,
                downtime_ms.unwrap_or(MigrationPolicy::MAX_DOWNTIME_MS),
            ),
            migrate_bandwidth: or_default(self.migrate_bandwidth, MigrationPolicy::MAX_MIB_PER_SECOND),
            migrate_timeout: or_default(self.migrate_timeout, MigrationPolicy::DEFAULT_SECONDS_PER_GIB),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topology_has_three_numbers() {
        assert_eq!(parse_topology("2x4x1"), Ok(ClearableValue::Some(Topology { sockets: 2, cores: 4, threads: 1 })));
        for wrong in ["", "2x4", "2x4x1x1", "2xax1", "-1x2x3"] {
            assert!(parse_topology(wrong).is_err(), "{wrong}");
        }
        for model in CpuModel::ALL {
            assert_eq!(parse_model(model.name()), Ok(model));
        }
        assert!(parse_model("v3").unwrap_err().contains("x86-64-v2"));
    }

    #[test]
    fn none_resets_the_migration_timeout_of_a_cluster_to_its_default() {
        let args = MigrationArgs { migrate_timeout: Some(ClearableValue::None), ..MigrationArgs::default() };
        assert_eq!(args.with_defaults().migrate_timeout, Some(ClearableValue::Some(800)));
    }

    #[test]
    fn given_options_override_existing_values() {
        let mut cpu = Some(Cpu { weight: Some(7), ..Cpu::default() });
        CpuArgs::default().apply(&mut cpu);
        CpuArgs { cpu: Some(CpuModel::Host), cpu_cap: Some(ClearableValue::Some(50)), ..CpuArgs::default() }
            .apply(&mut cpu);
        let expected = Cpu { model: CpuModel::Host, weight: Some(7), cap_percent: Some(50), topology: None };
        assert_eq!(cpu, Some(expected));
        CpuArgs { cpu_weight: Some(ClearableValue::None), ..CpuArgs::default() }.apply(&mut cpu);
        assert_eq!(cpu.map(|cpu| (cpu.weight, cpu.cap_percent)), Some((None, Some(50))), "`none` clears one setting");
        let mut none = None;
        CpuArgs::default().apply(&mut none);
        assert_eq!(none, None);
    }
}

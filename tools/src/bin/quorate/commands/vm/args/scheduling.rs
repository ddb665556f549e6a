//! Scheduling options of a VM.

use clap::{Args, ValueEnum};
use hostd_api::vm::VmSchedulingBody;
use statemachine::state::{Eviction, Probe, VmScheduling};

use crate::args::ClearableValue;

/// Scheduling options of a VM.
#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "Placement")]
pub(crate) struct SchedulingArgs {
    /// Start priority when capacity is short: low, medium, high, or 1 to 100 [default: medium]
    ///
    /// A higher priority starts first.
    #[arg(long, value_name = "PRIORITY", value_parser = parse_priority)]
    pub priority: Option<u8>,
    /// Required host label; repeatable, replaces all labels. `none` clears them
    #[arg(long, value_name = "LABEL")]
    pub label: Vec<String>,
    /// Eviction strategy when the host enters maintenance [default: migrate]
    #[arg(long, value_enum)]
    pub eviction: Option<EvictionArg>,
    /// Liveness probe that resets the VM on failure: agent, tcp://192.0.2.5:22, http://192.0.2.5/healthz; repeatable,
    /// replaces all probes. `none` clears them
    ///
    /// A VM has up to 4 probes.
    #[arg(long, value_name = "PROBE", value_parser = parse_probe)]
    pub probe: Vec<ClearableValue<Probe>>,
}

fn parse_probe(text: &str) -> Result<ClearableValue<Probe>, String> {
    match text {
        "none" => Ok(ClearableValue::None),
        text => text.parse().map(ClearableValue::Some),
    }
}

impl SchedulingArgs {
    pub(crate) fn apply(self, scheduling: &mut Option<VmSchedulingBody>) {
        if self == SchedulingArgs::default() {
            return;
        }
        let scheduling = scheduling.get_or_insert_default();
        scheduling.priority = self.priority.or(scheduling.priority);
        scheduling.eviction = self.eviction.map(Into::into).or(scheduling.eviction);
        if !self.label.is_empty() {
            scheduling.labels = Some(labels(self.label));
        }
        if !self.probe.is_empty() {
            scheduling.probes = Some(self.probe.into_iter().filter_map(ClearableValue::value).collect());
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EvictionArg {
    /// Live-migrate; if that is impossible, maintenance waits for an operator
    Migrate,
    /// Live-migrate if possible, else shut down and restart on another host
    MigrateOrRestart,
    /// Shut down and restart on another host
    Restart,
}

impl From<EvictionArg> for Eviction {
    fn from(evict: EvictionArg) -> Eviction {
        match evict {
            EvictionArg::Migrate => Eviction::Migrate,
            EvictionArg::MigrateOrRestart => Eviction::MigrateOrRestart,
            EvictionArg::Restart => Eviction::Restart,
        }
    }
}

/// Collects the given labels, dropping `none`.
pub(crate) fn labels(arguments: Vec<String>) -> std::collections::BTreeSet<String> {
    arguments.into_iter().filter(|label| label != "none").collect()
}

fn parse_priority(text: &str) -> Result<u8, String> {
    match text {
        "low" => Ok(VmScheduling::LOW_PRIORITY),
        "medium" => Ok(VmScheduling::MEDIUM_PRIORITY),
        "high" => Ok(VmScheduling::HIGH_PRIORITY),
        _ => text.parse().map_err(|_| format!("{text:?} is not low, medium, high, or 1 to 100")),
    }
}

//! Scheduling options of VMs, clusters and affinity groups.

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::cluster::ClusterSchedulingBody;
use hostd_api::vm::VmSchedulingBody;
use statemachine::state::{Affinity, Eviction, PolicyName, Probe, VmScheduling};

use super::Setting;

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
    pub eviction: Option<Evict>,
    /// Liveness probe that resets the VM on failure: agent, tcp://192.0.2.5:22, http://192.0.2.5/healthz; repeatable,
    /// replaces all probes. `none` clears them
    ///
    /// A VM has up to 4 probes.
    #[arg(long, value_name = "PROBE", value_parser = parse_probe)]
    pub probe: Vec<Setting<Probe>>,
}

fn parse_probe(text: &str) -> Result<Setting<Probe>, String> {
    match text {
        "none" => Ok(Setting::None),
        text => text.parse().map(Setting::Some),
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
            scheduling.probes = Some(self.probe.into_iter().filter_map(Setting::value).collect());
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Evict {
    /// Live-migrate; if that is impossible, maintenance waits for an operator
    Migrate,
    /// Live-migrate if possible, else shut down and restart on another host
    MigrateOrRestart,
    /// Shut down and restart on another host
    Restart,
}

impl From<Evict> for Eviction {
    fn from(evict: Evict) -> Eviction {
        match evict {
            Evict::Migrate => Eviction::Migrate,
            Evict::MigrateOrRestart => Eviction::MigrateOrRestart,
            Evict::Restart => Eviction::Restart,
        }
    }
}

/// Collects the given labels, dropping `none`.
pub(crate) fn labels(given: Vec<String>) -> std::collections::BTreeSet<String> {
    given.into_iter().filter(|label| label != "none").collect()
}

fn parse_priority(text: &str) -> Result<u8, String> {
    match text {
        "low" => Ok(VmScheduling::LOW),
        "medium" => Ok(VmScheduling::MEDIUM),
        "high" => Ok(VmScheduling::HIGH),
        _ => text.parse().map_err(|_| format!("{text:?} is not low, medium, high, or 1 to 100")),
    }
}

/// Scheduling options of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "Placement")]
pub(crate) struct ClusterSchedulingArgs {
    /// Scheduling policy
    ///
    /// A new cluster has `evenly-distributed`.
    #[arg(long, value_enum)]
    pub policy: Option<Policy>,
    /// Allocatable memory in percent of host memory, 100 to 200 [default: 100]
    #[arg(long, value_name = "PERCENT")]
    pub memory_overcommit: Option<u32>,
    /// Allocatable vCPUs in percent of host CPU threads, 100 to 10000 [default: 1000]
    #[arg(long, value_name = "PERCENT")]
    pub cpu_overcommit: Option<u32>,
    /// Balance load by live-migrating VMs according to the policy [default: false]
    #[arg(long)]
    pub balance: Option<bool>,
    /// Reserve enough capacity to restart the highly available VMs of any one failed host [default: false]
    #[arg(long)]
    pub ha_reservation: Option<bool>,
}

impl ClusterSchedulingArgs {
    pub(crate) fn into_body(self) -> Option<ClusterSchedulingBody> {
        let body = ClusterSchedulingBody {
            policy: self.policy.map(Into::into),
            memory_overcommit_percent: self.memory_overcommit,
            cpu_overcommit_percent: self.cpu_overcommit,
            balance: self.balance,
            ha_reservation: self.ha_reservation,
        };
        (body != ClusterSchedulingBody::default()).then_some(body)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Policy {
    /// First host that fits
    None,
    /// Host with the most free capacity
    EvenlyDistributed,
    /// Host with the least free capacity, so that others stay empty
    PowerSaving,
    /// Host with the fewest VMs
    VmEvenlyDistributed,
    /// Only highly available VMs start
    ClusterMaintenance,
}

impl From<Policy> for PolicyName {
    fn from(policy: Policy) -> PolicyName {
        match policy {
            Policy::None => PolicyName::None,
            Policy::EvenlyDistributed => PolicyName::EvenlyDistributed,
            Policy::PowerSaving => PolicyName::PowerSaving,
            Policy::VmEvenlyDistributed => PolicyName::VmEvenlyDistributed,
            Policy::ClusterMaintenance => PolicyName::ClusterMaintenance,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Rule {
    /// No rule
    None,
    /// Hard affinity: the VM does not start if the rule cannot be met
    Together,
    /// Hard anti-affinity: the VM does not start if the rule cannot be met
    Apart,
    /// Soft affinity
    PreferTogether,
    /// Soft anti-affinity
    PreferApart,
}

impl From<Rule> for Affinity {
    fn from(rule: Rule) -> Affinity {
        match rule {
            Rule::None => Affinity::None,
            Rule::Together => Affinity::Together,
            Rule::Apart => Affinity::Apart,
            Rule::PreferTogether => Affinity::PreferTogether,
            Rule::PreferApart => Affinity::PreferApart,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum AffinityCommand {
    /// Create an affinity group
    #[command(after_help = "Examples:\n  \
         quorate affinity create dns --vms apart --vm dns1 --vm dns2             # never on the same host\n  \
         quorate affinity create shop --vms prefer-together --vm web1 --vm db1   # on the same host if possible\n  \
         quorate affinity create licensed --hosts together --vm ora1 --host n1 --host n2")]
    Create {
        name: String,
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
        #[command(flatten)]
        rules: AffinityRules,
        /// Member VM; repeatable
        #[arg(long, value_name = "VM")]
        vm: Vec<String>,
        /// Member host; repeatable
        #[arg(long, value_name = "HOST")]
        host: Vec<String>,
    },
    /// Change an affinity group; running VMs that violate its rules are migrated if allowed
    #[command(after_help = "Example:\n  quorate affinity set dns --add-vm dns3 --vms prefer-apart")]
    Set {
        group: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        #[command(flatten)]
        rules: AffinityRules,
        /// Add a member VM; repeatable
        #[arg(long, value_name = "VM")]
        add_vm: Vec<String>,
        /// Remove a member VM; repeatable
        #[arg(long, value_name = "VM")]
        remove_vm: Vec<String>,
        /// Add a member host; repeatable
        #[arg(long, value_name = "HOST")]
        add_host: Vec<String>,
        /// Remove a member host; repeatable
        #[arg(long, value_name = "HOST")]
        remove_host: Vec<String>,
    },
    /// List affinity groups
    #[command(after_help = "Example:\n  quorate affinity list")]
    List,
    /// Show an affinity group
    #[command(after_help = "Example:\n  quorate affinity show dns")]
    Show { name: String },
    /// Show the violated rules and the VMs that violate them
    #[command(after_help = "Exits with 1 if a rule is violated.\n\nExample:\n  quorate affinity violations")]
    Violations,
    /// Delete an affinity group; its VMs are not migrated
    #[command(after_help = "Example:\n  quorate affinity delete dns")]
    Delete { group: String },
}

#[derive(Debug, Args)]
pub(crate) struct AffinityRules {
    /// VM-to-VM rule
    #[arg(long, value_name = "RULE", value_enum)]
    pub vms: Option<Rule>,
    /// VM-to-host rule
    #[arg(long, value_name = "RULE", value_enum)]
    pub hosts: Option<Rule>,
    /// Priority among conflicting soft rules, higher wins: 1 to 100 [default: 50]
    #[arg(long, value_name = "N")]
    pub priority: Option<u8>,
}

//! Models of the permit, lease and fencing rules, small enough to check every order of events (stateright).
//!
//! Each [`Rule`] addresses a hazard in docs/design/hazards.md. With all rules, every property holds. Without any one of
//! them, a property fails, and [`run`] shows the shortest counterexample. The rules are implemented in
//! `statemachine::decide` and `hostd_node::grants`.

pub mod claims;
pub mod eviction;
pub mod migration;
pub mod permits;
pub mod profiles;
pub mod storage;

use std::time::Instant;

use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use stateright::{Checker, Expectation, HasDiscoveries, Model};

use self::claims::ClaimRule;
use self::eviction::EvictionRule;
use self::migration::Migration;
use self::permits::{FaultModel, Permits};
use self::profiles::ProfileRule;
use self::storage::Storage;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A leader grants only after a quorum round that started after the heartbeat arrived.
    RoundAfterHeartbeat,
    LostHostsGetNoGrant,
    /// A lease counts from the time that the heartbeat was sent.
    LeaseFromSend,
    /// A guest starts only once per epoch, when a grant names that epoch and the local log is as new as the grant.
    StartAsGranted,
    /// A guest's process holds its lock for its whole lifetime.
    OneProcess,
    /// Lease expiry is evidence only for hosts whose clocks keep running while they are stopped.
    RequireUnstoppableClock,
    /// Lease evidence also waits for disk I/O to drain and for the watchdog.
    WaitForQuiesce,
    /// Lease evidence is valid only for the host loss that it was collected for.
    LeaseNamesLoss,
    /// Power evidence is valid only for the host loss that it was collected for.
    PowerNamesLoss,
    /// Power evidence is not accepted before the leases have expired.
    PowerWaitsForLease,
    /// While most of a site is unreachable, lease expiry is not used as evidence.
    NoLeaseFenceOnMassLoss,
    /// Guests that no other host would restart keep running without a leader.
    OnlyLeaseGuestsPause,
    /// A leader that cannot write steps down.
    HungLeaderStepsDown,
    /// A migration has one outcome.
    OneOutcome,
    /// The source resumes only when the log records the migration as aborted.
    ResumeWhenAborted,
    /// The target runs only when the log records the migration as committed.
    RunWhenCommitted,
    /// Object names include the storage manager's token, and readers use the highest.
    ObjectsNameToken,
}

impl Rule {
    pub const ALL: [Rule; 17] = [
        Rule::RoundAfterHeartbeat,
        Rule::LostHostsGetNoGrant,
        Rule::LeaseFromSend,
        Rule::StartAsGranted,
        Rule::OneProcess,
        Rule::RequireUnstoppableClock,
        Rule::WaitForQuiesce,
        Rule::LeaseNamesLoss,
        Rule::PowerNamesLoss,
        Rule::PowerWaitsForLease,
        Rule::NoLeaseFenceOnMassLoss,
        Rule::OnlyLeaseGuestsPause,
        Rule::HungLeaderStepsDown,
        Rule::OneOutcome,
        Rule::ResumeWhenAborted,
        Rule::RunWhenCommitted,
        Rule::ObjectsNameToken,
    ];

    /// Its name in docs/design/hazards.md.
    pub fn hazard(self) -> &'static str {
        match self {
            Rule::RoundAfterHeartbeat => "stale lead",
            Rule::LostHostsGetNoGrant => "grant to a lost host",
            Rule::LeaseFromSend => "borrowed time",
            Rule::StartAsGranted => "old permit",
            Rule::OneProcess => "second vmm",
            Rule::RequireUnstoppableClock => "stopped clock",
            Rule::WaitForQuiesce => "late write",
            Rule::LeaseNamesLoss | Rule::PowerNamesLoss => "late evidence",
            Rule::PowerWaitsForLease => "lying device",
            Rule::NoLeaseFenceOnMassLoss => "storm",
            Rule::OnlyLeaseGuestsPause => "stopped site",
            Rule::HungLeaderStepsDown => "gray leader",
            Rule::OneOutcome | Rule::ResumeWhenAborted | Rule::RunWhenCommitted => "two outcomes",
            Rule::ObjectsNameToken => "stale manager",
        }
    }

    /// The fault assumptions under which the rule matters.
    fn fault_model(self) -> FaultModel {
        match self {
            Rule::RequireUnstoppableClock => FaultModel { clock_can_stop: true, ..FaultModel::default() },
            Rule::PowerWaitsForLease => FaultModel { fence_reports_false_success: true, ..FaultModel::default() },
            Rule::OnlyLeaseGuestsPause => FaultModel { guest_has_no_lease: true, ..FaultModel::default() },
            Rule::HungLeaderStepsDown => FaultModel { leader_hangs: true, ..FaultModel::default() },
            Rule::NoLeaseFenceOnMassLoss => FaultModel { allows_mass_loss: true, ..FaultModel::default() },
            _ => FaultModel::default(),
        }
    }

    /// Checks the rule's model, with or without the rule.
    pub fn check(self, with_rule: bool) -> ModelCheckResult {
        let omitted_rule = (!with_rule).then_some(self);
        match self {
            Rule::OneOutcome | Rule::ResumeWhenAborted | Rule::RunWhenCommitted => {
                check_model(Migration { omitted_rule })
            }
            Rule::ObjectsNameToken => check_model(Storage { omitted_rule }),
            _ => check_model(Permits { faults: self.fault_model(), omitted_rule }),
        }
    }
}

/// The result of an exhaustive check.
#[derive(Debug, Clone)]
pub struct ModelCheckResult {
    pub state_count: usize,
    /// The failed property and its shortest counterexample, which is empty for a reachability property.
    pub violation: Option<(&'static str, Vec<String>)>,
}

fn check_model<M>(model: M) -> ModelCheckResult
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + std::fmt::Debug + std::hash::Hash + PartialEq + Send + Sync,
    M::Action: std::fmt::Debug + Clone + PartialEq + Send + Sync,
{
    let properties = model.properties();
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let violation = properties.iter().find_map(|property| {
        let discovery = checker.discovery(property.name);
        match (&property.expectation, discovery) {
            (Expectation::Sometimes, None) => Some((property.name, Vec::new())),
            (Expectation::Always, Some(path)) => {
                let steps = path.into_actions().iter().map(|action| format!("{action:?}")).collect();
                Some((property.name, steps))
            }
            _ => None,
        }
    });
    ModelCheckResult { state_count: checker.unique_state_count(), violation }
}

#[derive(Debug, Args)]
pub struct ModelArgs {
    /// Print the counterexample for each omitted rule
    #[arg(long)]
    trace: bool,
}

/// Checks every rule and prints what it prevents. Returns false if a property fails with the rule, or none fails
/// without it.
pub fn run(args: &ModelArgs) -> anyhow::Result<bool> {
    let mut table = Table::new();
    let header = ["hazard", "rule", "without it", "steps", "with it: states, all tried", "seconds"];
    table.load_style(ASCII_MARKDOWN).set_header(header);
    let mut passed = true;
    let mut add_row = |hazard: &str, rule: &dyn std::fmt::Debug, check: &dyn Fn(bool) -> ModelCheckResult| {
        let started_at = Instant::now();
        let (with_rule, without_rule) = (check(true), check(false));
        passed &= with_rule.violation.is_none() && without_rule.violation.is_some();
        let (property, steps) = without_rule.violation.unwrap_or(("NOTHING BREAKS", Vec::new()));
        let holds = match &with_rule.violation {
            None => with_rule.state_count.to_string(),
            Some((property, steps)) => format!("BROKEN: {property}: {}", steps.join(", ")),
        };
        if args.trace {
            println!("{rule:?}: {property}: {}", steps.join(", "));
        }
        let (steps, seconds) = (steps.len().to_string(), format!("{:.1}", started_at.elapsed().as_secs_f64()));
        table.add_row([hazard, &format!("{rule:?}"), property, &steps, &holds, &seconds]);
    };
    Rule::ALL.iter().for_each(|rule| add_row(rule.hazard(), rule, &|holds| rule.check(holds)));
    ClaimRule::ALL.iter().for_each(|rule| add_row("two sites", rule, &|holds| rule.check(holds)));
    EvictionRule::ALL.iter().for_each(|rule| add_row("late registration", rule, &|holds| rule.check(holds)));
    // These rules share one model, so one check with all of them is enough.
    let with_all_rules = ProfileRule::ALL[0].check(true);
    for rule in ProfileRule::ALL {
        add_row("changed terms", &rule, &|holds| if holds { with_all_rules.clone() } else { rule.check(false) });
    }
    println!("{table}");
    println!("model: {}", if passed { "ok" } else { "FAILED" });
    Ok(passed)
}

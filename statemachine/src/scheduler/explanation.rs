//! Why a host was chosen: about 1 KB that is stored with the placement.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{FilterName, WeightName};
use crate::ids::{HostId, Seq};
use crate::reasons;
use crate::state::PolicyName;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    pub policy: PolicyName,
    /// The seq of the state on which the decision was made.
    #[serde(rename = "decided_on")]
    pub state_seq: Seq,
    pub considered: u32,
    pub chosen: Option<HostId>,
    /// Hosts that a filter excluded, by filter.
    pub filtered: Vec<FilterCount>,
    /// The best hosts, best first.
    pub best: Vec<RankedHost>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilterCount {
    pub filter: FilterName,
    pub hosts: u32,
    /// A few of the reasons, each `host: reason`.
    pub reasons: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RankedHost {
    pub host: HostId,
    pub name: String,
    /// Sum of rank times factor over all units.
    pub total: u64,
    pub units: Vec<UnitRank>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnitRank {
    pub unit: WeightName,
    pub factor: u32,
    /// The unit's own score; lower is better, as in oVirt.
    pub score: u64,
    pub rank: u32,
}

/// Rewords the stored reason of the memory filter, `HOST: REASON`.
fn reword_memory_reason(stored: &str) -> Option<String> {
    let (host, reason) = stored.split_once(": ")?;
    let params = reasons::params(reason);
    let why = reasons::host_lacks_memory(params.get("why.wanted")?, params.get("why.free")?, params.get("why.limit")?);
    Some(reasons::with_subject(&host, &why))
}

impl Explanation {
    /// The level that a host needs to decode the filters that are newer than release 0.3.
    pub(crate) fn feature_level(&self) -> u32 {
        let has_device_filter = self.filtered.iter().any(|it| it.filter == FilterName::HostDevice);
        if has_device_filter { crate::state::HostDevices::FEATURE_LEVEL } else { 1 }
    }

    /// How many ranked hosts are stored.
    pub const MAX_RANKED_HOSTS: usize = 8;
    const MAX_REASONS: usize = 4;

    pub(super) fn empty(state_seq: Seq) -> Explanation {
        Explanation {
            policy: PolicyName::None,
            state_seq,
            considered: 0,
            chosen: None,
            filtered: Vec::new(),
            best: Vec::new(),
        }
    }

    /// The stored reasons in one sentence, for the `why` parameter of a message.
    pub fn summary(&self) -> String {
        self.join_reasons(|_, reason| reason.to_owned())
    }

    /// One sentence for users. Unlike [`Self::summary`], it says that an amount in MiB is memory.
    pub fn message(&self) -> String {
        self.join_reasons(|filter, reason| match filter {
            FilterName::Memory => reword_memory_reason(reason).unwrap_or_else(|| reason.to_owned()),
            _ => reason.to_owned(),
        })
    }

    fn join_reasons(&self, format_reason: fn(FilterName, &str) -> String) -> String {
        if self.considered == 0 {
            return reasons::CLUSTER_WITHOUT_HOSTS.to_owned();
        }
        let reasons =
            self.filtered.iter().flat_map(|count| count.reasons.iter().map(|it| format_reason(count.filter, it)));
        let mut reasons: Vec<String> = reasons.collect();
        let filtered_count: usize = self.filtered.iter().map(|count| count.hosts as usize).sum();
        let unlisted = filtered_count.saturating_sub(reasons.len());
        // The source of a migration is an obstacle only if it was requested as the target.
        if !reasons.iter().any(|reason| reason.ends_with(reasons::OTHER_HOST_REQUESTED)) {
            reasons.retain(|reason| !reason.ends_with(reasons::HOST_IS_SOURCE));
        }
        match unlisted {
            0 if reasons.is_empty() && (filtered_count, self.considered) == (1, 1) => {
                reasons.push(reasons::CLUSTER_WITHOUT_OTHER_HOSTS.to_owned())
            }
            0 => {}
            1 => reasons.push(reasons::ONE_MORE_HOST.to_owned()),
            count_unlisted => reasons.push(reasons::more_hosts(&count_unlisted)),
        }
        reasons.join("; ")
    }
}

#[derive(Default)]
pub(super) struct FilterTally {
    counts: BTreeMap<FilterName, (u32, Vec<String>)>,
}

impl FilterTally {
    pub(crate) fn record(&mut self, filter: FilterName, host: &str, reason: String) {
        let (hosts, reasons) = self.counts.entry(filter).or_default();
        *hosts += 1;
        if reasons.len() < Explanation::MAX_REASONS {
            reasons.push(format!("{host}: {reason}"));
        }
    }

    pub(crate) fn into_counts(self) -> Vec<FilterCount> {
        let count = |(filter, (hosts, reasons))| FilterCount { filter, hosts, reasons };
        self.counts.into_iter().map(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_a_migration_is_not_a_reason() {
        for (others, expected) in [(0, "its cluster has no other host"), (1, "n2: in maintenance")] {
            let mut tally = FilterTally::default();
            tally.record(FilterName::Migration, "n1", reasons::HOST_IS_SOURCE.to_owned());
            (0..others).for_each(|_| tally.record(FilterName::HostStatus, "n2", "in maintenance".to_owned()));
            let (considered, filtered) = (1 + others, tally.into_counts());
            assert_eq!(Explanation { considered, filtered, ..Explanation::empty(Seq(1)) }.message(), expected);
        }
    }

    #[test]
    fn a_summary_names_hosts_and_counts_the_rest() {
        let mut tally = FilterTally::default();
        tally.record(FilterName::HostStatus, "n1", "in maintenance".to_owned());
        (2..9).for_each(|host| tally.record(FilterName::Memory, &format!("n{host}"), "too small".to_owned()));
        let explanation = Explanation { considered: 8, filtered: tally.into_counts(), ..Explanation::empty(Seq(1)) };
        let expected =
            "n1: in maintenance; n2: too small; n3: too small; n4: too small; n5: too small; and 3 more hosts";
        assert_eq!(explanation.summary(), expected);
    }
}

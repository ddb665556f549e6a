//! What the long script did and when, and the comparison of reported figures with it.
//!
//! A command takes effect at some time between its start and its end, so the record has all states that are possible
//! meanwhile, and an expected figure is a range. A slow command widens the range instead of failing the test.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde_json::Value;

pub(crate) const SAMPLE_S: f64 = 15.0;

/// Seconds since 1970.
pub(crate) fn now_s() -> f64 {
    jiff::Timestamp::now().as_millisecond() as f64 / 1000.0
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum ModelVmState {
    /// Not created yet, or deleted.
    Absent,
    /// Off by request.
    Stopped,
    Up,
    /// Not running, and the log knows it.
    Missing,
    /// Not running, and the log cannot know it.
    Unknown,
}

/// Both ends are included.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Range(pub f64, pub f64);

impl Range {
    pub(crate) fn widened(self, by: f64) -> Range {
        Range((self.0 - by).max(0.0), self.1 + by)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Vm {
    pub host: &'static str,
    pub vcpus: u32,
    pub memory_mib: u32,
    pub disk_mib: u32,
    pub is_ha: bool,
    pub has_nic: bool,
    pub is_deleted: bool,
    pub starts: u32,
    /// The run time of an average vCPU, over all starts.
    pub cpu_s: f64,
    /// The CPU usage after the boot.
    pub idle_cpu_percent: f64,
}

/// A row that `report changes` must have.
#[derive(Debug)]
pub(crate) struct Change {
    pub at: Range,
    /// The columns `what`, `about` and `detail`.
    pub text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// For each host and VM: from when on which states are possible.
    timelines: BTreeMap<String, Vec<(f64, &'static [ModelVmState])>>,
    pub outages: Vec<Range>,
    pub vms: BTreeMap<String, Vm>,
    /// The sizes in MiB of the disks that no VM has.
    pub disks: BTreeMap<String, u32>,
    pub users: Vec<String>,
    pub changes: Vec<Change>,
    /// The busy share of this machine's CPUs during the script, and readings of its memory usage, in percent.
    pub cpu_percent: f64,
    pub memory_percent: Vec<f64>,
}

impl Record {
    pub(crate) fn set(&mut self, name: &str, states: &'static [ModelVmState]) {
        self.timelines.entry(name.to_owned()).or_default().push((now_s(), states));
    }

    /// The seconds of `period` in which `name` was in one of the `wanted` states: certainly, and possibly.
    pub(crate) fn seconds(&self, name: &str, wanted: &[ModelVmState], period: Range) -> Range {
        let (timeline, mut seconds) = (&self.timelines[name], Range(0.0, 0.0));
        for (index, (from_s, states)) in timeline.iter().enumerate() {
            let to_s = timeline.get(index + 1).map_or(f64::MAX, |next| next.0);
            let length_s = (to_s.min(period.1) - from_s.max(period.0)).max(0.0);
            seconds.0 += if states.iter().all(|state| wanted.contains(state)) { length_s } else { 0.0 };
            seconds.1 += if states.iter().any(|state| wanted.contains(state)) { length_s } else { 0.0 };
        }
        seconds
    }

    pub(crate) fn outages_in(&self, period: Range) -> f64 {
        self.outages.iter().filter(|outage| outage.0 < period.1 && outage.1 > period.0).count() as f64
    }

    /// One sample, or one for each outage in a period that has several.
    pub(crate) fn tolerance_s(&self, period: Range) -> f64 {
        SAMPLE_S * self.outages_in(period).max(1.0)
    }

    pub(crate) fn existing_vms(&self) -> impl Iterator<Item = (&String, &Vm)> {
        self.vms.iter().filter(|(_, vm)| !vm.is_deleted)
    }
}

/// All compared figures, so that one run shows every mismatch.
#[derive(Default)]
pub(crate) struct Comparison {
    lines: Vec<String>,
    pub mismatches: Vec<String>,
}

impl Comparison {
    pub(crate) fn add(&mut self, figure: &str, expected: &str, reported: &str, is_match: bool) {
        let line = format!("{:8} {figure:64} {expected:28} {reported}", if is_match { "ok" } else { "MISMATCH" });
        if !is_match {
            self.mismatches.push(line.clone());
        }
        self.lines.push(line);
    }

    pub(crate) fn equal<T: PartialEq + Debug>(&mut self, figure: &str, expected: T, reported: T) {
        self.add(figure, &format!("{expected:?}"), &format!("{reported:?}"), expected == reported);
    }

    pub(crate) fn within(&mut self, figure: &str, expected: Range, reported: &Value) {
        let is_match = reported.as_f64().is_some_and(|it| (expected.0 - 1e-6..=expected.1 + 1e-6).contains(&it));
        self.add(figure, &format!("{:.2} to {:.2}", expected.0, expected.1), &reported.to_string(), is_match);
    }

    pub(crate) fn table(&self) -> String {
        format!("{:8} {:64} {:28} REPORTED\n{}", "", "FIGURE", "EXPECTED", self.lines.join("\n"))
    }
}

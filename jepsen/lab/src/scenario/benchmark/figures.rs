//! What a turn measures, and the table of all turns.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::peer::Hypervisor;

/// In the order of the table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    /// From the start of the process to the first line of the guest's init on its console.
    InitS,
    /// Memory of the process beyond guest RAM: its share of what it maps ([`super::memory`]).
    PssMib,
    /// Of that, what no other process maps.
    PrivateMib,
    /// Requests of 4 KiB a second from inside the guest, one at a time.
    SequentialReads,
    RandomReads,
    SequentialWrites,
    RandomWrites,
    /// From the guest to the host, one TCP stream.
    NetworkMibS,
    /// From the order to the guest's first instruction in the other process.
    MigrationS,
    /// From the stop of the guest to its first instruction in the other process.
    DowntimeMs,
}

impl Measure {
    pub(crate) const ALL: [Self; 10] = [
        Self::InitS,
        Self::PssMib,
        Self::PrivateMib,
        Self::SequentialReads,
        Self::RandomReads,
        Self::SequentialWrites,
        Self::RandomWrites,
        Self::NetworkMibS,
        Self::MigrationS,
        Self::DowntimeMs,
    ];

    /// What, and in which unit.
    fn label_and_unit(self) -> (&'static str, &'static str) {
        match self {
            Self::InitS => ("process start to guest init", "s"),
            Self::PssMib => ("memory beyond guest RAM, Pss", "MiB"),
            Self::PrivateMib => ("the same, private", "MiB"),
            Self::SequentialReads => ("reads of 4 KiB, sequential", "/s"),
            Self::RandomReads => ("reads of 4 KiB, random", "/s"),
            Self::SequentialWrites => ("writes of 4 KiB, sequential", "/s"),
            Self::RandomWrites => ("writes of 4 KiB, random", "/s"),
            Self::NetworkMibS => ("network, guest to host", "MiB/s"),
            Self::MigrationS => ("migration, total", "s"),
            Self::DowntimeMs => ("migration, downtime", "ms"),
        }
    }

    fn format_value(self, value: f64) -> String {
        let decimals = match value {
            value if value < 10.0 => 2,
            value if value < 100.0 => 1,
            _ => 0,
        };
        format!("{value:.decimals$} {}", self.label_and_unit().1)
    }
}

pub(crate) type Measurements = BTreeMap<Measure, f64>;

/// One turn of one program.
#[derive(Debug, Clone)]
pub(crate) struct BenchmarkRun {
    pub round: u32,
    pub hypervisor: Hypervisor,
    pub vcpus: u32,
    pub measurements: Measurements,
}

/// All figures of a turn, for the eye.
pub(crate) fn format_line(measurements: &Measurements) -> String {
    let text = |(measure, value): (&Measure, &f64)| {
        format!("{}: {}", measure.label_and_unit().0, measure.format_value(*value))
    };
    measurements.iter().map(text).collect::<Vec<_>>().join(", ")
}

/// Medians of each program, and the vmm's figures divided by those of each machine type of QEMU in the same round: median, least, most.
pub(crate) fn format_table(runs: &[BenchmarkRun]) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    let qemu_peers = || Hypervisor::ALL.into_iter().filter(|peer| *peer != Hypervisor::Vmm);
    let mut header = vec!["vCPUs".to_owned(), "what".to_owned()];
    header.extend(Hypervisor::ALL.iter().map(|peer| peer.name().to_owned()));
    header.extend(qemu_peers().map(|peer| format!("vmm to {}", peer.name())));
    table.set_header(header);
    let vcpus: std::collections::BTreeSet<u32> = runs.iter().map(|run| run.vcpus).collect();
    for vcpus in vcpus {
        for measure in Measure::ALL {
            let values_of = |peer| values_by_round(runs, vcpus, peer, measure);
            let mut row = vec![vcpus.to_string(), measure.label_and_unit().0.to_owned()];
            let median_of = |peer| median(values_of(peer).into_values().collect());
            row.extend(
                Hypervisor::ALL
                    .map(|peer| median_of(peer).map_or_else(String::new, |value| measure.format_value(value))),
            );
            row.extend(qemu_peers().map(|peer| format_ratios(ratios(&values_of(Hypervisor::Vmm), &values_of(peer)))));
            table.add_row(row);
        }
    }
    table.to_string()
}

/// A figure of a program in each round.
fn values_by_round(runs: &[BenchmarkRun], vcpus: u32, peer: Hypervisor, measure: Measure) -> BTreeMap<u32, f64> {
    let matching_runs = runs.iter().filter(|run| run.vcpus == vcpus && run.hypervisor == peer);
    matching_runs.filter_map(|run| Some((run.round, *run.measurements.get(&measure)?))).collect()
}

/// Only rounds in which both had their turn: what else the machine did was the same for both, or nearly.
fn ratios(vmm_values: &BTreeMap<u32, f64>, peer_values: &BTreeMap<u32, f64>) -> Vec<f64> {
    vmm_values
        .iter()
        .filter_map(|(round, value)| Some(value / peer_values.get(round).filter(|peer_value| **peer_value > 0.0)?))
        .collect()
}

/// `0.82 (0.79, 0.90)`.
fn format_ratios(ratios: Vec<f64>) -> String {
    let (min, max) = ratios.iter().fold((f64::MAX, f64::MIN), |(min, max), it| (min.min(*it), max.max(*it)));
    median(ratios).map_or_else(String::new, |median_ratio| format!("{median_ratio:.2} ({min:.2}, {max:.2})"))
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    match values.len() % 2 {
        0 => Some((values[values.len() / 2 - 1] + upper) / 2.0),
        _ => Some(upper),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn(round: u32, hypervisor: Hypervisor, seconds: f64) -> BenchmarkRun {
        BenchmarkRun { round, hypervisor, vcpus: 1, measurements: Measurements::from([(Measure::InitS, seconds)]) }
    }

    #[test]
    fn a_ratio_compares_turns_of_the_same_round() {
        // The third round was twice as slow for both, and its turn of `pc` is missing.
        let runs = [
            turn(0, Hypervisor::Vmm, 2.0),
            turn(0, Hypervisor::Pc, 4.0),
            turn(1, Hypervisor::Pc, 2.0),
            turn(1, Hypervisor::Vmm, 3.0),
            turn(2, Hypervisor::Vmm, 400.0),
        ];
        let table = format_table(&runs);
        let row = table.lines().find(|line| line.contains("guest init")).expect("a row");
        assert!(row.contains("| 3.00 s "), "{row}");
        assert!(row.contains("| 1.00 (0.50, 1.50) "), "{row}");
    }

    #[test]
    fn the_median_of_an_even_number_is_between_the_middle_two() {
        assert_eq!(median(vec![4.0, 1.0, 3.0, 2.0]), Some(2.5));
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(Vec::new()), None);
    }

    #[test]
    fn figures_round_trip_through_json() {
        let measurements = Measurements::from([(Measure::InitS, 1.5), (Measure::NetworkMibS, 20.0)]);
        let text = serde_json::to_string(&measurements).expect("JSON");
        assert_eq!(text, r#"{"init_s":1.5,"network_mib_s":20.0}"#);
        assert_eq!(serde_json::from_str::<Measurements>(&text).expect("figures"), measurements);
    }
}

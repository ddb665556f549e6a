//! The table of measurements that a scenario prints.

/// Rows of (what, measured, promised); prints them aligned.
#[derive(Default)]
pub(crate) struct ResultTable {
    rows: Vec<[String; 3]>,
    missed_targets: usize,
}

impl ResultTable {
    /// A duration that has no target.
    pub(crate) fn add_duration(&mut self, label: &str, seconds: f64) {
        self.row(label, format!("{seconds:.2} s"), "");
    }

    pub(crate) fn add_duration_with_target(&mut self, label: &str, seconds: f64, target_s: f64) {
        self.add_row_with_target(label, format!("{seconds:.2} s"), seconds, target_s);
    }

    /// Durations of which each must meet the target.
    pub(crate) fn add_durations_with_target(&mut self, label: &str, seconds: &mut [f64], target_s: f64) {
        let longest_s = seconds.iter().copied().fold(0.0, f64::max);
        self.add_row_with_target(label, format_median_and_max(seconds), longest_s, target_s);
    }

    pub(crate) fn add_row_with_target(&mut self, label: &str, measured: String, seconds: f64, target_s: f64) {
        let is_missed = seconds > target_s;
        self.missed_targets += usize::from(is_missed);
        self.row(label, measured, &format!("<= {target_s} s{}", if is_missed { ": MISSED" } else { "" }));
    }

    /// The caller must fail the scenario if `promised` does not hold.
    pub(crate) fn row(&mut self, label: &str, measured: impl Into<String>, target: &str) {
        self.rows.push([label.to_owned(), measured.into(), target.to_owned()]);
    }

    pub(crate) fn print(&self) {
        println!("\n{}", self.render());
    }

    fn render(&self) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING);
        table.set_header(["MEASURED", "HERE", "PROMISE"]);
        for row in &self.rows {
            table.add_row(row);
        }
        match self.missed_targets {
            0 => table.to_string(),
            missed => format!(
                "{table}\n\nMissed targets: {missed}. They are set for physical hosts; the lab's hosts share this \
                 machine's CPUs and have longer election timers."
            ),
        }
    }
}

/// Median, largest and count of measured seconds.
pub(crate) fn format_median_and_max(seconds: &mut [f64]) -> String {
    seconds.sort_by(f64::total_cmp);
    match (seconds.get(seconds.len() / 2), seconds.last()) {
        (Some(median), Some(largest)) => format!("median {median:.2} s, max {largest:.2} s, {} runs", seconds.len()),
        _ => "never".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missed_target_is_marked_and_counted() {
        let mut table = ResultTable::default();
        table.add_duration_with_target("met", 5.0, 5.0);
        table.add_duration("untargeted", 99.0);
        assert!(!table.render().to_lowercase().contains("missed"));

        table.add_duration_with_target("late", 5.01, 5.0);
        table.add_durations_with_target("outlier", &mut [1.0, 41.0, 2.0], 40.0);
        let text = table.render();
        let marked = text.lines().filter(|line| line.contains("MISSED"));
        assert_eq!(marked.filter_map(|line| line.split_whitespace().next()).collect::<Vec<_>>(), ["late", "outlier"]);
        assert!(text.contains("Missed targets: 2."), "{text}");
    }
}

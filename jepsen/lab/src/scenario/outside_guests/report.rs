//! Compares what the guests printed under the two programs.

use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use crate::scenario::q35::compare::{self, Rule, glob};
use crate::scenario::q35::facts::Facts;
use crate::scenario::stage::without_control_sequences;

const AREA: &str = "guest";

/// One guest's run under one program.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Transcript {
    pub completed_steps: usize,
    /// Why the next step failed.
    pub error: Option<String>,
    pub console: String,
    /// The program's own output.
    pub log: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Transcripts {
    pub vmm: Transcript,
    pub qemu: Transcript,
}

impl Transcript {
    fn outcome(&self) -> String {
        match self.error {
            None => "finished".to_owned(),
            Some(_) => format!("failed at step {}", self.completed_steps + 1),
        }
    }

    fn facts(&self, name: &str, manifest: &Manifest) -> Facts {
        let mut facts = Facts::default();
        facts.add(AREA, name, "outcome", self.outcome());
        // The guest may have been stopped in the middle of its last line.
        let console = without_control_sequences(&self.console);
        let (complete_lines, _) = console.rsplit_once('\n').unwrap_or_default();
        for line in complete_lines.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()) {
            let matches = |patterns: &[String]| patterns.iter().any(|pattern| glob(pattern, line));
            if matches(&manifest.compare) && !matches(&manifest.ignore) {
                facts.add(AREA, name, line, "printed");
            }
        }
        facts
    }

    /// The outcome, with the totals if the guest is one of kvm-unit-tests.
    fn summary(&self) -> String {
        match self.console.lines().find_map(|line| line.strip_prefix("SUMMARY: ")) {
            Some(totals) => format!("{}: {}", self.outcome(), totals.trim()),
            None => self.outcome(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<String>,
    pub failures: Vec<String>,
}

impl Report {
    pub(crate) fn add(
        &mut self,
        name: &str,
        manifest: &Manifest,
        Transcripts { vmm, qemu }: &Transcripts,
        rules: &[Rule],
    ) {
        // Two equal failures are no evidence, so a broken image must not pass.
        if let (Some(error), Some(_)) = (&vmm.error, &qemu.error) {
            self.failures.push(format!("{name} finished under neither program: {error}"));
        }
        let mut reasons = Vec::new();
        for difference in compare::differences(&qemu.facts(name, manifest), &vmm.facts(name, manifest)) {
            let reason = difference.reason(rules).unwrap_or_else(|| {
                self.failures.push(format!("no reason: {difference}"));
                "**no reason**"
            });
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
        let migrations = manifest.migrations();
        let (vmm, qemu, reasons) = (vmm.summary(), qemu.summary(), reasons.join(" "));
        self.rows.push(format!("| {name} | {migrations} | {vmm} | {qemu} | {reasons} |\n"));
    }

    pub(crate) fn markdown(&self) -> String {
        format!("| guest | migrations | Quorate | QEMU | differences |\n|---|---|---|---|---|\n{}", self.rows.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failures(vmm: Transcript, qemu: Transcript) -> Vec<String> {
        let manifest = Manifest { ignore: vec!["time *".to_owned()], ..Manifest::default() };
        let rules = compare::parse_rules("No HPET.\n  guest/a/hpet: printed -> -\n").expect("rules");
        let mut report = Report::default();
        report.add("a", &manifest, &Transcripts { vmm, qemu }, &rules);
        report.failures
    }

    #[test]
    fn a_line_that_one_side_lacks_needs_a_reason() {
        let printed = |text: &str| Transcript { console: text.to_owned(), ..Transcript::default() };
        assert_eq!(
            failures(printed("sa\x1b[04;02Hme\r\ntime 1\nFAIL: x\ncut o"), printed("same\ntime 2\nhpet\ncut")),
            ["no reason: guest/a/FAIL: x: - -> printed"]
        );
    }

    #[test]
    fn a_guest_that_hangs_fails_even_if_it_also_hangs_under_qemu() {
        let hung = || Transcript { error: Some("timeout".to_owned()), ..Transcript::default() };
        assert_eq!(
            failures(hung(), Transcript::default()),
            ["no reason: guest/a/outcome: finished -> failed at step 1"]
        );
        assert_eq!(failures(hung(), hung()), ["a finished under neither program: timeout"]);
    }
}

//! Shows the progress and the results of `quorate import ovirt`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use hostd_api::read::List;
use hostd_api::site_import::{
    ImportActivity, ImportMessage, ImportOutcome, PlanResult, PlannedObject, SiteImportPlan, VmImportView,
};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use statemachine::storage::format_size;

use crate::args::Format;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, advise, pluralize, print_result, printable, show};

const SPINNER_TICK_INTERVAL: Duration = Duration::from_millis(200);

const JSON_INTERVAL: Duration = Duration::from_secs(1);

/// Between the lines about one object in a log file.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct ImportDisplay {
    format: Format,
    prints_json_lines: bool,
    bars: Option<MultiProgress>,
    activities: RefCell<BTreeMap<String, ShownActivity>>,
    outcomes: RefCell<Vec<ImportOutcome>>,
}

struct ShownActivity {
    text: String,
    printed_at: Instant,
    bar: Option<ProgressBar>,
}

fn percent_suffix(activity: &ImportActivity) -> String {
    match activity.total {
        0 => String::new(),
        total => format!(", {} %", u128::from(activity.done) * 100 / u128::from(total)),
    }
}

impl ImportDisplay {
    pub(crate) fn new(format: Format, prints_json_lines: bool) -> ImportDisplay {
        let has_bars = format == Format::Table && !prints_json_lines && std::io::stderr().is_terminal();
        let (activities, outcomes) = Default::default();
        ImportDisplay { format, prints_json_lines, bars: has_bars.then(MultiProgress::new), activities, outcomes }
    }

    pub(crate) fn show(&self, message: ImportMessage) -> Result<(), Failure> {
        match &message {
            ImportMessage::Activity(activity) if !self.update_and_check_print_due(activity) => return Ok(()),
            ImportMessage::Outcome(outcome) => self.remove_bar(self.activities.borrow_mut().remove(&outcome.name)),
            _ => {}
        }
        if self.prints_json_lines {
            return output::print(&format!("{}\n", serde_json::json!(message)));
        }
        match message {
            ImportMessage::Activity(it) => {
                advise(self.format, &printable(&format!("{}: {}{}", it.name, it.text, percent_suffix(&it))))
            }
            ImportMessage::Outcome(outcome) if self.format == Format::Table => {
                let ImportOutcome { kind, name, failed, text, .. } = outcome;
                let line = printable(&format!(
                    "{} {name}: {}{text}",
                    kind.replace('_', " "),
                    if failed { "FAILED: " } else { "" }
                ));
                let print = || output::print(&format!("{line}\n"));
                return self.bars.as_ref().map_or_else(print, |bars| bars.suspend(print));
            }
            ImportMessage::Outcome(outcome) => self.outcomes.borrow_mut().push(outcome),
            ImportMessage::Plan(plan) => {
                self.clear();
                return show(self.format, &plan);
            }
        }
        Ok(())
    }

    /// Updates the activity's bar. Returns whether a line is due.
    fn update_and_check_print_due(&self, activity: &ImportActivity) -> bool {
        let (mut activities, now) = (self.activities.borrow_mut(), Instant::now());
        let shown = activities.entry(activity.name.clone()).or_insert_with(|| {
            let bar = self.bars.as_ref().map(|bars| bars.add(ProgressBar::new(0)));
            bar.iter().for_each(|bar| bar.enable_steady_tick(SPINNER_TICK_INTERVAL));
            ShownActivity { text: String::new(), printed_at: now, bar }
        });
        let is_new = std::mem::replace(&mut shown.text, activity.text.clone()) != activity.text;
        if let Some(bar) = &shown.bar {
            if is_new {
                let template =
                    if activity.total == 0 { "{spinner} {msg}" } else { "{msg} {wide_bar} {percent} %, {eta} left" };
                bar.set_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()));
                bar.set_message(printable(&format!("{}: {}", activity.name, activity.text)));
                bar.reset_eta();
            }
            bar.set_length(activity.total);
            bar.set_position(activity.done);
            return false;
        }
        let is_due = match self.prints_json_lines {
            true => is_new || now - shown.printed_at >= JSON_INTERVAL,
            false => now - shown.printed_at >= LOG_INTERVAL,
        };
        shown.printed_at = if is_due { now } else { shown.printed_at };
        is_due
    }

    fn remove_bar(&self, shown: Option<ShownActivity>) {
        if let (Some(bars), Some(bar)) = (&self.bars, shown.and_then(|it| it.bar)) {
            bar.finish_and_clear();
            bars.remove(&bar);
        }
    }

    fn clear(&self) {
        self.activities.take().into_values().for_each(|shown| self.remove_bar(Some(shown)));
    }

    /// JSON and YAML have the outcomes as one document.
    pub(crate) fn finish(&self, has_outcomes: bool) -> Result<(), Failure> {
        self.clear();
        if self.format == Format::Table || self.prints_json_lines || !has_outcomes {
            return Ok(());
        }
        print_result(self.format, &serde_json::json!({"items": self.outcomes.take()}), "")
    }
}

impl Show for SiteImportPlan {
    fn table(&self) -> String {
        let result = |it: &PlannedObject| if it.skip { PlanResult::Dropped } else { it.result };
        let mut kinds: Vec<&str> = self.objects.iter().map(|it| it.kind.as_str()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let mut counts = Table::with_header(&["KIND", "KEPT", "CHANGED", "DROPPED"]);
        for kind in kinds {
            let count = |plan_result| {
                self.objects.iter().filter(|it| it.kind == kind && result(it) == plan_result).count().to_string()
            };
            let cells = [PlanResult::Kept, PlanResult::Changed, PlanResult::Dropped].map(count);
            counts.row([kind.replace('_', " ")].into_iter().chain(cells).collect());
        }
        let imported_objects = || self.objects.iter().filter(|it| result(it) != PlanResult::Dropped);
        let mut text = counts.render();
        text += &format!("\nData to copy: {}\n", format_size(imported_objects().filter_map(|it| it.copy_bytes).sum()));
        if let Some((seconds, name)) = imported_objects().filter_map(|it| Some((it.downtime_s?, &it.name))).max() {
            let (downtime, rate) = (pluralize(seconds, "second"), self.assumed_rate_mib);
            text += &printable(&format!("Longest expected downtime: {downtime} for {name}, at {rate} MiB/s"));
            text += "\n";
        }
        if !self.manual_steps.is_empty() {
            text += "\nLeft to you:\n";
            text.extend(self.manual_steps.iter().map(|step| format!("  {}\n", printable(step))));
        }
        text
    }
}

impl Tabular for List<VmImportView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["VM", "PHASE", "CHANGED", "DETAIL"]);
        for import in &self.items {
            let phase = serde_json::json!(import.phase).as_str().unwrap_or_default().replace('_', "-");
            table.row(vec![import.name.clone(), phase, format!("{:.0}", import.changed), import.summary.clone()]);
        }
        table.sorted()
    }
}

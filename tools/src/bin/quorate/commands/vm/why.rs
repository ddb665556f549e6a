//! Output of `quorate vm why`: the scheduler's recorded filter results and scores.

use hostd_api::read::Item;
use hostd_api::vm::PlacementExplanationView;
use statemachine::scheduler::Explanation;
use statemachine::view::VmStatus;

use crate::output::{Show, Table, pluralize, serialized_name};

impl Show for Item<PlacementExplanationView> {
    fn table(&self) -> String {
        let view = &self.item;
        let mut text = match &view.host_name {
            Some(host) => format!("VM {} is {} on host {host}.\n", view.name, view.status),
            None => format!("VM {} is {} and has no host.\n", view.name, view.status),
        };
        if let Some(waiting) = &view.waiting {
            text.push_str(&format!("\nNow: no host fits. {}\n", considered_hosts_line(waiting)));
            text.push_str(&render_explanation(waiting));
        }
        match &view.placement {
            Some(placement) => {
                let note = if view.host_name.is_none() { " (from an earlier run)" } else { "" };
                text.push_str(&format!("\nLast placement{note}: {}\n", considered_hosts_line(placement)));
                text.push_str(&render_explanation(placement));
            }
            None if view.host_name.is_some() => {
                text.push_str("No placement is stored for this host, for example after an aborted migration.\n");
            }
            None if view.waiting.is_none() && view.status == VmStatus::WaitForLaunch => {
                text.push_str("Its start was requested, but it has not been placed yet.\n");
            }
            None if view.waiting.is_none() => {
                text.push_str(&format!("It was never placed; start it with `quorate vm start {}`.\n", view.name));
            }
            None => {}
        }
        if view.host_name.is_none() && view.waiting.is_none() {
            text.push_str(&format!(
                "\nTo see whether the VM can start now, run `quorate vm start {0} \
                 --dry-run`,\nor with a role on the site, `quorate simulate start {0}`.\n",
                view.name
            ));
        }
        text
    }
}

fn considered_hosts_line(explanation: &Explanation) -> String {
    let hosts = pluralize(u64::from(explanation.considered), "host");
    format!("{hosts} considered by policy {}.", serialized_name(&explanation.policy))
}

fn render_explanation(explanation: &Explanation) -> String {
    let mut text = String::new();
    if !explanation.filtered.is_empty() {
        let mut table = Table::with_header(&["FILTER", "EXCLUDED", "REASONS"]);
        for count in &explanation.filtered {
            table.row(vec![count.filter.to_string(), count.hosts.to_string(), count.reasons.join("; ")]);
        }
        text.push('\n');
        text.push_str(&table.render());
    }
    if let Some(first) = explanation.best.first() {
        // Each cell has the unit's score (lower is better), then the resulting rank times the unit's factor.
        let units: Vec<String> = first.units.iter().map(|unit| unit.unit.to_string()).collect();
        let mut header = vec!["HOST", "CHOSEN", "SUM"];
        header.extend(units.iter().map(String::as_str));
        let mut table = Table::with_header(&header);
        for host in &explanation.best {
            let chosen = if explanation.chosen == Some(host.host) { "yes" } else { "" };
            let mut row = vec![host.name.clone(), chosen.to_owned(), host.total.to_string()];
            row.extend(host.units.iter().map(|unit| format!("{} -> {} x {}", unit.score, unit.rank, unit.factor)));
            table.row(row);
        }
        text.push('\n');
        text.push_str(&table.render());
        text.push_str("\nThe highest sum wins. A unit's column: its score (lower is better) -> rank x factor.\n");
    }
    text
}

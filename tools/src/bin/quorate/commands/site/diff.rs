//! Output of `quorate site diff`.

use hostd_api::diff::{DiffView, Difference, DifferenceKind};
use serde_json::Value;

use crate::output::{Show, Table, format_local_time};

/// Longer cells are truncated; `-o json` has the full value.
const MAX_CELL_CHARS: usize = 60;

impl Show for DiffView {
    fn table(&self) -> String {
        let (from, to) = (&self.from, &self.to);
        let range_text = format!(
            "from seq {} ({}) to seq {} ({})",
            from.seq,
            format_local_time(from.time),
            to.seq,
            format_local_time(to.time)
        );
        if self.items.is_empty() {
            return format!("nothing changed {range_text}\n");
        }
        let mut table = Table::with_header(&["ABOUT", "WHAT", "BEFORE", "AFTER"]);
        for Difference { entity, name, what: kind, fields } in &self.items {
            let noun = entity.split('/').next().unwrap_or_default();
            let subject = format!("{noun}/{name}");
            let label = match kind {
                DifferenceKind::New => "created",
                DifferenceKind::Gone => "deleted",
                DifferenceKind::Changed => "",
            };
            if !label.is_empty() {
                table.row(vec![subject.clone(), label.to_owned(), "-".to_owned(), "-".to_owned()]);
            }
            for change in fields {
                table.row(vec![
                    subject.clone(),
                    change.field.clone(),
                    truncated_cell(&change.before),
                    truncated_cell(&change.after),
                ]);
            }
        }
        format!("{range_text}\n\n{}", table.render())
    }
}

fn truncated_cell(value: &Value) -> String {
    let text = match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    match text.char_indices().nth(MAX_CELL_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

//! Aligned plain-text tables: no borders, one line per row and no trailing whitespace, so that `grep` works.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::ContentArrangement;
use comfy_table::presets::NOTHING;
use hostd_api::natural;

static SHOWS_INTERNALS: AtomicBool = AtomicBool::new(true);

/// Omits IDs, log positions and reconciler state from all later output.
pub(crate) fn hide_internals() {
    SHOWS_INTERNALS.store(false, Ordering::Relaxed);
}

pub(crate) fn shows_internals() -> bool {
    SHOWS_INTERNALS.load(Ordering::Relaxed)
}

pub(crate) struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
    hidden_column: Option<usize>,
}

impl Table {
    pub(crate) fn with_header(header: &[&str]) -> Table {
        Table {
            header: header.iter().map(|title| (*title).to_owned()).collect(),
            rows: Vec::new(),
            hidden_column: None,
        }
    }

    /// Without a header: for `name: value` lines.
    pub(crate) fn without_header() -> Table {
        Table::with_header(&[])
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells.iter().map(|cell| printable(cell)).collect());
    }

    pub(crate) fn field(&mut self, name: &str, value: impl Display) {
        self.row(vec![format!("{name}:"), value.to_string()]);
    }

    pub(crate) fn internal_field(&mut self, name: &str, value: impl Display) {
        if shows_internals() {
            self.field(name, value);
        }
    }

    pub(crate) fn internal_column(mut self, title: &str) -> Table {
        self.hidden_column = self.header.iter().position(|it| it == title).filter(|_| !shows_internals());
        self
    }

    /// Sorts by the first column, with `web2` before `web10`.
    pub(crate) fn sorted(mut self) -> Table {
        self.rows.sort_by(|one, other| natural::cmp(&one[0], &other[0]));
        self
    }

    /// Turns each cell into a `title: value` line.
    pub(crate) fn into_fields(self) -> Table {
        let mut fields = Table::without_header();
        for (title, cell) in self.rows.iter().flat_map(|row| self.header.iter().zip(row)) {
            fields.field(&title.to_lowercase(), or_dash(Some(cell).filter(|cell| !cell.is_empty())));
        }
        fields
    }

    pub(crate) fn render(self) -> String {
        let mut table = comfy_table::Table::new();
        // Never wrap a row, even on a narrow terminal, so that `grep` matches whole rows.
        table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        let header = Some(self.header).filter(|header| !header.is_empty());
        for mut cells in header.into_iter().chain(self.rows) {
            if let Some(column) = self.hidden_column {
                cells.remove(column);
            }
            table.add_row(cells);
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        let mut text = String::new();
        for line in table.lines() {
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Replaces control characters, so that text from a guest or another host cannot move the cursor or break a row.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Formats `None` as `-`.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(crate) fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// `1 host`, `2 hosts`.
pub(crate) fn pluralize(count: u64, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Formats MiB without rounding: `512 MiB`, `2 GiB`, `1.5 GiB`.
pub(crate) fn format_mib(mib: u64) -> String {
    match mib {
        0..1024 => format!("{mib} MiB"),
        mib if mib % 1024 == 0 => format!("{} GiB", mib / 1024),
        mib if mib % 512 == 0 => format!("{}.5 GiB", mib / 1024),
        mib => format!("{mib} MiB"),
    }
}

pub(crate) fn comma_list<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    or_dash((!names.is_empty()).then(|| names.join(", ")))
}

pub(crate) fn rows<T>(header: &[&str], items: &[T], row: impl Fn(&T) -> Vec<String>) -> Table {
    let mut table = Table::with_header(header);
    items.iter().for_each(|item| table.row(row(item)));
    table
}

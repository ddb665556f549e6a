//! Mistakes that any sender can make, so that no row has to generate them.

use serde_json::{Value, json};

use super::GeneratorContext;

/// The fields by which a report names the permit, operation or order that it is about, or its own position.
const SEQUENCE_FIELDS: [&str; 7] =
    ["/epoch", "/migration", "/suspension", "/lost_at", "/order", "/from", "/report/counter"];

/// Sometimes makes a command stale, lets the wrong host send it, or names a VM that does not exist.
pub(super) fn inject(draw: &GeneratorContext<'_>, fields: &mut Value) -> Option<()> {
    match draw.next_below(48) {
        0..6 => {
            let present = SEQUENCE_FIELDS.into_iter().filter_map(|it| Some((it, fields.pointer(it)?.as_u64()?)));
            let (pointer, number) = draw.pick(present)?;
            *fields.pointer_mut(pointer)? = json!(number.saturating_sub(1));
        }
        6..9 if fields.pointer("/report/counter").is_some() => {
            fields["report"] = json!(draw.report_as_host(draw.host()?)?)
        }
        9 if fields["vm"].is_string() => fields["vm"] = json!(draw.uuid()),
        _ => {}
    }
    Some(())
}

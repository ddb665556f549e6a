//! What a guest sees, in a form that does not depend on addresses or enumeration order.

use std::collections::{BTreeMap, BTreeSet};

/// A field has several values if it is a list, or if several devices of one kind differ in it.
pub(crate) type Fields = BTreeMap<String, BTreeSet<String>>;

/// The fields of each area and item, such as `("pci", "e1000e")`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts(pub BTreeMap<(&'static str, String), Fields>);

impl Facts {
    pub(crate) fn add(&mut self, area: &'static str, item: &str, field: &str, value: impl Into<String>) {
        self.item(area, item).entry(field.to_owned()).or_default().insert(value.into());
    }

    /// Creates the item if necessary.
    pub(crate) fn item(&mut self, area: &'static str, item: &str) -> &mut Fields {
        self.0.entry((area, item.to_owned())).or_default()
    }

    /// One `area/item/field: values` line per field.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for ((area, item), fields) in &self.0 {
            lines
                .extend(fields.iter().map(|(field, values)| format!("{area}/{item}/{field}: {}", join_values(values))));
        }
        lines
    }
}

pub(crate) fn join_values<'a>(values: impl IntoIterator<Item = &'a String>) -> String {
    let values: Vec<&str> = values.into_iter().map(String::as_str).collect();
    if values.is_empty() { "-".to_owned() } else { values.join(", ") }
}

/// A little-endian number. Bytes beyond the end of the data count as zero.
pub(crate) fn read_le(bytes: &[u8], offset: usize, length: usize) -> u64 {
    bytes.iter().skip(offset).take(length).rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// The lines of the dump's `sysfs` file, which has the format of `grep`, whose path is `BUS/devices/DEVICE/.../name`.
/// Returns the device and the line.
pub(crate) fn bus_attributes<'a>(sysfs: &'a str, bus: &str, name: &str) -> Vec<(&'a str, &'a str)> {
    let (prefix, suffix) = (format!("{bus}/devices/"), format!("/{name}:"));
    let parse = |line: &'a str| {
        let (path, value) = line.strip_prefix(&prefix)?.split_once(&suffix)?;
        Some((path.split('/').next()?, value))
    };
    sysfs.lines().filter_map(parse).collect()
}

pub(crate) fn device_attribute<'a>(sysfs: &'a str, bus: &str, device: &str, name: &str) -> Vec<&'a str> {
    bus_attributes(sysfs, bus, name).into_iter().filter(|(owner, _)| *owner == device).map(|(_, value)| value).collect()
}

//! Compares the facts of two guests and matches each difference with its reason in `jepsen/lab/q35/reasons`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};

use super::facts::{Facts, join_values};

/// The field of a difference in which one side lacks the whole item.
const PRESENT: &str = "present";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    area: &'static str,
    item: String,
    field: String,
    /// The values that only this side has.
    qemu: String,
    vmm: String,
}

pub(crate) struct Rule {
    pattern: String,
    reason: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {} -> {}", self.key(), self.qemu, self.vmm)
    }
}

impl Difference {
    fn key(&self) -> String {
        format!("{}/{}/{}", self.area, self.item, self.field)
    }

    fn matches(&self, rule: &Rule) -> bool {
        glob(&rule.pattern, &if rule.pattern.contains(" -> ") { self.to_string() } else { self.key() })
    }

    /// The reason of the first matching rule.
    pub(crate) fn reason<'a>(&self, rules: &'a [Rule]) -> Option<&'a str> {
        rules.iter().find(|rule| self.matches(rule)).map(|rule| rule.reason.as_str())
    }
}

/// Whether `text` matches `pattern`, in which `*` stands for any text.
pub(crate) fn glob(pattern: &str, text: &str) -> bool {
    let Some((literal, pattern)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(literal) else { return false };
    (0..=text.len()).filter_map(|start| text.get(start..)).any(|rest| glob(pattern, rest))
}

pub(crate) fn load_rules(path: &Path) -> Result<Vec<Rule>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    parse_rules(&text).with_context(|| format!("parse {}", path.display()))
}

/// Parses reasons, each followed by its indented patterns.
pub(crate) fn parse_rules(text: &str) -> Result<Vec<Rule>> {
    let (mut rules, mut reason) = (Vec::new(), None);
    for (index, line) in text.lines().enumerate() {
        if line.trim().is_empty() {
            reason = None;
        } else if line.trim_start().starts_with('#') {
            continue;
        } else if line.starts_with([' ', '\t']) {
            let reason: &str =
                reason.with_context(|| format!("line {}: a pattern must follow its reason", index + 1))?;
            rules.push(Rule { pattern: line.trim().to_owned(), reason: reason.to_owned() });
        } else {
            reason = Some(line.trim());
        }
    }
    Ok(rules)
}

pub(crate) fn differences(qemu: &Facts, vmm: &Facts) -> Vec<Difference> {
    let (mut differences, no_values) = (Vec::new(), BTreeSet::new());
    for key in qemu.0.keys().chain(vmm.0.keys()).collect::<BTreeSet<_>>() {
        let mut add = |field: &str, qemu: String, vmm: String| {
            differences.push(Difference { area: key.0, item: key.1.clone(), field: field.to_owned(), qemu, vmm });
        };
        match (qemu.0.get(key), vmm.0.get(key)) {
            (Some(qemu), Some(vmm)) => {
                for field in qemu.keys().chain(vmm.keys()).collect::<BTreeSet<_>>() {
                    let (qemu, vmm) = (qemu.get(field).unwrap_or(&no_values), vmm.get(field).unwrap_or(&no_values));
                    if qemu != vmm {
                        add(field, join_values(qemu.difference(vmm)), join_values(vmm.difference(qemu)));
                    }
                }
            }
            (Some(_), None) => add(PRESENT, "yes".to_owned(), "no".to_owned()),
            (None, _) => add(PRESENT, "no".to_owned(), "yes".to_owned()),
        }
    }
    differences
}

pub(crate) fn unused_patterns<'a>(differences: &[Difference], rules: &'a [Rule]) -> Vec<&'a str> {
    let is_unused = |rule: &&Rule| !differences.iter().any(|difference| difference.matches(rule));
    rules.iter().filter(is_unused).map(|rule| rule.pattern.as_str()).collect()
}

/// A table with one row per item and reason. Items of an area with identical rows share one.
pub(crate) fn markdown(differences: &[Difference], rules: &[Rule]) -> String {
    let mut by_item: BTreeMap<_, Vec<&Difference>> = BTreeMap::new();
    for difference in differences {
        let reason = difference.reason(rules).unwrap_or("**no reason**");
        by_item.entry((difference.area, &difference.item, reason)).or_default().push(difference);
    }
    let mut rows: Vec<[String; 5]> = Vec::new();
    for ((area, item, reason), group) in by_item {
        let cell = |side: fn(&Difference) -> &String| {
            group
                .iter()
                .map(|difference| format!("{}: {}", difference.field, side(difference)))
                .collect::<Vec<_>>()
                .join("; ")
        };
        let row = [area.to_owned(), item.clone(), cell(|it| &it.qemu), cell(|it| &it.vmm), reason.to_owned()];
        match rows.iter_mut().find(|existing_row| existing_row[0] == row[0] && existing_row[2..] == row[2..]) {
            Some(existing_row) => existing_row[1] = format!("{}, {item}", existing_row[1]),
            None => rows.push(row),
        }
    }
    let lines = rows.into_iter().map(|row| format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | ")));
    "| area | item | QEMU | Quorate | reason |\n|---|---|---|---|---|\n".to_owned() + &lines.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Vec<Difference> {
        let facts = |entries: &[(&str, &str, &str)]| {
            let mut facts = Facts::default();
            entries.iter().for_each(|(item, field, value)| facts.add("pci", item, field, *value));
            facts
        };
        let qemu = [("a", "caps", "PM"), ("a", "caps", "MSI"), ("a", "pin", "A"), ("b", "pin", "A"), ("c", "pin", "B")];
        differences(
            &facts(&qemu),
            &facts(&[("a", "caps", "PM"), ("a", "pin", "A"), ("a", "rev", "1"), ("d", "pin", "A")]),
        )
    }

    #[test]
    fn a_difference_lists_only_what_one_side_lacks() {
        let expected = [
            "a/caps: MSI -> -",
            "a/rev: - -> 1",
            "b/present: yes -> no",
            "c/present: yes -> no",
            "d/present: no -> yes",
        ];
        assert_eq!(
            example().iter().map(ToString::to_string).collect::<Vec<_>>(),
            expected.map(|line| format!("pci/{line}"))
        );
    }

    #[test]
    fn a_rule_explains_only_its_own_fields_and_values() {
        let text = "# Comment\nOmitted.\n  pci/*/present: yes -> no\n  pci/a/cap\n\nNo MSI.\n  pci/a/caps\n  pci/a/rev: - -> 2\n";
        let rules = parse_rules(text).expect("rules");
        let expected = [
            "| pci | a | rev: - | rev: 1 | **no reason** |",
            "| pci | a | caps: MSI | caps: - | No MSI. |",
            "| pci | b, c | present: yes | present: no | Omitted. |",
            "| pci | d | present: no | present: yes | **no reason** |",
        ];
        assert_eq!(markdown(&example(), &rules).lines().skip(2).collect::<Vec<_>>(), expected);
        assert_eq!(unused_patterns(&example(), &rules), ["pci/a/cap", "pci/a/rev: - -> 2"]);
    }

    #[test]
    fn a_pattern_needs_a_reason() {
        assert!(parse_rules("Reason.\n  a\n\n  b\n").is_err());
        parse_rules(&std::fs::read_to_string(super::super::REASONS_FILE).expect("the reasons")).expect("valid reasons");
    }
}

//! The `NAME.json` files that describe the guests (docs/development/outside-guests.md).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Manifest {
    pub cdrom: Option<String>,
    pub sata_disk: Option<String>,
    pub nic: Option<NicModel>,
    pub vcpus: u16,
    pub memory_mib: u64,
    pub hyperv: bool,
    pub nested: bool,
    pub steps: Vec<Step>,
    /// For each [`Step::Expect`].
    pub timeout_s: u64,
    /// Patterns of the console lines that are compared, unless they also match one in `ignore`.
    pub compare: Vec<String>,
    pub ignore: Vec<String>,
}

impl Default for Manifest {
    fn default() -> Self {
        Self {
            cdrom: None,
            sata_disk: None,
            nic: None,
            vcpus: 1,
            memory_mib: 128,
            hyperv: false,
            nested: false,
            steps: Vec::new(),
            timeout_s: 120,
            compare: vec!["*".to_owned()],
            ignore: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NicModel {
    Virtio,
    E1000e,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// Waits for this text on the serial console, after the previous match and the last migration.
    Expect(String),
    Send(String),
    /// Live-migrates the guest to a new process.
    Migrate,
}

impl Manifest {
    fn parse(text: &str) -> Result<Self> {
        let manifest: Self = serde_json::from_str(text)?;
        ensure!(manifest.cdrom.is_some() || manifest.sata_disk.is_some(), "set `cdrom` or `sata_disk`");
        let ends_with_check = matches!(manifest.steps.last(), Some(Step::Expect(text)) if !text.is_empty());
        ensure!(ends_with_check, "the last step must expect some text, or a guest that hangs would pass");
        // Only hostd can pass a disk's files to a sandboxed migration target.
        ensure!(manifest.sata_disk.is_none() || manifest.migrations() == 0, "a guest with `sata_disk` cannot migrate");
        Ok(manifest)
    }

    pub(crate) fn migrations(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step, Step::Migrate)).count()
    }

    pub(crate) fn load(directory: &Path, name: &str) -> Result<Self> {
        let path = directory.join(format!("{name}.json"));
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("parse {}", path.display()))
    }

    pub(crate) fn load_all(directory: &Path) -> Result<BTreeMap<String, Self>> {
        let mut guests = BTreeMap::new();
        for entry in std::fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))? {
            let file = entry?.file_name().to_string_lossy().into_owned();
            let Some(name) = file.strip_suffix(".json") else { continue };
            // The name becomes part of a shell command.
            let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
            ensure!(is_plain, "rename {file}: a guest's name may contain only letters, digits, - and _");
            guests.insert(name.to_owned(), Self::load(directory, name)?);
        }
        ensure!(!guests.is_empty(), "{} has no NAME.json: see docs/development/outside-guests.md", directory.display());
        Ok(guests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_must_respond_after_its_last_action() {
        let parse = |steps: &str| Manifest::parse(&format!(r#"{{"cdrom": "a.iso", "steps": [{steps}]}}"#));
        parse(r#"{"send": "a"}, "migrate", {"expect": "b"}"#).expect("a manifest");
        for steps in ["", r#"{"expect": "b"}, "migrate""#, r#"{"expect": ""}"#] {
            assert!(parse(steps).is_err_and(|error| error.to_string().contains("the last step")), "{steps}");
        }
    }
}

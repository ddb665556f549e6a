//! `quorate import`. Most tests use `--show -o json`, which needs no site; [`with_site`] has the others.

mod files;
mod kubevirt;
mod libvirt;
mod ovf;
mod proxmox;
mod resume;
mod untrusted;
mod vmx;
mod with_site;

use std::process::{Command, Output};

use serde_json::Value;

/// Runs `quorate import NAME OPTIONS --show` on a file with `content`, two hours east of UTC.
fn run(name: &str, content: impl AsRef<[u8]>, options: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(name), content).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["--socket", "none", "import", name, "--show"]).args(options);
    command.env("TZ", "EET-2").current_dir(dir.path()).output().unwrap()
}

/// The output of `--show -o json`.
struct Shown(Value);

#[track_caller]
fn show(name: &str, content: impl AsRef<[u8]>, options: &[&str]) -> Shown {
    let output = run(name, content, &[options, &["-o", "json"]].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Shown(serde_norway::from_slice(&output.stdout).unwrap())
}

#[track_caller]
fn rejects(name: &str, content: impl AsRef<[u8]>, options: &[&str], expected: &str) {
    let output = run(name, content, options);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(expected), "no {expected:?} in: {error}");
}

impl Shown {
    /// Compares the fields of the spec that `expected` has. Null stands for an omitted field.
    #[track_caller]
    fn has(&self, expected: Value) -> &Shown {
        fn project(found: &Value, expected: &Value) -> Value {
            match (found, expected) {
                (Value::Object(_), Value::Object(fields)) => {
                    fields.iter().map(|(key, field)| (key.clone(), project(&found[key], field))).collect()
                }
                (Value::Array(found), Value::Array(items)) if found.len() == items.len() => {
                    found.iter().zip(items).map(|(found, item)| project(found, item)).collect()
                }
                _ => found.clone(),
            }
        }
        assert_eq!(project(&self.0["spec"], &expected), expected, "{}", self.0);
        self
    }

    fn lines(&self, field: &str) -> Vec<&str> {
        self.0[field].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }

    /// Expects one notice that contains all of `parts`.
    #[track_caller]
    fn reports(&self, parts: &[&str]) -> &Shown {
        let notices = self.lines("not_imported");
        assert!(notices.iter().any(|it| parts.iter().all(|part| it.contains(part))), "no {parts:?} in {notices:#?}");
        self
    }

    /// Expects no notice that contains `part`.
    #[track_caller]
    fn omits(&self, part: &str) -> &Shown {
        let notices = self.lines("not_imported");
        assert!(notices.iter().all(|it| !it.contains(part)), "{part:?} in {notices:#?}");
        self
    }

    #[track_caller]
    fn copies(&self, commands: &[&str]) -> &Shown {
        assert_eq!(self.lines("copy_commands"), commands);
        self
    }
}

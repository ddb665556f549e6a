//! Runs ACPICA's `iasl` and `acpiexec` on a directory of raw ACPI tables.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::{acpi, dump};

/// The UUID of a PCI host bridge, revision 1, and a request for five controls (PCI Firmware Specification, 4.5.1).
const OSC_ARGUMENTS: &str =
    "(5b 4d db 33 f7 1f 1c 40 96 57 74 41 c0 3d d7 66) 1 3 (00 00 00 00 1f 00 00 00 1f 00 00 00)";
/// acpiexec limits a batch to 1023 characters.
const COMMANDS_PER_BATCH: usize = 16;

fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("run {command:?}: install the packages in jepsen/lab/packages.txt"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?} failed:\n{text}");
    Ok(text)
}

/// The directory for the disassembled tables.
fn source_directory(tables: &Path) -> PathBuf {
    tables.with_extension("source")
}

/// Returns the name and source of each table.
pub(crate) fn disassemble(tables: &Path) -> Result<Vec<(String, String)>> {
    dump::recreate_directory(&source_directory(tables))?;
    let disassemble_table = |name: String| {
        let prefix = source_directory(tables).join(&name);
        run(Command::new("iasl").arg("-p").arg(&prefix).arg("-d").arg(tables.join(&name)))?;
        Ok((name, String::from_utf8_lossy(&dump::read(&prefix.with_extension("dsl"))?).into_owned()))
    };
    dump::file_names(tables)?.into_iter().map(disassemble_table).collect()
}

fn execute(tables: &Path, commands: &[String]) -> Result<String> {
    let mut names = dump::file_names(tables)?;
    names.retain(|name| acpi::is_aml(name));
    let batch = |commands: &[String]| {
        run(Command::new("acpiexec").current_dir(tables).arg("-b").arg(commands.join(";")).args(&names))
    };
    commands.chunks(COMMANDS_PER_BATCH).map(batch).collect()
}

/// The path of each object, such as `_SB.PCI0._CRS`.
pub(crate) fn namespace(tables: &Path) -> Result<Vec<String>> {
    Ok(acpi::parse_paths(&execute(tables, &["paths".to_owned()])?))
}

/// Evaluates every object called `name` and returns acpiexec's output.
pub(crate) fn evaluate(tables: &Path, objects: &[String], name: &str, arguments: &str) -> Result<String> {
    let paths = objects.iter().filter(|path| path.ends_with(name));
    execute(tables, &paths.map(|path| format!("evaluate \\{path} {arguments}")).collect::<Vec<_>>())
}

/// Checks that all tables recompile, and that every `_CRS`, `_PRT` and `_OSC` evaluates without an error.
pub(crate) fn check(tables: &Path) -> Result<()> {
    for (name, source) in disassemble(tables)? {
        // In AML, asterisks also mark harmless remarks.
        let is_invalid = source.contains("Incorrect checksum") || (!acpi::is_aml(&name) && source.contains("**** "));
        ensure!(!is_invalid, "iasl finds the table {name} invalid: see {}", source_directory(tables).display());
        run(Command::new("iasl").current_dir(source_directory(tables)).args([
            "-p",
            "recompiled",
            &format!("{name}.dsl"),
        ]))?;
    }
    let objects = namespace(tables)?;
    for (name, arguments) in [("_CRS", ""), ("_PRT", ""), ("_OSC", OSC_ARGUMENTS)] {
        let output = evaluate(tables, &objects, name, arguments)?;
        let errors: Vec<&str> = output.lines().filter(|line| acpi::is_error(line)).collect();
        ensure!(errors.is_empty(), "acpiexec cannot evaluate {name}:\n{}", errors.join("\n"));
        let expected = objects.iter().filter(|path| path.ends_with(name)).count();
        let results = output.matches(" returned object ").count() + output.matches("status AE_BUFFER_OVERFLOW").count();
        ensure!(
            expected > 0 && results == expected,
            "{results} of {expected} {name} objects returned a value:\n{output}"
        );
    }
    Ok(())
}

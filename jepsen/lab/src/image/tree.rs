//! Content shared by the host and guest images: busybox and its applets, modules in load order, and binaries with their
//! shared libraries.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::cpio::Archive;
use super::modules::Module;
use super::packages::find_program;

/// Static busybox as /bin/busybox, and a link for each of its applets.
pub(crate) fn add_busybox(archive: &mut Archive) -> Result<()> {
    let busybox = find_program("busybox")?;
    if !shared_libraries(&busybox)?.is_empty() {
        bail!("{} is not static: install busybox-static", busybox.display());
    }
    archive.file("bin/busybox", 0o755, &read(&busybox)?);
    let list = Command::new(&busybox).arg("--list").output().context("run busybox --list")?;
    for applet in String::from_utf8_lossy(&list.stdout).lines().filter(|name| *name != "busybox") {
        archive.symlink(&format!("bin/{applet}"), "busybox");
    }
    Ok(())
}

/// Adds modules under /lib/modules, and a `load-order` file with one `FILE [PARAMETERS]` line per module.
pub(crate) fn add_modules(archive: &mut Archive, modules: &[Module], parameters: &[(&str, &str)]) {
    add_module_list(archive, "load-order", modules, parameters);
}

/// Like [`add_modules`], with another name for the list, so that the modules are not loaded at boot.
pub(crate) fn add_module_list(archive: &mut Archive, list_name: &str, modules: &[Module], parameters: &[(&str, &str)]) {
    let mut load_order = String::new();
    for module in modules {
        archive.file(&format!("lib/modules/{}.ko", module.name), 0o644, &module.bytes);
        let module_parameters = parameters.iter().find(|(name, _)| *name == module.name).map_or("", |(_, text)| *text);
        load_order.push_str(format!("{}.ko {module_parameters}", module.name).trim_end());
        load_order.push('\n');
    }
    archive.file(&format!("lib/modules/{list_name}"), 0o644, load_order.as_bytes());
}

/// Adds a binary at `path`, and returns the shared libraries that it needs.
pub(crate) fn add_program(archive: &mut Archive, path: &str, source: &Path) -> Result<BTreeSet<PathBuf>> {
    archive.file(path, 0o755, &read(source)?);
    shared_libraries(source)
}

/// Adds libraries at their paths on this machine, so that the loader finds them.
pub(crate) fn add_libraries(archive: &mut Archive, libraries: &BTreeSet<PathBuf>) -> Result<()> {
    for library in libraries {
        archive.file(&library.to_string_lossy(), 0o755, &read(library)?);
    }
    Ok(())
}

/// Lists a binary's libraries with ldd. An empty set means that it is static.
fn shared_libraries(program: &Path) -> Result<BTreeSet<PathBuf>> {
    let output = Command::new("ldd").arg(program).output().context("run ldd")?;
    let text = String::from_utf8_lossy(&output.stdout);
    if let Some(missing) = text.lines().find(|line| line.contains("not found")) {
        bail!(
            "{} needs a library that this machine lacks: {}; install the packages in jepsen/lab/packages.txt",
            program.display(),
            missing.trim()
        );
    }
    Ok(library_paths(&text))
}

pub(crate) fn library_paths(ldd: &str) -> BTreeSet<PathBuf> {
    ldd.lines()
        .flat_map(str::split_whitespace)
        .filter(|word| word.starts_with('/') && !word.ends_with(':'))
        .map(PathBuf::from)
        .collect()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ldd_names_libraries_and_the_loader() {
        let text = "\tlinux-vdso.so.1 (0x7f)\n\tlibm.so.6 => /lib/x86_64-linux-gnu/libm.so.6 (0x7f)\n\t/lib64/ld-linux-x86-64.so.2 (0x7f)\n";
        let paths: Vec<_> = library_paths(text).into_iter().collect();
        assert_eq!(paths, [PathBuf::from("/lib/x86_64-linux-gnu/libm.so.6"), "/lib64/ld-linux-x86-64.so.2".into()]);
    }
}

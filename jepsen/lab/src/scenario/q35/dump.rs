//! Reads the files of a guest's dump and passes them to the parsers.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::facts::Facts;
use super::{acpi, acpica, hardware};
use crate::image;

pub(crate) fn recreate_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory).with_context(|| format!("remove {}", directory.display()))?;
    }
    std::fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))
}

/// Unpacks the archive on a scratch disk, and erases its header so that the next guest's dump cannot be a stale one.
pub(crate) fn extract(disk: &Path, directory: &Path) -> Result<()> {
    recreate_directory(directory)?;
    image::run(Command::new("tar").arg("-xmf").arg(disk).arg("-C").arg(directory))?;
    let output = format!("of={}", disk.display());
    image::run(Command::new("dd").args(["if=/dev/zero", "count=2", "conv=notrunc", &output])).map(drop)
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}: run `lab show q35` to create the dump", path.display()))
}

/// The sorted names in a directory.
pub(crate) fn file_names(directory: &Path) -> Result<Vec<String>> {
    let entries = std::fs::read_dir(directory);
    let entries =
        entries.with_context(|| format!("list {}: run `lab show q35` to create the dump", directory.display()))?;
    let mut names: Vec<String> = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into()).collect();
    names.sort();
    Ok(names)
}

/// Parses a dump, and saves all its facts next to it for reference.
pub(crate) fn collect_facts(dump: &Path) -> Result<Facts> {
    let text = |name: &str| read(&dump.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let (mut facts, sysfs) = (Facts::default(), text("sysfs")?);
    hardware::add_cpu_facts(&mut facts, &text("cpuinfo")?, &sysfs);
    hardware::add_cpuid_facts(&mut facts, &text("cpuid")?);
    hardware::add_smbios_facts(&mut facts, &text("smbios")?);
    hardware::add_virtio_facts(&mut facts, &sysfs, &text("interrupts")?);
    hardware::add_input_facts(&mut facts, &sysfs);
    hardware::add_kernel_log_facts(&mut facts, &text("dmesg")?);
    for name in file_names(&dump.join("msr"))? {
        hardware::add_msr_facts(&mut facts, &name, &read(&dump.join("msr").join(&name))?);
    }
    let functions = dump.join("pci/devices");
    for address in file_names(&functions)? {
        hardware::add_pci_facts(&mut facts, &address, &read(&functions.join(&address).join("config"))?, &sysfs);
    }
    for kind in file_names(&dump.join("scsi"))? {
        let device = dump.join("scsi").join(&kind);
        for name in file_names(&device)? {
            hardware::add_scsi_facts(&mut facts, &kind, &name, &read(&device.join(&name))?);
        }
    }
    let tables = dump.join("acpi");
    for (name, source) in acpica::disassemble(&tables)? {
        acpi::add_table_facts(&mut facts, &name, &source);
    }
    let objects = acpica::namespace(&tables)?;
    acpi::add_device_facts(&mut facts, &sysfs, &objects, &acpica::evaluate(&tables, &objects, "_CRS", "")?);
    let path = dump.with_extension("facts");
    std::fs::write(&path, facts.lines().join("\n") + "\n").with_context(|| format!("write {}", path.display()))?;
    Ok(facts)
}

//! Archives with the programs that only the scenarios `topology` and `wireguard-throughput` need.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::cpio::Archive;
use super::host::LZ4;
use super::packages::{self, Packages, run};
use super::root_disk::{self, Kind};
use super::{Images, compress_cached, tree};
use crate::paths::LabDir;

/// The programs bring their own libraries and loader, which can differ from those of this machine in the images.
const TOOLS_DIR: &str = "opt/tools";
/// For `tc ... action mirred`.
const REDIRECT_MODULES: &[&str] = &["sch_ingress", "cls_matchall", "act_mirred"];

/// A cpio archive with `wg`, iperf3 and the modules in `/lib/modules/redirect-load-order`, to unpack on a small host.
pub(crate) fn host_archive(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let mut archive = Archive::default();
    add_programs(&mut archive, &packages::network_files(dir, on_progress)?, &["usr/bin/wg", "usr/bin/iperf3"])?;
    let modules = packages::fetch(dir, on_progress)?.host_kernel.modules.with_dependencies(REDIRECT_MODULES)?;
    tree::add_module_list(&mut archive, "redirect-load-order", &modules, &[]);
    compress_cached(dir, "host-tools.cpio", &archive.finish(), &["cat"])
}

/// The guest initrd with the agent, keepalived and `in.tftpd`. A boot server also has the network installer in `/srv`.
pub(crate) fn server_initrd(dir: &LabDir, is_boot_server: bool, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let (images, mut archive) = (Images::current(dir)?, Archive::default());
    let programs = ["usr/sbin/keepalived", "usr/sbin/in.tftpd"];
    add_programs(&mut archive, &packages::network_files(dir, on_progress)?, &programs)?;
    archive.file("etc/passwd", 0o644, b"root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n");
    if is_boot_server {
        add_installer(&mut archive, &packages::fetch(dir, on_progress)?, &images)?;
    }
    let tools = super::run_filter(LZ4, &archive.finish())?;
    compress_cached(dir, "guest-server-initrd", &[tree::read(&images.guest_agent_initrd)?, tools].concat(), &["cat"])
}

fn add_installer(archive: &mut Archive, packages: &Packages, images: &Images) -> Result<()> {
    let mut installer = Archive::default();
    installer.file("init", 0o755, include_bytes!("../../guest/install"));
    let installer = [tree::read(&images.guest_initrd)?, super::run_filter(LZ4, &installer.finish())?].concat();

    let mut system = Archive::default();
    for directory in ["proc", "sys", "dev", "etc"] {
        system.directory(directory);
    }
    tree::add_busybox(&mut system)?;
    system.file("sbin/init", 0o755, include_bytes!("../../guest-disk/installed"));
    system.file(
        "boot/initrd.gz",
        0o644,
        &super::run_filter(super::guest::GZIP, &root_disk::initrd(packages, Kind::Cloud)?)?,
    );

    let work = tempfile::tempdir().context("create a directory for GRUB")?;
    archive.file("srv/boot-sectors", 0o644, &root_disk::boot_sectors(work.path(), Kind::Cloud)?);
    archive.file("srv/vmlinuz", 0o644, &tree::read(&images.guest_kernel)?);
    archive.file("srv/installer", 0o644, &installer);
    archive.file("srv/system.cpio", 0o644, &system.finish());
    Ok(())
}

/// Adds programs of the tree `root` with their libraries, and a script in `/bin` that starts each.
fn add_programs(archive: &mut Archive, root: &Path, programs: &[&str]) -> Result<()> {
    let mut files = std::collections::BTreeSet::new();
    for program in programs {
        let command = root_disk::command_in(root, program)?;
        let (loader, arguments) = command.split_first().context("the command has no loader")?;
        files.extend(tree::library_paths(&run(Command::new(loader).arg("--list").args(arguments))?));
        files.extend([PathBuf::from(loader), root.join(program)]);
        let name = program.rsplit('/').next().unwrap_or(program);
        let script = format!(
            "#!/bin/sh\nexec /{TOOLS_DIR}/ld-linux-x86-64.so.2 --library-path /{TOOLS_DIR} /{TOOLS_DIR}/{name} \"$@\"\n"
        );
        archive.file(&format!("bin/{name}"), 0o755, script.as_bytes());
    }
    // The list also names the loader of this machine, as the one that a program requests.
    for file in files.iter().filter(|file| !file.starts_with("/lib64")) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        archive.file(&format!("{TOOLS_DIR}/{name}"), 0o755, &tree::read(file)?);
    }
    Ok(())
}

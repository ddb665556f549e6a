//! Builds a typical installation ISO: Debian's installer, bootable by BIOS and UEFI, with its prompts on the serial
//! console.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::packages::{run, unpack_cached};
use crate::paths::LabDir;

const GRUB_MENU: &str = "set timeout=0\nserial --unit=0\nterminal_output serial console\n\
    menuentry install {\n linux /linux quiet console=ttyS0 DEBIAN_FRONTEND=text\n initrd /initrd.gz\n}\n";

/// Builds the image, or returns the cached one.
pub(crate) fn build(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let release = std::fs::read_to_string("/etc/os-release").context("read /etc/os-release")?;
    let version = release
        .lines()
        .find_map(|line| line.strip_prefix("VERSION_ID="))
        .context("/etc/os-release has no VERSION_ID")?;
    let version = version.trim_matches('"');
    let package = format!("debian-installer-{version}-netboot-amd64");
    let image = dir.cache().join(format!("{package}-{}.iso", &blake3::hash(GRUB_MENU.as_bytes()).to_hex()[..8]));
    if !image.exists() {
        let files = unpack_cached(dir, &package, on_progress)?.join("usr/lib/debian-installer/images").join(version);
        on_progress("building the installer ISO image");
        build_iso(dir, &files.join("amd64/text/debian-installer/amd64"), &image)?;
    }
    Ok(image)
}

fn build_iso(dir: &LabDir, files: &Path, image: &Path) -> Result<()> {
    let work = tempfile::tempdir_in(dir.cache()).context("create a directory for the ISO image")?;
    let (root, temporary_iso) = (work.path().join("root"), work.path().join("iso"));
    std::fs::create_dir_all(root.join("boot/grub")).context("create a directory for GRUB")?;
    std::fs::write(root.join("boot/grub/grub.cfg"), GRUB_MENU).context("write GRUB's menu")?;
    for name in ["linux", "initrd.gz"] {
        std::fs::copy(files.join(name), root.join(name)).with_context(|| format!("copy {name} of the installer"))?;
    }
    run(Command::new("grub-mkrescue").arg("-o").arg(&temporary_iso).arg(&root))?;
    std::fs::rename(&temporary_iso, image).with_context(|| format!("move the ISO image to {}", image.display()))
}

//! `[firmware]` of hostd.toml.

use std::path::PathBuf;

use serde::Deserialize;

use super::{FirmwareFiles, FirmwareKind};

/// Files that replace those of the distribution.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirmwareOverrides {
    bios: Option<PathBuf>,
    vga_bios: Option<PathBuf>,
    network_boot: Option<PathBuf>,
    uefi: Option<FirmwareFiles>,
    secure_boot: Option<FirmwareFiles>,
}

impl FirmwareOverrides {
    /// Returns the first invalid key with the reason. It does not access the files.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        for kind in FirmwareKind::ALL {
            let Some(FirmwareFiles { code, variables }) = self.get(kind) else { continue };
            if kind.is_uefi() && variables.is_none() {
                return Err((kind.config_key(), "add `variables`, the template that belongs to `code`".to_owned()));
            }
            if let Some(path) = std::iter::once(code).chain(variables).find(|path| !path.is_absolute()) {
                return Err((kind.config_key(), format!("{} is not an absolute path", path.display())));
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, kind: FirmwareKind) -> Option<FirmwareFiles> {
        let single = |path: &Option<PathBuf>| path.clone().map(|code| FirmwareFiles { code, variables: None });
        match kind {
            FirmwareKind::Bios => single(&self.bios),
            FirmwareKind::VgaBios => single(&self.vga_bios),
            FirmwareKind::NetworkBoot => single(&self.network_boot),
            FirmwareKind::Uefi => self.uefi.clone(),
            FirmwareKind::SecureBoot => self.secure_boot.clone(),
        }
    }
}

//! One firmware descriptor (QEMU's `docs/interop/firmware.json`). Unknown keys and values are allowed, because the
//! format grows with QEMU.

use std::path::PathBuf;

use serde::Deserialize;

use super::{FirmwareFiles, FirmwareKind};

const Q35_PREFIX: &str = "pc-q35-";

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Descriptor {
    interface_types: Vec<String>,
    mapping: Mapping,
    targets: Vec<Target>,
    features: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Mapping {
    device: String,
    mode: Option<String>,
    executable: Option<FlashFile>,
    nvram_template: Option<FlashFile>,
    /// For devices other than flash.
    filename: Option<PathBuf>,
}

/// Its format is detected from the contents, as for a file without a descriptor.
#[derive(Deserialize)]
struct FlashFile {
    filename: PathBuf,
}

#[derive(Deserialize)]
struct Target {
    architecture: String,
    machines: Vec<String>,
}

impl Descriptor {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = textfile::decode(bytes).map_err(|error| error.to_string())?;
        let invalid = |cause: &str| format!("it is not a valid firmware descriptor: {cause}");
        let descriptor: Self = serde_json::from_str(&text).map_err(|error| invalid(&error.to_string()))?;
        let Some(kind) = descriptor.kind() else { return Ok(descriptor) };
        let files = descriptor.files().ok_or_else(|| invalid("`mapping` names no executable"))?;
        if kind.is_uefi() && files.variables.is_none() {
            return Err(invalid("`mapping` lacks `nvram-template`"));
        }
        if files.variables.iter().chain([&files.code]).any(|path| !path.is_absolute()) {
            return Err(invalid("a `filename` is not an absolute path"));
        }
        Ok(descriptor)
    }

    pub(super) fn files(&self) -> Option<FirmwareFiles> {
        let path = |file: &Option<FlashFile>| file.as_ref().map(|file| file.filename.clone());
        let code = path(&self.mapping.executable).or_else(|| self.mapping.filename.clone())?;
        Some(FirmwareFiles { code, variables: path(&self.mapping.nvram_template) })
    }

    /// `None` if the VMM cannot use this firmware.
    pub(super) fn kind(&self) -> Option<FirmwareKind> {
        if !self.targets.iter().any(Target::is_q35) {
            return None;
        }
        let has_interface = |interface: &str| self.interface_types.iter().any(|it| it == interface);
        // Builds for confidential guests only (SEV-SNP, TDX) are stateless or mapped as memory. Their features do not
        // identify them, because ordinary builds list SEV too.
        match (self.mapping.device.as_str(), self.mapping.mode.as_deref()) {
            ("memory", _) if has_interface("bios") && !has_interface("uefi") => Some(FirmwareKind::Bios),
            ("flash", None | Some("split")) if has_interface("uefi") => {
                let kind =
                    if self.has_feature("enrolled-keys") { FirmwareKind::SecureBoot } else { FirmwareKind::Uefi };
                self.has_code_for(kind).then_some(kind)
            }
            _ => None,
        }
    }

    /// Whether the features of the executable fit `kind`, whatever the template holds. Only Secure Boot guests have
    /// SMM, and without SMM a guest's kernel could replace the keys.
    pub(super) fn has_code_for(&self, kind: FirmwareKind) -> bool {
        let is_secure = kind == FirmwareKind::SecureBoot;
        self.has_feature("secure-boot") == is_secure && self.has_feature("requires-smm") == is_secure
    }

    fn has_feature(&self, feature: &str) -> bool {
        self.features.iter().any(|it| it == feature)
    }
}

impl Target {
    /// Any version of QEMU's Q35 machine counts, because the VMM's machine types have none of those versions.
    fn is_q35(&self) -> bool {
        self.architecture == "x86_64"
            && self.machines.iter().any(|pattern| {
                pattern.starts_with(Q35_PREFIX)
                    || pattern.strip_suffix('*').is_some_and(|it| Q35_PREFIX.starts_with(it))
            })
    }
}

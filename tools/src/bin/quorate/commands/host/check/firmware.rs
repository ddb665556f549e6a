//! The checks of the firmware and the TPM emulator. They use the same lookup as hostd.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use distro::Package;
use vmm_control::firmware::{
    FirmwareFiles, FirmwareKind, FirmwareLookup, FirmwareOverrides, LookupError, SWTPM, UnusableFile,
};
use vmm_control::probe::HostProbe;

use super::assess::NEEDS_KVM;
use super::report::Check;

type LookupResult = Result<FirmwareFiles, LookupError>;

pub(crate) struct FirmwareFacts {
    pub bios: LookupResult,
    vga_bios: LookupResult,
    network_boot: LookupResult,
    uefi: LookupResult,
    secure_boot: LookupResult,
    skipped: Vec<UnusableFile>,
    has_swtpm: bool,
}

impl FirmwareFacts {
    pub(crate) fn gather(overrides: &FirmwareOverrides) -> Self {
        let is_executable = Path::new(SWTPM).metadata().is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0);
        Self::find(FirmwareLookup::for_host(overrides), is_executable)
    }

    fn find(mut lookup: FirmwareLookup, has_swtpm: bool) -> Self {
        Self {
            bios: lookup.find(FirmwareKind::Bios),
            vga_bios: lookup.find(FirmwareKind::VgaBios),
            network_boot: lookup.find(FirmwareKind::NetworkBoot),
            uefi: lookup.find(FirmwareKind::Uefi),
            secure_boot: lookup.find(FirmwareKind::SecureBoot),
            skipped: lookup.skipped().to_vec(),
            has_swtpm,
        }
    }

    /// `kvm` is `None` if KVM is unusable.
    pub(crate) fn checks(&self, kvm: Option<&HostProbe>) -> Vec<Check> {
        let mut checks = vec![
            self.check_seabios(),
            check_lookup(
                "ipxe",
                FirmwareKind::NetworkBoot,
                &self.network_boot,
                "BIOS guests cannot boot from the network",
            ),
            check_lookup("ovmf", FirmwareKind::Uefi, &self.uefi, "UEFI guests cannot start"),
            self.secure_boot(kvm),
            self.check_swtpm(),
        ];
        checks.extend(self.skipped.iter().map(|file| {
            let fix =
                "correct the file, or mask its descriptor with an empty file of the same name in /etc/qemu/firmware";
            Check::warning("firmware", file.to_string(), "guests may get other firmware than intended", fix)
        }));
        checks
    }

    fn check_seabios(&self) -> Check {
        const NO_TEXT: &str = "BIOS guests show no text on the graphical console";
        match (&self.bios, &self.vga_bios) {
            (Ok(_), Err(_)) => check_lookup("seabios", FirmwareKind::VgaBios, &self.vga_bios, NO_TEXT),
            _ => check_lookup("seabios", FirmwareKind::Bios, &self.bios, "BIOS guests cannot start"),
        }
    }

    fn secure_boot(&self, kvm: Option<&HostProbe>) -> Check {
        const NAME: &str = "secure-boot";
        const CONSEQUENCE: &str = "guests with Secure Boot cannot start";
        match kvm {
            None => Check::not_checked(NAME, NEEDS_KVM),
            Some(HostProbe { has_smm: false, .. }) => {
                let fix = "use a kernel with CONFIG_KVM_SMM, on a machine with VT-x or AMD-V";
                Check::warning(NAME, "KVM has no system management mode (SMM)", CONSEQUENCE, fix)
            }
            Some(_) => check_lookup(NAME, FirmwareKind::SecureBoot, &self.secure_boot, CONSEQUENCE),
        }
    }

    fn check_swtpm(&self) -> Check {
        if self.has_swtpm {
            return Check::ok("swtpm", SWTPM);
        }
        let fix = Package::Swtpm.install_hint();
        Check::warning("swtpm", format!("{SWTPM} is missing or not executable"), "guests with a TPM cannot start", fix)
    }

    #[cfg(test)]
    pub(crate) fn all_present() -> Self {
        let [bios, vga_bios, network_boot, uefi, secure_boot] =
            std::array::from_fn(|_| Ok(FirmwareFiles { code: "/firmware".into(), variables: None }));
        Self { bios, vga_bios, network_boot, uefi, secure_boot, skipped: Vec::new(), has_swtpm: true }
    }
}

fn check_lookup(name: &'static str, kind: FirmwareKind, result: &LookupResult, consequence: &'static str) -> Check {
    match result {
        Ok(files) => Check::ok(name, files.code.display().to_string()),
        Err(LookupError { rejected, is_override, fix }) => {
            let missing = || format!("the {} is missing", kind.description());
            let detail = rejected.as_ref().map_or_else(missing, UnusableFile::to_string);
            match *is_override {
                true => Check::failed(name, detail, consequence, fix.clone()),
                false => Check::warning(name, detail, consequence, fix.clone()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::super::report::Status::{Failed, Warning};
    use super::*;

    #[test]
    fn each_problem_names_the_affected_guests_and_the_fix() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("etc/qemu/firmware")).unwrap();
        fs::write(root.path().join("etc/qemu/firmware/10-own.json"), "{").unwrap();
        let overrides = serde_json::from_value(json!({"network_boot": "/own.rom"})).unwrap();
        let facts = FirmwareFacts::find(FirmwareLookup::new(root.path(), overrides), false);
        let checks = facts.checks(None);
        let no_vga = FirmwareFacts { vga_bios: facts.vga_bios, ..FirmwareFacts::all_present() }.checks(None);
        for (checks, name, status, part, fix) in [
            (&checks, "seabios", Warning, "BIOS guests cannot start", Package::Seabios.install_hint()),
            (&no_vga, "seabios", Warning, "no text", Package::VgaBios.install_hint()),
            (&checks, "ipxe", Failed, "own.rom", "firmware.network_boot".to_owned()),
            (&checks, "ovmf", Warning, "the UEFI firmware is missing", Package::Ovmf.install_hint()),
            (&checks, "swtpm", Warning, "with a TPM", Package::Swtpm.install_hint()),
            (&checks, "firmware", Warning, "10-own.json", "mask".to_owned()),
        ] {
            let check = checks.iter().find(|check| check.name == name).unwrap();
            let text = serde_json::to_string(check).unwrap();
            assert!(check.status == status && text.contains(part) && text.contains(&fix), "{text}");
        }
    }
}

//! Looks up firmware in directory trees with the file names and descriptor features of real distributions.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::FirmwareKind::{Bios, NetworkBoot, SecureBoot, Uefi, VgaBios};
use super::*;

const SYSTEM: &str = "usr/share/qemu/firmware";
const LOCAL: &str = "etc/qemu/firmware";
const EDK2: &str = "usr/share/edk2/ovmf";
const ENROLLED: &[&str] = &["enrolled-keys", "requires-smm", "secure-boot"];

fn volume(bytes: usize) -> Vec<u8> {
    let mut image = vec![0; bytes];
    image[0x20..0x28].copy_from_slice(&(bytes as u64).to_le_bytes());
    image[0x28..0x2c].copy_from_slice(b"_FVH");
    // A NOP at the reset vector.
    image[bytes - 16] = 0x90;
    image
}

fn enrolled_template() -> Vec<u8> {
    let mut image = volume(540_672);
    image[0x64..0x67].copy_from_slice(b"\xaa\x55\x3f");
    let rest = b"\x06\0\0\0\x01\0\0\0\x61\xdf\xe4\x8b\xca\x93\xd2\x11\xaa\x0d\0\xe0\x98\x03\x2b\x8cP\0K\0\0\0k";
    image[0x88..][..rest.len()].copy_from_slice(rest);
    image
}

fn descriptor(code: &str, variables: &str, features: &[&str]) -> Value {
    let file = |name: &str| json!({"filename": format!("/{EDK2}/{name}"), "format": "raw"});
    json!({
        "interface-types": ["uefi"],
        "mapping": {"device": "flash", "mode": "split", "executable": file(code), "nvram-template": file(variables)},
        "targets": [{"architecture": "x86_64", "machines": ["pc-q35-*"]}],
        "features": features,
    })
}

fn custom() -> Value {
    descriptor("custom.fd", "OVMF_VARS.fd", &["verbose-static", "a-future-feature"])
}

struct TestHost(tempfile::TempDir);

impl TestHost {
    fn empty() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn without_descriptors(plain_code: &str) -> Self {
        let host = Self::empty();
        for name in [plain_code, "OVMF_CODE.secboot.fd", "custom.fd"] {
            host.write(EDK2, name, volume(3_653_632));
        }
        host.write(EDK2, "OVMF_VARS.fd", volume(540_672));
        host.write(EDK2, "OVMF_VARS.secboot.fd", enrolled_template());
        host
    }

    fn el9() -> Self {
        let host = Self::without_descriptors("OVMF_CODE.fd");
        for (name, descriptor) in [
            ("30-enrolled.json", descriptor("OVMF_CODE.secboot.fd", "OVMF_VARS.secboot.fd", ENROLLED)),
            ("40-sb.json", descriptor("OVMF_CODE.secboot.fd", "OVMF_VARS.fd", &ENROLLED[1..])),
            ("50-nosb.json", descriptor("OVMF_CODE.fd", "OVMF_VARS.fd", &["amd-sev-es", "verbose-dynamic"])),
        ] {
            host.write(SYSTEM, name, descriptor.to_string());
        }
        host
    }

    fn write(&self, directory: &str, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let directory = self.0.path().join(directory);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(name), contents).unwrap();
        directory.join(name)
    }

    fn lookup(&self) -> FirmwareLookup {
        FirmwareLookup::new(self.0.path(), FirmwareOverrides::default())
    }

    /// The names of the selected code and template.
    fn names(&self, kind: FirmwareKind) -> [String; 2] {
        let files = self.lookup().find(kind).unwrap();
        [files.code, files.variables.unwrap()].map(|path| path.file_name().unwrap().to_str().unwrap().to_owned())
    }
}

#[test]
fn debian_keeps_its_files_with_and_without_descriptors_with_ovmf_with_seabios() {
    let minimal = TestHost::empty();
    fs::create_dir_all(minimal.0.path().join("usr/share")).unwrap();
    std::os::unix::fs::symlink("/usr/share/OVMF", minimal.0.path().join("usr/share/OVMF")).unwrap();
    for mut lookup in [FirmwareLookup::for_host(&FirmwareOverrides::default()), minimal.lookup()] {
        for (kind, [code, variables]) in [(Uefi, kind::OVMF[0]), (SecureBoot, kind::OVMF_SECURE_BOOT[0])] {
            assert_eq!(lookup.find(kind), Ok(FirmwareFiles { code: code.into(), variables: Some(variables.into()) }));
        }
        assert!(lookup.skipped().is_empty(), "{:?}", lookup.skipped());
    }
    for (kind, path) in [(Bios, kind::SEABIOS_PATH), (VgaBios, kind::VGA_BIOS_PATHS[0])] {
        assert_eq!(FirmwareLookup::for_host(&FirmwareOverrides::default()).find(kind).unwrap().code, Path::new(path));
    }
}

#[test]
fn enterprise_linux_gets_the_smm_build_only_for_secure_boot() {
    let el8 = TestHost::without_descriptors("OVMF_CODE.cc.fd");
    let mut sev = descriptor("OVMF_CODE.cc.fd", "OVMF_VARS.fd", &["amd-sev", "amd-sev-es"]);
    sev["targets"][0]["machines"] = json!(["pc-q35-rhel8.6.0"]);
    sev["mapping"].as_object_mut().unwrap().remove("mode");
    el8.write(SYSTEM, "50-cc.json", sev.to_string());
    let bare = ["OVMF_CODE.fd", "OVMF_CODE.cc.fd"].map(|code| (TestHost::without_descriptors(code), code));
    for (host, code) in bare.into_iter().chain([(TestHost::el9(), "OVMF_CODE.fd"), (el8, "OVMF_CODE.cc.fd")]) {
        assert_eq!(host.names(Uefi), [code, "OVMF_VARS.fd"]);
        assert_eq!(host.names(SecureBoot), ["OVMF_CODE.secboot.fd", "OVMF_VARS.secboot.fd"]);
    }
}

#[test]
fn the_uefi_build_of_oracle_linux_needs_no_descriptor() {
    let (host, names) = (TestHost::empty(), ["OVMF_CODE.pure-efi.fd", "OVMF_VARS.pure-efi.fd"]);
    host.write("usr/share/OVMF", names[0], volume(3_653_632));
    host.write("usr/share/OVMF", names[1], volume(540_672));
    assert_eq!(host.names(Uefi), names);
}

#[test]
fn option_roms_are_found_on_each_distribution() {
    for (directory, names) in [
        ("usr/lib/ipxe/qemu", ["pxe-virtio.rom", "pxe-e1000e.rom"]),
        ("usr/share/qemu", ["pxe-virtio.rom", "pxe-e1000e.rom"]),
        ("usr/share/ipxe/qemu", ["pxe-virtio.rom", "pxe-e1000e.rom"]),
        ("usr/share/ipxe", ["1af41000.rom", "808610d3.rom"]),
    ] {
        let host = TestHost::empty();
        let [virtio, e1000e] = names.map(|name| host.write(directory, name, b"\x55\xaa"));
        assert_eq!(host.lookup().find(NetworkBoot).unwrap().code, virtio);
        assert_eq!(e1000e_rom(&virtio), Some(e1000e));
    }
    let host = TestHost::empty();
    let error = host.lookup().find(VgaBios).unwrap_err();
    assert!(error.rejected.is_none() && error.fix.contains(VgaBios.package_name()), "{error:?}");
    let vga = host.write("usr/share/seavgabios", "vgabios-stdvga.bin", b"\x55\xaa");
    assert_eq!(host.lookup().find(VgaBios).unwrap().code, vga);
}

#[test]
fn a_bios_descriptor_precedes_the_known_path() {
    let (host, mut bios) = (TestHost::empty(), custom());
    let [_, own] = ["usr/share/seabios", "opt"].map(|it| host.write(it, "bios-256k.bin", vec![1_u8; 256 << 10]));
    bios["interface-types"] = json!(["bios"]);
    bios["mapping"] = json!({"device": "memory", "filename": "/opt/bios-256k.bin"});
    host.write(LOCAL, "50-bios.json", bios.to_string());
    assert_eq!(host.lookup().find(Bios).unwrap().code, own);
    for blank in [0_u8, 0xff] {
        fs::write(&own, vec![blank; 256 << 10]).unwrap();
        assert_ne!(host.lookup().find(Bios).unwrap().code, own);
    }
}

#[test]
fn local_descriptors_are_sorted_by_name_and_replace_or_mask() {
    let host = TestHost::el9();
    for (name, code) in [
        ("99-own.json", "OVMF_CODE.fd"),
        ("10-own.json.rpmsave", "OVMF_CODE.fd"),
        ("10-own.json", "custom.fd"),
        ("50-nosb.json", "custom.fd"),
    ] {
        let path = host.write(LOCAL, name, format!("\u{feff}{}\r\n", custom()));
        assert_eq!(host.names(Uefi)[0], code, "{name}");
        fs::remove_file(path).unwrap();
    }
    for (kind, name) in [(Uefi, "50-nosb.json"), (SecureBoot, "30-enrolled.json")] {
        let mask = host.write(LOCAL, name, "");
        assert_eq!(host.lookup().find(kind).unwrap_err().rejected.unwrap().path, mask);
    }
}

#[test]
fn descriptors_of_unsupported_builds_are_not_selected() {
    let host = TestHost::el9();
    for (pointer, value) in [
        ("/mapping/mode", json!("stateless")),
        ("/mapping/mode", json!("combined")),
        ("/mapping/device", json!("memory")),
        ("/targets/0/architecture", json!("i386")),
        ("/targets/0/machines", json!(["pc-i440fx-*", "microvm"])),
        ("/features", json!(["requires-smm"])),
        ("/features", json!(["secure-boot", "enrolled-keys"])),
    ] {
        let mut descriptor = custom();
        *descriptor.pointer_mut(pointer).unwrap() = value;
        host.write(LOCAL, "10-own.json", descriptor.to_string());
        let mut lookup = host.lookup();
        for kind in [Uefi, SecureBoot] {
            assert!(!lookup.find(kind).unwrap().code.ends_with("custom.fd"), "{descriptor}");
        }
        assert!(lookup.skipped().is_empty(), "{descriptor}");
    }
}

#[test]
fn unusable_descriptors_are_skipped_with_their_cause() {
    let host = TestHost::el9();
    host.write(EDK2, "code-2m.fd", volume(1_966_080));
    host.write(EDK2, "vars-2m.fd", volume(131_072));
    host.write(EDK2, "code.qcow2", b"QFI\xfb");
    host.write(EDK2, "zeros.fd", vec![0_u8; 3_653_632]);
    host.write(EDK2, "partial.fd", &volume(4 << 20)[..3_653_632]);
    let plain = |code: &str, variables: &str| descriptor(code, variables, &[]).to_string();
    for (text, cause) in [
        ("{\n,".to_owned(), "line 2"),
        (" ".repeat(65 << 10), "larger than 64 KiB"),
        (custom().to_string().replace("/usr", "usr"), "not an absolute path"),
        (custom().to_string().replace("nvram-template", "nvram"), "lacks `nvram-template`"),
        (plain("code-2m.fd", "OVMF_VARS.fd"), "not the code of a 4 MiB build"),
        (plain("custom.fd", "vars-2m.fd"), "not the variable template of a 4 MiB build"),
        (plain("zeros.fd", "OVMF_VARS.fd"), "not a UEFI firmware volume"),
        (plain("partial.fd", "OVMF_VARS.fd"), "reset vector"),
        (plain("code.qcow2", "OVMF_VARS.fd"), "qemu-img convert"),
        (plain("custom.fd", "OVMF_VARS.secboot.fd"), "it enables Secure Boot"),
        (plain("missing.fd", "OVMF_VARS.fd"), "No such file"),
        (plain(".", "OVMF_VARS.fd"), "not a regular file"),
    ] {
        host.write(LOCAL, "10-own.json", text);
        let mut lookup = host.lookup();
        assert!(lookup.find(Uefi).unwrap().code.ends_with("OVMF_CODE.fd"), "{cause}");
        assert!(matches!(lookup.skipped(), [file] if file.cause.contains(cause)), "{:?}", lookup.skipped());
        assert!(lookup.skipped()[0].to_string().contains("10-own.json"), "{cause}");
    }
    for number in 0..256 {
        host.write(LOCAL, &format!("{number}.json"), "");
    }
    assert_eq!(host.lookup().skipped()[0].cause, "it has more than 256 entries");
}

#[test]
fn an_override_wins_and_has_no_fallback() {
    let host = TestHost::el9();
    let find = |kind, code: &str, variables: &str| {
        let files = json!({"code": format!("/{EDK2}/{code}"), "variables": format!("/{EDK2}/{variables}")});
        let overrides = serde_json::from_value(json!({"uefi": files, "secure_boot": files})).unwrap();
        FirmwareLookup::new(host.0.path(), overrides).find(kind)
    };
    assert!(find(SecureBoot, "custom.fd", "OVMF_VARS.secboot.fd").unwrap().code.ends_with("custom.fd"));
    for (kind, code, variables, cause) in [
        (Uefi, "missing.fd", "OVMF_VARS.fd", "No such file"),
        (Uefi, "OVMF_CODE.secboot.fd", "OVMF_VARS.fd", "a build for Secure Boot"),
        (SecureBoot, "OVMF_CODE.fd", "OVMF_VARS.secboot.fd", "a build without Secure Boot"),
        (SecureBoot, "OVMF_CODE.secboot.fd", "OVMF_VARS.fd", "does not enable Secure Boot"),
    ] {
        let error = find(kind, code, variables).unwrap_err();
        assert!(error.is_override && error.fix.contains(kind.config_key()), "{error:?}");
        assert!(error.rejected.unwrap().cause.contains(cause), "{cause}");
    }
}

//! End-to-end tests of system management mode (SMM), with a tiny firmware that mimics UEFI's Secure Boot setup, and
//! with OVMF. A software KVM (kvm_pvm) has no SMM, so the tests are skipped there; `tests/emulated_host.sh` runs them
//! on a host that has it.

use std::arch::global_asm;
use std::path::Path;

use serde_json::json;
use vmm::machine::{kvm, smm};
use vmm_control::{ExitReason, LiveMigrationLimits};

use crate::support::esp;
use crate::support::migration::{load, run, save_while};
use crate::support::{TestVm, wait_for};

global_asm!(
    ".pushsection .rodata",
    ".global quorate_smm_start",
    "quorate_smm_start:",
    ".code16",
    "cli",
    // Operand size prefix for a 32-bit base.
    ".byte 0x66",
    "lgdt cs:[0x3000]",
    "mov eax, cr0",
    "or al, 1",
    "mov cr0, eax",
    ".byte 0x66, 0xea",
    ".long 0xffff0100",
    ".word 8",
    ".global quorate_smm_start_end",
    "quorate_smm_start_end:",
    // The firmware. The test checks its output.
    ".global quorate_smm_firmware",
    "quorate_smm_firmware:",
    ".code32",
    "mov ax, 16",
    "mov ds, ax",
    "mov es, ax",
    "mov ss, ax",
    "mov esp, 0x7000",
    "cld",
    // Install a handler at the default SMI entry point, which relocates SMBASE.
    "mov esi, 0xffff1000",
    "mov edi, 0x38000",
    "mov ecx, 0x100",
    "rep movsb",
    "mov dx, 0x630",
    "mov eax, 0x21",
    "out dx, eax",
    "mov al, 1",
    "out 0xb2, al",
    // Install the relocated handler, and the first letter that it prints.
    "mov esi, 0xffff2000",
    "mov edi, 0x2f08000",
    "mov ecx, 0x100",
    "rep movsb",
    "mov byte ptr [0x2f00000], 0x61",
    // Close SMRAM: G_SMRAME, then T_EN.
    "mov ecx, 0x9d",
    "mov bl, 8",
    "call 8f",
    "mov ecx, 0x9e",
    "mov bl, 1",
    "call 8f",
    "call 7f",
    // Lock SMRAM and try to reopen it; then do the same with SMI_EN.
    "mov ecx, 0x9d",
    "mov bl, 0x18",
    "call 8f",
    "mov ecx, 0x9e",
    "mov bl, 0",
    "call 8f",
    "mov byte ptr [0x2f00000], 0x21",
    "call 7f",
    "mov ecx, 0xf8a0",
    "mov bl, 0x10",
    "call 8f",
    "mov dx, 0x630",
    "mov eax, 0x20",
    "out dx, eax",
    // Write a byte of the variable store, first outside SMM and then from the handler.
    "mov byte ptr [0xffc05000], 0x10",
    "mov byte ptr [0xffc05000], 0x3f",
    "mov byte ptr [0xffc05000], 0xff",
    "mov al, byte ptr [0xffc05000]",
    "mov dx, 0x3f8",
    "out dx, al",
    "mov al, 2",
    "out 0xb2, al",
    "mov al, byte ptr [0xffc05000]",
    "mov dx, 0x3f8",
    "out dx, al",
    // Print the alphabet from the handler, forever.
    "1: mov al, 1",
    "out 0xb2, al",
    "mov ecx, 100000",
    "2: dec ecx",
    "jnz 2b",
    "jmp 1b",
    // Print the handler's memory as seen outside SMM, or - if it is hidden.
    "7: mov al, byte ptr [0x2f00000]",
    "cmp al, 0xff",
    "jne 3f",
    "mov al, 0x2d",
    "3: mov dx, 0x3f8",
    "out dx, al",
    "ret",
    // Writes BL to register CX of bus 0.
    "8: mov eax, ecx",
    "and eax, 0xfffffffc",
    "or eax, 0x80000000",
    "mov dx, 0xcf8",
    "out dx, eax",
    "mov dx, cx",
    "and dx, 3",
    "add dx, 0xcfc",
    "mov al, bl",
    "out dx, al",
    "ret",
    ".global quorate_smm_firmware_end",
    "quorate_smm_firmware_end:",
    // SMBASE in the 64-bit SMM save state area.
    ".global quorate_smm_first_handler",
    "quorate_smm_first_handler:",
    ".code16",
    "mov esi, 0x3ff00",
    "mov dword ptr [esi], 0x2f00000",
    "mov dx, 0x3f8",
    "mov al, 0x3e",
    "out dx, al",
    "rsm",
    ".global quorate_smm_first_handler_end",
    "quorate_smm_first_handler_end:",
    ".global quorate_smm_handler",
    "quorate_smm_handler:",
    "in al, 0xb2",
    "cmp al, 2",
    "je 5f",
    "mov esi, 0x2f00000",
    "mov al, byte ptr [esi]",
    "mov dx, 0x3f8",
    "out dx, al",
    "inc byte ptr [esi]",
    "cmp byte ptr [esi], 0x7b",
    "jne 4f",
    "mov byte ptr [esi], 0x61",
    "4: rsm",
    "5: mov esi, 0xffc05000",
    "mov byte ptr [esi], 0x10",
    "mov byte ptr [esi], 0x24",
    "mov byte ptr [esi], 0xff",
    "rsm",
    ".global quorate_smm_handler_end",
    "quorate_smm_handler_end:",
    ".popsection",
);

unsafe extern "C" {
    static quorate_smm_start: u8;
    static quorate_smm_start_end: u8;
    static quorate_smm_firmware: u8;
    static quorate_smm_firmware_end: u8;
    static quorate_smm_first_handler: u8;
    static quorate_smm_first_handler_end: u8;
    static quorate_smm_handler: u8;
    static quorate_smm_handler_end: u8;
}

fn between(start: *const u8, end: *const u8) -> &'static [u8] {
    // SAFETY: both labels are in one read-only section, `end` after `start`, as the assembly above lays them out.
    unsafe { std::slice::from_raw_parts(start, end as usize - start as usize) }
}

/// A firmware image with the code above at its expected offsets in the last 64 KiB.
fn firmware() -> Vec<u8> {
    let segments: [u64; 4] = [0xffff_3008 << 16 | 23, 0, 0x00cf_9b00_0000_ffff, 0x00cf_9300_0000_ffff];
    let segments: Vec<u8> = segments.iter().flat_map(|segment| segment.to_le_bytes()).collect();
    let parts = [
        (0, between(&raw const quorate_smm_start, &raw const quorate_smm_start_end)),
        (0x100, between(&raw const quorate_smm_firmware, &raw const quorate_smm_firmware_end)),
        (0x1000, between(&raw const quorate_smm_first_handler, &raw const quorate_smm_first_handler_end)),
        (0x2000, between(&raw const quorate_smm_handler, &raw const quorate_smm_handler_end)),
        (0x3000, &segments),
        // A jump to the start.
        (0xfff0, &[0xe9, 0x0d, 0x00]),
    ];
    let mut image = vec![0; 128 << 10];
    for (at, part) in parts {
        image[(64 << 10) + at..][..part.len()].copy_from_slice(part);
    }
    image
}

fn machine(code: &Path, first_variables: &Path) -> TestVm {
    let mut vm = TestVm::new("");
    std::fs::write(vm.path("variables"), []).unwrap();
    let variables = json!({"id": "EFIVARS", "path": vm.path("variables")});
    let firmware =
        json!({"code": code, "variables": variables, "first_variables": first_variables, "secure_boot": true});
    vm.set("machine", json!("q-uefi-1")).set("kernel", json!("")).set("cmdline", json!(""));
    vm.set("firmware", firmware).set("memory_bytes", json!(64u64 << 20));
    vm
}

fn flat_machine(dir: &Path) -> TestVm {
    let (code, variables) = (dir.join("code"), dir.join("first"));
    std::fs::write(&code, firmware()).unwrap();
    std::fs::write(&variables, vec![b'.'; vmm_control::variables::IMAGE_BYTES]).unwrap();
    machine(&code, &variables)
}

/// Expected output, in order: the first handler; SMRAM hidden when closed and when locked; a variable byte that only
/// the handler can write; then the handler's letters.
const EXPECTED_OUTPUT: &str = ">--.$abcdef";

#[test]
fn only_the_firmwares_handler_sees_its_memory_and_writes_variables_with_smm() {
    smm::check_kvm_support(&kvm::open().unwrap()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut vm = flat_machine(dir.path());
    vm.start().wait_console(EXPECTED_OUTPUT);
    assert!(vm.console().starts_with(EXPECTED_OUTPUT), "{}", vm.console());
}

#[test]
fn handler_survives_migration_and_restarts_on_reset_with_smm() {
    smm::check_kvm_support(&kvm::open().unwrap()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut first = flat_machine(dir.path());
    first.start().wait_console(EXPECTED_OUTPUT);
    let saved = save_while(
        &first,
        Some(LiveMigrationLimits { bytes_per_second: Some(1 << 20), ..LiveMigrationLimits::default() }),
    );
    let mut second = flat_machine(dir.path());
    second.add_args(&["--incoming"]).start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    wait_for("the next letters", || (second.console().len() > 30).then_some(()));
    let output = first.console()[EXPECTED_OUTPUT.len() - 1..].to_owned() + &second.console();
    let follows = |pair: &[u8]| pair[1] == if pair[0] == b'z' { b'a' } else { pair[0] + 1 };
    assert!(output.as_bytes().windows(2).all(follows), "{output}");
    assert!(client.request(vmm_control::Call::Reset { id: 1 }).error.is_none());
    // A reset reopens SMRAM, but the variable keeps its new value.
    second.wait_console(&EXPECTED_OUTPUT.replace('.', "$"));
}

#[test]
fn secure_boot_is_rejected_without_smm() {
    assert!(smm::check_kvm_support(&kvm::open().unwrap()).is_err(), "this test needs a KVM without SMM");
    let dir = tempfile::tempdir().unwrap();
    let mut vm = flat_machine(dir.path());
    assert_eq!(vm.start().wait_exit().code(), Some(i32::from(ExitReason::StartFailed.exit_code())));
    let detail = vm.report().unwrap().detail;
    assert!(detail.contains("Secure Boot") && !vm.path("started-41").exists(), "{detail}");
}

const CODE: &str = "/usr/share/OVMF/OVMF_CODE_4M.secboot.fd";
/// With the keys of Microsoft and Debian.
const VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.ms.fd";
const UNSIGNED: &str = "/boot/memtest86+x64.efi";
const SHIM: &str = "/usr/lib/shim/shimx64.efi.signed";
const GRUB: &str = "/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed";

/// A UEFI guest whose boot disk has these files.
fn uefi(binaries: &[(&[u8; 11], &str)]) -> TestVm {
    smm::check_kvm_support(&kvm::open().unwrap()).unwrap();
    let files = binaries.iter().map(|(_, path)| *path);
    for path in [CODE, VARIABLES].into_iter().chain(files) {
        assert!(Path::new(path).exists(), "{path} is missing");
    }
    let binaries: Vec<_> = binaries.iter().map(|(name, path)| (*name, std::fs::read(path).unwrap())).collect();
    let mut vm = machine(Path::new(CODE), Path::new(VARIABLES));
    std::fs::write(vm.path("root"), esp::disk(&binaries)).unwrap();
    let disks = json!([{"id": "root", "path": vm.path("root")}]);
    vm.set("disks", disks).set("memory_bytes", json!(256u64 << 20)).add_args(&["--sandbox"]);
    vm
}

#[test]
fn uefi_rejects_an_unsigned_binary_and_keeps_its_variables_with_smm_with_ovmf_with_memtest() {
    let mut vm = uefi(&[(b"BOOTX64 EFI", UNSIGNED)]);
    vm.start().wait_console("Access Denied");
    let variables = std::fs::File::open(vm.path("variables")).unwrap();
    let (_, image) = vmm_control::variables::VariableFile::open(variables).unwrap();
    assert!(image.is_some_and(|image| image != std::fs::read(VARIABLES).unwrap()), "only the handler can write them");
}

#[test]
fn uefi_boots_what_is_signed_with_smm_with_ovmf_with_shim() {
    let mut vm = uefi(&[(b"BOOTX64 EFI", SHIM), (b"GRUBX64 EFI", GRUB)]);
    vm.start().wait_console("grub>");
}

//! End-to-end tests with stock SeaBIOS on any KVM: it detects the machine and boots the right disk.

use std::arch::global_asm;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

use serde_json::{Value, json};
use vmm::machine::layout::Layout;
use vmm::saved::payload::PayloadKind;
use vmm::saved::stream::{Item, SaveStreamReader};
use vmm_control::{Call, LiveMigrationLimits};

use crate::support::migration::{assert_rejected, load, run, save, save_while};
use crate::support::screenshot::Screenshot;
use crate::support::{TestVm, wait_for};

pub(super) const BIOS: &str = "/usr/share/seabios/bios-256k.bin";
const VGA_BIOS: &str = "/usr/share/seabios/vgabios-stdvga.bin";

global_asm!(
    ".pushsection .rodata",
    ".code16",
    // A boot sector that first calls the BIOS to wait half a second, which relies on RTC interrupts.
    ".global quorate_patient_boot_sector",
    "quorate_patient_boot_sector:",
    "sti",
    "mov ah, 0x86",
    "mov cx, 7",
    "xor dx, dx",
    "int 0x15",
    // A boot sector: prints with the BIOS, waits for that, and powers off.
    ".global quorate_boot_sector",
    "quorate_boot_sector:",
    "cld",
    "xor ax, ax",
    "mov ds, ax",
    "call 3f",
    ".asciz \"the disk boots\"",
    "3: pop si",
    "1: lodsb",
    "test al, al",
    "jz 2f",
    "mov ah, 0x0e",
    "mov bx, 7",
    "int 0x10",
    "jmp 1b",
    // The BIOS flushes the serial port on timer ticks.
    "2: sti",
    "mov cx, 4",
    "4: hlt",
    "loop 4b",
    "mov dx, 0x604",
    "mov ax, 0x2000",
    "out dx, ax",
    "hlt",
    // A boot sector that prints and then idles.
    ".global quorate_sign",
    "quorate_sign:",
    "cld",
    "xor ax, ax",
    "mov ds, ax",
    "call 3f",
    ".asciz \"the disk stays\"",
    "3: pop si",
    "1: lodsb",
    "test al, al",
    "jz 2f",
    "mov ah, 0x0e",
    "mov bx, 7",
    "int 0x10",
    "jmp 1b",
    "2: sti",
    "hlt",
    "jmp 2b",
    // A boot sector that prints the next letter on each tick, forever. The letter is stored at 1 MiB, above the hole in
    // RAM.
    ".global quorate_alphabet",
    "quorate_alphabet:",
    "sti",
    "mov ax, 0xffff",
    "mov es, ax",
    "mov dx, 0x3f8",
    "5: mov byte ptr es:[0x10], 0x61",
    "6: mov al, byte ptr es:[0x10]",
    "out dx, al",
    "hlt",
    "inc byte ptr es:[0x10]",
    "cmp byte ptr es:[0x10], 0x7b",
    "jne 6b",
    "jmp 5b",
    ".global quorate_alphabet_end",
    "quorate_alphabet_end:",
    ".popsection",
);

unsafe extern "C" {
    static quorate_patient_boot_sector: u8;
    static quorate_boot_sector: u8;
    static quorate_sign: u8;
    static quorate_alphabet: u8;
    static quorate_alphabet_end: u8;
}

/// A 1 MiB disk with this code in its boot sector.
pub(super) fn disk(code: &[u8]) -> Vec<u8> {
    let mut disk = vec![0; 1 << 20];
    disk[..code.len()].copy_from_slice(code);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk
}

fn between(start: *const u8, end: *const u8) -> &'static [u8] {
    // SAFETY: both labels are in one read-only section, `end` after `start`, as the assembly above lays them out.
    unsafe { std::slice::from_raw_parts(start, end as usize - start as usize) }
}

pub(super) fn machine(code: &[u8]) -> TestVm {
    assert!(Path::new(BIOS).exists(), "{BIOS} is missing; run `make setup`");
    let mut vm = TestVm::new("");
    let disks: Vec<Value> = [("root", disk(code)), ("data", vec![0; 1 << 20])]
        .into_iter()
        .map(|(id, disk)| {
            std::fs::write(vm.path(id), disk).unwrap();
            json!({"id": id, "path": vm.path(id)})
        })
        .collect();
    vm.set("machine", json!("q-bios-1")).set("kernel", json!("")).set("cmdline", json!(""));
    vm.set("firmware", json!({"code": BIOS, "vga_bios": VGA_BIOS})).set("disks", json!(disks));
    vm.set("log_level", json!("debug"));
    vm
}

#[test]
fn a_bios_boots_the_first_disk_with_seabios() {
    let mut vm = machine(between(&raw const quorate_boot_sector, &raw const quorate_sign));
    let code = vm.start().wait_exit().code();
    assert_eq!(code, Some(0), "{}\n{}", vm.console(), vm.log());
    assert!(vm.console().contains("the disk boots"), "{}", vm.console());
}

#[test]
fn a_bios_boots_a_disk_on_virtio_scsi_before_any_behind_it_with_seabios() {
    let mut vm = machine(between(&raw const quorate_boot_sector, &raw const quorate_alphabet));
    let another = between(&raw const quorate_alphabet, &raw const quorate_alphabet_end);
    std::fs::write(vm.path("data"), disk(another)).unwrap();
    let on = |id: &str, bus| json!({"id": id, "path": vm.path(id), "bus": bus});
    let disks = json!([on("root", "scsi"), on("data", "virtio")]);
    vm.set("disks", disks);
    let code = vm.start().wait_exit().code();
    assert_eq!(code, Some(0), "{}\n{}", vm.console(), vm.log());
    assert!(vm.console().contains("the disk boots"), "{}", vm.console());
}

#[test]
fn a_bios_waits_by_the_interrupts_of_the_clock_with_seabios() {
    let code = between(&raw const quorate_patient_boot_sector, &raw const quorate_alphabet);
    let mut vm = machine(code);
    let code = vm.start().wait_exit().code();
    assert_eq!(code, Some(0), "{}\n{}", vm.console(), vm.log());
    assert!(vm.console().contains("the disk boots"), "{}", vm.console());
}

/// An ISO image that boots this code: the El Torito boot record in sector 17, the catalog in 18, the code in 19.
pub(super) fn iso(code: &[u8]) -> Vec<u8> {
    const SECTOR: usize = 2048;
    let mut image = vec![0; 64 * SECTOR];
    let record = &mut image[17 * SECTOR..];
    record[..7].copy_from_slice(b"\0CD001\x01");
    record[7..30].copy_from_slice(b"EL TORITO SPECIFICATION");
    record[0x47..0x4b].copy_from_slice(&18u32.to_le_bytes());
    let catalog = &mut image[18 * SECTOR..];
    catalog[0] = 1;
    catalog[0x1c..0x20].copy_from_slice(&[0xaa, 0x55, 0x55, 0xaa]);
    // No-emulation boot of one 512-byte sector, at sector 19.
    catalog[0x20] = 0x88;
    catalog[0x26..0x28].copy_from_slice(&1u16.to_le_bytes());
    catalog[0x28..0x2c].copy_from_slice(&19u32.to_le_bytes());
    image[19 * SECTOR..][..code.len()].copy_from_slice(code);
    image
}

#[test]
fn a_bios_boots_a_cd_rom_where_no_disk_boots_with_seabios() {
    let mut vm = machine(&[]);
    std::fs::write(vm.path("root"), vec![0; 1 << 20]).unwrap();
    let code = between(&raw const quorate_boot_sector, &raw const quorate_sign);
    std::fs::write(vm.path("iso"), iso(code)).unwrap();
    let medium = json!({"name": "boot.iso", "path": vm.path("iso")});
    vm.set("cdroms", json!([{"id": "cd1"}, {"id": "cd2", "medium": medium}]));
    let code = vm.start().wait_exit().code();
    assert_eq!(code, Some(0), "{}\n{}", vm.console(), vm.log());
    assert!(vm.console().contains("the disk boots"), "{}", vm.console());
}

#[test]
fn a_medium_is_changed_while_the_guest_runs_with_seabios() {
    let code = between(&raw const quorate_alphabet, &raw const quorate_alphabet_end);
    let mut vm = machine(code);
    for image in ["first", "second"] {
        std::fs::write(vm.path(image), iso(&[])).unwrap();
    }
    std::fs::write(vm.path("text"), "no image").unwrap();
    let medium = json!({"name": "first", "path": vm.path("first")});
    vm.set("cdroms", json!([{"id": "cd1", "medium": medium}]));
    vm.start().wait_console("abc");
    let mut client = vm.client();
    // Returns the drive's medium afterwards, and the error message, if any.
    let mut change = |name: Option<&str>| {
        let bytes = name.map_or(0, |name| std::fs::metadata(vm.path(name)).unwrap().len());
        let call = Call::SetMedium { drive: "cd1".to_owned(), name: name.map(str::to_owned), bytes };
        let reply = match name {
            Some(name) => client.request_with_fd(call, File::open(vm.path(name)).unwrap().as_fd()),
            None => client.request(call),
        };
        (client.status().media["cd1"].clone(), reply.error.map(|fault| fault.message))
    };
    let named = |name: &str| Some(name.to_owned());
    assert_eq!(change(Some("second")), (named("second"), None));
    let (medium, error) = change(Some("text"));
    assert!(error.is_some_and(|message| message.contains("not a multiple of the sector size")));
    assert_eq!(medium, named("second"), "a rejected medium does not eject the current one");
    assert_eq!(change(None), (None, None));
}

/// The state of the tablet's controller in a saved guest.
fn tablet_controller(saved: &[u8]) -> Value {
    let (header, mut reader) = SaveStreamReader::start(saved).unwrap();
    let shape = &header.shape;
    reader.accept(&Layout::for_machine(shape.machine, shape.memory_bytes, shape.max_memory_bytes));
    loop {
        match reader.next_item().unwrap() {
            Item::State(state) if state.kind == PayloadKind::Pci => return state.data["00:02.0"]["controller"].clone(),
            Item::End => panic!("there is no PCI bus"),
            _ => {}
        }
    }
}

/// The BIOS log line for the tablet's controller. The BIOS enumerates the tablet but does not use it.
const FOUND: &str = "XHCI at 00:02.0";

#[test]
fn bios_enumerates_the_tablet_and_boots_with_seabios() {
    let mut vm = machine(between(&raw const quorate_boot_sector, &raw const quorate_sign));
    let code = vm.set("tablet", json!(true)).start().wait_exit().code();
    let log = vm.log();
    assert_eq!(code, Some(0), "{}\n{log}", vm.console());
    assert!(vm.console().contains("the disk boots"), "{}", vm.console());
    let connected = "XHCI port #1: 0x00200e03, powered, enabled, pls 0, speed 3 [High]";
    assert!(log.contains(FOUND) && log.contains(connected), "{log}");
    assert!(!log.contains("failed") && !log.contains("WARNING"), "{log}");
}

#[test]
fn guest_migrated_without_a_tablet_gets_it_after_a_reset_with_seabios() {
    let code = || between(&raw const quorate_alphabet, &raw const quorate_alphabet_end);
    let mut first = machine(code());
    first.start().wait_console("abcdefg");
    let saved = save(&first);
    let mut second = machine(code());
    second.set("tablet", json!(true)).add_args(&["--incoming"]).start();
    load(&second, &saved);
    let mut client = run(&second, 42);
    second.wait_console("xyzabc");
    assert!(!second.log().contains(FOUND));
    assert!(client.request(Call::Reset { id: 1 }).error.is_none());
    wait_for("the controller", || second.log().contains(FOUND).then_some(()));
    second.wait_console("abcdefg");
    let saved = save(&second);
    assert_eq!(tablet_controller(&saved)["slots"]["1"]["state"], "addressed", "the BIOS has addressed the tablet");
    // The guest cannot migrate back to a machine without a tablet.
    let mut third = machine(code());
    assert_rejected(third.add_args(&["--incoming"]), &saved, "tablet is true, here it is false");
}

#[test]
fn bios_guest_survives_live_migration_with_seabios() {
    let code = || between(&raw const quorate_alphabet, &raw const quorate_alphabet_end);
    let mut first = machine(code());
    first.start().wait_console("abcdefg");
    // Slow enough for the guest to keep writing during pre-copy.
    let saved = save_while(
        &first,
        Some(LiveMigrationLimits { bytes_per_second: Some(1 << 20), ..LiveMigrationLimits::default() }),
    );
    let mut second = machine(code());
    second.add_args(&["--incoming"]).start();
    load(&second, &saved);
    run(&second, 42);
    wait_for("the next letters", || (second.console().len() > 30).then_some(()));
    let output = first.console() + &second.console();
    let letters = output.rsplit('\n').next().unwrap().as_bytes();
    let follows = |pair: &[u8]| pair[1] == if pair[0] == b'z' { b'a' } else { pair[0] + 1 };
    assert!(letters.len() > 30 && letters.windows(2).all(follows), "{output}");
}

/// A firmware image that keeps printing `letter` from the ROM.
fn printing_rom(letter: u8, bytes: usize) -> TestVm {
    let mut image = vec![0; bytes];
    // mov dx, 0x3f8; mov al, LETTER; out dx, al; loop $; jmp to the second instruction
    image[bytes - 16..][..10].copy_from_slice(&[0xba, 0xf8, 0x03, 0xb0, letter, 0xee, 0xe2, 0xfe, 0xeb, 0xf9]);
    let mut vm = TestVm::new("");
    let code = vm.path("rom");
    std::fs::write(&code, image).unwrap();
    vm.set("machine", json!("q-bios-1")).set("kernel", json!("")).set("cmdline", json!(""));
    vm.set("firmware", json!({"code": code}));
    vm
}

#[test]
fn a_migrated_guest_keeps_its_firmware_until_a_reset() {
    let mut source = printing_rom(b'a', 128 << 10);
    source.start().wait_console("aaa");
    for (letter, bytes, epoch) in [(b'b', 256 << 10, 42), (b'c', 128 << 10, 43)] {
        let mut target = printing_rom(letter, bytes);
        target.add_args(&["--incoming"]).start();
        load(&target, &save(&source));
        run(&target, epoch);
        target.wait_console("aaa");
        source = target;
    }
    assert!(source.client().request(Call::Reset { id: 1 }).error.is_none());
    source.wait_console("ccc");
}

/// Waits for the boot messages on the display and returns the screenshot.
fn wait_for_boot_text(vm: &TestVm) -> Screenshot {
    let font = std::fs::read(VGA_BIOS).unwrap();
    wait_for("the boot sector's text on the display", || {
        let screenshot = Screenshot::of(vm);
        let text = screenshot.text(&font);
        let is_whole = text.starts_with("SeaBIOS (version") && text.contains("Booting from Hard Disk");
        (is_whole && text.contains("the disk stays")).then_some(screenshot)
    })
}

#[test]
fn bios_text_is_displayed_and_survives_migration_with_seabios() {
    let code = || between(&raw const quorate_sign, &raw const quorate_alphabet);
    let mut first = machine(code());
    first.start().wait_console("the disk stays");
    let shown = wait_for_boot_text(&first);
    assert_eq!((shown.width, shown.height), (720, 400));
    let mut second = machine(code());
    second.add_args(&["--incoming"]).start();
    load(&second, &save(&first));
    let mut client = run(&second, 42);
    assert!(Screenshot::of(&second) == shown);
    assert!(client.request(Call::Reset { id: 1 }).error.is_none());
    second.wait_console("the disk stays");
    wait_for_boot_text(&second);
}

/// Bit 0 of IA32_MISC_ENABLE of each vCPU in a saved guest.
fn fast_strings(saved: &[u8]) -> Vec<u64> {
    let (header, mut reader) = SaveStreamReader::start(saved).unwrap();
    let shape = &header.shape;
    reader.accept(&Layout::for_machine(shape.machine, shape.memory_bytes, shape.max_memory_bytes));
    let mut bits = Vec::new();
    loop {
        match reader.next_item().unwrap() {
            Item::State(state) if state.kind == PayloadKind::Vcpu => {
                bits.push(state.data["msrs"][0x1a0.to_string()].as_u64().unwrap() & 1);
            }
            Item::End => return bits,
            _ => {}
        }
    }
}

/// Checks kvm_intel and kvm_amd. A software KVM may set the bit itself; the unit test in `cpu::msr` covers that case.
#[test]
fn every_vcpu_has_fast_strings_at_boot_and_after_a_reset_with_seabios() {
    for reset in [false, true] {
        let mut vm = machine(between(&raw const quorate_alphabet, &raw const quorate_alphabet_end));
        vm.set("vcpus", json!(2)).start().wait_console("abc");
        if reset {
            let banners = || vm.console().matches("SeaBIOS").count();
            let before = banners();
            assert!(vm.client().request(Call::Reset { id: 1 }).error.is_none());
            wait_for("the second boot", || (banners() > before).then_some(()));
        }
        assert_eq!(fast_strings(&save(&vm)), [1, 1], "reset: {reset}");
    }
}

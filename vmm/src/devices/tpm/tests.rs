use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use vmm_control::variables::IMAGE_BYTES;
use vmm_control::{DiskConfig, DiskFault};

use super::registers::{BUFFER_BYTES, Registers, TpmErrorCode};
use super::*;
use crate::bus::MmioDevice;
use crate::devices::block::{DiskFaults, DiskFiles};
use crate::firmware::variables::UefiVariableStore;
use crate::lease::quiesce::{DiskGate, Quiesce};
use crate::sandbox;

const LOC_CTRL: u64 = 0x08;
const START: u64 = 0x4c;
const BUFFER: u64 = 0x80;
const TIMEOUT: Duration = Duration::from_secs(60);

/// TPM2_Startup(CLEAR), TPM2_GetRandom(16) and TPM2_Clear by the platform.
const STARTUP: &[u8] = &[0x80, 1, 0, 0, 0, 12, 0, 0, 1, 0x44, 0, 0];
const RANDOM: &[u8] = &[0x80, 1, 0, 0, 0, 12, 0, 0, 1, 0x7b, 0, 16];
const CLEAR: &[u8] = &[0x80, 2, 0, 0, 0, 27, 0, 0, 1, 0x26, 0x40, 0, 0, 0x0c, 0, 0, 0, 9, 0x40, 0, 0, 9, 0, 0, 0, 0, 0];
/// TPM2_PCR_Extend(16, SHA-256 of "1111…").
fn extend() -> Vec<u8> {
    let start = [0x80, 2, 0, 0, 0, 65, 0, 0, 1, 0x82, 0, 0, 0, 16, 0, 0, 0, 9, 0x40, 0, 0, 9, 0, 0, 0, 0, 0];
    [&start[..], &[0, 0, 0, 1, 0, 0x0b], &[0x11; 32]].concat()
}
/// TPM2_PCR_Read of the same PCR.
const READ_PCR: &[u8] = &[0x80, 1, 0, 0, 0, 20, 0, 0, 1, 0x7e, 0, 0, 0, 1, 0, 0x0b, 3, 0, 0, 1];

fn code(response: &[u8]) -> u32 {
    u32::from_be_bytes(response[6..10].try_into().unwrap())
}

#[test]
fn a_driver_requests_the_locality_writes_a_command_and_reads_the_response() {
    let mut registers = Registers::default();
    let read = |registers: &Registers, at: u64| {
        let mut word = [0; 4];
        registers.read(at, &mut word);
        u32::from_le_bytes(word)
    };
    // Linux and edk2 check for a valid, idle CRB and read its buffer addresses.
    assert_eq!((read(&registers, 0x30) & 0xff, read(&registers, 0), read(&registers, 0x44)), (0x11, 0x81, 2));
    assert_eq!([0x58, 0x5c, 0x64, 0x68].map(|at| read(&registers, at)), [0xf80, 0xfed4_0080, 0xf80, 0xfed4_0080]);
    for (at, byte) in (BUFFER..).zip(RANDOM) {
        assert_eq!(registers.write(at, &[*byte]), None);
    }
    assert_eq!(registers.write(START, &1u32.to_le_bytes()), None, "the locality was not requested");
    registers.write(LOC_CTRL, &1u32.to_le_bytes());
    registers.write(0x40, &1u32.to_le_bytes());
    assert_eq!((read(&registers, 0), read(&registers, 0x0c), read(&registers, 0x44)), (0x83, 1, 0));
    assert_eq!(registers.write(START, &1u32.to_le_bytes()).unwrap(), RANDOM);
    assert_eq!(registers.write(START, &1u32.to_le_bytes()), None, "a command is already running");
    registers.write(BUFFER, &[7; 8]);
    assert_eq!((read(&registers, START), read(&registers, BUFFER)), (1, 0x0180), "the TPM owns the buffer");
    registers.set_response(&[1, 2, 3, 4, 5]);
    assert_eq!((read(&registers, START), read(&registers, BUFFER), read(&registers, BUFFER + 4)), (0, 0x0403_0201, 5));
}

#[test]
fn a_command_with_an_invalid_length_is_rejected() {
    for length in [0u32, 9, BUFFER_BYTES as u32 + 1, u32::MAX] {
        let mut registers = Registers::default();
        registers.write(LOC_CTRL, &[1]);
        registers.write(BUFFER + 2, &length.to_be_bytes());
        assert_eq!(registers.write(START, &[1]), None);
        let mut response = [0; 10];
        registers.read(BUFFER, &mut response);
        assert_eq!(response, *TpmErrorCode::CommandSize.to_response(), "{length}");
        assert!(!registers.is_running());
    }
    let mut registers = Registers::default();
    for at in [0, 3, 0x7f, BUFFER - 1, MMIO_BYTES - 1, MMIO_BYTES - 4, u64::MAX] {
        registers.write(at, &[0xff; 8]);
        registers.read(at, &mut [0; 8]);
    }
}

struct NoFaults;

impl DiskFaults for NoFaults {
    fn report_stop(&self, fault: DiskFault) {
        panic!("{fault:?}");
    }
}

/// A guest with swtpm as its TPM.
struct Guest {
    gate: Arc<DiskGate>,
    variables: Arc<UefiVariableStore>,
    tpm: Arc<Tpm>,
    window: TpmMmio,
}

fn emulator() -> Emulator {
    Emulator::start(Path::new("/usr/bin/swtpm"), Some(65534)).expect("this test needs root and the swtpm package")
}

impl Guest {
    fn new(dir: &Path, is_new_here: bool) -> Self {
        Self::of(emulator(), dir, is_new_here)
    }

    fn of(emulator: Emulator, dir: &Path, is_new_here: bool) -> Self {
        let config = DiskConfig { id: "EFIVARS".to_owned(), path: dir.join("vars"), ..DiskConfig::default() };
        let (gate, files) = (DiskGate::new(), DiskFiles::by_path());
        let variables = match is_new_here {
            true => UefiVariableStore::new_closed(config, files, gate.clone(), Arc::new(NoFaults)),
            false => {
                UefiVariableStore::open(config, files, gate.clone(), Arc::new(NoFaults), || Ok(vec![1; IMAGE_BYTES]))
            }
        }
        .unwrap();
        let tpm = Tpm::new(emulator, variables.clone()).unwrap();
        Self { gate, variables, window: TpmMmio(tpm.clone()), tpm }
    }

    fn begin(&mut self, command: &[u8]) {
        self.window.write(LOC_CTRL, &[1]);
        self.window.write(BUFFER, command);
        self.window.write(START, &[1]);
    }

    fn has_response(&mut self) -> bool {
        let mut start = [0];
        self.window.read(START, &mut start);
        start == [0]
    }

    fn end(&mut self) -> Vec<u8> {
        let until = Instant::now() + TIMEOUT;
        while !self.has_response() {
            assert!(Instant::now() < until, "no response");
            std::thread::yield_now();
        }
        let mut response = vec![0; 80];
        self.window.read(BUFFER, &mut response);
        response
    }

    fn run(&mut self, command: &[u8]) -> Vec<u8> {
        self.begin(command);
        self.end()
    }

    /// The permanent state in the file.
    fn persisted(&self) -> Option<Vec<u8>> {
        self.variables.read_tpm().unwrap()
    }
}

fn vars_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("vars"), []).unwrap();
    dir
}

#[test]
fn keys_survive_a_reset_and_a_host_failure_but_pcrs_do_not_with_swtpm() {
    let dir = vars_dir();
    let mut guest = Guest::new(dir.path(), false);
    guest.tpm.power_on().unwrap();
    assert_eq!(code(&guest.run(RANDOM)), 0x100, "TPM2_Startup is required first");
    assert_eq!(code(&guest.run(STARTUP)), 0);
    let first = guest.persisted().expect("a new TPM's state is persisted before its first response");
    assert_eq!(code(&guest.run(CLEAR)), 0);
    let second = guest.persisted().unwrap();
    assert!(second != first, "the owner seed has changed");
    let blank = guest.run(READ_PCR);
    assert_eq!(code(&guest.run(&extend())), 0);
    let measured = guest.run(READ_PCR);
    assert!(code(&measured) == 0 && measured != blank);

    guest.tpm.power_on().unwrap();
    assert_eq!(code(&guest.run(STARTUP)), 0);
    assert_eq!(guest.run(READ_PCR)[30..], blank[30..]);
    drop(guest);
    // Another host, which has only the file.
    let mut guest = Guest::new(dir.path(), false);
    let persisted = guest.persisted().unwrap();
    guest.tpm.power_on().unwrap();
    assert_eq!(code(&guest.run(STARTUP)), 0);
    // The seeds are at the same offsets; only startup counters differ.
    let same = persisted.iter().zip(guest.persisted().unwrap()).filter(|(old, new)| **old == *new).count();
    assert!(same > persisted.len() * 9 / 10, "{same} of {} bytes", persisted.len());
}

#[test]
fn a_response_waits_until_its_change_is_persisted_across_migration_with_swtpm() {
    let dir = vars_dir();
    let (first, second) = (emulator(), emulator());
    migrate_tpm(dir.path(), first, second);
}

/// The child process of the next test.
#[test]
#[ignore = "run by another test; a seccomp violation kills its process"]
fn a_tpm_under_filters() {
    let dir = std::env::var(DIR_VARIABLE).unwrap();
    let (first, second) = (emulator(), emulator());
    // The filters apply to the installing thread and to the threads that it starts.
    let body = move || {
        sandbox::filter_calls().unwrap();
        migrate_tpm(Path::new(&dir), first, second);
    };
    std::thread::spawn(body).join().unwrap();
}

const DIR_VARIABLE: &str = "QUORATE_TEST_PLACE";

#[test]
fn the_sandbox_leaves_a_tpm_what_it_needs_with_swtpm() {
    let dir = vars_dir();
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "devices::tpm::tests::a_tpm_under_filters", "--ignored", "--nocapture", "--test-threads=1"])
        .env(DIR_VARIABLE, dir.path())
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&[child.stdout, child.stderr].concat()).into_owned();
    assert!(child.status.success() && output.contains("1 passed"), "{output}");
}

fn migrate_tpm(dir: &Path, first: Emulator, second: Emulator) {
    let mut guest = Guest::of(first, dir, false);
    guest.tpm.power_on().unwrap();
    guest.run(STARTUP);
    guest.run(&extend());
    let measured = guest.run(READ_PCR);
    guest.gate.close();
    guest.begin(CLEAR);
    let saved = serde_json::to_value(guest.tpm.save().unwrap()).unwrap();
    assert!(!guest.has_response(), "no response while the gate is closed");
    guest.variables.cancel_and_drain(Instant::now() + TIMEOUT).unwrap();
    guest.variables.close();

    let mut target = Guest::of(second, dir, true);
    target.tpm.restore(serde_json::from_value(saved).unwrap()).unwrap();
    assert!(!target.has_response(), "the variables file is not open yet");
    target.variables.reopen().unwrap();
    assert_eq!(code(&target.end()), 0);
    assert!(target.persisted().is_some());
    assert_eq!(target.run(READ_PCR)[30..], measured[30..], "the PCR values migrate");
}

#[test]
fn damaged_states_are_rejected_with_swtpm() {
    let dir = vars_dir();
    let mut guest = Guest::new(dir.path(), false);
    guest.tpm.power_on().unwrap();
    guest.run(STARTUP);
    let saved = serde_json::to_value(guest.tpm.save().unwrap()).unwrap();
    let restore = |path: &[&str], value: serde_json::Value| {
        let mut saved = saved.clone();
        *path.iter().fold(&mut saved, |at, name| &mut at[name]) = value;
        serde_json::from_value(saved).map_err(|error| error.to_string()).and_then(|saved| {
            let target = Guest::new(dir.path(), true);
            target.tpm.restore(saved).map_err(|error| error.to_string())
        })
    };
    restore(&["version"], 1.into()).unwrap();
    restore(&["version"], 2.into()).unwrap_err();
    restore(&["registers", "buffer"], "AAAA".into()).unwrap_err();
    restore(&["registers", "is_running"], true.into()).unwrap_err();
    restore(&["permanent"], "AAAA".into()).unwrap_err();
    assert!(!format!("{:?}", guest.tpm.save().unwrap()).contains("permanent"), "keys must not be logged");
}

#[test]
fn a_failed_tpm_reports_failure_with_swtpm() {
    let dir = vars_dir();
    let mut guest = Guest::new(dir.path(), false);
    guest.tpm.power_on().unwrap();
    guest.run(STARTUP);
    let persisted = guest.persisted();
    guest.tpm.drop_emulator();
    assert_eq!(code(&guest.run(RANDOM)), TpmErrorCode::Failure as u32);
    guest.tpm.power_on().expect("a guest restarts without its TPM");
    assert_eq!(code(&guest.run(STARTUP)), TpmErrorCode::Failure as u32);

    let mut target = Guest::new(dir.path(), true);
    target.tpm.restore(guest.tpm.save().unwrap()).unwrap();
    guest.variables.close();
    target.variables.reopen().unwrap();
    assert_eq!(code(&target.run(STARTUP)), 0, "the TPM works again on the destination");
    assert!(persisted.is_some() && target.persisted().is_some());
}

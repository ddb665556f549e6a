//! `lab show firmware`: the VMM and Debian's QEMU alternately boot the same disk with the same firmware on one emulated
//! host. Measures the time to GRUB and to userland.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::guest::GUEST_BOOT_TIMEOUT;
use super::stage::{ScenarioContext, first_line};
use super::table::{ResultTable, format_median_and_max};
use crate::control::PowerAction;
use crate::machine::EMULATOR;
use crate::nbd::ROOT_DISK;
use crate::state::HostId;

const HOST: HostId = HostId(1);
const MEMORY_MIB: u64 = 256;
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The emulator occasionally hangs a host.
const MAX_ATTEMPTS: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hypervisor {
    Vmm,
    Qemu,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Firmware {
    Bios,
    Uefi,
}

impl Firmware {
    /// Serial markers for the start of the boot loader and for userland. GRUB prints nothing there under UEFI.
    fn boot_markers(self) -> [&'static str; 2] {
        let boot_loader = match self {
            Firmware::Bios => "Welcome to GRUB",
            Firmware::Uefi => "BdsDxe: starting",
        };
        [boot_loader, "quorate-guest up"]
    }
}

type BootCase = (Firmware, Hypervisor);

pub(crate) async fn run(stage: &mut ScenarioContext, rounds: u32) -> Result<()> {
    let mut times: BTreeMap<(BootCase, usize), Vec<f64>> = BTreeMap::new();
    let mut failed_attempts = 0;
    for round in 0..rounds {
        for firmware in [Firmware::Bios, Firmware::Uefi] {
            let mut hypervisors = [Hypervisor::Vmm, Hypervisor::Qemu];
            hypervisors.rotate_left(round as usize % 2);
            for hypervisor in hypervisors {
                stage.log_step(&format!("round {} of {rounds}: {hypervisor:?} by {firmware:?}", round + 1));
                let seconds = boot_with_retries(stage, (firmware, hypervisor), &mut failed_attempts).await?;
                println!("  GRUB after {:.1} s, userland after {:.1} s", seconds[0], seconds[1]);
                for (mark, seconds) in seconds.into_iter().enumerate() {
                    times.entry(((firmware, hypervisor), mark)).or_default().push(seconds);
                }
            }
        }
    }
    let mut table = ResultTable::default();
    for (((firmware, hypervisor), mark), seconds) in &mut times {
        table.row(
            &format!("{firmware:?}, {hypervisor:?}: until {:?}", firmware.boot_markers()[*mark]),
            format_median_and_max(seconds),
            "",
        );
    }
    table.row("runs retried after an emulator failure", failed_attempts.to_string(), "");
    table.print();
    Ok(())
}

/// Reboots the host first, because one that has run guests is slower.
async fn boot_with_retries(
    stage: &ScenarioContext,
    boot_case: BootCase,
    failed_attempts: &mut u32,
) -> Result<[f64; 2]> {
    for _ in 0..MAX_ATTEMPTS {
        stage.power(HOST, PowerAction::Off).await?;
        stage.power(HOST, PowerAction::On).await?;
        stage.sh(HOST, "[ -x /usr/bin/hostd ] && /sbin/service hostd stop; true").await?;
        match measure_boot(stage, boot_case).await {
            Ok(seconds) => return Ok(seconds),
            Err(error) => println!("  failed ({})", first_line(&error)),
        }
        *failed_attempts += 1;
    }
    bail!("all {MAX_ATTEMPTS} attempts failed")
}

async fn measure_boot(stage: &ScenarioContext, (firmware, hypervisor): BootCase) -> Result<[f64; 2]> {
    let (disk, variables) = (format!("/dev/disk/by-id/virtio-{ROOT_DISK}"), "/tmp/variables");
    let command = match hypervisor {
        Hypervisor::Vmm => {
            let config = json!({
                "vm": "4dea22b3-1d52-48f3-a516-782e98ab3fa0", "name": "web", "epoch": 1, "vcpus": 1,
                "machine": if firmware == Firmware::Uefi { "q-uefi-1" } else { "q-bios-1" },
                "memory_bytes": MEMORY_MIB << 20,
                "disks": [{"id": "root", "path": disk}],
                "firmware": match firmware {
                    Firmware::Bios => json!({"code": "/usr/share/seabios/bios-256k.bin"}),
                    Firmware::Uefi => json!({
                        "code": "/usr/share/OVMF/OVMF_CODE_4M.fd",
                        "variables": {"id": "EFIVARS", "path": variables},
                    }),
                },
                "identity": {"uuid": "4dea22b3-1d52-48f3-a516-782e98ab3fa0"},
                "release": "operator", "started_marker": "/tmp/run/mark", "run_dir": "/tmp/run",
            });
            let file = tempfile::NamedTempFile::new().context("a file for the configuration")?;
            serde_json::to_writer(&file, &config).context("write the configuration")?;
            stage.push(HOST, file.path(), "/tmp/config.json").await?;
            "vmm run --config /tmp/config.json --control /tmp/run/control >/dev/null 2>&1".to_owned()
        }
        Hypervisor::Qemu => {
            let flash =
                |path: &str, extra_options: &str| format!("-drive if=pflash,format=raw,file={path}{extra_options}");
            let (machine, extra_options) = match firmware {
                // Without graphics SeaBIOS uses the serial port, as it does in the VMM.
                Firmware::Bios => ("pc,graphics=off", String::new()),
                Firmware::Uefi => {
                    let code = flash("/usr/share/OVMF/OVMF_CODE_4M.fd", ",readonly=on");
                    ("q35", format!("{code} {}", flash(variables, "")))
                }
            };
            // The guest would use the legacy interface of a transitional disk, and the VMM's disk is modern-only.
            format!(
                "{EMULATOR} -M {machine} -accel kvm -cpu host -m {MEMORY_MIB} -nodefaults -display none {extra_options} \
                 -serial file:/tmp/run/console.log -global virtio-blk-pci.disable-legacy=on \
                 -drive if=virtio,format=raw,cache=none,file={disk} 2>/tmp/run/errors"
            )
        }
    };
    let marks = firmware.boot_markers().map(|mark| format!("'{mark}'")).join(" ");
    let polls = GUEST_BOOT_TIMEOUT.as_secs();
    // Firmware moves the cursor in the middle of words.
    let output = r#"matches() { sed "s/$(printf '\033')\[[0-9;?]*[a-zA-Z]//g" /tmp/run/console.log 2>/dev/null | grep -c "$mark"; }"#;
    let script = format!(
        "rm -rf /tmp/run /tmp/times; mkdir /tmp/run; cp /usr/share/OVMF/OVMF_VARS_4M.fd {variables}; sync; \
         now() {{ cut -d' ' -f1 /proc/uptime; }}; {output}; begun=$(now); ({command}) </dev/null & \
         for mark in {marks}; do for i in $(seq {polls}); do [ $(matches) = 0 ] || break; usleep 500000; done; \
         echo \"$begun $(now) $(matches)\"; done >/tmp/run/times; killall vmm {EMULATOR}; mv /tmp/run/times /tmp/times"
    );
    let script_file = tempfile::NamedTempFile::new().context("a file for the script")?;
    std::fs::write(script_file.path(), script).context("write the script")?;
    stage.push(HOST, script_file.path(), "/tmp/boot").await?;
    stage.sh(HOST, "setsid sh /tmp/boot </dev/null >/dev/null 2>&1 &").await?;
    // Poll rarely: each poll takes time from the host's only CPU.
    let deadline = Instant::now() + GUEST_BOOT_TIMEOUT + POLL_INTERVAL;
    let output = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let output = stage.sh(HOST, "cat /tmp/times 2>/dev/null || true").await?;
        if !output.is_empty() || Instant::now() > deadline {
            break output;
        }
    };
    let seconds: Vec<f64> = output
        .lines()
        .take(2)
        .filter_map(|line| {
            let numbers: Vec<f64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
            let [started_s, marker_s, match_count, ..] = numbers[..] else { return None };
            (match_count > 0.0).then_some(marker_s - started_s)
        })
        .collect();
    let seconds: Option<[f64; 2]> = seconds.try_into().ok();
    if seconds.is_none() {
        let errors = stage.sh(HOST, "cat /tmp/run/errors /tmp/run/console.log 2>/dev/null | tail -n 5").await?;
        bail!("the guest did not boot: {output}{errors}");
    }
    seconds.context("no times")
}

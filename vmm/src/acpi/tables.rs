//! The tables that are not AML.

use acpi_tables::facs::FACS;
use acpi_tables::fadt::{FADTBuilder, Flags, PmProfile};
use acpi_tables::gas::{AccessSize, AddressSpace, GAS};
use acpi_tables::mcfg::MCFG;
use acpi_tables::sdt::Sdt;
use vmm_control::CpuConfig;

use super::{OEM_ID, OEM_REVISION, OEM_TABLE_ID, Pointer, Version, bytes_of};
use crate::devices::legacy::pm;
use crate::devices::legacy::reset::RESET_VALUE;
use crate::devices::tpm;
use crate::machine::layout::{GSI_SCI, IOAPIC_BASE, LAPIC_BASE, PORT_PM_BASE, PORT_RESET};

const FADT_FIRMWARE_CTRL_OFFSET: usize = 36;
const FADT_DSDT_OFFSET: usize = 40;
const FADT_X_DSDT_OFFSET: usize = 140;
const MADT_REVISION: u8 = 5;
const TPM2_REVISION: u8 = 4;
const PIT_IRQ: u8 = 0;
const PIT_GSI: u32 = 2;

const IO_APIC_ENTRY_BYTES: u8 = 12;
const OVERRIDE_ENTRY_BYTES: u8 = 10;
const LOCAL_NMI_ENTRY_BYTES: u8 = 6;
const LOCAL_APIC_ENTRY_BYTES: u8 = 8;
const C_STATE_UNSUPPORTED: u16 = 0xfff;

const SDT_HEADER_BYTES: u32 = 36;

/// IA-PC boot flags: legacy devices exist (COM1), and ASPM is unsupported. Without a graphical console, the keyboard
/// controller only implements reset and must not be probed.
const BOOT_ARCH_LEGACY_DEVICES: u16 = 1 << 0;
const BOOT_ARCH_8042: u16 = 1 << 1;
const BOOT_ARCH_NO_VGA: u16 = 1 << 2;
const BOOT_ARCH_NO_ASPM: u16 = 1 << 4;

pub(super) fn facs() -> Vec<u8> {
    bytes_of(&FACS::new())
}

fn io_block(port: u16, bytes: u8, access: AccessSize) -> GAS {
    GAS::new(AddressSpace::SystemIo, bytes * 8, 0, access, u64::from(port))
}

/// Pointers to the FACS and to the DSDT (32-bit and 64-bit).
pub(super) const FADT_POINTERS: [Pointer; 3] = [
    Pointer { offset: FADT_FIRMWARE_CTRL_OFFSET, size_bytes: 4 },
    Pointer { offset: FADT_DSDT_OFFSET, size_bytes: 4 },
    Pointer { offset: FADT_X_DSDT_OFFSET, size_bytes: 8 },
];

pub(super) fn fadt(facs: u64, dsdt: u64, has_display: bool) -> Vec<u8> {
    let event = PORT_PM_BASE + pm::PM1_EVENT;
    let control = PORT_PM_BASE + pm::PM1_CONTROL;
    let timer = PORT_PM_BASE + pm::PM_TIMER;
    let gpe = PORT_PM_BASE + pm::GPE0;

    // The flags are inverted: a clear flag means that the fixed power button exists, and the set flag means no fixed
    // sleep button.
    let mut table = FADTBuilder::new(OEM_ID, OEM_TABLE_ID, OEM_REVISION)
        .preferred_pm_profile(PmProfile::EnterpriseServer)
        .flag(Flags::Wbinvd)
        .flag(Flags::ProcC1)
        .flag(Flags::SlpButton)
        .flag(Flags::TmrValExt)
        .flag(Flags::ResetRegSup);
    // The 32-bit and 64-bit addresses must match, or ACPICA warns.
    table.firmware_ctrl = (facs as u32).into();
    table.dsdt = (dsdt as u32).into();
    table.x_dsdt = dsdt.into();
    table.sci_int = (GSI_SCI as u16).into();
    table.pm1a_evt_blk = u32::from(event).into();
    table.pm1_evt_len = pm::PM1_EVENT_LEN;
    table.x_pm1a_evt_blk = io_block(event, pm::PM1_EVENT_LEN, AccessSize::WordAccess);
    table.pm1a_cnt_blk = u32::from(control).into();
    table.pm1_cnt_len = pm::PM1_CONTROL_LEN;
    table.x_pm1a_cnt_blk = io_block(control, pm::PM1_CONTROL_LEN, AccessSize::WordAccess);
    table.pm_tmr_blk = u32::from(timer).into();
    table.pm_tmr_len = pm::PM_TIMER_LEN;
    table.x_pm_tmr_blk = io_block(timer, pm::PM_TIMER_LEN, AccessSize::DwordAccess);
    table.gpe0_blk = u32::from(gpe).into();
    table.gpe0_blk_len = pm::GPE0_LEN;
    table.x_gpe0_blk = io_block(gpe, pm::GPE0_LEN, AccessSize::ByteAccess);
    // These latencies mark C2 and C3 as unsupported.
    table.p_lvl2_lat = C_STATE_UNSUPPORTED.into();
    table.p_lvl3_lat = C_STATE_UNSUPPORTED.into();
    table.century = crate::devices::legacy::rtc::CENTURY;
    let console_flags = if has_display { BOOT_ARCH_8042 } else { BOOT_ARCH_NO_VGA };
    table.iapc_boot_arch = (BOOT_ARCH_LEGACY_DEVICES | console_flags | BOOT_ARCH_NO_ASPM).into();
    table.reset_reg = io_block(PORT_RESET, 1, AccessSize::ByteAccess);
    table.reset_value = RESET_VALUE;
    bytes_of(&table.finalize())
}

const MADT_PCAT_COMPAT: u32 = 1;
const TYPE_LOCAL_APIC: u8 = 0;
const TYPE_IO_APIC: u8 = 1;
const TYPE_OVERRIDE: u8 = 2;
const TYPE_LOCAL_NMI: u8 = 4;
const ENABLED: u32 = 1;
/// Since ACPI 6.3, a guest ignores a disabled CPU without this flag.
const ONLINE_CAPABLE: u32 = 2;
/// Interrupt flags: polarity in bits 0-1, trigger in bits 2-3.
const CONFORMS_TO_BUS: u16 = 0;
const LEVEL_HIGH: u16 = 0b1101;
const ALL_CPUS: u8 = 0xff;

/// CPUs, the I/O APIC, and two ISA overrides: the timer is on pin 2, and the SCI is level-triggered.
pub(super) fn madt(vcpus: u16, max_vcpus: u16, cpu: CpuConfig) -> Vec<u8> {
    let mut table = Sdt::new(*b"APIC", SDT_HEADER_BYTES, MADT_REVISION, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    let mut body = Vec::new();
    body.extend((LAPIC_BASE as u32).to_le_bytes());
    body.extend(MADT_PCAT_COMPAT.to_le_bytes());
    body.extend((0..max_vcpus).flat_map(|vcpu| local_apic(vcpu, cpu, vcpu < vcpus)));
    body.extend([TYPE_IO_APIC, IO_APIC_ENTRY_BYTES, 0, 0]);
    body.extend((IOAPIC_BASE as u32).to_le_bytes());
    body.extend(0u32.to_le_bytes());
    for (source, gsi, flags) in [(PIT_IRQ, PIT_GSI, CONFORMS_TO_BUS), (GSI_SCI as u8, GSI_SCI, LEVEL_HIGH)] {
        body.extend([TYPE_OVERRIDE, OVERRIDE_ENTRY_BYTES, 0, source]);
        body.extend(gsi.to_le_bytes());
        body.extend(flags.to_le_bytes());
    }
    body.extend([TYPE_LOCAL_NMI, LOCAL_NMI_ENTRY_BYTES, ALL_CPUS, 0, 0, 1]);
    table.append_slice(&body);
    table.as_slice().to_vec()
}

/// The MADT entry of a vCPU.
pub(super) fn local_apic(vcpu: u16, cpu: CpuConfig, is_present: bool) -> Vec<u8> {
    let flags = if is_present { ENABLED } else { ONLINE_CAPABLE };
    // MAX_VCPUS and MAX_APIC_ID are 254, so every vCPU has an 8-bit APIC ID and 255 remains the broadcast ID.
    [[TYPE_LOCAL_APIC, LOCAL_APIC_ENTRY_BYTES, vcpu as u8, cpu.apic_id(vcpu) as u8], flags.to_le_bytes()].concat()
}

pub(super) fn mcfg(ecam: u64, last_bus: u8) -> Vec<u8> {
    let mut table = MCFG::new(OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    table.add_ecam(ecam, 0, 0, last_bus);
    bytes_of(&table)
}

/// Start method "Command Response Buffer", which has no parameters.
const TPM_START_METHOD_CRB: u32 = 7;

/// The TPM2 table (TCG ACPI Specification, 8.3).
pub(super) fn tpm2(version: Version) -> Vec<u8> {
    let mut table = Sdt::new(*b"TPM2", SDT_HEADER_BYTES, TPM2_REVISION, OEM_ID, OEM_TABLE_ID, OEM_REVISION);
    // Platform class (client) and a reserved field.
    table.append_slice(&[0; 4]);
    table.append_slice(&tpm::CONTROL_AREA.to_le_bytes());
    table.append_slice(&TPM_START_METHOD_CRB.to_le_bytes());
    table.append_slice(&[0; 12]);
    if version == Version::Two {
        // The length and address of an event log, which iasl requires. UEFI passes its log by another way.
        table.append_slice(&[0; 12]);
    }
    table.as_slice().to_vec()
}

#[cfg(test)]
mod tests {
    use vmm_control::CpuModel;

    use super::*;

    #[test]
    fn apic_ids_follow_the_topology() {
        let table = madt(6, 6, CpuConfig { model: CpuModel::Host, sockets: 2, cores: 3, threads: 1 });
        let cpus: Vec<_> = table[44..]
            .chunks(8)
            .take_while(|entry| entry[0] == TYPE_LOCAL_APIC)
            .map(|entry| (entry[2], entry[3]))
            .collect();
        assert_eq!(cpus, [(0, 0), (1, 1), (2, 2), (3, 4), (4, 5), (5, 6)]);
    }
}

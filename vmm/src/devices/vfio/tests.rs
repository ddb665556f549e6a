//! Tests of PCI passthrough against a fake device. Register values are those of the PCI specification.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use vmm_control::MachineType;

use super::backend::IrqKind;
use super::testing::{BAR0, BAR3, Hardware, MSIX_TABLE, PORTS, VfioFixture};
use crate::cpu::gate::{RunGate, StopReason};
use crate::lease::quiesce::DiskGate;
use crate::lease::{self, Lease, LeaseChange, Phase};
use crate::machine::layout::Layout;
use crate::machine::{EndReason, EndReasonSender};
use crate::sys::boottime_ns;

const TIMEOUT: Duration = Duration::from_secs(60);
const APIC: u64 = 0xfee0_0000;

fn load(bench: &VfioFixture, address: u64) -> u32 {
    let mut data = [0; 4];
    bench.bus.mmio_read(address, &mut data);
    u32::from_le_bytes(data)
}

fn start_error(hardware: Hardware) -> String {
    VfioFixture::with(hardware).map(drop).unwrap_err().to_string()
}

#[test]
fn the_guest_sees_a_single_function_endpoint_without_sr_iov() {
    let bench = VfioFixture::new();
    assert_eq!([0x00, 0x04, 0x08, 0x0c].map(|at| bench.read(at)), [0x0010_1b36, 0x0010_0000, 0x0108_0202, 0]);
    assert_eq!([0x10, 0x3c, 0x80].map(|at| bench.read(at)), [4, 0x0100, 0x0002_0010]);
    assert_eq!([0x100, 0x10c, 0x140].map(|at| bench.read(at)), [0x1400_0000, 0, 0x0001_0003]);
}

#[test]
fn only_registers_that_are_not_emulated_reach_the_hardware() {
    let (bench, mut expected) = (VfioFixture::new(), Hardware::nvme().config);
    for register in [0x0c, 0x10, 0x30, 0x3c, 0x50, 0x54, 0x70, 0x108, 0xf0] {
        bench.write(register, u32::MAX);
    }
    expected[0x0c..0x0e].fill(0xff);
    expected[0xf0..0xf4].fill(0xff);
    assert_eq!(bench.hardware().config, expected);
}

#[test]
fn bars_report_their_sizes_and_enlarge_the_window() {
    let bench = VfioFixture::new();
    let masks = [0x10, 0x14, 0x18, 0x1c, 0x20, 0x24, 0x30].map(|register| {
        bench.write(register, u32::MAX);
        bench.read(register)
    });
    assert_eq!(masks, [0xffff_8004, u32::MAX, 0xffff_fff9, 0xc, 0xffff_fff0, 0, 0xffff_f801]);
    let layout = Layout::for_machine(MachineType::QUefi3, 1 << 30, 1 << 30);
    let window = layout.with_high_bars(bench.passthrough.high_bar_bytes()).mmio64();
    assert_eq!((window.base, window.size), (128 << 30, 128 << 30));
    assert_eq!(layout.with_high_bars(256 << 30).address_bits(), 40);
    assert_eq!(layout.with_high_bars(0), layout);
}

#[test]
fn whole_pages_without_msix_are_mapped_while_the_device_decodes() {
    let bench = VfioFixture::new().enabled();
    let areas = |bar0| [(bar0, 0x2000), (bar0 + 0x4000, 0x4000), (BAR3 + 0x1000, 0x2000)];
    assert_eq!(bench.hardware().slots, areas(BAR0).into());
    for (register, off, on, base) in [(0x04, 0, 7, 0xd000_0000), (0x44, 3, 0, 0xe000_0000)] {
        bench.write(register, off);
        bench.write(0x10, base);
        assert!(bench.hardware().slots.is_empty());
        bench.write(register, on);
        let hardware = bench.hardware();
        assert_eq!(hardware.slots, areas(base.into()).into());
        assert!(hardware.iommu.range(BAR0..).eq(&hardware.slots), "peer DMA");
        assert!(!hardware.revoked_a_slot);
    }
}

#[test]
fn ports_the_rom_and_unmapped_areas_are_trapped() {
    let bench = VfioFixture::new().enabled();
    bench.write(0x30, 0xd000_0000);
    assert_eq!(load(&bench, 0xd000_0000), u32::MAX);
    bench.write(0x30, 0xd000_0001);
    assert_eq!(load(&bench, 0xd000_07fc), 0x0606_0606);
    bench.bus.mmio_write(0xd000_0000, &[1]);
    bench.bus.port_write(PORTS + 7, &[2]);
    bench.bus.mmio_write(BAR3 + (5 << 30), &[3, 4]);
    assert_eq!(bench.hardware().bar_writes, [(2, 7, vec![2]), (3, 5 << 30, vec![3, 4])]);
    assert_eq!(load(&bench, BAR3), u32::MAX, "a failed read");
    assert_eq!(bench.passthrough.metrics()["card"]["errors"], 1);
}

#[test]
fn an_msix_vector_gets_its_route_at_the_first_unmask_and_stays_pending_while_masked() {
    let bench = VfioFixture::new().enabled();
    let store =
        |at: u64, value: u64| bench.bus.mmio_write(BAR0 + MSIX_TABLE.start + 200 * 16 + at, &value.to_le_bytes());
    let pending = || load(&bench, BAR0 + MSIX_TABLE.end + 24);
    bench.write(0x70, 0x8000_0000);
    store(0, APIC);
    assert_eq!(bench.hardware().routes.len(), 0);
    store(8, 0x41);
    bench.raise(200);
    assert_eq!(bench.delivered(), [(APIC, 0x41)]);

    store(8, 0x1_0000_0042);
    bench.raise(200);
    assert_eq!((bench.delivered(), pending()), (vec![], 1 << 8));
    bench.write(0x70, 0xc000_0000);
    store(8, 0x42);
    assert_eq!(bench.delivered(), []);
    bench.write(0x70, 0x8000_0000);
    assert_eq!((bench.delivered(), pending()), (vec![(APIC, 0x42)], 0));
    assert_eq!(bench.hardware().routes.len(), 1);
}

#[test]
fn msi_numbers_its_vectors_and_replaces_intx() {
    let bench = VfioFixture::new().enabled();
    assert_eq!(bench.hardware().intx_gsi, Some(20));
    // The guest enables more vectors than the device has, and masks vector 1.
    for (register, value) in [(0x54, APIC as u32), (0x5c, 0x60), (0x60, 2), (0x50, 0x0071_0000)] {
        bench.write(register, value);
    }
    assert_eq!(bench.hardware().intx_gsi, None);
    [1, 3, 4].into_iter().for_each(|vector| bench.raise(vector));
    assert_eq!((bench.delivered(), bench.read(0x64)), (vec![(APIC, 0x63)], 2));
    bench.write(0x60, 0);
    assert_eq!(bench.delivered(), [(APIC, 0x61)]);
    bench.write(0x50, 0);
    assert_eq!(bench.hardware().irq, Some(IrqKind::Intx));
}

#[test]
fn a_function_level_reset_and_a_guest_reset_reach_the_device() {
    let bench = VfioFixture::new().enabled();
    bench.write(0x70, 0x8000_0000);
    bench.write(0x88, 0x8000);
    assert_eq!((bench.read(0x10), bench.read(0x70)), (4, 0x00ff_8011));
    assert!(!bench.hardware().can_dma());
    assert_eq!(bench.enabled().reboot().hardware().resets, 3);
}

#[test]
fn only_a_mediated_device_must_have_a_reset() {
    assert!(VfioFixture::with(Hardware { has_no_reset: true, ..Hardware::nvme() }).is_ok());
    let error = start_error(Hardware { has_no_reset: true, is_mediated: true, ..Hardware::nvme() });
    assert!(error.contains("card: cannot reset"), "{error}");
}

#[test]
fn a_function_with_a_variant_driver_is_not_mediated() {
    for (driver, expected) in [
        ("pci/drivers/vfio-pci", false),
        ("pci/drivers/mlx5_vfio_pci", false),
        ("pci/drivers/nvidia", true),
        ("mdev/drivers/mtty", true),
        ("mdev/drivers/sample_vfio_pci", true),
    ] {
        let device = tempfile::tempdir().unwrap();
        assert!(super::kernel::is_mediated(device.path()), "an unknown driver");
        std::os::unix::fs::symlink(format!("../../../bus/{driver}"), device.path().join("driver")).unwrap();
        assert_eq!(super::kernel::is_mediated(device.path()), expected, "{driver}");
    }
}

#[test]
fn dma_reaches_neither_smram_nor_reserved_ranges() {
    let reserved_regions = "0x1000 0x1fff direct-relaxable\n0xc0000000 0xffffffffff reserved\n";
    let bench = VfioFixture::with(Hardware { reserved_regions, ..Hardware::nvme() }).unwrap().enabled();
    assert_eq!(bench.hardware().iommu, [(0, 0xa_0000), (0xc_0000, (47 << 20) - 0xc_0000), (63 << 20, 1 << 20)].into());
    let error = start_error(Hardware { reserved_regions: "0x1000 0x1fff direct\n", ..Hardware::nvme() });
    assert!(error.contains("0x1000 to 0x2000"), "{error}");
}

#[test]
fn stopped_dma_stays_off_until_the_guest_is_reset() {
    for (is_mediated, ignores_commands) in [(false, false), (true, false), (false, true)] {
        let bench = VfioFixture::with(Hardware { is_mediated, ..Hardware::nvme() }).unwrap().enabled();
        bench.hardware().ignores_commands = ignores_commands;
        assert!(bench.hardware().can_dma());
        bench.passthrough.stop_dma().unwrap();
        assert!(!bench.hardware().can_dma());
        assert_eq!(bench.hardware().iommu.is_empty(), is_mediated || ignores_commands);
        bench.write(0x04, 0);
        bench.write(0x04, 7);
        assert!(!bench.hardware().can_dma());
        bench.hardware().ignores_commands = false;
        assert!(bench.reboot().enabled().hardware().can_dma());
    }
}

#[test]
fn an_expiry_before_the_first_access_needs_no_reset() {
    let bench = VfioFixture::new();
    bench.passthrough.stop_dma().unwrap();
    assert!(!bench.passthrough.is_dma_stopped());
    assert!(bench.enabled().hardware().can_dma());
}

#[test]
fn a_guest_is_quiesced_only_without_dma_and_a_renewal_resets_it() {
    let bench =
        VfioFixture::with(Hardware { is_mediated: true, fails_to_unmap: true, ..Hardware::nvme() }).unwrap().enabled();
    let (gate, (sender, changes)) = (RunGate::new(), channel());
    let (endings, ended) = EndReasonSender::new(Arc::clone(&gate));
    gate.open(StopReason::End);
    let listener = Box::new(move |change| sender.send(change).unwrap());
    let lease = Lease::new(1, Some(1), Arc::clone(&gate), DiskGate::new(), listener).unwrap();
    lease.set_guarded_dma(Arc::clone(&bench.passthrough), endings);
    let thread = lease::thread::start(Arc::clone(&lease)).unwrap();
    let next = || changes.recv_timeout(TIMEOUT).unwrap();

    assert_eq!(next(), LeaseChange::Expired);
    let started = Instant::now();
    while lease.counters().drain_failures.get() == 0 {
        assert!(lease.phase() == Phase::Expired && started.elapsed() < TIMEOUT);
        std::thread::yield_now();
    }
    bench.hardware().fails_to_unmap = false;
    assert_eq!(next(), LeaseChange::Quiesced);
    assert!(!bench.hardware().can_dma());

    lease.renew(1, boottime_ns() + vmm_control::MAX_LEASE_NS).unwrap();
    assert_eq!(next(), LeaseChange::Resumed);
    assert!(gate.is_closed_for(StopReason::End));
    assert_eq!(ended.wait().unwrap(), EndReason::Reset);
    lease.end();
    thread.join().unwrap();
}

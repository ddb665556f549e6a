//! Bus mastering, resets, dirty tracking and saved state.

use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};

use super::*;
use crate::cpu::gate::RunGate;
use crate::devices::net::Net;
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::pci::PciFunction;
use crate::virtio::VirtioPci;

#[test]
fn no_dma_or_message_happens_without_bus_mastering() {
    let mut bench = NicFixture::opened();
    bench.driver.enable_msix();
    bench.driver.nic.config_write(4, &[2, 0]);
    bench.driver.send(&frame(60), 0);
    bench.driver.write(0xc8, 4);
    bench.inject_frame(&frame(61));
    assert_eq!((bench.sent(), bench.driver.receive(), msix_messages(&bench)), (vec![], None, [0; 3]));
    bench.driver.nic.config_write(4, &[6, 0]);
    assert_eq!((bench.sent().len(), bench.driver.receive()), (1, Some((3, 0, frame(61)))));
    assert_eq!(msix_messages(&bench), [1; 3]);
}

#[test]
fn a_function_level_reset_stops_the_receiver() {
    let mut bench = NicFixture::opened();
    bench.driver.nic.config_write(bench.driver.capability(0x10) + 8, &[0, 0x80]);
    assert_eq!(bench.driver.read(0x0100), 0);
    bench.inject_frame(&frame(60));
    bench.driver.open();
    bench.run_pass();
    assert_eq!(bench.driver.receive(), None, "the frame predates the driver");
}

#[test]
fn received_frames_mark_their_pages_dirty() {
    let mut bench = NicFixture::opened();
    let memory = bench.driver.memory.clone();
    let region = memory.iter().next().unwrap();
    vm_memory::MmapRegion::bitmap(region).reset();
    bench.inject_frame(&frame(60));
    let dirty: Vec<u64> = (0..region.len()).step_by(4096).filter(|at| region.bitmap().dirty_at(*at as usize)).collect();
    assert_eq!(dirty, [RX_RING, RX_BUFFERS]);
}

#[test]
fn a_migrated_nic_keeps_its_rings_and_context_and_repeats_its_interrupts() {
    let mut source = NicFixture::opened();
    source.driver.enable_msix();
    source.inject_frame(&frame(60));
    source.driver.enqueue(context_descriptor(14, 0, 0, 0));
    source.run_pass();
    source.driver.send(&[&frame(14)[..], &[0x12, 0x34], &[0; 44]].concat(), data_descriptor_fields(0, 2, 0));
    let mut target = source.migrate();
    assert_eq!(msix_messages(&target), [0; 3], "the guest does not run yet");
    assert_eq!(target.sent()[0].1[14..16], [0xed, 0xcb]);
    assert_eq!(msix_messages(&target), [1; 3]);
    target.inject_frame(&frame(61));
    assert_eq!([target.driver.receive(), target.driver.receive()], [60, 61].map(|bytes| Some((3, 0, frame(bytes)))));
}

#[test]
fn the_state_of_another_nic_is_rejected() {
    let e1000e = NicFixture::opened().driver.nic;
    let (tap, _wire) = crate::devices::net::tests::socket_tap();
    let (net, _handle) = Net::open(config(), tap, RunGate::new()).unwrap();
    let virtio = VirtioPci::new(net, guest_memory(), &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
    let error = e1000e.restore(virtio.save().unwrap()).unwrap_err().to_string();
    assert!(error.contains("NIC lan") && error.contains("another model"), "{error}");
    assert!(virtio.restore(e1000e.save().unwrap()).is_err());
    let mut saved = e1000e.save().unwrap();
    saved["nic"]["mtu"] = 9000.into();
    assert!(e1000e.restore(saved).unwrap_err().to_string().contains("mtu: 9000"));
    let mut saved = e1000e.save().unwrap();
    saved["e1000e"]["controller"]["registers"]["65536"] = 1.into();
    assert!(e1000e.restore(saved).unwrap_err().to_string().contains("0x10000"));
}

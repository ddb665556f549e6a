//! Tests of a function on a version 2 machine type, with a virtio 1.0 driver that does not use MSI-X.

use super::*;
use crate::interrupt::fake::{FakeIoEvents, FakeLine, FakeMsi};
use crate::memory::GuestMemory;
use crate::pci::intx::IntxLines;
use crate::pci::profile::PciProfile;

const MSIX_CONTROL: u16 = 0x42;
const ISR: u64 = 0x1000;

fn attach(memory: GuestMemory) -> (testing::FakeDriver, Arc<Echo>, Arc<FakeLine>) {
    let (device, line, msi) = (Arc::new(Echo::default()), Arc::<FakeLine>::default(), FakeMsi::new());
    let place = PciAttachment { is_integrated: false, pin: Some(IntxLines::new(|_| line.clone()).pin(3)) };
    let profile = PciProfile { is_version_2: true, is_transitional: false };
    let function = VirtioPci::with_profile(profile, place, device.clone(), memory.clone(), &*msi, FakeIoEvents::new());
    (testing::FakeDriver::new(function.unwrap(), memory, msi.function(0).unwrap(), &[16]), device, line)
}

#[test]
fn the_host_bridge_window_covers_a_bar_that_is_not_decoded_yet() {
    use crate::pci::topology::{PciMap, RNG_DEVICE, Topology};

    let base: u64 = 0x40_0050_0000;
    let (msi, device) = (FakeMsi::new(), Arc::new(Echo::default()));
    let function = VirtioPci::new(device, testing::guest_memory(), &*msi, FakeIoEvents::new()).unwrap();
    let (mmio32, mmio64) = (0xc000_0000..0xfc00_0000, 0x40_0000_0000..0x50_0000_0000);
    let mut topology = Topology::new(PciMap { ecam_base: 0xb000_0000, ecam_buses: 64, mmio32, mmio64 }, msi).unwrap();
    topology.add_fixed(RNG_DEVICE, function.clone()).unwrap();
    let bus = topology.build();
    assert_eq!(bus.assigned_range_above_4g().map(|window| window.base), None);
    function.config_write(0x10, &(base as u32).to_le_bytes());
    function.config_write(0x14, &((base >> 32) as u32).to_le_bytes());
    assert!(function.decoded_bars().is_empty());
    assert_eq!(bus.assigned_range_above_4g().map(|window| (window.base, window.size)), Some((base, 0x8000)));
}

#[test]
fn the_function_is_not_transitional_but_has_a_pin_and_power_management() {
    let (driver, ..) = attach(testing::guest_memory());
    let mut space = [0; 256];
    driver.function.config_read(0, &mut space);
    assert_eq!((&space[..4], space[0x10], space[0x3d]), (&[0xf4, 0x1a, 0x43, 0x10][..], 0x0c, 1));
    let next = |at: &usize| Some(usize::from(space[at + 1])).filter(|at| *at != 0);
    let ids: Vec<u8> = std::iter::successors(Some(usize::from(space[0x34])), next).map(|at| space[at]).collect();
    assert_eq!(ids, [0x11, 0x10, 9, 9, 9, 9, 9, 1]);
}

#[test]
fn intx_is_asserted_after_a_restore_only_if_it_was_pending() {
    let (mut driver, device, line) = attach(testing::guest_memory());
    driver.start();
    driver.function.config_write(MSIX_CONTROL, &[0, 0]);
    let is_asserted_on_target = |driver: &testing::FakeDriver| {
        let (target, _, line) = attach(driver.memory.clone());
        target.function.restore(driver.function.save().unwrap()).unwrap();
        line.asserted()
    };
    assert_eq!((line.asserted(), is_asserted_on_target(&driver)), (false, false));
    locked(&device.interrupt).as_ref().unwrap().config_changed();
    assert_eq!((line.asserted(), is_asserted_on_target(&driver)), (true, true));
    let mut status = [0];
    driver.function.config_read(6, &mut status);
    assert_eq!(status, [0x18], "capabilities and interrupt status");
    assert_eq!((driver.read(ISR, 1), line.asserted()), (2, false));
}

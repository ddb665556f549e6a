//! Replays the register accesses of Linux's e1000e driver. Comments name its functions.

use super::*;

fn read_phy(driver: &Driver, register: u32) -> u32 {
    driver.write(0x20, 0x0820_0000 | register << 16);
    let mdic = driver.read(0x20);
    assert_eq!((mdic >> 28, mdic >> 16 & 0x1f), (1, register), "ready, without an error");
    mdic & 0xffff
}

fn write_phy(driver: &Driver, register: u32, value: u32) {
    driver.write(0x20, 0x0420_0000 | register << 16 | value);
    assert_eq!(driver.read(0x20) >> 28, 1);
}

#[test]
fn probe_finds_an_82574_with_a_valid_nvm_and_a_gigabit_link() {
    let NicFixture { driver, .. } = &NicFixture::new(guest_memory());
    let mut id = [0; 4];
    driver.nic.config_read(0, &mut id);
    assert_eq!(id, [0x86, 0x80, 0xd3, 0x10]);
    // e1000_get_hw_semaphore_82571.
    assert_eq!([driver.read(0x5b50), driver.read(0x5b50)], [0, 1]);
    driver.set_bits(0x5b50, 2);
    assert_eq!(driver.read(0x5b50), 3);
    driver.write(0x5b50, 0);
    // e1000_get_hw_semaphore_82573 and e1000_get_phy_id_82571.
    driver.set_bits(0x0f00, 0x20);
    assert_eq!(driver.read(0x0f00) & 0x20, 0x20);
    assert_eq!(read_phy(driver, 2) << 16 | read_phy(driver, 3), 0x0141_0cb1);
    // e1000_reset_hw_82571.
    driver.write(0x1000, 32);
    assert_eq!(driver.read(0x08) >> 19 & 1, 1);
    driver.set_bits(0x00, 4);
    assert_eq!(driver.read(0x08) >> 19 & 1, 0);
    driver.set_bits(0x00, 1 << 26);
    assert_eq!((driver.read(0x00) & (1 << 26 | 4), driver.read(0x10) & 0x200), (0, 0x200));
    assert_eq!(driver.read(0x1000), 8 << 16 | 32, "the transmit FIFO size limits Linux's descriptors");
    // e1000e_validate_nvm_checksum_generic and e1000_read_mac_addr_generic.
    let word = |address: u32| {
        driver.write(0x14, address << 2 | 1);
        assert_eq!(driver.read(0x14) & 2, 2);
        driver.read(0x14) >> 16
    };
    assert_eq!((0..64).map(word).sum::<u32>() & 0xffff, 0xbaba);
    assert_eq!([0, 1, 2].map(word), [0x5452, 0, 0x0200]);
    assert_eq!([driver.read(0x5400), driver.read(0x5404)], [0x5452, 0x8000_0200]);
    assert_eq!(word(0x0f) & 0x6000, 0, "no manageability mode");
    // e1000_copper_link_autoneg and e1000e_check_for_copper_link.
    write_phy(driver, 0, read_phy(driver, 0) | 0x8200);
    assert_eq!((read_phy(driver, 0), read_phy(driver, 1) & 0x24), (0x1140, 0x24));
    assert_eq!((driver.read(0x08) & 0xc3, read_phy(driver, 17) & 0xe400), (0x83, 0xa400));
    // e1000_check_phy_82574 resets a PHY whose error counters are full.
    assert_eq!((read_phy(driver, 21), read_phy(driver, 10) & 0xff), (0, 0));
    // The renegotiation is reported when the driver listens, although it clears ICR first.
    driver.read(0xc0);
    driver.write(0xd0, 4);
    assert_eq!(driver.read(0xc0), 0x8000_0004);
}

#[test]
fn msix_vectors_are_masked_until_their_handlers_finish() {
    let mut bench = NicFixture::opened();
    bench.driver.enable_msix();
    // e1000e_trigger_lsc and e1000_msix_other.
    for round in 1..=2 {
        bench.driver.write(0xc8, 0x0100_0004);
        assert_eq!(bench.driver.read(0xc0), 0x8100_0004);
        bench.driver.write(0xd0, 0x0107_0244);
        assert_eq!(msix_messages(&bench), [0, 0, round]);
    }
    bench.inject_frame(&frame(60));
    bench.inject_frame(&frame(60));
    assert_eq!(msix_messages(&bench), [1, 0, 2]);
    // A read for another vector must not lose the second frame's interrupt. Then e1000e_poll finishes, twice.
    bench.driver.read(0xc0);
    bench.driver.write(0xd0, 1 << 20);
    bench.driver.write(0xd0, 1 << 20);
    assert_eq!(msix_messages(&bench), [2, 0, 2]);
    let status = bench.driver.send(&frame(60), 0);
    bench.run_pass();
    assert_eq!((bench.driver.get(status, 1), msix_messages(&bench)), (vec![1], [2, 1, 2]));
    bench.link_up = false;
    bench.run_pass();
    assert_eq!(msix_messages(&bench), [2, 1, 3]);
    assert_eq!((bench.driver.read(0xc0) & 4, bench.driver.read(0x08) & 2), (4, 0));
    assert_eq!(read_phy(&bench.driver, 1) & 4, 0);
    assert!(!bench.line.asserted());
}

#[test]
fn the_msi_test_at_open_gets_its_interrupt() {
    let mut bench = NicFixture::opened();
    let vector = bench.msi.function(0).unwrap();
    bench.driver.nic.config_write(bench.driver.capability(5) + 2, &[1, 0]);
    // e1000_test_msi_interrupt raises RXSEQ.
    bench.driver.write(0xd0, 0x9d);
    bench.driver.write(0xc8, 8);
    assert_eq!((vector.vector(0).unwrap().delivered, bench.driver.read(0xc0)), (1, 0x8000_0008));
    bench.inject_frame(&frame(60));
    assert_eq!(vector.vector(0).unwrap().delivered, 1, "the read masked all causes");
    bench.driver.write(0xd0, 0x9d);
    assert_eq!((vector.vector(0).unwrap().delivered, bench.driver.read(0xc0)), (2, 0x8000_0080));
    assert!(!bench.line.asserted());
}

#[test]
fn intx_is_asserted_until_icr_is_read() {
    let mut bench = NicFixture::opened();
    bench.inject_frame(&frame(60));
    assert!(!bench.line.asserted());
    bench.driver.write(0xd0, 0x9d);
    assert!(bench.line.asserted());
    bench.driver.nic.config_write(4, &[6, 4]);
    assert!(!bench.line.asserted());
    bench.driver.nic.config_write(4, &[6, 0]);
    let bench = bench.migrate();
    assert!(bench.line.asserted());
    assert_eq!([bench.driver.read(0xc0), bench.driver.read(0xc0)], [0x8000_0080, 0]);
    assert!(!bench.line.asserted());
}

#[test]
fn statistics_count_wire_frames_and_clear_on_read() {
    let mut bench = NicFixture::opened();
    bench.inject_frame(&frame(100));
    bench.inject_frame(&[0xff; 42]);
    bench.driver.send(&frame(200), 0);
    bench.run_pass();
    // e1000e_update_stats: GPRC, GORCL, GORCH, BPRC, GPTC, GOTCL, GOTCH.
    let read = || [0x4074, 0x4088, 0x408c, 0x4078, 0x4080, 0x4090, 0x4094].map(|at| bench.driver.read(at));
    assert_eq!([read(), read()], [[2, 168, 0, 1, 1, 204, 0], [0; 7]]);
}

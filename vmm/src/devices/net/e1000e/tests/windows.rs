//! The identity by which Windows finds an adapter's settings, such as its static addresses.

use super::*;

/// The device instance path. Without a Device Serial Number, its last part depends on the adapter's location.
fn instance_path(bench: &NicFixture) -> String {
    let read = |register: u32| {
        let mut value = [0; 4];
        bench.driver.nic.config_read(register as u16, &mut value);
        u32::from_le_bytes(value)
    };
    let capabilities = std::iter::successors(Some(0x100), |at| Some(read(*at) >> 20).filter(|next| *next != 0));
    let instance = match capabilities.take(8).find(|at| read(*at) & 0xf_ffff == 0x1_0003) {
        Some(at) => format!("{:08X}{:08X}00", read(at + 8), read(at + 4)),
        None => "location".to_owned(),
    };
    format!("DEV_{:04X}&SUBSYS_{:08X}&REV_{:02X}/{instance}", read(0) >> 16, read(0x2c), read(8) & 0xff)
}

#[test]
fn an_imported_adapter_keeps_its_instance_path_on_version_3() {
    for (mac, is_version_3, expected) in [
        ("00:50:56:ab:cd:ef", false, "DEV_10D3&SUBSYS_00008086&REV_00/location"),
        ("52:54:00:12:34:56", true, "DEV_10D3&SUBSYS_00008086&REV_00/525400FFFF12345600"),
        ("00:50:56:ab:cd:ef", true, "DEV_10D3&SUBSYS_07D015AD&REV_00/005056FFFFABCDEF00"),
        ("00:0c:29:01:02:03", true, "DEV_10D3&SUBSYS_07D015AD&REV_00/000C29FFFF01020300"),
    ] {
        let bench = NicFixture::with(guest_memory(), mac.parse().unwrap(), is_version_3);
        assert_eq!(instance_path(&bench), expected);
        bench.driver.nic.reset();
        assert_eq!(instance_path(&bench.migrate()), expected);
    }
}

//! The real layouts, with the `test_*` fields that exist only in this crate's tests. Expected bytes are written out by hand.

use serde::de::DeserializeOwned;
use serde_json::json;

use crate::bytes::{decode, encode};
use crate::{Devices, Disk, DiskBus, DiskFormat, Nic, Smbios, VmFields, VmSpec};

/// Tags 200 and 201, each one byte as a varint.
const FLAG: u8 = 200;
const TEXT: u8 = 201;

fn vm() -> VmSpec {
    VmSpec { vcpus: 2, memory_mib: 64, tpm: true, names_cards: true, ..VmSpec::default() }
}

/// The bytes of [`vm`] in the tagged layout: number 4, the third layout's fields, then `list`.
fn vm_bytes(list: &[u8]) -> Vec<u8> {
    let third = encode(&vm());
    assert_eq!(third[0], 3);
    [&[4], &third[1..], list].concat()
}

fn decode_error<T: DeserializeOwned + std::fmt::Debug>(bytes: &[u8]) -> String {
    bincode::serde::decode_from_slice::<T, _>(bytes, bincode::config::standard()).unwrap_err().to_string()
}

#[test]
fn a_vm_stores_its_non_default_fields_in_tag_order_at_their_highest_level() {
    let text = || "ab".to_owned();
    for (spec, list, level) in [
        (VmSpec { test_flag: true, ..vm() }, &[1, FLAG, 1][..], 104),
        (VmSpec { test_text: text(), ..vm() }, &[1, TEXT, 2, b'a', b'b'], 103),
        (VmSpec { test_text: text(), test_flag: true, ..vm() }, &[2, FLAG, 1, TEXT, 2, b'a', b'b'], 104),
    ] {
        assert_eq!(encode(&spec), vm_bytes(list));
        assert_eq!(decode::<VmSpec>(&vm_bytes(list)), spec);
        assert_eq!(spec.feature_level(), level);
    }
    assert_eq!(vm().feature_level(), 8);
}

#[test]
fn smbios_boot_order_and_disk_serial_have_fixed_tags_at_level_12() {
    let smbios = Smbios { uuid: Some(uuid::Uuid::from_bytes([7; 16])), serial: "s".to_owned(), ..Smbios::default() };
    let spec = VmSpec { smbios, boot_order: vec!["a".to_owned()], ..vm() };
    let list = [&[2, 0, 1, 16][..], &[7; 16], &[0, 0, 0, 1, b's', 0, 0], &[1, 1, 1, b'a']].concat();
    assert_eq!((encode(&spec), spec.feature_level()), (vm_bytes(&list), 12));
    assert_eq!(decode::<VmSpec>(&vm_bytes(&list)), spec);

    let disk = Disk { serial: Some("s".to_owned()), ..Disk::raw("a", "/") };
    let bytes = [1, b'a', 1, b'/', 0, 0, 4, 0, 0, 0, 0, 1, 0, 1, 1, b's', 0, 0, 0, 0];
    assert_eq!((encode(&disk), disk.feature_level()), (bytes.to_vec(), 12));
    assert_eq!(decode::<Disk>(&bytes), disk);
}

#[test]
fn a_tagged_field_survives_on_a_vm_that_otherwise_fits_the_first_layout() {
    let spec = VmSpec { test_flag: true, ..VmSpec::default() };
    assert_eq!(decode::<VmSpec>(&encode(&spec)), spec);
    assert_eq!(encode(&VmSpec { test_flag: false, ..spec })[0], 0, "back at its default, the old layout returns");
}

#[test]
fn a_disk_stores_its_fields_after_its_format() {
    let plain = Disk { format: DiskFormat::Qcow2, bus: DiskBus::Scsi, slot: Some(3), ..Disk::raw("a", "/") };
    let disk = Disk { test_flag: true, ..plain.clone() };
    assert_eq!(encode(&plain), [1, b'a', 1, b'/', 0, 0, 3, 1, 0, 0, 1, 0, 0, 0, 1, 3]);
    let bytes = [1, b'a', 1, b'/', 0, 0, 4, 1, 0, 0, 1, 1, FLAG, 1, 0, 0, 0, 1, 3];
    assert_eq!(encode(&disk), bytes);
    assert_eq!(decode::<Disk>(&bytes), disk);
    assert_eq!((plain.feature_level(), disk.feature_level()), (8, 105));
}

#[test]
fn a_nic_stores_its_fields_after_its_slot() {
    let nic = |slot, test_flag| Nic { slot, test_flag, ..Nic::new("a", "b") };
    for (nic, tail, level) in [
        (nic(None, false), &[0][..], 1),
        (nic(Some(7), false), &[1, 7], 1),
        (nic(None, true), &[2, 0, 1, FLAG, 1], 106),
        (nic(Some(7), true), &[2, 1, 7, 1, FLAG, 1], 106),
    ] {
        let bytes = [&[1, b'a', 1, b'b', 0], tail].concat();
        assert_eq!(encode(&nic), bytes);
        assert_eq!(decode::<Nic>(&bytes), nic);
        assert_eq!(nic.feature_level(), level);
    }
}

#[test]
fn fields_of_devices_survive_in_a_spec_and_raise_its_level() {
    let disks = vec![Disk { test_flag: true, ..Disk::raw("a", "/a") }];
    let nics = vec![Nic { test_flag: true, ..Nic::new("a", "br0") }];
    for (devices, level) in
        [(Devices { disks, ..Devices::default() }, 105), (Devices { nics, ..Devices::default() }, 106)]
    {
        let spec = VmSpec::default().with_devices(&devices);
        assert_eq!(decode::<VmSpec>(&encode(&spec)), spec);
        assert_eq!((spec.feature_level(), devices.tagged_fields_level()), (level, level));
    }
}

#[test]
fn an_unknown_tag_is_an_error_that_names_it() {
    let errors = [
        ("VmSpec", decode_error::<VmSpec>(&vm_bytes(&[2, FLAG, 1, 249, 1]))),
        ("Disk", decode_error::<Disk>(&[1, b'a', 1, b'/', 0, 0, 4, 1, 0, 0, 1, 1, 249, 1, 0, 0, 0, 0])),
        ("Nic", decode_error::<Nic>(&[1, b'a', 1, b'b', 0, 2, 0, 1, 249, 1])),
    ];
    for (owner, error) in errors {
        assert!(error.contains(&format!("{owner} has a field with tag 249")) && error.contains("upgrade"), "{error}");
    }
}

#[test]
fn a_list_that_is_unsorted_repeats_a_tag_or_is_empty_is_an_error() {
    for (list, expected) in [
        (&[2, TEXT, 1, b'a', FLAG, 1][..], "tag 200 follows tag 201"),
        (&[2, FLAG, 1, FLAG, 1], "tag 200 follows tag 200"),
        (&[0], "is empty"),
    ] {
        let error = decode_error::<VmSpec>(&vm_bytes(list));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_change_can_reset_one_field_and_leaves_the_others() {
    let change = VmFields { test_flag: Some(false), ..VmFields::default() };
    assert_eq!(encode(&change), [1, FLAG, 0]);
    assert_eq!(change.feature_level(), 104, "an older leader cannot decode the tag, whatever its value");
    let mut spec = VmSpec { test_flag: true, test_text: "kept".to_owned(), ..vm() };
    decode::<VmFields>(&encode(&change)).apply_to(&mut spec);
    assert_eq!(spec, VmSpec { test_text: "kept".to_owned(), ..vm() });
}

/// Clients of earlier releases reject unknown keys, so a new field must be absent from JSON while it has its default value.
#[test]
fn json_has_only_the_tagged_fields_that_are_set() {
    use super::FieldTable;
    use crate::disk::DiskFields;
    use crate::nic::NicFields;

    for (value, fields) in [
        (json!(vm()), VmFields::FIELDS),
        (json!(Disk::raw("a", "/a")), DiskFields::FIELDS),
        (json!(Nic::new("a", "b")), NicFields::FIELDS),
    ] {
        for field in fields {
            assert_eq!(value.get(field), None, "{field} needs `skip_serializing_if = \"is_default\"`");
        }
    }
    assert_eq!(json!(VmFields::of(&VmSpec { test_flag: true, ..vm() })), json!({"test_flag": true}));
}

#[test]
fn the_supported_level_covers_every_table() {
    assert_eq!(super::TAGGED_FIELDS_LEVEL, 106);
}

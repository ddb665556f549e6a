//! Reads the Secure Boot state from an image of the variable store (edk2's `VariableFormat.h`).

use uuid::Uuid;

const NAME_SIZE_OFFSET: usize = 36;
const DATA_SIZE_OFFSET: usize = 40;
const STATE_OFFSET: usize = 2;
const VENDOR_GUID_OFFSET: usize = 44;

/// After the headers of the firmware volume and of the store.
const FIRST_VARIABLE_OFFSET: usize = 0x64;
/// Size of `AUTHENTICATED_VARIABLE_HEADER`.
const HEADER_BYTES: usize = 60;
const START_ID: [u8; 2] = [0xaa, 0x55];
/// A variable that is being replaced stays valid until its successor is complete.
const VALID_STATES: [u8; 2] = [0x3f, 0x3e];
const PLATFORM_KEY: (Uuid, &str) = (Uuid::from_u128(0x8be4_df61_93ca_11d2_aa0d_00e0_9803_2b8c), "PK");
/// The switch in OVMF's setup menu.
const SECURE_BOOT_ENABLE: (Uuid, &str) =
    (Uuid::from_u128(0xf0a3_0bc7_af08_4556_99c4_0010_09c9_3a44), "SecureBootEnable");

/// Whether a Secure Boot build of OVMF verifies signatures with these variables.
pub fn enables_secure_boot(image: &[u8]) -> bool {
    find_variable(image, PLATFORM_KEY).is_some() && !matches!(find_variable(image, SECURE_BOOT_ENABLE), Some([0]))
}

/// The guest writes the image, so no length in it is trusted.
fn find_variable<'a>(image: &'a [u8], (vendor, name): (Uuid, &str)) -> Option<&'a [u8]> {
    let name: Vec<u8> = name.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect();
    let (mut offset, mut newest) = (FIRST_VARIABLE_OFFSET, None);
    while let Some(header) = image.get(offset..offset + HEADER_BYTES).filter(|header| header.starts_with(&START_ID)) {
        let length = |offset: usize| u32::from_le_bytes(std::array::from_fn(|byte| header[offset + byte])) as usize;
        let data_start = offset + HEADER_BYTES + length(NAME_SIZE_OFFSET);
        let end = data_start + length(DATA_SIZE_OFFSET);
        if VALID_STATES.contains(&header[STATE_OFFSET])
            && header[VENDOR_GUID_OFFSET..] == vendor.to_bytes_le()
            && image.get(offset + HEADER_BYTES..data_start) == Some(name.as_slice())
        {
            newest = image.get(data_start..end);
        }
        offset = end.next_multiple_of(4);
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secure_boot_needs_a_platform_key_and_the_switch_with_ovmf() {
        let read = |name: &str| std::fs::read(format!("/usr/share/OVMF/{name}")).unwrap();
        let enrolled = read("OVMF_VARS_4M.ms.fd");
        assert!(enables_secure_boot(&enrolled) && !enables_secure_boot(&read("OVMF_VARS_4M.fd")));
        let offset = |variable| find_variable(&enrolled, variable).unwrap().as_ptr().addr() - enrolled.as_ptr().addr();
        let key_header = offset(PLATFORM_KEY) - b"P\0K\0\0\0".len() - HEADER_BYTES;
        // Switched off, the key deleted, and a length beyond the image.
        for (at, byte) in [(offset(SECURE_BOOT_ENABLE), 0), (key_header + 2, 0x3c), (key_header + 43, 0xff)] {
            let mut image = enrolled.clone();
            image[at] = byte;
            assert!(!enables_secure_boot(&image), "{at:#x}");
        }
    }
}

//! Writes the seed's files to a FAT file system, which every Linux can mount and cloud-init finds by its label.

use std::io::{self, Cursor, Write};

use fatfs::{Date, DateTime, FatType, FileSystem, FormatVolumeOptions, FsOptions, Time, TimeProvider};

use crate::Seed;
use crate::documents::Document;

const MEDIA_FIXED_DISK: u8 = 0xf8;
const BIOS_FIRST_HARD_DISK: u8 = 0x80;

pub(crate) const NOCLOUD_LABEL: [u8; 11] = *b"CIDATA     ";
/// In lower case, as OpenStack writes it.
pub(crate) const CONFIG_DRIVE_LABEL: [u8; 11] = *b"config-2   ";
/// `CIDA`. The same for every seed, because guests identify the disk by its label.
const VOLUME_ID: u32 = 0x4349_4441;

/// Always returns the FAT epoch. Real timestamps would make two images of one seed differ.
#[derive(Debug)]
struct FixedTime;

static FIXED_TIME: FixedTime = FixedTime;

impl TimeProvider for FixedTime {
    fn get_current_date(&self) -> Date {
        Date { year: 1980, month: 1, day: 1 }
    }

    fn get_current_date_time(&self) -> DateTime {
        DateTime { date: self.get_current_date(), time: Time { hour: 0, min: 0, sec: 0, millis: 0 } }
    }
}

/// Sets every parameter explicitly: the library's defaults may change between versions, and the bytes must not.
pub(crate) fn build_image(label: [u8; 11], documents: &[Document]) -> io::Result<Vec<u8>> {
    let mut disk = Cursor::new(vec![0; Seed::IMAGE_BYTES]);
    let layout = FormatVolumeOptions::new()
        .fat_type(FatType::Fat12)
        .bytes_per_sector(512)
        .bytes_per_cluster(512)
        .total_sectors((Seed::IMAGE_BYTES / 512) as u32)
        .max_root_dir_entries(64)
        .fats(2)
        .media(MEDIA_FIXED_DISK)
        .sectors_per_track(32)
        .heads(64)
        .drive_num(BIOS_FIRST_HARD_DISK)
        .volume_id(VOLUME_ID)
        .volume_label(label);
    fatfs::format_volume(&mut disk, layout)?;
    let filesystem =
        FileSystem::new(&mut disk, FsOptions::new().time_provider(&FIXED_TIME).update_accessed_date(false))?;
    for document in documents {
        for (end, _) in document.name.match_indices('/') {
            // Opens the directory if it exists.
            filesystem.root_dir().create_dir(&document.name[..end])?;
        }
        let mut file = filesystem.root_dir().create_file(document.name)?;
        file.write_all(&document.content)?;
        // Dropping the file would also flush it, but ignore errors.
        file.flush()?;
    }
    filesystem.unmount()?;
    let mut image = disk.into_inner();
    if label == CONFIG_DRIVE_LABEL {
        image.as_chunks_mut().0.iter_mut().for_each(repair_dot_entries);
    }
    Ok(image)
}

/// fatfs writes a long name before `.` and `..`, which must be the first two entries of a directory. No JSON file looks
/// like a directory, because the attribute is a control character.
fn repair_dot_entries(sector: &mut [u8; 512]) {
    const ENTRY_BYTES: usize = 32;
    const DELETED: u8 = 0xe5;
    if sector[ENTRY_BYTES..].starts_with(b".          \x10")
        && sector[3 * ENTRY_BYTES..].starts_with(b"..         \x10")
    {
        sector.copy_within(ENTRY_BYTES..2 * ENTRY_BYTES, 0);
        sector.copy_within(3 * ENTRY_BYTES..4 * ENTRY_BYTES, ENTRY_BYTES);
        (sector[2 * ENTRY_BYTES], sector[3 * ENTRY_BYTES]) = (DELETED, DELETED);
    }
}

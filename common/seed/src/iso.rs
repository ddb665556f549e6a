//! Writes an ISO 9660 image (ECMA-119) with Joliet names, whose root directory lists one file under several names.

const DESCRIPTOR_SET_TERMINATOR: &[u8] = b"\xffCD001\x01";
const JOLIET_LEVEL_3_ESCAPE: &[u8] = b"%/E";
const LONG_IDENTIFIER_BYTES: usize = 128;
const FILE_IDENTIFIER_BYTES: usize = 37;
const SYSTEM_IDENTIFIER_BYTES: usize = 32;
const VOLUME_IDENTIFIER_BYTES: usize = 32;

const SECTOR_BYTES: usize = 2048;
const DESCRIPTOR_SECTORS: usize = 3;
const PATH_TABLES_PER_TREE: usize = 2;
const SECTORS_PER_TREE: usize = PATH_TABLES_PER_TREE + 1;
const ROOT_PATH_RECORD_HEADER: [u8; 2] = [1, 0];
const ROOT_DIRECTORY_NUMBER: u16 = 1;
const CURRENT_DIRECTORY_NAME: [u8; 1] = [0];
const PARENT_DIRECTORY_NAME: [u8; 1] = [1];
/// The volume descriptors follow a system area of 16 sectors.
const FIRST_DESCRIPTOR_SECTOR: usize = 16;
/// The sector of the file, after three descriptors and the three sectors of each of the two directory trees.
const CONTENT_SECTOR: usize = FIRST_DESCRIPTOR_SECTOR + DESCRIPTOR_SECTORS + 2 * SECTORS_PER_TREE;
/// Drivers read ahead of the last file, so mkisofs appends this many sectors.
const PADDING_SECTORS: usize = 150;
/// 2000-01-01 00:00 UTC. Real timestamps would make two images of one file differ.
const RECORDING_DATE: [u8; 7] = [100, 1, 1, 0, 0, 0, 0];
const FILE_FLAGS: u8 = 0;
const DIRECTORY_FLAGS: u8 = 2;

/// The two directory trees. The value is the type of the tree's volume descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tree {
    Primary = 1,
    Joliet = 2,
}

impl Tree {
    /// The sector of the little-endian path table. The big-endian table and the root directory follow it.
    fn path_table_sector(self) -> usize {
        FIRST_DESCRIPTOR_SECTOR + DESCRIPTOR_SECTORS + SECTORS_PER_TREE * (self as usize - 1)
    }

    fn root_sector(self) -> usize {
        self.path_table_sector() + PATH_TABLES_PER_TREE
    }

    fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Tree::Primary => text.to_ascii_uppercase().into_bytes(),
            Tree::Joliet => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }

    /// A text field of `bytes` bytes, padded with spaces.
    fn padded_field(self, text: &str, bytes: usize) -> Vec<u8> {
        let mut field = self.encode(&format!("{text:bytes$}"));
        field.truncate(bytes);
        field
    }
}

/// `names` must be sorted, and each have one dot and at most 30 ASCII characters.
pub(crate) fn build_image(label: &str, names: &[&str], content: &[u8]) -> Vec<u8> {
    let sectors = CONTENT_SECTOR + content.len().div_ceil(SECTOR_BYTES) + PADDING_SECTORS;
    let mut image = vec![0; sectors * SECTOR_BYTES];
    let mut write_at_sector =
        |sector: usize, bytes: &[u8]| image[sector * SECTOR_BYTES..][..bytes.len()].copy_from_slice(bytes);
    for (index, tree) in [Tree::Primary, Tree::Joliet].into_iter().enumerate() {
        write_at_sector(FIRST_DESCRIPTOR_SECTOR + index, &volume_descriptor(tree, label, sectors));
        let root = tree.root_sector() as u32;
        // Each path table has only the root, which is its own parent.
        write_at_sector(
            tree.path_table_sector(),
            &[&ROOT_PATH_RECORD_HEADER[..], &root.to_le_bytes(), &ROOT_DIRECTORY_NUMBER.to_le_bytes()].concat(),
        );
        write_at_sector(
            tree.path_table_sector() + 1,
            &[&ROOT_PATH_RECORD_HEADER[..], &root.to_be_bytes(), &ROOT_DIRECTORY_NUMBER.to_be_bytes()].concat(),
        );
        let mut directory = [CURRENT_DIRECTORY_NAME, PARENT_DIRECTORY_NAME]
            .map(|dots| directory_record(&dots, tree.root_sector(), SECTOR_BYTES, DIRECTORY_FLAGS))
            .concat();
        let version = if tree == Tree::Primary { ";1" } else { "" };
        for name in names {
            directory.extend(directory_record(
                &tree.encode(&format!("{name}{version}")),
                CONTENT_SECTOR,
                content.len(),
                FILE_FLAGS,
            ));
        }
        write_at_sector(tree.root_sector(), &directory);
    }
    write_at_sector(FIRST_DESCRIPTOR_SECTOR + 2, DESCRIPTOR_SET_TERMINATOR);
    write_at_sector(CONTENT_SECTOR, content);
    image
}

/// A primary or supplementary volume descriptor (ECMA-119, 8.4 and 8.5), without its trailing zeros.
fn volume_descriptor(tree: Tree, label: &str, sectors: usize) -> Vec<u8> {
    const PATH_TABLE_BYTES: usize = 10;
    let mut escapes = [0; 32];
    if tree == Tree::Joliet {
        // UCS-2 level 3.
        escapes[..3].copy_from_slice(JOLIET_LEVEL_3_ESCAPE);
    }
    let path_table_sector = tree.path_table_sector() as u32;
    [
        &[tree as u8][..],
        b"CD001\x01\0",
        &tree.padded_field("", SYSTEM_IDENTIFIER_BYTES),
        &tree.padded_field(label, VOLUME_IDENTIFIER_BYTES),
        &[0; 8],
        &both_endian_32(sectors),
        &escapes,
        // The size of the volume set, and the number of this volume in it.
        &both_endian_16(1).repeat(2),
        &both_endian_16(SECTOR_BYTES as u16),
        &both_endian_32(PATH_TABLE_BYTES),
        &path_table_sector.to_le_bytes(),
        &[0; 4],
        &(path_table_sector + 1).to_be_bytes(),
        &[0; 4],
        &directory_record(&CURRENT_DIRECTORY_NAME, tree.root_sector(), SECTOR_BYTES, DIRECTORY_FLAGS),
        // Four identifiers, three file names and four dates, all unspecified.
        &tree.padded_field("", LONG_IDENTIFIER_BYTES).repeat(4),
        &tree.padded_field("", FILE_IDENTIFIER_BYTES).repeat(3),
        &b"0000000000000000\0".repeat(4),
        // The version of the directory format.
        &[1],
    ]
    .concat()
}

/// A directory record (ECMA-119, 9.1). Its length is even.
fn directory_record(name: &[u8], sector: usize, bytes: usize, flags: u8) -> Vec<u8> {
    let mut record = [
        &[0, 0][..],
        &both_endian_32(sector),
        &both_endian_32(bytes),
        &RECORDING_DATE,
        &[flags, 0, 0],
        &both_endian_16(1),
        &[name.len() as u8],
        name,
    ]
    .concat();
    record.resize(record.len().next_multiple_of(2), 0);
    record[0] = record.len() as u8;
    record
}

fn both_endian_16(number: u16) -> Vec<u8> {
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}

fn both_endian_32(number: usize) -> Vec<u8> {
    let number = number as u32;
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}

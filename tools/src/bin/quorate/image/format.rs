//! Recognizes an image by its signature. Hosts never guess a format, so the client has to.

use statemachine::storage::ImageFormat;

const TEXT_PREFIX_BYTES: usize = 64;
const VMDK_DESCRIPTOR_OFFSET: usize = 512;
const BZIP2_BLOCK_MAGIC_OFFSET: usize = 4;
const QCOW2_CRYPT_AES: &[u8] = b"\0\0\0\x01";
const QCOW2_CRYPT_LUKS: &[u8] = b"\0\0\0\x02";

const VHD_DISK_TYPE_LOW_BYTE: usize = 63;
const VHD_TYPE_DYNAMIC: u8 = 3;
const VHD_TYPE_FIXED: u8 = 2;
const QCOW2_CRYPT_METHOD_OFFSET: usize = 32;
const VMDK_DESCRIPTOR_SECTOR_OFFSET: usize = 28;
const VDI_SIGNATURE_OFFSET: usize = 64;
const TAR_MAGIC_OFFSET: usize = 257;
const ISO_IDENTIFIER_OFFSET: usize = 0x8001;
const QCOW2_SNAPSHOT_COUNT_OFFSET: usize = 60;
const TAR_HEADER_BYTES: usize = 512;
const TAR_CHECKSUM_START: usize = 148;
const TAR_CHECKSUM_END: usize = 156;

/// The size of a VHD's footer, which a dynamic one repeats at its start.
pub(crate) const VHD_FOOTER_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Decompressor {
    pub program: &'static str,
    pub package: distro::Package,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Container {
    /// A format that hosts convert.
    Image(ImageFormat),
    Compressed(Decompressor),
    /// A raw image and a footer.
    FixedVhd,
    DynamicVhd,
}

const COMPRESSIONS: [(&[u8], Decompressor); 7] = [
    // The default properties of the legacy .lzma format, and the low bytes of its dictionary size.
    (b"\x5d\0\0", Decompressor { program: "xz", package: distro::Package::Xz }),
    (b"\xfd7zXZ\0", Decompressor { program: "xz", package: distro::Package::Xz }),
    (b"\x1f\x8b\x08", Decompressor { program: "gzip", package: distro::Package::Gzip }),
    (b"\x28\xb5\x2f\xfd", Decompressor { program: "zstd", package: distro::Package::Zstd }),
    // pzstd begins with a skippable frame.
    (b"\x50\x2a\x4d\x18", Decompressor { program: "zstd", package: distro::Package::Zstd }),
    (b"\x04\x22\x4d\x18", Decompressor { program: "lz4", package: distro::Package::Lz4 }),
    (b"\x02\x21\x4c\x18", Decompressor { program: "lz4", package: distro::Package::Lz4 }),
];

/// Detects the format from `start`, the first MiB of the file, and `end`, its last 512 bytes. An error includes the
/// next step.
pub(crate) fn detect(header: &[u8], trailer: &[u8]) -> Result<Container, &'static str> {
    let has_magic = |offset: usize, magic: &[u8]| header.get(offset..).is_some_and(|rest| rest.starts_with(magic));
    if let Some((_, decompressor)) = COMPRESSIONS.iter().find(|(magic, _)| has_magic(0, magic)) {
        return Ok(Container::Compressed(*decompressor));
    }
    let vhd_type =
        |footer: &[u8]| footer.get(VHD_DISK_TYPE_LOW_BYTE).copied().filter(|_| footer.starts_with(b"conectix"));
    let text =
        String::from_utf8_lossy(&header[..header.len().min(TEXT_PREFIX_BYTES)]).trim_start().to_ascii_lowercase();
    match () {
        // The fourth byte is the block size, and the signature of the first block follows.
        () if has_magic(0, b"BZh") && has_magic(BZIP2_BLOCK_MAGIC_OFFSET, b"1AY&SY") => {
            Ok(Container::Compressed(Decompressor { program: "bzip2", package: distro::Package::Bzip2 }))
        }
        () if has_magic(0, b"QFI\xfb\0\0\0\x01") => {
            Err("it is a qcow version 1 image; run `qemu-img convert -f qcow -O qcow2 IMAGE NEW` first")
        }
        () if has_magic(0, b"QFI\xfb")
            && (has_magic(QCOW2_CRYPT_METHOD_OFFSET, QCOW2_CRYPT_AES)
                || has_magic(QCOW2_CRYPT_METHOD_OFFSET, QCOW2_CRYPT_LUKS)) =>
        {
            Err(
                "it is encrypted; run `qemu-img convert --object secret,id=key,file=PASSPHRASE_FILE -O qcow2 --image-opts \
             driver=qcow2,encrypt.key-secret=key,file.filename=IMAGE NEW` first",
            )
        }
        () if has_magic(0, b"QFI\xfb") => Ok(Container::Image(ImageFormat::Qcow2)),
        // No embedded descriptor: VMware sets its offset to 0, and qemu-img leaves its sectors empty.
        () if has_magic(0, b"KDMV")
            && (has_magic(VMDK_DESCRIPTOR_SECTOR_OFFSET, &[0; 8]) || has_magic(VMDK_DESCRIPTOR_OFFSET, &[0])) =>
        {
            Err(
                "it is one extent of a split VMDK; run `qemu-img convert -O qcow2 DESCRIPTOR NEW` on the .vmdk without a \
             number first",
            )
        }
        () if has_magic(0, b"KDMV") => Ok(Container::Image(ImageFormat::Vmdk)),
        () if has_magic(0, b"vhdxfile") => Ok(Container::Image(ImageFormat::Vhdx)),
        () if has_magic(VDI_SIGNATURE_OFFSET, b"\x7f\x10\xda\xbe") => Ok(Container::Image(ImageFormat::Vdi)),
        () if vhd_type(header) == Some(VHD_TYPE_DYNAMIC) => Ok(Container::DynamicVhd),
        // qemu-img would ignore the parent.
        () if vhd_type(header).is_some() => Err("it is a differencing VHD; merge it into its parent in Hyper-V first"),
        () if has_magic(0, b"# Disk DescriptorFile") && !has_single_flat_extent(header) => Err(
            "it only describes a disk whose data is in other files; run `qemu-img convert -O qcow2 IMAGE NEW` first",
        ),
        () if has_magic(0, b"# Disk DescriptorFile") => {
            Err("it only describes a disk; upload the -flat.vmdk beside it, or `qemu-img convert -O qcow2` this one")
        }
        () if [b"QED\0", b"COWD"].iter().any(|magic| has_magic(0, *magic))
            || has_magic(0, b"\xbe\xba\xfe\xca\0\0\0\0")
            || has_magic(0, b"WithoutFreeSpace")
            || has_magic(0, b"WithouFreSpacExt") =>
        {
            Err("it is a QED, Parallels or ESX snapshot image; run `qemu-img convert -O qcow2 IMAGE NEW` first")
        }
        () if has_magic(0, b"PK\x03\x04")
            || has_magic(0, b"7z\xbc\xaf")
            || has_magic(0, b"Rar!\x1a\x07")
            || has_magic(0, b"\x89LZO\0") =>
        {
            Err("it is a ZIP, 7z, RAR or lzop archive; unpack it first")
        }
        () if has_magic(0, b"VMA\0") => Err("it is a backup of Proxmox VE; unpack it with `vma extract` first"),
        () if has_magic(TAR_MAGIC_OFFSET, b"ustar") || has_tar_checksum(header) => {
            Err("it is a tar archive; unpack it first, or import an OVA with `quorate import FILE --upload`")
        }
        () if text.starts_with("<!doctype") || text.starts_with("<html") => {
            Err("it is a web page; its download has failed")
        }
        () if text.starts_with("<?xml") => Err("it is an XML document, such as a server's error; download it again"),
        () if text.starts_with("version https://git-lfs") => Err("it is a Git LFS pointer; run `git lfs pull` first"),
        () if vhd_type(trailer) == Some(VHD_TYPE_FIXED) => Ok(Container::FixedVhd),
        () if has_magic(ISO_IDENTIFIER_OFFSET, b"CD001") || has_magic(ISO_IDENTIFIER_OFFSET, b"BEA01") => {
            Ok(Container::Image(ImageFormat::Iso))
        }
        () => Ok(Container::Image(ImageFormat::Raw)),
    }
}

/// Whether all data of a VMDK descriptor is in one `-flat.vmdk`.
fn has_single_flat_extent(descriptor: &[u8]) -> bool {
    let text = String::from_utf8_lossy(descriptor);
    let is_extent = |line: &&str| matches!(line.split_whitespace().next(), Some("RW" | "RDONLY" | "NOACCESS"));
    matches!(Vec::from_iter(text.lines().filter(is_extent)).as_slice(), [only] if only.contains("-flat.vmdk\""))
}

/// A V7 archive has no signature. Its header has the sum of its bytes in octal, with that field counted as spaces.
fn has_tar_checksum(start: &[u8]) -> bool {
    let Some(header) = start.get(..TAR_HEADER_BYTES) else { return false };
    let checksum: u32 = header[..TAR_CHECKSUM_START]
        .iter()
        .chain(&[b' '; 8])
        .chain(&header[TAR_CHECKSUM_END..])
        .map(|byte| u32::from(*byte))
        .sum();
    u32::from_str_radix(
        String::from_utf8_lossy(&header[TAR_CHECKSUM_START..TAR_CHECKSUM_END]).trim_matches([' ', '\0']),
        8,
    ) == Ok(checksum)
}

/// The number of internal snapshots of a qcow2 image, which a conversion drops.
pub(crate) fn internal_snapshot_count(qcow2_start: &[u8]) -> u32 {
    qcow2_start
        .get(QCOW2_SNAPSHOT_COUNT_OFFSET..)
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |count| u32::from_be_bytes(*count))
}

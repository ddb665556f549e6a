//! Determines the format of an image. A guest can write any signature into its raw disk, so the content decides only
//! if no option, package, download manifest or file name specifies that the image is raw.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use indicatif::ProgressBar;
use statemachine::storage::ImageFormat;
use vmdef::DiskCapacity;

use super::{ImageFile, size_and_mtime, upload_failure};
use crate::commands::disk::download_file;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::image::format::{Container, Decompressor, VHD_FOOTER_BYTES};
use crate::image::unpack;
use crate::output;

const QCOW2_SIZE_OFFSET: usize = 24;
const VMDK_CAPACITY_OFFSET: usize = 12;
const VDI_DISK_SIZE_OFFSET: usize = 368;

const SECTOR_BYTES: u64 = 512;
const RAW: Container = Container::Image(ImageFormat::Raw);

/// ESXi stores the raw data of a disk in `NAME-flat.vmdk`.
const RAW_SUFFIXES: &[&str] = &[".raw", "-flat.vmdk"];
const COMPRESSED_SUFFIXES: &[&str] = &[".gz", ".xz", ".zst", ".bz2", ".lz4", ".lzma", ".lz"];
const CONTAINER_SUFFIXES: &[&str] =
    &[".qcow2", ".qcow", ".qed", ".vmdk", ".vhd", ".vhdx", ".vdi", ".iso", ".ova", ".tar", ".tgz", ".zip", ".7z"];

/// What the envelope of a package declares about the file of a disk.
pub(crate) struct DeclaredDisk<'a> {
    pub name: &'a str,
    /// As `qemu-img` names it.
    pub format: Option<&'a str>,
    pub is_gzip: bool,
    pub capacity: Option<DiskCapacity>,
}

fn has_suffix(name: &Path, suffixes: &[&str]) -> bool {
    let name = name.to_string_lossy().to_ascii_lowercase();
    suffixes.iter().any(|suffix| name.ends_with(suffix))
}

impl ImageFile {
    pub(crate) fn has_whole_sectors(&self) -> bool {
        self.size_bytes().is_multiple_of(SECTOR_BYTES)
    }

    /// With a `format`, the bytes are sent as they are.
    pub(super) fn identify_file(self, context: &Context, format: Option<ImageFormat>) -> Result<ImageFile, Failure> {
        if let Some(format) = format {
            return ImageFile { format, ..self }.report_snapshots();
        }
        let (name, detected) = (self.original_name(), self.detect()?);
        let is_named_iso = has_suffix(&name, &[".iso"]);
        let is_download = !is_named_iso && download_file::is_download(&name, self.size_bytes());
        if is_download || has_suffix(&name, RAW_SUFFIXES) && self.has_whole_sectors() {
            if detected != Ok(RAW) {
                output::warn(&format!(
                    "{} has the signature of another format, but its {} specifies a raw disk, so it is uploaded \
                     unchanged; choose another format with --format",
                    self.path.display(),
                    if is_download { "download manifest" } else { "name" }
                ));
            }
            return Ok(self);
        }
        match detected.map_err(|why| upload_failure(&self.path, why))? {
            Container::Compressed(decompressor) => self.decompress(context, decompressor)?.identify_file(context, None),
            RAW if has_suffix(&name, CONTAINER_SUFFIXES) || has_suffix(&name, COMPRESSED_SUFFIXES) => {
                Err(upload_failure(
                    &self.path,
                    "it lacks the format that its name specifies, so it is truncated or not an image; copy it again, or \
                 add --format raw",
                ))
            }
            container => {
                if container == Container::Image(ImageFormat::Iso) && !is_named_iso {
                    output::warn(&format!(
                        "{} has a CD file system, so it is assumed to be an ISO image for a CD-ROM drive; for a hard \
                         disk, add --format raw",
                        self.path.display()
                    ));
                }
                self.unpack(context, container)?.report_snapshots()
            }
        }
    }

    pub(super) fn identify_member(self, context: &Context, declared: &DeclaredDisk<'_>) -> Result<ImageFile, Failure> {
        let (name, detected) = (Path::new(declared.name), self.detect()?);
        let is_compressed = declared.is_gzip || has_suffix(name, COMPRESSED_SUFFIXES);
        let is_raw = declared.format == Some("raw") || has_suffix(name, &["-flat.vmdk", "-flat.vmdk.gz"]);
        let warn = |message: &str| output::warn(&format!("the disk {name:?} {message}"));
        let image = match detected {
            Ok(Container::Compressed(decompressor)) if !is_raw || is_compressed && !self.is_decompressed => {
                return self.decompress(context, decompressor)?.identify_member(context, declared);
            }
            Ok(RAW) if is_raw => self,
            _ if is_raw => {
                warn("has the signature of another format, but is declared as raw, so it is uploaded unchanged");
                self
            }
            // A disk with a CD file system is still a disk.
            Ok(RAW | Container::Image(ImageFormat::Iso)) => {
                if let Some(format) = declared.format {
                    // Some products declare raw disks as VMDK, but a fixed VHD without its footer is truncated.
                    if format != "vmdk" || !self.has_whole_sectors() {
                        let why = format!("its disk {name:?} lacks the declared format {format}; copy it again");
                        return Err(upload_failure(&self.path, why));
                    }
                    warn("is declared as VMDK but has no such signature, so it is uploaded as raw");
                }
                self
            }
            Ok(container) => self.unpack(context, container)?,
            Err(why) => return Err(upload_failure(&self.path, why)),
        };
        if let Some((capacity, bytes)) = declared.capacity.zip(image.virtual_bytes()?) {
            let sizes = format!("has {bytes} bytes, but the OVF declares a capacity of {} bytes", capacity.bytes);
            match (image.format == ImageFormat::Raw && bytes < capacity.bytes, capacity.matches_size(bytes)) {
                (true, false) => {
                    let advice = "copy it again, or correct its format or capacity in the OVF";
                    return Err(upload_failure(&image.path, format!("its raw disk {name:?} {sizes}; {advice}")));
                }
                (true, true) if capacity.is_rounded && !image.is_verified => {
                    warn(&format!("{sizes}; oVirt rounds to whole GiB, so compare the size with the original disk"));
                }
                (false, false) => warn(&format!("{sizes}; it keeps its size")),
                (_, true) => {}
            }
        }
        image.report_snapshots()
    }

    /// The inner error describes an unsupported signature.
    fn detect(&self) -> Result<Result<Container, &'static str>, Failure> {
        let trailer =
            self.chunks_from(self.size_bytes().saturating_sub(VHD_FOOTER_BYTES), ProgressBar::hidden()).next();
        let trailer = trailer.transpose().map_err(|why| upload_failure(&self.path, why))?;
        Ok(crate::image::format::detect(&self.first_chunk()?, &trailer.unwrap_or_default()))
    }

    /// The size of the disk, if the image's header has it.
    fn virtual_bytes(&self) -> Result<Option<u64>, Failure> {
        let header = self.first_chunk()?;
        let field = |offset: usize| header.get(offset..).and_then(|rest| rest.first_chunk::<8>().copied());
        Ok(match self.format {
            ImageFormat::Raw | ImageFormat::Iso => Some(self.size_bytes()),
            ImageFormat::Qcow2 => field(QCOW2_SIZE_OFFSET).map(u64::from_be_bytes),
            ImageFormat::Vmdk => {
                field(VMDK_CAPACITY_OFFSET).map(|sectors| u64::from_le_bytes(sectors).saturating_mul(SECTOR_BYTES))
            }
            ImageFormat::Vdi => field(VDI_DISK_SIZE_OFFSET).map(u64::from_le_bytes),
            ImageFormat::Vhdx => None,
        })
    }

    /// Removes a container that hosts do not read.
    fn unpack(self, context: &Context, container: Container) -> Result<ImageFile, Failure> {
        match container {
            Container::Image(format) => Ok(ImageFile { format, ..self }),
            Container::FixedVhd => {
                let end = self.range.start + self.size_bytes().saturating_sub(VHD_FOOTER_BYTES);
                Ok(ImageFile { range: self.range.start..end, ..self })
            }
            Container::DynamicVhd => {
                output::advise(context.format, &format!("converting {}", self.path.display()));
                let file = unpack::vhd_to_qcow2(&self.file, self.range.start, self.size_bytes());
                ImageFile { format: ImageFormat::Qcow2, ..self }.with_content(file)
            }
            Container::Compressed(decompressor) => self.decompress(context, decompressor),
        }
    }

    fn decompress(self, context: &Context, decompressor: Decompressor) -> Result<ImageFile, Failure> {
        if self.is_decompressed {
            return Err(upload_failure(&self.path, "it is compressed twice; unpack it first"));
        }
        let pieces = self.chunks_from(0, job::progress_bar(context, "unpack".to_owned(), self.size_bytes()));
        let file = unpack::decompress(decompressor, pieces, self.is_verified);
        ImageFile { is_decompressed: true, ..self }.with_content(file)
    }

    fn with_content(self, file: io::Result<File>) -> Result<ImageFile, Failure> {
        let measured = file.and_then(|file| Ok((file.metadata()?.len(), file)));
        let (bytes, file) = measured.map_err(|why| upload_failure(&self.path, why))?;
        Ok(ImageFile { size_and_mtime: size_and_mtime(&file), file: Arc::new(file), range: 0..bytes, ..self })
    }

    fn report_snapshots(self) -> Result<ImageFile, Failure> {
        let snapshots = crate::image::format::internal_snapshot_count(&self.first_chunk()?);
        if self.format == ImageFormat::Qcow2 && snapshots > 0 {
            output::warn(&format!(
                "{} has {snapshots} internal snapshots, and only its current state is uploaded; \
                 `qemu-img convert -l SNAPSHOT` extracts another",
                self.path.display()
            ));
        }
        Ok(self)
    }
}

//! Resolves the references from hardware items to disks, and from disks to files.

use crate::error::{Error, Result};
use crate::model::{Image, Location};
use crate::tree::{MAX_CHILDREN, Node};
use crate::values;

/// The `<Disk>` and `<File>` elements of an envelope. Those that no item refers to remain, and are reported.
pub(super) struct Catalog<'a> {
    pub(super) disks: Vec<&'a Node>,
    files: Vec<&'a Node>,
    /// Where properties are defined: the virtual system, and the envelope for those of its collections.
    scopes: [&'a Node; 2],
}

/// The bytes in a programmatic unit (DSP0004), such as `byte * 2^20`, or in one of the older names.
pub(super) fn parse_size_unit(text: &str) -> Option<u64> {
    let normalized: String = text.to_lowercase().split_whitespace().collect();
    let factor = |factor: &str| match factor {
        "byte" | "bytes" => Some(1),
        "kilobytes" | "kb" | "kib" => Some(1 << 10),
        "megabytes" | "mb" | "mib" => Some(1 << 20),
        "gigabytes" | "gb" | "gib" => Some(1 << 30),
        _ => match factor.split_once('^') {
            Some((base, power)) => values::number::<u64>(base)?.checked_pow(values::number(power)?),
            None => values::number::<u64>(factor),
        },
    };
    normalized.split('*').try_fold(1u64, |product, text| product.checked_mul(factor(text)?))
}

impl<'a> Catalog<'a> {
    pub(super) fn new(envelope: &'a Node, system: &'a Node) -> Result<Catalog<'a>> {
        let section_entries = |section: &'static str, name: &'static str| {
            let sections = envelope.children(section).into_iter().chain(system.children(section));
            sections.flat_map(|section| section.peek_all(name)).collect()
        };
        let (disks, files): (Vec<_>, Vec<_>) =
            (section_entries("DiskSection", "Disk"), section_entries("References", "File"));
        // The parser limits the length of each section, but not their sum.
        if disks.len().max(files.len()) > MAX_CHILDREN {
            return Err(Error::Syntax {
                format: "XML",
                cause: format!("it has more than {MAX_CHILDREN} disks or files"),
            });
        }
        Ok(Catalog { disks, files, scopes: [system, envelope] })
    }

    /// Prepares one notice for each disk or file that no item refers to, unless another VM may use it.
    pub(super) fn mark_unused(&self, has_other_vms: bool) {
        for node in self.disks.iter().chain(&self.files).filter(|node| !node.is_entered()) {
            match has_other_vms {
                true => node.ignore("it belongs to another VM of the envelope"),
                false => node.set_label(format!("a <{}> that no imported disk uses", node.name())),
            }
        }
    }

    /// The disk that a `HostResource` such as `ovf:/disk/ID` refers to. oVirt writes the disk's file instead.
    pub(super) fn find_disk(&self, resource: &str) -> Option<&'a Node> {
        let id = resource.split_once("disk/").map_or(resource, |(_, id)| id);
        let find_by_attribute = |path, value| self.disks.iter().copied().find(|disk| disk.peek(path) == Some(value));
        find_by_attribute("@diskId", id)
            .or_else(|| find_by_attribute("@fileRef", id))
            .or_else(|| find_by_attribute("@diskId", resource.rsplit('/').next()?))
    }

    /// The file that a `fileRef`, or a `HostResource` such as `ovf:/file/ID`, refers to.
    pub(super) fn find_file(&self, reference: &str) -> Result<Option<Location>> {
        let id = reference.split_once("/file/").map_or(reference, |(_, id)| id);
        let find_by_attribute = |path| self.files.iter().find(|file| file.peek(path) == Some(id));
        let Some(file) = find_by_attribute("@id").or_else(|| find_by_attribute("@href")) else { return Ok(None) };
        let Some(name) = file.take_text("@id").and(file.take_text("@href")) else { return Ok(None) };
        let is_gzip = |method: &str| ["", "identity", "gzip"].contains(&method).then_some(method == "gzip");
        let gzip = file.take_strict("@compression", "gzip or identity", is_gzip)?.unwrap_or(false);
        let chunked = file.take_text("@chunkSize").is_some();
        Ok(Some(match name.contains("://") {
            true => Location::Other(name.to_owned()),
            false => Location::File { name: name.to_owned(), gzip, chunked },
        }))
    }

    /// The file of the base image, if the file of the disk `resource` holds only the changes to it.
    pub(super) fn base_image_location(&self, resource: &str) -> Result<Option<Location>> {
        let Some(disk) = self.find_disk(resource).filter(|disk| disk.peek("@fileRef").is_some()) else {
            return Ok(None);
        };
        let parent = disk.peek("@parentRef").and_then(|parent| self.find_disk(parent));
        let Some(parent) = parent.filter(|parent| parent.peek("@fileRef").is_some()) else { return Ok(None) };
        disk.take_text("@parentRef");
        Ok(Some(self.image(parent)?.location))
    }

    /// The data of a `<Disk>`. Without a file it is empty, or has the content of its parent.
    pub(super) fn image(&self, disk: &'a Node) -> Result<Image> {
        let id = disk.take_text("@diskId").unwrap_or_default();
        disk.set_label(format!("Disk {id}"));
        let parent = disk.peek("@parentRef").and_then(|parent| self.find_disk(parent));
        let (disk, reference) = match (disk.take_text("@fileRef"), parent) {
            (Some(reference), _) => (disk, reference),
            (None, Some(parent)) if parent.peek("@fileRef").is_some() => {
                disk.take_text("@parentRef").and(parent.take_text("@diskId"));
                (parent, parent.take_text("@fileRef").unwrap_or_default())
            }
            (None, _) => return Ok(Image::new(Location::Empty { bytes: self.capacity_bytes(disk)? }, None)),
        };
        let location = match self.find_file(reference)? {
            Some(location) => location,
            // oVirt puts the file name directly in `fileRef`.
            None if ["@disk-interface", "@vm_snapshot_id"].iter().any(|it| disk.peek_node(it).is_some()) => {
                Location::File { name: reference.to_owned(), gzip: false, chunked: false }
            }
            None => return Err(Error::missing(format!("the file {reference:?} of its disk {id:?}"))),
        };
        let suffix_format = values::format_of_suffix(location.to_string().trim_end_matches(".gz"));
        // oVirt declares raw volumes as VMDK in `format`, so its own attribute has priority.
        let (volume_format, url_format) =
            (disk.take("@volume-format", ovirt_format), disk.take("@format", format_of_url));
        Ok(Image::new(location, volume_format.or(url_format).or(suffix_format)))
    }

    /// The capacity may be `${KEY}`, which refers to a property.
    pub(super) fn capacity_bytes(&self, disk: &Node) -> Result<u64> {
        let path =
            if disk.peek("@allocationUnits").is_some() { "@allocationUnits" } else { "@capacityAllocationUnits" };
        let unit = disk.take_strict(path, "a unit of size", parse_size_unit)?.unwrap_or(1);
        let property = |key: &str| self.scopes.iter().find_map(|scope| find_property(scope, key));
        let bytes = |text: &str| {
            let amount = text.strip_prefix("${").and_then(|key| property(key.strip_suffix('}')?)).unwrap_or(text);
            values::number::<u64>(amount)?.checked_mul(unit).filter(|bytes| (1..1 << 63).contains(bytes))
        };
        disk.take_strict("@capacity", "a size", bytes)?
            .ok_or_else(|| Error::missing("the file or the capacity of a disk"))
    }
}

/// The value of a property of `scope`, or of a collection in it.
fn find_property<'a>(scope: &'a Node, key: &str) -> Option<&'a str> {
    scope.peek_children().find_map(|node| match node.name() {
        "Property" if node.peek("@key") == Some(key) => node.peek("@value"),
        "ProductSection" | "VirtualSystemCollection" => find_property(node, key),
        _ => None,
    })
}

fn ovirt_format(name: &str) -> Option<&'static str> {
    match name {
        "RAW" => Some("raw"),
        "COW" => Some("qcow2"),
        _ => None,
    }
}

/// The `format` of a disk is the URL of a specification.
fn format_of_url(url: &str) -> Option<&'static str> {
    let formats = [
        ("vmdk", "vmdk"),
        ("vmware.com", "vmdk"),
        ("qcow", "qcow2"),
        ("vhdx", "vhdx"),
        ("vhd", "vpc"),
        ("vdi", "vdi"),
        ("wiki/byte", "raw"),
    ];
    formats.into_iter().find(|(word, _)| url.to_lowercase().contains(word)).map(|(_, format)| format)
}

//! Reads a volume group from its devices, without LVM: any of its commands may "repair" metadata that other hosts rely on.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use statemachine::storage::Lun;
use statemachine::storage::extents::{EXTENT_BYTES, Extents};

use crate::direct::DirectFile;
use crate::error::reject;
use crate::{Error, Result};

const SECTOR_BYTES: u64 = 512;
const AREA_MAGIC: &[u8] = b" LVM2 x[5A%r0N*>";
const METADATA_BYTES_MAX: u64 = 64 << 20;
/// Valid metadata nests four sections deep.
const DEPTH_MAX: usize = 8;
const LABEL_SCAN_SECTORS: usize = 4;
const LABEL_PV_HEADER_POINTER: usize = 20;
const PV_UUID_BYTES: usize = 32;
const PV_AREA_LIST_OFFSET: usize = 40;
const PV_AREA_ENTRY_BYTES: usize = 16;
const AREA_MAGIC_RANGE: std::ops::Range<usize> = 4..20;
const AREA_SIZE_OFFSET: usize = 32;
const TEXT_LOCATION_OFFSET: usize = 40;
const TEXT_SIZE_OFFSET: usize = 48;
const TEXT_CHECKSUM_OFFSET: usize = 56;
const TEXT_FLAGS_OFFSET: usize = 60;
const RAW_LOCN_IGNORED: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeGroup {
    pub name: String,
    pub tags: Vec<String>,
    /// In the order of the devices that it was read from.
    pub luns: Vec<Lun>,
    pub volumes: BTreeMap<String, LogicalVolume>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogicalVolume {
    pub tags: Vec<String>,
    pub extents: Vec<Extents>,
}

/// The LVM label at the start of a physical volume.
pub struct Label {
    pub id: String,
    /// The offset of its metadata area.
    metadata_offset: Option<u64>,
}

fn read_u64_le(bytes: &[u8], byte_offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(byte_offset..)?.first_chunk()?))
}

pub fn read_label(device: &Path) -> Result<Option<Label>> {
    let start = DirectFile::open(device, false)?.read(0, LABEL_SCAN_SECTORS * SECTOR_BYTES as usize)?;
    let parse = |sector: &[u8]| {
        let header = sector.get(read_u64_le(sector, LABEL_PV_HEADER_POINTER)? as u32 as usize..)?;
        // Two zero-terminated lists of (offset, size): data areas, then metadata areas.
        let areas =
            header.get(PV_AREA_LIST_OFFSET..)?.chunks(PV_AREA_ENTRY_BYTES).map_while(|area| read_u64_le(area, 0));
        let metadata_offset = areas.skip_while(|offset| *offset != 0).nth(1).filter(|offset| *offset != 0);
        Some(Label { id: String::from_utf8(header.get(..PV_UUID_BYTES)?.to_vec()).ok()?, metadata_offset })
    };
    Ok(start.chunks(SECTOR_BYTES as usize).find(|sector| sector.starts_with(b"LABELONE")).and_then(parse))
}

fn is_area_ignored(area_header: &[u8]) -> bool {
    area_header[TEXT_FLAGS_OFFSET] & RAW_LOCN_IGNORED != 0
}

/// Reads the newest metadata text from the ring buffer after the area header. oVirt stores metadata only on its first
/// device.
fn read_metadata_text(device: &Path, area_offset: u64) -> Result<Option<String>> {
    let device = DirectFile::open(device, false)?;
    let header = device.read(area_offset, SECTOR_BYTES as usize)?;
    let [ring_bytes, offset, len] = [AREA_SIZE_OFFSET, TEXT_LOCATION_OFFSET, TEXT_SIZE_OFFSET]
        .map(|byte_offset| read_u64_le(&header, byte_offset).unwrap_or(0));
    if &header[AREA_MAGIC_RANGE] != AREA_MAGIC
        || is_area_ignored(&header)
        || !(1..=METADATA_BYTES_MAX).contains(&len)
        || offset >= ring_bytes
    {
        return Ok(None);
    }
    let first_part_bytes = len.min(ring_bytes - offset);
    let parts = [
        device.read(area_offset.saturating_add(offset), first_part_bytes as usize)?,
        device.read(area_offset + SECTOR_BYTES, (len - first_part_bytes) as usize)?,
    ];
    Ok(Some(String::from_utf8_lossy(&parts.concat()).into_owned()))
}

/// Whether the metadata area of this physical volume is intact, and no metadata was ever committed to it.
pub(crate) fn is_unused(device: &Path, label: &Label) -> Result<bool> {
    let Some(area) = label.metadata_offset else { return Ok(false) };
    let header = DirectFile::open(device, false)?.read(area, SECTOR_BYTES as usize)?;
    Ok(&header[AREA_MAGIC_RANGE] == AREA_MAGIC
        && header[TEXT_LOCATION_OFFSET..TEXT_CHECKSUM_OFFSET].iter().all(|byte| *byte == 0))
}

/// The name of the group that these devices belong to, and the ids of all its physical volumes.
pub(crate) fn read_members(devices: &[PathBuf]) -> Result<(String, Vec<String>)> {
    let (name, section, _) = newest_metadata(devices)?;
    let physical_volumes =
        section.sections.get("physical_volumes").into_iter().flat_map(|list_section| list_section.sections.values());
    Ok((name, physical_volumes.map(|it| it.list("id").concat().replace('-', "")).collect()))
}

/// Whether the device is part of an oVirt block domain. Only its first device has the group's tags, and on the others
/// the metadata area is marked as ignored.
pub(crate) fn is_in_ovirt_domain(device: &Path, label: &Label) -> Result<bool> {
    let Some(area) = label.metadata_offset else { return Ok(false) };
    let header = DirectFile::open(device, false)?.read(area, SECTOR_BYTES as usize)?;
    let has_tag = |(_, group): (String, Section)| group.list("tags").iter().any(|tag| tag == "RHAT_storage_domain");
    Ok(&header[AREA_MAGIC_RANGE] == AREA_MAGIC && is_area_ignored(&header)
        || read_metadata_text(device, area)?.and_then(|text| parse(&text)).is_some_and(has_tag))
}

/// Reads a volume group. `devices` must be exactly its physical volumes.
pub fn read(devices: &[PathBuf]) -> Result<VolumeGroup> {
    let (name, section, ids) = newest_metadata(devices)?;
    parse_volume_group(name, &section, &ids)
}

/// The group's name and section, and the id of each device.
fn newest_metadata(devices: &[PathBuf]) -> Result<(String, Section, Vec<String>)> {
    let (mut ids, mut copies) = (Vec::new(), Vec::new());
    for device in devices {
        let no_domain_error = || {
            Error::Rejected(format!(
                "{} contains no storage domain; create one with `quorate storage create`",
                device.display()
            ))
        };
        let label = read_label(device)?.ok_or_else(no_domain_error)?;
        copies.extend(
            label
                .metadata_offset
                .map(|area| read_metadata_text(device, area))
                .transpose()?
                .flatten()
                .and_then(|text| parse(&text)),
        );
        ids.push(label.id);
    }
    match copies.into_iter().max_by_key(|(_, group)| group.number("seqno")) {
        Some((name, section)) => Ok((name, section, ids)),
        None => reject("these LUNs contain no volume group metadata; specify all LUNs of the domain"),
    }
}

fn parse_volume_group(name: String, section: &Section, ids: &[String]) -> Result<VolumeGroup> {
    let not_a_domain = || {
        Error::Rejected(format!(
            "volume group {name:?} is not a storage domain: it is corrupt, or does not use linear volumes with 128 \
             MiB extents"
        ))
    };
    let physical_volumes = &section.sections.get("physical_volumes").ok_or_else(not_a_domain)?.sections;
    let find_by_id =
        |id: &String| physical_volumes.iter().find(|(_, it)| it.list("id").concat().replace('-', "") == *id);
    let ordered_volumes: Vec<_> = ids.iter().filter_map(find_by_id).collect();
    if ordered_volumes.len() != ids.len()
        || ids.len() != physical_volumes.len()
        || !physical_volumes.keys().all(|key| ordered_volumes.iter().any(|(it, _)| *it == key))
    {
        return reject(format!(
            "volume group {name:?} has {} LUNs; specify each of them exactly once, and no others",
            physical_volumes.len()
        ));
    }
    let lun = |(id, (_, it)): (&String, &(&String, &Section))| {
        Some(Lun {
            id: id.clone(),
            start: u64::from(it.number("pe_start")?) * SECTOR_BYTES,
            extents: it.number("pe_count")?,
        })
    };
    let parse_segment = |segment: &Section| {
        let [device, first] = segment.list("stripes") else { return None };
        let lun = ordered_volumes.iter().position(|(key, _)| *key == device)?.try_into().ok()?;
        Some((
            segment.number("start_extent")?,
            Extents { lun, first: first.parse().ok()?, count: segment.number("extent_count")? },
        ))
    };
    let parse_volume = |(name, it): (&String, &Section)| {
        let runs: BTreeMap<u32, Extents> = it.sections.values().map(parse_segment).collect::<Option<_>>()?;
        Some((name.clone(), LogicalVolume { tags: it.list("tags").to_vec(), extents: runs.into_values().collect() }))
    };
    section
        .number("extent_size")
        .filter(|sectors| u64::from(*sectors) * SECTOR_BYTES == EXTENT_BYTES)
        .ok_or_else(not_a_domain)?;
    let volumes = section.sections.get("logical_volumes").into_iter().flat_map(|list_section| &list_section.sections);
    let volumes = volumes.map(parse_volume).collect::<Option<_>>().ok_or_else(not_a_domain)?;
    let luns = ids.iter().zip(&ordered_volumes).map(lun).collect::<Option<_>>().ok_or_else(not_a_domain)?;
    Ok(VolumeGroup { name, tags: section.list("tags").to_vec(), luns, volumes })
}

/// `name { key = value  key = [value, value]  name { ... } }`
#[derive(Debug, Default)]
struct Section {
    values: BTreeMap<String, Vec<String>>,
    sections: BTreeMap<String, Section>,
}

impl Section {
    fn list(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    fn number(&self, key: &str) -> Option<u32> {
        self.list(key).first()?.parse().ok()
    }

    fn parse<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> Option<Section> {
        let unquote = |token: &str| token.trim_matches('"').to_owned();
        let mut section = Section::default();
        loop {
            let key = match tokens.next()? {
                "}" => return Some(section),
                key => key.to_owned(),
            };
            match tokens.next()? {
                "{" if depth < DEPTH_MAX => drop(section.sections.insert(key, Section::parse(tokens, depth + 1)?)),
                "=" if tokens.next_if_eq(&"[").is_some() => {
                    section
                        .values
                        .insert(key, tokens.by_ref().take_while(|token| *token != "]").map(unquote).collect());
                }
                "=" => drop(section.values.insert(key, vec![unquote(tokens.next()?)])),
                _ => return None,
            }
        }
    }
}

/// The group is the first section.
fn parse(mut text: &str) -> Option<(String, Section)> {
    let is_separator = |ch: char| ch.is_whitespace() || ch == ',';
    let tokens = std::iter::from_fn(|| {
        text = text.trim_start_matches(is_separator);
        let len = match text.chars().next()? {
            '"' => text[1..].find('"')? + 2,
            '#' => text.find('\n')?,
            '{' | '}' | '[' | ']' | '=' => 1,
            _ => text.find(|ch| is_separator(ch) || "{}[]=".contains(ch))?,
        };
        let token;
        (token, text) = text.split_at(len);
        Some(token)
    });
    let mut tokens = tokens.filter(|token| !token.starts_with('#')).peekable();
    let name = tokens.next()?.to_owned();
    tokens.next_if_eq(&"{")?;
    Some((name, Section::parse(&mut tokens, 0)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = r#"vg { seqno = 3 extent_size = 262144 # 128 MiB
        tags = ["a=b", "c#d"]
        physical_volumes { pv0 { id = "A-a" pe_start = 2048 pe_count = 7 } pv1 { id = "B-b" pe_start = 4096 pe_count = 9 } }
        logical_volumes { lv {
            segment10 { start_extent = 2 extent_count = 1 stripes = ["pv0", 5] }
            segment9 { start_extent = 0 extent_count = 2 stripes = ["pv1", 3] } } } }
        "#;

    fn read(text: &str, ids: &[&str]) -> Option<Result<VolumeGroup>> {
        let (name, section) = parse(text)?;
        Some(parse_volume_group(name, &section, &ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>()))
    }

    #[test]
    fn luns_are_in_argument_order_and_segments_in_extent_order() {
        let group = read(TEXT, &["Bb", "Aa"]).unwrap().unwrap();
        assert_eq!(group.tags, ["a=b", "c#d"]);
        assert_eq!(group.luns[0], Lun { id: "Bb".to_owned(), start: 2 << 20, extents: 9 });
        assert_eq!(
            group.volumes["lv"].extents,
            [Extents { lun: 0, first: 3, count: 2 }, Extents { lun: 1, first: 5, count: 1 }]
        );
        for ids in [&["Aa"][..], &["Aa", "Aa"], &["Aa", "Bb", "Cc"]] {
            assert!(read(TEXT, ids).unwrap().unwrap_err().to_string().contains("has 2 LUNs"), "{ids:?}");
        }
        assert!(parse(&"a { ".repeat(100_000)).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn corrupt_metadata_never_refers_to_a_missing_device(at in 0..TEXT.len(), cut in 0..9usize, junk in "[\\]\\[{}=\"#é 0-9]{0,12}") {
            let text = format!("{}{junk}{}", &TEXT[..at], &TEXT[(at + cut).min(TEXT.len())..]);
            if let Some(Ok(group)) = read(&text, &["Aa", "Bb"]) {
                prop_assert!(group.volumes.values().flat_map(|it| &it.extents).all(|run| run.lun < 2));
            }
        }
    }
}

//! Parsers for `--disk` and `--nic`: comma-separated `name=value` options.

use hostd_api::spec::DiskBody;
use statemachine::state::{BackingImage, BlockSize, Discard, DiskBus, DiskFormat, Nic, NicModel, OnError, RateLimit};

use crate::args::parse_rate_kbps;

/// `id=root,path=/srv/vm/root.qcow2,format=qcow2,backing=/srv/base.raw:raw,on-error=enospc,iops=500,ro,shareable`.
pub(crate) fn parse_disk(text: &str) -> Result<DiskBody, String> {
    let invalid =
        |why: String| format!("{why}; expected id=NAME,path=PATH[,OPTION...], see `quorate vm create --help`");
    reject_duplicates(text, &["backing"]).map_err(invalid)?;
    let (mut id, mut path) = (None, None);
    let mut disk = DiskBody::default();
    let mut limit = RateLimit::default();
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("id", value)) => id = Some(value),
            Some(("path", value)) => path = Some(value),
            Some(("format", value)) => {
                disk.format = parse_format(value).map_err(invalid)?;
                disk.format_is_said = true;
            }
            Some(("backing", value)) => disk.backing.push(parse_backing(value).map_err(invalid)?),
            Some(("on-error", value)) => disk.on_error = parse_policy(value).map_err(invalid)?,
            Some(("discard", value)) => disk.discard = parse_discard(value).map_err(invalid)?,
            Some(("block-size", value)) => disk.block_size = parse_block_size(value).map_err(invalid)?,
            Some(("bus", value)) => disk.bus = parse_bus(value).map_err(invalid)?,
            Some(("slot", value)) => disk.slot = Some(parse_slot(value).map_err(invalid)?),
            Some(("serial", value)) => disk.serial = Some(value.to_owned()),
            Some(("backup", "true" | "on" | "1")) => disk.no_backup = false,
            Some(("backup", "false" | "off" | "0")) => disk.no_backup = true,
            Some(("iops", value)) => limit.iops = Some(parse_number(value).map_err(invalid)?),
            Some(("mib-per-second", value)) => {
                let mib = parse_number(value).map_err(invalid)?;
                let too_large = || invalid(format!("{value} MiB is too large"));
                limit.bytes_per_second = Some(mib.checked_mul(1 << 20).ok_or_else(too_large)?);
            }
            None if part == "ro" => disk.read_only = true,
            None if part == "shareable" => disk.shareable = true,
            None if part == "passthrough" => disk.passthrough = true,
            _ => return Err(invalid(format!("unknown option {part:?}"))),
        }
    }
    disk.id = id.ok_or_else(|| invalid("the disk has no id".to_owned()))?.to_owned();
    disk.path = path.ok_or_else(|| invalid("the disk has no path".to_owned()))?.to_owned();
    disk.rate_limit = (limit != RateLimit::default()).then_some(limit);
    Ok(disk)
}

fn parse_format(text: &str) -> Result<DiskFormat, String> {
    match text {
        "raw" => Ok(DiskFormat::Raw),
        "qcow2" => Ok(DiskFormat::Qcow2),
        _ => Err(format!("invalid disk format {text:?}; use raw or qcow2")),
    }
}

fn parse_policy(text: &str) -> Result<OnError, String> {
    match text {
        "stop" => Ok(OnError::Stop),
        "report" => Ok(OnError::Report),
        "ignore" => Ok(OnError::Ignore),
        "enospc" => Ok(OnError::Enospc),
        "leave-paused" | "leave_paused" => Ok(OnError::LeavePaused),
        "kill" => Ok(OnError::Kill),
        _ => Err(format!("invalid error policy {text:?}; use stop, leave-paused, kill, report, ignore or enospc")),
    }
}

fn parse_discard(text: &str) -> Result<Discard, String> {
    match text {
        "unmap" => Ok(Discard::Unmap),
        "ignore" => Ok(Discard::Ignore),
        _ => Err(format!("invalid discard mode {text:?}; use unmap or ignore")),
    }
}

fn parse_block_size(text: &str) -> Result<BlockSize, String> {
    match text {
        "512" => Ok(BlockSize::B512),
        "4096" | "4k" | "4K" | "4KiB" => Ok(BlockSize::B4096),
        "device" => Ok(BlockSize::Device),
        _ => Err(format!("invalid block size {text:?}; use 512, 4096 or device")),
    }
}

pub(crate) fn parse_bus(text: &str) -> Result<DiskBus, String> {
    match text {
        "virtio" => Ok(DiskBus::Virtio),
        "scsi" => Ok(DiskBus::Scsi),
        "sata" => Ok(DiskBus::Sata),
        _ => Err(format!("invalid disk bus {text:?}; use virtio, scsi or sata")),
    }
}

fn parse_nic_model(text: &str) -> Result<NicModel, String> {
    match text {
        "virtio" => Ok(NicModel::Virtio),
        "e1000e" => Ok(NicModel::E1000e),
        _ => Err(format!("invalid NIC model {text:?}; use virtio or e1000e")),
    }
}

/// The format follows the last colon, so the path may contain colons.
fn parse_backing(text: &str) -> Result<BackingImage, String> {
    let (path, format) =
        text.rsplit_once(':').ok_or_else(|| format!("{text:?} has no format; write PATH:raw or PATH:qcow2"))?;
    Ok(BackingImage { path: path.to_owned(), format: parse_format(format)? })
}

pub(crate) fn parse_slot(text: &str) -> Result<u8, String> {
    text.parse().map_err(|_| format!("invalid slot {text:?}"))
}

fn parse_number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number"))
}

/// `id=lan,bridge=br0,mac=52:54:00:12:34:56` or `id=lan,network=default,ip=10.200.0.10`.
pub(crate) fn parse_nic(text: &str) -> Result<Nic, String> {
    let invalid = |why: String| {
        format!(
            "{why}; expected id=NAME,network=NETWORK[,ip=ADDRESS][,profile=NAME][,group=NAME...][,rate-in=RATE][,rate-out=RATE][,mirror=on] or id=NAME,bridge=BRIDGE, then [,link=down][,mac=ADDRESS][,model=MODEL][,slot=N]"
        )
    };
    reject_duplicates(text, &["group"]).map_err(invalid)?;
    let mut policy = statemachine::state::NicPolicy::default();
    let (mut id, mut bridge, mut mac, mut slot) = (None, None, None, None);
    let (mut model, mut network, mut ip) = (NicModel::default(), None, None);
    let (mut profile, mut link_down) = (String::new(), false);
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("id", value)) => id = Some(value.to_owned()),
            Some(("profile", value)) => value.clone_into(&mut profile),
            Some(("link", value @ ("up" | "down"))) => link_down = value == "down",
            Some(("link", value)) => return Err(invalid(format!("invalid link state {value:?}: use up or down"))),
            Some(("group", "none")) => {
                return Err("to remove the groups of a NIC, run `quorate vm nic VM NIC --groups none`".to_owned());
            }
            Some(("group", value)) => drop(policy.security_groups.insert(value.to_owned())),
            Some(("rate-in", value)) => {
                policy.rate_in_kbps = parse_rate_kbps(value).map_err(|why| format!("rate-in: {why}"))?
            }
            Some(("rate-out", value)) => {
                policy.rate_out_kbps = parse_rate_kbps(value).map_err(|why| format!("rate-out: {why}"))?
            }
            Some(("mirror", value @ ("true" | "false" | "on" | "off"))) => {
                policy.mirror = matches!(value, "true" | "on")
            }
            Some(("vlan" | "tag", value)) => {
                return Err(format!(
                    "a VLAN belongs to a network; run `quorate network create NAME --vlan {value}`, and use network=NAME"
                ));
            }
            Some(("model", value)) => model = parse_nic_model(value).map_err(invalid)?,
            Some(("network", value)) => network = Some(value.to_owned()),
            Some(("ip", value)) => {
                let why =
                    || invalid(format!("invalid address {value:?}: write an IPv4 address without a prefix length"));
                ip = Some(value.parse().map_err(|_| why())?);
            }
            Some(("bridge", value)) => bridge = Some(value.to_owned()),
            Some(("slot", value)) => slot = Some(parse_slot(value).map_err(invalid)?),
            Some(("mac", value)) => {
                let address =
                    value.replace('-', ":").parse().map_err(|_| invalid(format!("invalid MAC address {value:?}")))?;
                mac = Some(address);
            }
            _ => return Err(invalid(format!("unknown option {part:?}"))),
        }
    }
    let id = id.ok_or_else(|| invalid("the NIC has no id".to_owned()))?;
    if bridge.is_none() && network.is_none() {
        return Err(invalid("the NIC has no bridge and no network".to_owned()));
    }
    let (bridge, network) = (bridge.unwrap_or_default(), network.unwrap_or_default());
    let mut nic = Nic { id, bridge, mac, slot, model, network, ip, profile, link_down, ..Nic::default() };
    nic.set_policy(policy);
    Ok(nic)
}

/// Rejects duplicate options, so that no value is silently dropped.
pub(crate) fn reject_duplicates(text: &str, repeatable: &[&str]) -> Result<(), String> {
    let names = text.split(',').map(|part| part.split_once('=').map_or(part, |(name, _)| name));
    let mut names: Vec<&str> = names.filter(|name| !repeatable.contains(name)).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("{:?} is specified twice", pair[0])),
        None => Ok(()),
    }
}

//! Tests of command-line parsing.

use std::time::Duration;

use hostd_api::read::At;
use hostd_api::spec::VmSpecBody;
use hostd_client::client::Options;
use jiff::ZonedDateTime;
use jiff::civil::{date, time};
use statemachine::Seq;
use statemachine::state::{BlockSize, Discard, DiskBus, DiskFormat, OnError};

use super::*;
use crate::commands::vm::args::VmCommand;
use crate::commands::vm::args::devices::{parse_disk, parse_nic};
use crate::commands::vm::args::first_boot::FirstBootFiles;
use crate::syntax;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    let words: Vec<std::ffi::OsString> = line.split_whitespace().map(Into::into).collect();
    syntax::parse(&mut syntax::command(), &words).map(|(cli, _)| cli)
}

#[test]
fn clap_definition_is_consistent() {
    syntax::command().debug_assert();
}

#[test]
fn no_help_text_ends_within_a_list() {
    fn visit(path: &str, command: &clap::Command) {
        let path = format!("{path} {}", command.get_name());
        for child in command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set()) {
            visit(&path, child);
        }
        // clap strips the last period of a doc comment, even if it is part of a list.
        for text in command.get_arguments().filter_map(clap::Arg::get_help).chain(command.get_about()) {
            let text = text.to_string();
            assert!(![" and", " or", ",", ".."].iter().any(|end| text.trim_end().ends_with(end)), "`{path}`: {text}");
        }
    }
    visit("", &syntax::command());
}

#[test]
fn help_headings_do_not_spill_over_to_later_options() {
    fn options_under<'a>(command: &'a clap::Command, heading: &str) -> Vec<&'a str> {
        let arguments = command.get_arguments().filter(|argument| argument.get_help_heading() == Some(heading));
        arguments.filter_map(clap::Arg::get_long).collect()
    }
    let root = syntax::command();
    assert_eq!(options_under(&root, "Connection"), ["socket", "server", "ca", "token-file", "context"]);
    for verb in ["create", "set"] {
        let command = root.find_subcommand("vm").and_then(|vm| vm.find_subcommand(verb)).unwrap();
        assert_eq!(options_under(command, "Placement"), ["priority", "label", "eviction", "probe"], "{verb}");
        assert!(options_under(command, "Cloud-init").contains(&"no-cloud-init"), "{verb}");
    }
}

#[test]
fn durations_accept_common_units() {
    for (text, seconds) in [("30s", 30), ("90m", 5400), ("3h", 10_800), ("30d", 2_592_000), ("1d 12h", 129_600)] {
        assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
    }
    for text in ["", "3", "three hours", "0s", "-3h", "1mo", "99999999999999999999h"] {
        assert!(parse_duration(text).is_err(), "{text:?}");
    }
}

#[test]
fn when_accepts_a_seq_time_or_duration() {
    assert_eq!(parse_seq_or_time("812"), Ok(At::Seq(Seq(812))));
    assert_eq!(parse_seq_or_time("2026-12-01T08:30:00Z"), Ok(At::Time("2026-12-01T08:30:00Z".parse().unwrap())));
    let now = ZonedDateTime::now();
    let here = |text: &str| match parse_seq_or_time(text) {
        Ok(At::Time(time)) => time.to_zoned_datetime(now.time_zone().clone()),
        other => panic!("{text}: {other:?}"),
    };
    for text in ["2026-12-01 08:30", "2026-12-01T08:30:00", " 2026-12-01 08:30:00 "] {
        assert_eq!(here(text).datetime(), date(2026, 12, 1).at(8, 30, 0, 0), "{text}");
    }
    assert_eq!(here("2026-12-01").datetime(), date(2026, 12, 1).at(0, 0, 0, 0));
    assert_eq!(here("08:30").time(), time(8, 30, 0, 0));
    let ago = now.timestamp().as_second() - here("90m").timestamp().as_second();
    assert!((5395..=5400).contains(&ago), "{ago}");
    for text in ["", "yesterday", "-5", "2026-13-01", "08:30 pm"] {
        assert!(parse_seq_or_time(text).is_err(), "{text:?}");
    }
}

#[test]
fn sizes_of_memory_are_powers_of_1024_and_need_a_unit() {
    for (text, mib) in
        [("512MiB", 512), ("2GiB", 2048), ("2g", 2048), ("2GB", 2048), ("1.5G", 1536), ("1 TiB", 1 << 20)]
    {
        assert_eq!(parse_memory_mib(text), Ok(mib), "{text}");
    }
    for text in ["", "512", "-1G", "0.3G", "99999999999999999999T", "18446744073709551615T", "Gib"] {
        assert!(parse_memory_mib(text).is_err(), "{text:?}");
    }
}

#[test]
fn an_offset_from_utc_is_in_hours_and_minutes() {
    for (text, minutes) in
        [("+09:00", 540), ("-03:30", -210), ("9", 540), ("-0:30", -30), ("+00:00", 0), ("24:59", 1499)]
    {
        assert_eq!(parse_clock_offset(text), Ok(minutes), "{text}");
    }
    for text in ["", "+", "-", "--3", "+09:60", "25:00", "0900", "+9:", "+:30", "Europe/Berlin", "+09:00:00"] {
        assert!(parse_clock_offset(text).is_err(), "{text:?}");
    }
}

#[test]
fn disk_needs_id_and_path_and_rejects_unknown_options() {
    let disk = parse_disk("id=data,path=/dev/disk/by-id/x=1,ro").unwrap();
    assert_eq!((disk.id.as_str(), disk.path.as_str()), ("data", "/dev/disk/by-id/x=1"));
    assert!(disk.read_only && !disk.shareable);
    for text in ["", "path=/x", "id=a", "id=a,path=/x,rw", "id=a,path=/x,cache=none"] {
        assert!(parse_disk(text).is_err(), "{text:?}");
    }
}

#[test]
fn options_override_the_definition_file() {
    let mut spec = VmSpecBody { vcpus: Some(4), kernel: Some("/a".into()), ..Default::default() };
    let cli = parse("quorate vm create web1 --kernel /b --memory 1GiB --ha --disk id=r,path=/r --nic id=lan,bridge=br0,mac=52:54:00:12:34:56").unwrap();
    let Command::Vm(VmCommand::Create(create)) = cli.command else { panic!("not vm create") };
    create.machine.apply("web1", FirstBootFiles::default(), &mut spec);
    assert_eq!((spec.vcpus, spec.memory_mib, spec.highly_available), (Some(4), Some(1024), Some(true)));
    assert_eq!(spec.kernel.as_deref(), Some("/b"));
    assert_eq!(spec.disks.map(|disks| disks.len()), Some(1));
    assert_eq!(spec.nics.map(|nics| nics.len()), Some(1));
}

#[test]
fn disk_options_are_parsed() {
    let disk = parse_disk("id=root,path=/a:b,format=qcow2,backing=/base:1.qcow2:qcow2,backing=/raw:raw,on-error=enospc,iops=500,mib-per-second=20").unwrap();
    assert_eq!((disk.format, disk.on_error), (DiskFormat::Qcow2, OnError::Enospc));
    let backing: Vec<_> = disk.backing.iter().map(|image| (image.path.as_str(), image.format)).collect();
    assert_eq!(backing, [("/base:1.qcow2", DiskFormat::Qcow2), ("/raw", DiskFormat::Raw)]);
    let limit = disk.rate_limit.unwrap();
    assert_eq!((limit.iops, limit.bytes_per_second), (Some(500), Some(20 << 20)));
    let disk = parse_disk("id=root,path=/a,discard=ignore,block-size=4096,format=raw,bus=scsi").unwrap();
    assert_eq!((disk.discard, disk.block_size, disk.format_is_said), (Discard::Ignore, BlockSize::B4096, true));
    assert_eq!(disk.bus, DiskBus::Scsi);
    let plain = parse_disk("id=root,path=/a").unwrap();
    assert!(!plain.format_is_said);
    assert_eq!((plain.format, plain.on_error, plain.rate_limit), (DiskFormat::Raw, OnError::Stop, None));
    for option in [
        "format=vmdk",
        "on-error=panic",
        "backing=/base",
        "backing=/base:vmdk",
        "iops=fast",
        "iops=-1",
        "discard=on",
        "block-size=520",
        "bus=ide",
    ] {
        assert!(parse_disk(&format!("id=root,path=/a,{option}")).is_err(), "{option}");
    }
}

#[test]
fn nic_needs_id_and_bridge() {
    let nic = parse_nic("id=lan,bridge=br0").unwrap();
    assert_eq!((nic.id.as_str(), nic.bridge.as_str(), nic.mac), ("lan", "br0", None));
    let mac = parse_nic("bridge=br0,mac=52:54:00:12:34:56,id=lan").unwrap().mac;
    assert_eq!(mac.map(|mac| mac.to_string()).as_deref(), Some("52:54:00:12:34:56"));
    for text in ["", "id=lan", "bridge=br0", "id=lan,bridge=br0,mac=52", "id=lan,bridge=br0,vlan=3"] {
        assert!(parse_nic(text).is_err(), "{text:?}");
    }
}

#[test]
fn duplicate_device_options_are_rejected() {
    for text in ["id=a,path=/x,id=b", "id=a,path=/x,ro,ro", "id=a,path=/x,iops=5,iops=6"] {
        assert!(parse_disk(text).unwrap_err().contains("twice"), "{text:?}");
    }
    assert!(parse_nic("id=lan,bridge=br0,bridge=br1").unwrap_err().contains("twice"));
    let mac = parse_nic("id=lan,bridge=br0,mac=52-54-00-12-34-56").unwrap().mac;
    assert_eq!(mac.map(|mac| mac.to_string()).as_deref(), Some("52:54:00:12:34:56"), "as Windows shows it");
}

#[test]
fn contradictions_on_the_command_line_are_usage_errors() {
    for line in [
        "quorate",
        "quorate vm",
        "quorate vm create",
        "quorate vm start",
        "quorate vm set web1 --initrd /i --no-initrd",
        "quorate vm set web1 --nic id=lan,bridge=br0 --no-nics",
        "quorate events --after x --from oldest",
        "quorate token create --purpose root",
        "quorate token delete seventeen",
        "quorate -o xml status",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn global_options_work_before_and_after_the_command() {
    assert_eq!(parse("quorate -o json vm list").unwrap().output, Format::Json);
    assert_eq!(parse("quorate vm list -o yaml").unwrap().output, Format::Yaml);
}

#[test]
fn server_without_ca_or_token_is_a_usage_error() {
    let connection = |line: &str| parse(line).unwrap().connection.options();
    assert!(matches!(connection("quorate status --socket /tmp/s"), Ok(Options::Socket(_))));
    let bare = connection("quorate status --server https://192.0.2.1:7443").unwrap_err();
    assert!(bare.contains("--ca") && bare.contains("--token-file"), "{bare}");
    let full = "quorate status --server https://a:7443,https://b:7443 --ca ca.pem --token-file t";
    assert!(matches!(connection(full), Ok(Options::Servers { urls, .. }) if urls.len() == 2));
}

#[test]
fn a_command_has_no_second_definition() {
    for line in [
        "why a",
        "spm",
        "store check",
        "site fencing test a",
        "custom-role list",
        "rehearse maintenance a",
        "user set a --disable",
    ] {
        assert!(parse(&format!("quorate {line}")).is_err_and(|error| error.use_stderr()), "{line}");
    }
}

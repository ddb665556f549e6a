use super::*;
use serde_json::{Value, json};

fn example() -> Value {
    json!({
        "vm": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d",
        "name": "web1",
        "epoch": 41,
        "machine": "q-direct-1",
        "vcpus": 2,
        "memory_bytes": 268435456u64,
        "kernel": "/var/lib/quorate/vmlinuz",
        "cmdline": "console=ttyS0 quorate.epoch=41",
        "disks": [{"id": "root", "path": "/dev/nbd0", "shared": true}],
        "nics": [{"id": "lan", "mac": "52:54:00:12:34:56", "mtu": 9000}],
        "identity": {"uuid": "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d"},
        "release": "operator",
        "started_marker": "/var/lib/quorate/started/41",
        "run_dir": "/run/quorate/vm/web1"
    })
}

fn with(field: &str, value: Value) -> Result<VmmConfig, ConfigError> {
    let mut config = example();
    config[field] = value;
    VmmConfig::parse(config.to_string().as_bytes())
}

#[test]
fn configuration_round_trips() {
    let config = VmmConfig::parse(example().to_string().as_bytes()).unwrap();
    let again = serde_json::to_vec(&config).unwrap();
    assert_eq!(VmmConfig::parse(&again).unwrap(), config);
    assert_eq!(config.machine, MachineType::QDirect1);
    assert_eq!(config.nics[0].mac, MacAddr::new(0x52, 0x54, 0, 0x12, 0x34, 0x56));
}

#[test]
fn a_tap_has_one_queue_per_pair() {
    let queues = |machine, vcpus, model| {
        let example: VmmConfig = serde_json::from_value(example()).unwrap();
        VmmConfig { machine, vcpus, ..example }.tap_queues(model)
    };
    assert_eq!([1, 4, 64].map(|vcpus| queues(MachineType::QBios2, vcpus, NicModel::Virtio)), [1, 4, 8]);
    assert_eq!(queues(MachineType::QBios2, 4, NicModel::E1000e), 1);
    assert_eq!(queues(MachineType::QBios1, 4, NicModel::Virtio), 1);
}

#[test]
fn nics_field_is_optional() {
    let mut config = example();
    config.as_object_mut().unwrap().remove("nics");
    let config = VmmConfig::parse(config.to_string().as_bytes()).unwrap();
    assert!(config.nics.is_empty());
    // The field is omitted, for compatibility with older VMMs.
    assert!(!serde_json::to_string(&config).unwrap().contains("nics"));
}

#[test]
fn mtu_defaults_to_1500() {
    let config = with("nics", json!([{"id": "lan", "mac": "52:54:00:12:34:56"}])).unwrap();
    assert_eq!(config.nics[0].mtu, 1500);
}

#[test]
fn disks_and_nics_share_the_slots() {
    let disks = |count: u8| (0..count).map(|i| json!({"id": format!("d{i}"), "path": "/x"})).collect::<Vec<_>>();
    let nics: Vec<_> = (0..8).map(|i| json!({"id": format!("n{i}"), "mac": format!("02:00:00:00:00:0{i}")})).collect();
    let mut config = example();
    config["nics"] = json!(nics);
    config["disks"] = json!(disks(15));
    VmmConfig::parse(config.to_string().as_bytes()).unwrap();
    config["disks"] = json!(disks(16));
    assert!(matches!(VmmConfig::parse(config.to_string().as_bytes()), Err(ConfigError::Invalid { .. })));
}

#[test]
fn panics_are_reported_and_watchdogs_reset_by_default() {
    let plain = VmmConfig::parse(example().to_string().as_bytes()).unwrap();
    assert_eq!((plain.on_panic, plain.watchdog), (OnPanic::Report, None));
    assert_eq!(plain.generation(), plain.vm);
    let text = serde_json::to_string(&plain).unwrap();
    assert!(
        ["panic", "watchdog", "generation"].iter().all(|field| !text.contains(field)),
        "defaults are omitted: {text}"
    );
    let watched = with("watchdog", json!({})).unwrap();
    assert_eq!(watched.watchdog.unwrap().action, WatchdogAction::Reset);
    let watched = with("watchdog", json!({"action": "inject_nmi"})).unwrap();
    assert_eq!(watched.watchdog.unwrap().action, WatchdogAction::InjectNmi);
    assert_eq!(with("on_panic", json!("power_off")).unwrap().on_panic, OnPanic::PowerOff);
    for (field, value) in [("on_panic", json!("explode")), ("watchdog", json!({"action": "reset", "more": 1}))] {
        assert!(matches!(with(field, value), Err(ConfigError::Parse(_))));
    }
}

#[test]
fn defaults_are_host_cpu_and_no_huge_pages() {
    let plain = VmmConfig::parse(example().to_string().as_bytes()).unwrap();
    assert_eq!((plain.cpu(), plain.huge_pages), (CpuConfig::single_socket(CpuModel::Host, 2), None));
    let text = serde_json::to_string(&plain).unwrap();
    assert!(!text.contains("cpu\"") && !text.contains("huge"), "defaults are omitted: {text}");
    let given = with("cpu", json!({"model": "x86-64-v3", "sockets": 2, "cores": 1, "threads": 1})).unwrap();
    assert_eq!(given.cpu(), CpuConfig { model: CpuModel::X86_64V3, sockets: 2, cores: 1, threads: 1 });
    let of_the_host = with("cpu", json!({"sockets": 1, "cores": 1, "threads": 2})).unwrap();
    assert_eq!(of_the_host.cpu().model, CpuModel::Host);
    assert_eq!(with("huge_pages", json!("mib2")).unwrap().huge_pages, Some(HugePages::Mib2));
    for (field, value) in [
        ("cpu", json!({"model": "486", "sockets": 1, "cores": 2, "threads": 1})),
        ("cpu", json!({"model": "host"})),
        ("huge_pages", json!("4k")),
    ] {
        assert!(matches!(with(field, value), Err(ConfigError::Parse(_))));
    }
}

#[test]
fn invalid_cpu_topology_is_rejected() {
    let error_for = |vcpus: u16, cpu: Value| {
        let mut config = example();
        (config["vcpus"], config["cpu"]) = (json!(vcpus), cpu);
        VmmConfig::parse(config.to_string().as_bytes()).unwrap_err().to_string()
    };
    let three = error_for(4, json!({"sockets": 1, "cores": 3, "threads": 1}));
    assert!(three.contains("1 sockets x 3 cores x 1 threads are 3 vCPUs, but vcpus is 4"), "{three}");
    assert!(error_for(4, json!({"sockets": 0, "cores": 4, "threads": 1})).contains("are 0 vCPUs"));
    assert!(error_for(1, json!({"sockets": 65535, "cores": 65535, "threads": 65535})).contains("281462092005375"));
    let gaps = error_for(201, json!({"sockets": 67, "cores": 3, "threads": 1}));
    assert!(gaps.contains("APIC id 266, above 254"), "{gaps}");
}

#[test]
fn secure_boot_is_opt_in_and_requires_uefi() {
    let firmware = |machine: &str, memory_bytes: u64, secure_boot: Option<bool>| {
        let mut config = example();
        config.as_object_mut().unwrap().remove("kernel");
        (config["machine"], config["cmdline"], config["memory_bytes"]) =
            (json!(machine), json!(""), json!(memory_bytes));
        config["firmware"] = json!({"code": "/code"});
        if machine == "q-uefi-1" {
            config["firmware"]["variables"] = json!({"id": "EFIVARS", "path": "/vars"});
        }
        if let Some(secure_boot) = secure_boot {
            config["firmware"]["secure_boot"] = json!(secure_boot);
        }
        VmmConfig::parse(config.to_string().as_bytes())
    };
    let before = firmware("q-uefi-1", 256 << 20, None).unwrap();
    assert!(!before.secure_boot());
    let text = serde_json::to_string(&before).unwrap();
    assert!(!text.contains("secure_boot"), "defaults are omitted: {text}");
    assert!(firmware("q-uefi-1", 256 << 20, Some(true)).unwrap().secure_boot());
    for (machine, memory_bytes) in [("q-bios-1", 256 << 20), ("q-uefi-1", 32 << 20)] {
        assert!(matches!(firmware(machine, memory_bytes, Some(true)), Err(ConfigError::Invalid { .. })), "{machine}");
    }
}

#[test]
fn unknown_field_is_rejected() {
    assert!(matches!(with("tpm", json!(true)), Err(ConfigError::Parse(_))));
}

#[test]
fn a_lease_belongs_to_the_lease_class_and_to_no_other() {
    assert!(with("release", json!("lease")).is_err());
    assert!(with("lease", json!({"deadline_boottime_ns": 1})).is_err());
    let mut config = example();
    config["release"] = json!("lease");
    config["lease"] = json!({"deadline_boottime_ns": 1});
    VmmConfig::parse(config.to_string().as_bytes()).unwrap();
}

#[test]
fn incoming_guest_has_no_initial_deadline() {
    let incoming = |config: &Value| VmmConfig::parse_incoming(config.to_string().as_bytes());
    let mut config = example();
    config["release"] = json!("lease");
    incoming(&config).unwrap();
    config["lease"] = json!({"deadline_boottime_ns": 1});
    assert!(incoming(&config).is_err());
    let mut config = example();
    config["vcpus"] = json!(0);
    assert!(matches!(incoming(&config), Err(ConfigError::Invalid { .. })));
}

fn nic(id: &str, mac: &str) -> Value {
    json!({"id": id, "mac": mac})
}

#[test]
fn limits_are_enforced() {
    for (field, value) in [
        ("epoch", json!(0)),
        ("vcpus", json!(0)),
        ("vcpus", json!(255)),
        ("memory_bytes", json!(4096)),
        ("memory_bytes", json!(268435457u64)),
        ("max_memory_bytes", json!(134217728u64)),
        ("huge_pages", json!("gib1")),
        ("cmdline", json!("x".repeat(2048))),
        ("cmdline", json!("a\nb")),
        ("name", json!("n".repeat(256))),
        ("kernel", json!("vmlinuz")),
        ("disks", json!([{"id": "a", "path": "/x"}, {"id": "a", "path": "/y"}])),
        ("disks", json!([{"id": "a", "path": "/x", "serial": "s".repeat(37)}])),
        ("boot_order", json!(["a"])),
        ("identity", json!({"uuid": uuid::Uuid::nil(), "system": {"sku": "a\0b"}})),
        ("nics", json!([nic("a", "00:00:00:00:00:00")])),
        ("nics", json!([nic("a", "ff:ff:ff:ff:ff:ff")])),
        ("nics", json!([nic("a", "01:00:5e:00:00:01")])),
        ("nics", json!([nic("", "02:00:00:00:00:01")])),
        ("nics", json!([nic("a=b", "02:00:00:00:00:01")])),
        ("nics", json!([nic("a", "02:00:00:00:00:01"), nic("a", "02:00:00:00:00:02")])),
        ("nics", json!([nic("a", "02:00:00:00:00:01"), nic("b", "02:00:00:00:00:01")])),
        ("nics", json!([{"id": "a", "mac": "02:00:00:00:00:01", "mtu": 1279}])),
        ("nics", json!([{"id": "a", "mac": "02:00:00:00:00:01", "mtu": 65522}])),
        ("nics", json!((0..9).map(|i| nic(&format!("n{i}"), &format!("02:00:00:00:00:0{i}"))).collect::<Vec<_>>())),
    ] {
        let shown = value.to_string();
        assert!(matches!(with(field, value), Err(ConfigError::Invalid { .. })), "{field} = {shown}");
    }
}

#[test]
fn tablet_requires_firmware_and_is_omitted_by_default() {
    let error = with("tablet", json!(true)).unwrap_err().to_string();
    assert_eq!(error, "invalid configuration field tablet: requires firmware");
    assert!(with("virtio_transitional", json!(true)).unwrap_err().to_string().contains("requires a BIOS"));
    let without = VmmConfig::parse(example().to_string().as_bytes()).unwrap();
    assert!(!without.tablet && !serde_json::to_string(&without).unwrap().contains("tablet"), "omitted for older VMMs");
    let mut config = example();
    config.as_object_mut().unwrap().remove("kernel");
    config["machine"] = json!("q-bios-1");
    config["firmware"] = json!({"code": "/usr/share/seabios/bios-256k.bin"});
    for field in ["tablet", "virtio_transitional"] {
        config[field] = json!(true);
    }
    let config = VmmConfig::parse(config.to_string().as_bytes()).unwrap();
    assert!(config.tablet && config.virtio_transitional);
}

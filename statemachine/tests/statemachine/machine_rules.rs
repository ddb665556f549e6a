//! Tests of machine types: how each boots, and which settings it supports.

use statemachine::command::{Actor, Command, MachineChange, PlatformChange, VmChange, VmSpecChange};
use statemachine::rejection::Rejection;
use statemachine::state::{
    BlockSize, Cpu, Disk, DiskBus, ExitReason, GuestStatus, MachineType, OsKind, RunStrategy, StopMode, Topology,
    VmSpec,
};

use crate::cluster::Cluster;

#[test]
fn firmware_boots_disks_and_a_kernel_boots_without_it() {
    let mut cluster = Cluster::of(1);
    let spec = |machine, kernel: &str, cmdline: &str| VmSpec {
        machine,
        kernel: kernel.to_owned(),
        cmdline: cmdline.to_owned(),
        disks: vec![Disk::raw("root", "/x")],
        ..Cluster::spec(1, 64)
    };
    let mut define = |name, spec| cluster.root(Cluster::definition(name, spec, RunStrategy::Manual));
    define("old", spec(MachineType::QBios1, "", "")).expect("it boots its disks");
    define("new", spec(MachineType::QDirect1, "/k", "quiet")).expect("it boots a kernel");
    for (machine, kernel, cmdline) in
        [(MachineType::QBios1, "/k", ""), (MachineType::QBios1, "", "quiet"), (MachineType::QDirect1, "", "")]
    {
        let error = define("odd", spec(machine, kernel, cmdline)).expect_err("one or the other").to_string();
        assert!(error.contains("kernel"), "{error}");
    }
    let bare = VmSpec { disks: Vec::new(), ..spec(MachineType::QBios1, "", "") };
    let error = define("bare", bare).expect_err("it has nothing to boot").to_string();
    assert!(error.contains("nothing to boot"), "{error}");
    let vm = cluster.fold.state.vm_by_name("old").expect("defined").0;
    let change = VmSpecChange {
        machine: Some(MachineChange::QDirect1),
        kernel: Some("/k".to_owned()),
        ..VmSpecChange::default()
    };
    let change = VmChange { spec: change, ..VmChange::default() };
    cluster.root(Command::VmChange { vm, change }).expect("it boots a kernel from its next start on");
}

#[test]
fn uefi_variables_are_next_to_the_first_disk_or_at_an_explicit_path() {
    let mut cluster = Cluster::of(1);
    let spec = |machine, disk: &str, variables: Option<&str>| VmSpec {
        machine,
        kernel: String::new(),
        cmdline: String::new(),
        disks: vec![Disk::raw("root", disk)],
        uefi_variables: variables.map(str::to_owned),
        ..Cluster::spec(1, 64)
    };
    let uefi = |disk, variables| spec(MachineType::QUefi1, disk, variables);
    let mut define = |name, spec| cluster.root(Cluster::definition(name, spec, RunStrategy::Manual));
    define("web", uefi("/srv/web.qcow2", None)).expect("beside its disk");
    define("copy", uefi("/srv/copy.raw", Some("/srv//web.qcow2.efivars"))).expect("it may be defined");
    define("lun", uefi("/dev/mapper/lun", Some("/dev/mapper/vars"))).expect("a device for them");
    for (invalid, expected) in [
        (uefi("/dev/mapper/lun", None), "--uefi-variables"),
        (uefi("/srv/a", Some("/srv/a")), "is a disk of the VM"),
        (uefi("/srv/a", Some("vars")), "absolute path"),
        (VmSpec { cdroms: vec!["/srv/a".to_owned()], ..uefi("/srv/a", None) }, "specify an ISO image"),
        (VmSpec { cdroms: vec!["/srv/a.efivars".to_owned()], ..uefi("/srv/a", None) }, "specify an ISO image"),
        (spec(MachineType::QBios1, "/srv/a", Some("/srv/b")), "--firmware uefi"),
    ] {
        let error = define("odd", invalid).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let of = |cluster: &Cluster, name: &str| cluster.fold.state.vm_by_name(name).expect("defined").1.spec.clone();
    assert_eq!(of(&cluster, "web").uefi_variables.as_deref(), Some("/srv/web.qcow2.efivars"));
    cluster.start("web").expect("no guest has the variables open");
    assert!(matches!(cluster.start("copy"), Err(Rejection::DiskInUse { .. })), "two writers would ruin them (S2)");

    let vm = cluster.fold.state.vm_by_name("copy").expect("defined").0;
    let mut change = |machine| {
        let spec = VmSpecChange { machine, ..VmSpecChange::default() };
        cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("a change");
        of(&cluster, "copy").uefi_variables.clone()
    };
    let own = || Some("/srv/copy.raw.efivars".to_owned());
    let later = |machine, path: Option<&str>| {
        let uefi_variables = path.map(str::to_owned);
        MachineChange::from_platform(PlatformChange { machine, uefi_variables, ..PlatformChange::default() })
    };
    assert_eq!(change(later(None, Some("/srv/own"))), Some("/srv/own".to_owned()));
    assert_eq!(change(later(None, Some(""))), own());
    assert_eq!(change(later(Some(MachineType::QBios1), None)), None);
    assert_eq!(change(later(Some(MachineType::QUefi1), None)), own());

    // The variables follow a moved disk, unless their path was set explicitly.
    let mut move_to = |path: &str| {
        let spec = VmSpecChange { disks: Some(vec![Disk::raw("root", path)]), ..VmSpecChange::default() };
        cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("a change");
        of(&cluster, "copy").uefi_variables.clone()
    };
    assert_eq!(move_to("/srv/copy.qcow2"), own(), "it was converted where it is");
    assert_eq!(move_to("/srv/copy.raw"), own());
    assert_eq!(move_to("/mnt/copy.raw"), Some("/mnt/copy.raw.efivars".to_owned()));
    let named = VmSpecChange { machine: later(None, Some("/srv/own")), ..VmSpecChange::default() };
    let change = VmChange { spec: named, ..VmChange::default() };
    cluster.root(Command::VmChange { vm, change }).expect("a change");
    let spec = VmSpecChange { disks: Some(vec![Disk::raw("root", "/srv/x")]), ..VmSpecChange::default() };
    cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("a change");
    assert_eq!(of(&cluster, "copy").uefi_variables, Some("/srv/own".to_owned()));
}

#[test]
fn windows_needs_firmware_and_keeps_local_time() {
    let mut cluster = Cluster::of(1);
    let spec = |machine, os, clock_offset_minutes| VmSpec {
        machine,
        kernel: if machine == MachineType::QDirect1 { "/k".to_owned() } else { String::new() },
        cmdline: String::new(),
        disks: vec![Disk::raw("root", "/x")],
        os,
        clock_offset_minutes,
        ..Cluster::spec(1, 64)
    };
    let mut define = |name, spec| cluster.root(Cluster::definition(name, spec, RunStrategy::Manual));
    define("win", spec(MachineType::QUefi1, OsKind::Windows, 540)).expect("it boots by firmware");
    for (invalid, expected) in [
        (spec(MachineType::QDirect1, OsKind::Windows, 0), "--firmware uefi"),
        (spec(MachineType::QUefi1, OsKind::Windows, 1441), "-24:00 to +24:00"),
        (spec(MachineType::QBios1, OsKind::Other, i32::MIN), "-24:00 to +24:00"),
    ] {
        let error = define("odd", invalid).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }

    let vm = cluster.fold.state.vm_by_name("win").expect("defined").0;
    let mut change = |machine, kernel: &str, os, clock_offset_minutes| {
        let machine = MachineChange::from_platform(PlatformChange {
            machine,
            os,
            clock_offset_minutes,
            ..PlatformChange::default()
        });
        let spec = VmSpecChange { machine, kernel: Some(kernel.to_owned()), ..VmSpecChange::default() };
        cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } })?;
        let spec = &cluster.fold.state.vm_by_name("win").expect("defined").1.spec;
        Ok::<_, Rejection>((spec.os, spec.clock_offset_minutes))
    };
    assert_eq!(change(None, "", None, Some(-210)).expect("another place"), (OsKind::Windows, -210));
    let direct = Some(MachineType::QDirect1);
    let error = change(direct, "/k", None, None).expect_err("no kernel of a host is Windows").to_string();
    assert!(error.contains("--os other"), "{error}");
    assert_eq!(change(direct, "/k", Some(OsKind::Other), Some(0)).expect("Linux"), (OsKind::Other, 0));
}

#[test]
fn tpm_and_secure_boot_require_uefi_and_are_dropped_with_it() {
    let mut cluster = Cluster::of(1);
    let spec = |machine, tpm, secure_boot| VmSpec {
        machine,
        kernel: String::new(),
        cmdline: String::new(),
        disks: vec![Disk::raw("root", "/x")],
        tpm,
        secure_boot,
        ..Cluster::spec(1, 64)
    };
    let mut define = |name, spec| cluster.root(Cluster::definition(name, spec, RunStrategy::Manual));
    define("win", spec(MachineType::QUefi1, true, true)).expect("it has UEFI");
    for (invalid, expected) in [
        (spec(MachineType::QBios1, true, false), "a TPM requires UEFI"),
        (spec(MachineType::QBios1, false, true), "Secure Boot requires UEFI"),
    ] {
        let error = define("odd", invalid).expect_err(expected).to_string();
        assert!(error.contains(expected) && error.contains("--firmware uefi"), "{error}");
    }
    let vm = cluster.fold.state.vm_by_name("win").expect("defined").0;
    let mut change = |later: PlatformChange| {
        let spec = VmSpecChange { machine: MachineChange::from_platform(later), ..VmSpecChange::default() };
        cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } })?;
        let spec = &cluster.fold.state.vm_by_name("win").expect("defined").1.spec;
        Ok::<_, Rejection>((spec.tpm, spec.secure_boot))
    };
    let kept = change(PlatformChange { clock_offset_minutes: Some(60), ..PlatformChange::default() });
    assert_eq!(kept.expect("another time"), (true, true));
    assert_eq!(
        change(PlatformChange { secure_boot: Some(false), ..PlatformChange::default() }).expect("off"),
        (true, false)
    );
    let bios = PlatformChange { machine: Some(MachineType::QBios1), ..PlatformChange::default() };
    change(PlatformChange { tpm: Some(true), ..bios.clone() }).expect_err("a TPM was explicitly requested");
    assert_eq!(change(bios).expect("a BIOS"), (false, false));
}

#[test]
fn transitional_virtio_requires_bios_and_limits_the_device_count() {
    let mut cluster = Cluster::of(1);
    let spec = |machine, disks: usize| VmSpec {
        machine,
        kernel: String::new(),
        cmdline: String::new(),
        disks: (0..disks).map(|n| Disk::raw(&format!("d{n}"), &format!("/d{n}"))).collect(),
        virtio_transitional: true,
        ..Cluster::spec(1, 64)
    };
    let mut define = |name, spec| cluster.root(Cluster::definition(name, spec, RunStrategy::Manual));
    define("old", spec(MachineType::QBios1, VmSpec::MAX_TRANSITIONAL_DEVICES)).expect("the maximum number of devices");
    for (invalid, expected) in [
        (spec(MachineType::QUefi1, 1), "--firmware bios"),
        (spec(MachineType::QBios1, VmSpec::MAX_TRANSITIONAL_DEVICES + 1), "and this VM has 8"),
    ] {
        let error = define("odd", invalid).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let vm = cluster.fold.state.vm_by_name("old").expect("defined").0;
    let uefi = PlatformChange { machine: Some(MachineType::QUefi1), ..PlatformChange::default() };
    let spec = VmSpecChange { machine: MachineChange::from_platform(uefi), ..VmSpecChange::default() };
    cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("UEFI");
    assert!(!cluster.fold.state.vm_by_name("old").expect("defined").1.spec.virtio_transitional);
}

/// A VM that has run is expected to have UEFI variables, even after any number of failed starts.
#[test]
fn has_run_survives_failed_starts() {
    let mut cluster = Cluster::of(1);
    let (host, disks) = (cluster.host(0), vec![Disk::raw("root", "/x")]);
    let uefi = MachineType::QUefi1;
    let spec = VmSpec { machine: uefi, kernel: String::new(), cmdline: String::new(), disks, ..Cluster::spec(1, 64) };
    cluster.root(Cluster::definition("web", spec, RunStrategy::Manual)).expect("a definition");
    let vm = cluster.vm("web");
    for (reported, ends, has_run) in [
        (None, ExitReason::StartFailed, false),
        (Some(GuestStatus::Up), ExitReason::PoweredOff, true),
        (None, ExitReason::StartFailed, true),
        (None, ExitReason::StartFailed, true),
    ] {
        cluster.start("web").expect("a host has capacity");
        if let Some(status) = reported {
            let (report, epoch) = (cluster.report(host), cluster.permit("web").epoch);
            cluster
                .submit(Actor::Host(host), host, Command::ReportVmStatus { report, vm, epoch, status })
                .expect("its own");
        }
        cluster.exit("web", ends);
        cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).expect("it is down");
        assert_eq!(cluster.fold.state.has_run(vm), has_run, "{reported:?} {ends:?}");
    }
    cluster.root(Command::VmDelete { vm }).expect("gone");
    assert!(!cluster.fold.state.has_run(vm));
}

/// The encoding is permanent, because a host of another release may have to decode it.
#[test]
fn changes_of_machines_have_the_numbers_of_the_types() {
    for machine in [MachineType::QDirect1, MachineType::QBios1, MachineType::QUefi1] {
        let (change, plain) = (MachineChange::from(machine), machine);
        assert_eq!(statemachine::codec::encode(&change), statemachine::codec::encode(&plain));
    }
}

fn with_disks(machine: MachineType, count: usize) -> VmSpec {
    let disks = (0..count).map(|number| Disk::raw(&format!("d{number}"), &format!("/srv/{number}"))).collect();
    VmSpec { machine, kernel: String::new(), cmdline: String::new(), disks, ..Cluster::spec(1, 64) }
}

/// The error of defining `spec`, or an empty string.
fn rejection(spec: VmSpec) -> String {
    let result = Cluster::of(1).root(Cluster::definition("big", spec, RunStrategy::Manual));
    result.err().map(|error| error.to_string()).unwrap_or_default()
}

#[track_caller]
fn assert_rejected(spec: VmSpec, ending: &str) {
    let error = rejection(spec);
    assert!(error.ends_with(ending), "{error:?}");
}

#[test]
fn limits_depend_on_the_machine_type() {
    use MachineType::{QBios1, QBios2, QUefi1, QUefi2};

    let vcpus = |machine, vcpus| VmSpec { vcpus, ..with_disks(machine, 1) };
    let slot = |machine, slot| VmSpec {
        disks: vec![Disk { slot: Some(slot), ..Disk::raw("a", "/a") }],
        ..with_disks(machine, 0)
    };
    let cap = |machine, cap| VmSpec { cpu: Cpu { cap_percent: Some(cap), ..Cpu::default() }, ..with_disks(machine, 1) };
    for spec in [vcpus(QBios1, 64), with_disks(QUefi1, 16), slot(QBios1, 23), cap(QBios1, 6400)] {
        assert_eq!(rejection(spec), "");
    }
    for spec in [vcpus(QBios2, 254), with_disks(QUefi2, 64), slot(QBios2, 71), cap(QBios2, 25400)] {
        assert_eq!(rejection(spec), "");
    }
    assert_rejected(vcpus(QBios1, 65), "1 to 64; for up to 254, upgrade with `--machine q-bios-2`");
    assert_rejected(with_disks(QUefi1, 17), "16 are allowed; for up to 64, upgrade with `--machine q-uefi-2`");
    assert_rejected(slot(QBios1, 24), "1 to 23; for up to 71, upgrade with `--machine q-bios-2`");
    assert_rejected(cap(QBios1, 6401), "for up to 25400, upgrade with `--machine q-bios-2`");
    assert_rejected(vcpus(QBios1, 0), "1 to 64");
    assert_rejected(vcpus(QBios2, 255), "1 to 254");
    assert_rejected(with_disks(QUefi2, 65), "at most 64 are allowed");
    assert_rejected(slot(QBios2, 72), "1 to 71");
    assert_rejected(cap(QBios2, 25401), "25400 % of a CPU thread");
}

#[test]
fn vcpus_that_could_not_start_are_rejected() {
    let secure = |vcpus| VmSpec { vcpus, secure_boot: true, ..with_disks(MachineType::QUefi2, 1) };
    assert_eq!(rejection(secure(64)), "");
    assert_rejected(secure(65), "use 1 to 64, or `--secure-boot false`");
    let shaped = |sockets, cores| VmSpec {
        vcpus: sockets * cores,
        cpu: Cpu { topology: Some(Topology { sockets, cores, threads: 1 }), ..Cpu::default() },
        ..with_disks(MachineType::QBios2, 1)
    };
    assert_eq!(rejection(shaped(2, 127)), "");
    assert!(rejection(shaped(3, 65)).contains("APIC ID 320"));
}

#[test]
fn a_sata_disk_is_writable_and_has_512_byte_blocks() {
    let spec = |bus, read_only, block_size| VmSpec {
        disks: vec![Disk { bus, read_only, block_size, ..Disk::raw("a", "/a") }],
        ..with_disks(MachineType::QBios1, 0)
    };
    assert_eq!(rejection(spec(DiskBus::Sata, false, BlockSize::B512)), "");
    for (read_only, block_size) in [(true, BlockSize::B512), (false, BlockSize::B4096), (false, BlockSize::Device)] {
        assert_rejected(spec(DiskBus::Sata, read_only, block_size), "use bus virtio or scsi");
        assert_eq!(rejection(spec(DiskBus::Scsi, read_only, block_size)), "");
    }
}

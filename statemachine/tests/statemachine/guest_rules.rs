//! Rules for running guests and their disks: pause, I/O errors, backing chains and liveness probes.

use statemachine::command::{Actor, Command};
use statemachine::ids::{Epoch, Seq};
use statemachine::rejection::RejectionClass;
use statemachine::state::{
    BackingImage, Disk, DiskFault, DiskFormat, ExitReason, GuestStatus, Pause, RateLimit, RunStrategy,
};

use crate::cluster::Cluster;

fn report_status(cluster: &mut Cluster, name: &str, status: GuestStatus) {
    let (vm, permit) = (cluster.vm(name), cluster.permit(name));
    let report = cluster.report(permit.host);
    let command = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status };
    cluster.submit(Actor::Host(permit.host), permit.host, command).expect("the host runs the guest");
}

#[test]
fn a_pause_lasts_until_resume_or_exit() {
    let mut cluster = Cluster::of(1);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("defined");
    let vm = cluster.vm("web");
    let pause = |cluster: &mut Cluster, paused| cluster.root(Command::VmPause { vm, paused });
    assert_eq!(pause(&mut cluster, true).expect_err("down").code(), "vm-state");
    cluster.start("web").expect("capacity is available");
    let head = cluster.fold.head;
    pause(&mut cluster, false).expect("nothing to do");
    assert_eq!(cluster.fold.head, head);
    let at = pause(&mut cluster, true).expect("it runs").seq;
    let known = |cluster: &Cluster| cluster.fold.state.pauses.get(&vm).copied();
    assert_eq!(known(&cluster), Some(Pause { is_requested: true, at }));
    let at = pause(&mut cluster, false).expect("it is paused").seq;
    assert_eq!(known(&cluster), Some(Pause { is_requested: false, at }));
    cluster.exit("web", ExitReason::GuestPoweredOff);
    assert_eq!(known(&cluster), None);
}

#[test]
fn every_resume_after_an_io_error_is_recorded() {
    let mut cluster = Cluster::of(1);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("defined");
    cluster.start("web").expect("capacity is available");
    let vm = cluster.vm("web");
    report_status(&mut cluster, "web", GuestStatus::PausedIo);
    let mut last = Seq::ZERO;
    for _ in 0..2 {
        let at = cluster.root(Command::VmPause { vm, paused: false }).expect("held").seq;
        assert!(at > last);
        assert_eq!(cluster.fold.state.pauses.get(&vm), Some(&Pause { is_requested: false, at }));
        last = at;
    }
}

#[test]
fn a_disk_fault_is_stored_until_cleared_or_exit() {
    let mut cluster = Cluster::of(1);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("defined");
    cluster.start("web").expect("capacity is available");
    let (vm, permit) = (cluster.vm("web"), cluster.permit("web"));
    let send_report = |cluster: &mut Cluster, fault| {
        let report = cluster.report(permit.host);
        let command = Command::ReportVmDiskFault { report, vm, epoch: permit.epoch, fault };
        cluster.submit(Actor::Host(permit.host), permit.host, command)
    };
    let known = |cluster: &Cluster| cluster.fold.state.disk_faults.get(&vm).cloned();
    let fault = |what: &str| DiskFault { disk: "root".to_owned(), message: what.to_owned(), no_space: true };
    send_report(&mut cluster, Some(fault("full"))).expect("news");
    assert_eq!(known(&cluster), Some(fault("full")));
    let escape = send_report(&mut cluster, Some(fault("\u{1b}[2J"))).expect_err("hostile");
    assert_eq!(escape.class(), RejectionClass::Invalid);
    send_report(&mut cluster, None).expect("over");
    assert_eq!(known(&cluster), None);
    send_report(&mut cluster, Some(fault("full"))).expect("news");
    cluster.exit("web", ExitReason::PoweredOff);
    assert_eq!(known(&cluster), None);
}

fn chain(images: &[(&str, DiskFormat)]) -> Vec<BackingImage> {
    images.iter().map(|(path, format)| BackingImage { path: (*path).to_owned(), format: *format }).collect()
}

#[test]
fn a_backing_image_is_shared_read_only() {
    let mut cluster = Cluster::of(2);
    let base = || chain(&[("/srv/base.raw", DiskFormat::Raw)]);
    let over = |path: &str| Disk { format: DiskFormat::Qcow2, backing: base(), ..Disk::raw("root", path) };
    cluster.root(Cluster::define_with_disks("a", vec![over("/srv/a")])).expect("defined");
    cluster.root(Cluster::define_with_disks("b", vec![over("/srv/b")])).expect("defined");
    cluster.root(Cluster::define_with_disks("owner", vec![Disk::raw("root", "/srv/base.raw")])).expect("defined");
    cluster.start("a").expect("capacity is available");
    cluster.start("b").expect("both read the base");
    assert_eq!(cluster.start("owner").expect_err("S2").code(), "disk-in-use");
    cluster.exit("a", ExitReason::GuestPoweredOff);
    cluster.exit("b", ExitReason::GuestPoweredOff);
    cluster.start("owner").expect("no guest reads it");
    assert_eq!(cluster.start("a").expect_err("S2").code(), "disk-in-use");
}

#[test]
fn invalid_disks_are_rejected_with_the_field_name() {
    let raw = || Disk::raw("root", "/srv/root");
    let image = || Disk { format: DiskFormat::Qcow2, ..raw() };
    let below = |images: &[(&str, DiskFormat)]| vec![Disk { backing: chain(images), ..image() }];
    let limited = |limit| vec![Disk { rate_limit: Some(limit), ..raw() }];
    let no_limit = RateLimit::default();
    let many: Vec<BackingImage> =
        (0..33).map(|number| BackingImage { path: format!("/srv/{number}"), format: DiskFormat::Qcow2 }).collect();
    let cases: Vec<(Vec<Disk>, &str)> = vec![
        (vec![Disk { shareable: true, ..image() }], "disk format"),
        (vec![Disk { backing: chain(&[("/srv/base", DiskFormat::Raw)]), ..raw() }], "disk backing"),
        (below(&[("/srv/../base", DiskFormat::Raw)]), "disk backing"),
        (below(&[("/srv/root", DiskFormat::Qcow2)]), "disk backing"),
        (below(&[("/srv/b", DiskFormat::Qcow2), ("/srv/b", DiskFormat::Qcow2)]), "disk backing"),
        (below(&[("/srv/b", DiskFormat::Raw), ("/srv/c", DiskFormat::Raw)]), "disk backing"),
        (vec![Disk { backing: many, ..image() }], "disk backing"),
        (limited(RateLimit { iops: Some(0), ..no_limit }), "disk rate_limit"),
        (limited(RateLimit { bytes_per_second: Some(100), ..no_limit }), "disk rate_limit"),
        (limited(RateLimit { burst_bytes: Some(1 << 20), ..no_limit }), "disk rate_limit"),
        (limited(RateLimit { iops: Some(1000), burst_iops: Some(9), ..no_limit }), "disk rate_limit"),
        (
            vec![Disk { backing: chain(&[("/srv/data", DiskFormat::Raw)]), ..image() }, Disk::raw("data", "/srv/data")],
            "disks",
        ),
    ];
    for (disks, field) in cases {
        let rejection = Cluster::of(1).root(Cluster::define_with_disks("web", disks)).expect_err(field);
        assert_eq!(rejection.class(), RejectionClass::Invalid);
        assert!(rejection.to_string().starts_with(field), "{field}: {rejection}");
    }
    let sound = Disk {
        backing: chain(&[("/srv/b", DiskFormat::Qcow2), ("/srv/c", DiskFormat::Raw)]),
        rate_limit: Some(RateLimit { iops: Some(1000), burst_iops: Some(10), ..no_limit }),
        ..image()
    };
    Cluster::of(1).root(Cluster::define_with_disks("web", vec![sound])).expect("the disk is valid");
}

#[test]
fn disks_and_nics_share_the_slots() {
    let mut cluster = Cluster::of(1);
    let disk = |number| Disk::raw(&format!("d{number}"), &format!("/srv/{number}"));
    let full: Vec<Disk> = (0..16).map(disk).collect();
    let rejection = cluster.root(Cluster::define_with("a", full.clone(), 8)).expect_err("24 of 23 slots");
    assert!(rejection.to_string().contains("at most 23 are allowed in total"), "{rejection}");
    cluster.root(Cluster::define_with("a", full, 7)).expect("they fit");
}

#[test]
fn a_failed_liveness_probe_resets_the_guest_in_place() {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Always)).expect("a definition");
    cluster.run_duties();
    let vm = cluster.vm("web");
    let permit = cluster.permit("web");
    let probe_failed = |epoch| Command::VmProbeFailed { vm, epoch, detail: "agent: not responding".to_owned() };
    let send_report = |cluster: &mut Cluster, host, epoch| cluster.submit(Actor::Host(host), host, probe_failed(epoch));
    assert!(send_report(&mut cluster, permit.host, permit.epoch).is_err(), "it never came up");
    report_status(&mut cluster, "web", GuestStatus::Up);
    let other = [0, 1].map(|index| cluster.host(index)).into_iter().find(|host| *host != permit.host);
    assert!(send_report(&mut cluster, other.expect("two hosts"), permit.epoch).is_err(), "it is not its host");
    assert!(send_report(&mut cluster, permit.host, Epoch(1)).is_err(), "another guest was meant");
    let result = send_report(&mut cluster, permit.host, permit.epoch).expect("its host may report this");
    let known = cluster.fold.state.vms.get(&vm).expect("defined");
    assert_eq!((known.reset_at, known.permit), (Some(result.seq), Some(permit)));
}

//! Tests of CD-ROM medium changes in a running guest.

use statemachine::command::{MachineChange, PlatformChange, VmChange, VmSpecChange};
use statemachine::state::DeviceReport;

use super::*;

struct Scenario {
    agent: Agent,
    vm: VmId,
}

#[derive(Debug, PartialEq)]
enum MediaAction {
    /// Insert this image into a drive.
    Set(&'static str, String),
    Report(DeviceReport),
}

fn set(drive: &'static str, image: &str) -> MediaAction {
    MediaAction::Set(drive, image.to_owned())
}

impl Scenario {
    /// A running guest whose definition has `/a.iso` in the first of two drives. Its VMM reports `first` there.
    fn with(first: Option<&str>) -> Scenario {
        let mut agent = Agent::new();
        let (vm, epoch) = agent.running(ReleaseClass::Operator);
        let mut scenario = Scenario { agent, vm };
        scenario.change(["/a.iso", ""]);
        assert_eq!(scenario.steps(), [], "new drives appear at the next start");
        scenario.agent.site.report_exit(vm, epoch, scenario.agent.host());
        let epoch = scenario.agent.site.start(vm, scenario.agent.host());
        let alive = Phase::Alive { status: GuestStatus::Up, quiesced: false };
        scenario.agent.guests.insert(vm, Guest { phase: alive, ..Guest::launching(epoch, ReleaseClass::Operator) });
        scenario.agent.catch_up();
        let media = [("CD1", first), ("CD2", None)].map(|(drive, name)| (drive.to_owned(), name.map(str::to_owned)));
        scenario.guest().observe_media(media.into(), &BTreeSet::new());
        scenario
    }

    fn guest(&mut self) -> &mut Guest {
        self.agent.guests.get_mut(&self.vm).unwrap()
    }

    fn change(&mut self, images: [&str; 2]) {
        let cdroms = Some(images.map(str::to_owned).to_vec());
        let machine = MachineChange::from_platform(PlatformChange { cdroms, ..PlatformChange::default() });
        let spec = VmSpecChange { machine, ..VmSpecChange::default() };
        self.agent
            .site
            .run_as_root(Command::VmChange { vm: self.vm, change: VmChange { spec, ..VmChange::default() } });
        self.agent.catch_up();
    }

    /// The VMM reports whether the guest has ejected the first drive's medium.
    fn see_ejected(&mut self, is_ejected: bool) {
        self.guest().drives.get_mut("CD1").unwrap().observe(is_ejected);
    }

    fn respond(&mut self, image: &str, refusal: Option<&str>) {
        let drive = self.guest().drives.get_mut("CD1").unwrap();
        drive.finish_change(image.to_owned(), refusal.map(str::to_owned));
    }

    /// The planned steps. Changes are recorded as started, and reports are committed.
    fn steps(&mut self) -> Vec<MediaAction> {
        let spec = self.agent.fold.state.vms.get(&self.vm).unwrap().granted_spec.clone().unwrap();
        let plugs = self.agent.fold.state.hotplugs.get(&self.vm).cloned();
        self.guest().set_desired_media(&spec, plugs.as_ref());
        let now = self.agent.now;
        let mut steps = Vec::new();
        for action in self.agent.plan() {
            match action {
                Action::SetMedium { drive, image, .. } => {
                    self.guest().drives.get_mut(&drive).unwrap().begin_change(&image, now);
                    steps.push(MediaAction::Set(if drive == "CD1" { "CD1" } else { "CD2" }, image));
                }
                Action::Report { vm, epoch, report: GuestReport::Device(device, status) } => {
                    let host = self.agent.host();
                    let report = self.agent.site.report_id(host, boot(2));
                    let command = Command::ReportVmDevice { report, vm, epoch, device, device_report: status.clone() };
                    self.agent.site.expect_accepted(Actor::Host(host), command);
                    steps.push(MediaAction::Report(status));
                }
                _ => {}
            }
        }
        self.agent.catch_up();
        steps
    }

    fn later(&mut self, ms: u64) {
        self.agent.now = self.agent.now.plus_ms(ms);
    }
}

#[test]
fn media_follow_the_definition_of_a_guest_that_runs() {
    let mut scenario = Scenario::with(Some("/a.iso"));
    assert_eq!(scenario.steps(), []);
    scenario.change(["/b.iso", ""]);
    assert_eq!(scenario.steps(), [set("CD1", "/b.iso")]);
    assert_eq!(scenario.steps(), [], "the request was just sent");
    scenario.respond("/b.iso", None);
    scenario.later(60_000);
    assert_eq!(scenario.steps(), []);
    scenario.guest().observe_media([("CD1".to_owned(), None)].into(), &BTreeSet::new());
    assert_eq!(scenario.steps(), [], "a stale status is ignored");
}

/// `vm set` has already succeeded and `vm show` lists the image, so only this report shows that it is not inserted.
#[test]
fn a_failed_medium_change_is_reported_until_it_succeeds() {
    let mut scenario = Scenario::with(Some("/a.iso"));
    scenario.change(["/b.iso", ""]);
    assert_eq!(scenario.steps(), [set("CD1", "/b.iso")]);
    scenario.respond("/b.iso", Some("no such file"));
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::NotPlugged("no such file".to_owned()))]);
    assert_eq!(scenario.steps(), [], "once");
    scenario.later(60_000);
    assert_eq!(scenario.steps(), [set("CD1", "/b.iso")]);
    scenario.respond("/b.iso", None);
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::Plugged)]);

    scenario.change(["", ""]);
    assert_eq!(scenario.steps(), [set("CD1", "")]);
    scenario.respond("", Some("the guest has locked it"));
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::NotPlugged("the guest has locked it".to_owned()))]);
    scenario.respond("", None);
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::Unplugged)]);
    assert_eq!(scenario.steps(), []);
}

#[test]
fn a_different_image_is_tried_immediately() {
    let mut scenario = Scenario::with(Some("/a.iso"));
    for _ in 0..5 {
        scenario.change(["/typo.iso", ""]);
        assert_eq!(
            scenario.steps(),
            [set("CD1", "/typo.iso")],
            "earlier failures of a replaced request cause no delay"
        );
        scenario.respond("/typo.iso", Some("no such file"));
        scenario.steps();
        scenario.change(["/b.iso", ""]);
        assert_eq!(scenario.steps(), [set("CD1", "/b.iso")]);
        scenario.respond("/typo.iso", Some("no such file, reported late"));
        assert_eq!(scenario.steps(), [], "that image is no longer wanted");
        scenario.change(["/a.iso", ""]);
        assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::Plugged)], "the medium never changed");
    }
}

/// An installer ejects its disc when it finishes. Specifying the image again reinserts it.
#[test]
fn an_ejected_medium_stays_out_until_it_is_specified_again() {
    let mut scenario = Scenario::with(Some("/a.iso"));
    scenario.see_ejected(true);
    let [MediaAction::Report(DeviceReport::NotPlugged(message))] = &scenario.steps()[..] else {
        panic!("the medium is ejected")
    };
    assert!(message.contains("ejected"), "{message}");
    scenario.later(60_000);
    assert_eq!(scenario.steps(), []);

    scenario.change(["/a.iso", ""]);
    assert_eq!(scenario.steps(), [set("CD1", "/a.iso")]);
    assert_eq!(scenario.steps(), [], "the request was just sent");
    scenario.respond("/a.iso", Some("no such file"));
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::NotPlugged("no such file".to_owned()))]);
    assert_eq!(scenario.steps(), [], "the log has it");
    scenario.change(["/a.iso", ""]);
    assert_eq!(scenario.steps(), [set("CD1", "/a.iso")], "immediately, because the file may exist by now");
    scenario.respond("/a.iso", None);
    scenario.see_ejected(true);
    assert_eq!(scenario.steps(), [MediaAction::Report(DeviceReport::Plugged)], "the ejected status may be stale");
}

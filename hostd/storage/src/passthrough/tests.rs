use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::command::Action::{self, *};
use super::command::ReserveOut;
use super::*;
use crate::scsi::fake::{FakeLun, FakePath};
use crate::scsi::reservation::PERSISTENT_RESERVE_OUT;
use crate::scsi::{GOOD, RESERVATION_CONFLICT};

const KEY: u64 = 0xa;
const OTHER_KEY: u64 = 0xb;
/// Write Exclusive, Registrants Only: the type of fence_scsi and of Windows.
const TYPE: u8 = 5;
const COMMUNICATION_FAILURE: Option<(u8, u8, u8)> = Some((0x0b, 0x08, 0));

struct Guest {
    lun: PassthroughLun,
    paths: Vec<FakePath>,
    has_permit: Arc<AtomicBool>,
    dir: tempfile::TempDir,
}

fn request(action: Action, key: u64, action_key: u64) -> Vec<u8> {
    let (cdb, list) = ReserveOut { action, scope_and_type: TYPE, key, action_key, aptpl: false }.encode();
    [&cdb[..], &list[..]].concat()
}

impl Guest {
    fn new(array: &FakeLun, paths: &[&str]) -> Guest {
        let (dir, has_permit) = (tempfile::tempdir().unwrap(), Arc::new(AtomicBool::new(true)));
        let permit = Arc::clone(&has_permit);
        let lun = PassthroughLun::new("3600", dir.path().join("key"), Box::new(move || permit.load(Ordering::SeqCst)));
        Guest { lun, paths: paths.iter().map(|name| array.path(name)).collect(), has_permit, dir }
    }

    fn registered(array: &FakeLun, paths: &[&str], key: u64) -> Guest {
        let mut guest = Guest::new(array, paths);
        assert_eq!(guest.send(RegisterAndIgnore, 0, key).status, GOOD);
        guest
    }

    fn send(&mut self, action: Action, key: u64, action_key: u64) -> Response {
        self.lun.execute_on(&self.paths, &request(action, key, action_key))
    }

    fn sync(&mut self) {
        assert_eq!(self.lun.execute_on(&self.paths, SYNC_PATHS).status, GOOD);
    }

    fn restart_hostd(&mut self) {
        self.lun = PassthroughLun::new("3600", self.dir.path().join("key"), Box::new(|| true));
    }
}

fn paths_with(array: &FakeLun, key: u64) -> Vec<String> {
    array.state.borrow().keys.iter().filter(|(_, it)| **it == key).map(|(name, _)| name.clone()).collect()
}

fn set_down(array: &FakeLun, paths: &[&str]) {
    array.state.borrow_mut().down_paths = paths.iter().map(|name| (*name).to_owned()).collect();
}

fn preempt_before_registration_of(array: &FakeLun, new_path: &'static str) {
    let mut other = Some(Guest::registered(array, &["b1"], OTHER_KEY));
    array.before_command.replace(Some(Box::new(move |path: &str, cdb: &[u8]| {
        let is_registration = cdb[..2] == [PERSISTENT_RESERVE_OUT, RegisterAndIgnore as u8];
        if let Some(mut other) = other.take_if(|_| path == new_path && is_registration) {
            assert_eq!(other.send(Preempt, OTHER_KEY, KEY).status, GOOD);
        }
    })));
}

/// The guest holds the reservation through `a1`, which is down.
fn guest_with_holder_down(array: &FakeLun) -> Guest {
    let mut guest = Guest::registered(array, &["a1", "a2"], KEY);
    assert_eq!(guest.send(Reserve, KEY, 0).status, GOOD);
    set_down(array, &["a1"]);
    guest
}

#[test]
fn a_guest_fences_another_on_all_of_its_paths() {
    let array = FakeLun::default();
    let mut a = Guest::registered(&array, &["a1", "a2"], KEY);
    let mut b = Guest::registered(&array, &["b1", "b2"], OTHER_KEY);
    assert_eq!(b.send(Reserve, OTHER_KEY, 0).status, GOOD);
    assert_eq!(a.send(Reserve, KEY, 0).status, RESERVATION_CONFLICT);
    let writers = || ["a1", "a2", "b1", "b2"].map(|path| array.may_write(path));
    assert_eq!(writers(), [true; 4]);

    assert_eq!(a.send(PreemptAndAbort, KEY, OTHER_KEY).status, GOOD);
    b.sync();
    assert_eq!(b.send(PreemptAndAbort, OTHER_KEY, KEY).status, RESERVATION_CONFLICT);
    assert_eq!(writers(), [true, true, false, false]);
    assert_eq!(b.send(Register, 0, OTHER_KEY).status, GOOD);
    assert_eq!(writers(), [true; 4]);
}

#[test]
fn a_registration_that_fails_on_one_path_is_rolled_back() {
    let array = FakeLun::default();
    array.state.borrow_mut().keys.insert("a2".to_owned(), OTHER_KEY);
    let mut guest = Guest::new(&array, &["a1", "a2"]);
    assert_eq!(guest.send(Register, 0, KEY).status, RESERVATION_CONFLICT);
    guest.sync();
    assert_eq!(array.state.borrow().keys.values().collect::<Vec<_>>(), [&OTHER_KEY]);
}

#[test]
fn a_path_that_was_down_gets_the_current_key_or_loses_the_old_one() {
    let array = FakeLun::default();
    let mut guest = Guest::new(&array, &["a1", "a2"]);
    for (old, new) in [(0, KEY), (KEY, OTHER_KEY), (OTHER_KEY, 0)] {
        set_down(&array, &["a1"]);
        assert_eq!(guest.send(Register, old, new).status, GOOD);
        guest.sync();
        set_down(&array, &[]);
        guest.sync();
        let keys = ["a1", "a2"].map(|path| array.state.borrow().keys.get(path).copied().unwrap_or(0));
        assert_eq!(keys, [new; 2]);
    }
}

#[test]
fn a_path_that_lost_its_registration_gets_it_again() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1", "a2"], KEY);
    array.state.borrow_mut().keys.remove("a2");
    guest.sync();
    assert_eq!(paths_with(&array, KEY), ["a1", "a2"]);
}

#[test]
fn a_new_path_gets_the_key_after_a_restart_of_hostd_unless_it_was_preempted() {
    for is_preempted in [false, true] {
        let array = FakeLun::default();
        let mut guest = Guest::registered(&array, &["a1"], KEY);
        guest.lun.save().unwrap();
        if is_preempted {
            assert_eq!(Guest::registered(&array, &["b1"], OTHER_KEY).send(Preempt, OTHER_KEY, KEY).status, GOOD);
        }
        guest.restart_hostd();
        guest.paths.push(array.path("a2"));
        guest.sync();
        assert_eq!(paths_with(&array, KEY).len(), if is_preempted { 0 } else { 2 });
    }
}

#[test]
fn a_preempt_just_before_a_new_path_is_registered_stays_in_effect() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1"], KEY);
    preempt_before_registration_of(&array, "a2");
    guest.paths.push(array.path("a2"));
    for _ in 0..2 {
        guest.sync();
        assert_eq!(array.state.borrow().keys.keys().collect::<Vec<_>>(), ["b1"]);
    }
}

#[test]
fn a_preempt_of_the_own_key_keeps_all_paths_registered() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1", "a2", "a3"], KEY);
    assert_eq!(guest.send(Reserve, KEY, 0).status, GOOD);
    assert_eq!(guest.send(Preempt, KEY, KEY).status, GOOD);
    assert_eq!(paths_with(&array, KEY), ["a1", "a2", "a3"]);
}

#[test]
fn the_holder_reserves_again_and_releases_whichever_path_reserved() {
    for down_at_release in [&[][..], &["a2"][..]] {
        let array = FakeLun::default();
        let mut guest = Guest::registered(&array, &["a1", "a2"], KEY);
        for down in [&["a1"][..], &[][..]] {
            set_down(&array, down);
            assert_eq!(guest.send(Reserve, KEY, 0).status, GOOD);
            assert_eq!(array.state.borrow().reservation, Some(("a2".to_owned(), TYPE)));
        }
        set_down(&array, down_at_release);
        assert_eq!(guest.send(Release, KEY, 0).status, GOOD);
        assert_eq!(array.state.borrow().reservation, None);
    }
}

#[test]
fn a_returning_path_loses_a_key_from_an_earlier_run() {
    let array = FakeLun::default();
    array.state.borrow_mut().keys.insert("a2".to_owned(), OTHER_KEY);
    set_down(&array, &["a2"]);
    let mut guest = Guest::registered(&array, &["a1", "a2"], KEY);
    set_down(&array, &[]);
    guest.sync();
    assert_eq!(paths_with(&array, KEY), ["a1", "a2"]);
}

#[test]
fn a_lost_response_to_a_registration_does_not_undo_a_preempt() {
    for (is_preempted, is_restarted) in [(false, false), (false, true), (true, false), (true, true)] {
        let array = FakeLun::default();
        let mut guest = Guest::registered(&array, &["a1"], KEY);
        if is_preempted {
            preempt_before_registration_of(&array, "a2");
        }
        array.state.borrow_mut().lose_response_on = Some("a2".to_owned());
        guest.paths.push(array.path("a2"));
        guest.sync();
        if is_restarted {
            guest.restart_hostd();
        }
        guest.sync();
        assert_eq!(paths_with(&array, KEY), if is_preempted { vec!["a2"] } else { vec!["a1", "a2"] });
        set_down(&array, &[]);
        guest.sync();
        assert_eq!(paths_with(&array, KEY).len(), if is_preempted { 0 } else { 2 });
    }
}

#[test]
fn the_holder_reserves_again_while_its_path_is_down() {
    let array = FakeLun::default();
    let mut guest = guest_with_holder_down(&array);
    assert_eq!(guest.send(Reserve, KEY, 0).status, GOOD);
    let mut other = Guest::registered(&array, &["b1"], OTHER_KEY);
    for key in [KEY, OTHER_KEY] {
        assert_eq!(other.send(Reserve, key, 0).status, RESERVATION_CONFLICT);
    }
}

#[test]
fn the_reservation_follows_a_key_change_while_its_path_is_down() {
    for action in [Register, RegisterAndIgnore] {
        for (new, holder) in [(OTHER_KEY, Some(("a2".to_owned(), TYPE))), (0, None)] {
            let array = FakeLun::default();
            let mut guest = guest_with_holder_down(&array);
            assert_eq!(guest.send(action, KEY, new).status, GOOD);
            assert_eq!(array.state.borrow().reservation, holder);
            assert!(paths_with(&array, KEY).is_empty());
        }
    }
}

#[test]
fn a_check_condition_on_an_unregistered_path_is_treated_as_a_conflict() {
    for sense in [(0x02, 0x08), (0x05, 0x08), (0x05, 0x24)] {
        let array = FakeLun::default();
        array.state.borrow_mut().unregistered_sense = Some(sense);
        let mut guest = Guest::registered(&array, &["a2"], KEY);
        guest.paths.insert(0, array.path("a1"));
        // Without its key file, hostd registers no path, so the commands meet the unregistered one first.
        std::fs::create_dir(guest.dir.path().join("key")).unwrap();
        for action in [Reserve, Release] {
            assert_eq!(guest.send(action, KEY, 0).status, GOOD);
        }
        assert_eq!(paths_with(&array, KEY), ["a2"]);
        std::fs::remove_dir(guest.dir.path().join("key")).unwrap();
        guest.sync();
        assert_eq!(paths_with(&array, KEY), ["a1", "a2"]);

        assert_eq!(Guest::registered(&array, &["b1"], OTHER_KEY).send(Preempt, OTHER_KEY, KEY).status, GOOD);
        for action in [Reserve, Release, Clear] {
            assert_eq!(guest.send(action, KEY, 0).status, RESERVATION_CONFLICT);
        }
    }
}

#[test]
fn a_command_without_a_working_path_can_be_retried() {
    let array = FakeLun::default();
    let mut guest = Guest::new(&array, &["a1"]);
    set_down(&array, &["a1"]);
    assert_eq!(guest.send(Register, 0, KEY).sense_code(), COMMUNICATION_FAILURE);
    set_down(&array, &[]);
    assert_eq!(guest.send(Register, 0, KEY).status, GOOD);
}

#[test]
fn a_guest_without_its_permit_changes_no_reservation() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1"], KEY);
    Guest::registered(&array, &["b1"], OTHER_KEY);
    guest.has_permit.store(false, Ordering::SeqCst);
    assert_eq!(guest.send(PreemptAndAbort, KEY, OTHER_KEY).sense_code(), COMMUNICATION_FAILURE);
    assert_eq!(paths_with(&array, OTHER_KEY), ["b1"]);
}

/// Accepts and records each command, and returns data with every bit set.
#[derive(Default)]
struct RecordingPath(RefCell<Vec<Vec<u8>>>);

impl ScsiPath for RecordingPath {
    fn name(&self) -> String {
        "recording".to_owned()
    }

    fn execute(&self, cdb: &[u8], data: Transfer<'_>) -> io::Result<Response> {
        let (list, bytes) = match data {
            Transfer::In(bytes) => (&[][..], bytes),
            Transfer::Out(list) => (list, 0),
        };
        self.0.borrow_mut().push([cdb, list].concat());
        Ok(Response { data: vec![0xff; bytes], ..Response::default() })
    }
}

/// Returns the response, and the commands that reached the array.
fn record(request: &[u8]) -> (Response, Vec<Vec<u8>>) {
    let paths = [RecordingPath::default()];
    let response = Guest::new(&FakeLun::default(), &[]).lun.execute_on(&paths, request);
    (response, paths[0].0.take())
}

#[test]
fn only_listed_scsi_commands_reach_the_lun() {
    let register = request(Register, 0, KEY);
    let changed = |at: usize, value: u8| {
        let mut request = register.clone();
        request[at] = value;
        request
    };
    let mut rejected = vec![
        // REGISTER AND MOVE, and REPLACE LOST RESERVATION.
        (changed(1, 7), 0x24),
        (changed(1, 8), 0x24),
        // SPEC_I_PT.
        (changed(30, 0x08), 0x26),
        (changed(8, 25), 0x1a),
        (register[..33].to_vec(), 0x1a),
        ([&register[..], &[0][..]].concat(), 0x1a),
        (register[..9].to_vec(), 0x24),
        (vec![0x5e, 4, 0, 0, 0, 0, 0, 0, 8, 0], 0x24),
        (vec![0x12, 1, 0xc0, 0, 8, 0, 0, 0, 0, 0], 0x24),
    ];
    rejected.extend((0..=255).filter(|it| ![0x12, 0x5e, 0x5f].contains(it)).map(|it| (changed(0, it), 0x20)));
    for (request, code) in rejected {
        let (response, sent) = record(&request);
        assert_eq!((response.sense_code(), sent.len()), (Some((5, code, 0)), 0), "{request:x?}");
    }

    // The control byte, ALL_TG_PT and the reserved bytes are dropped, and APTPL is kept.
    let mut noisy = changed(30, 0x05);
    (noisy[3], noisy[9], noisy[33]) = (0xff, 0xff, 0xff);
    assert_eq!(record(&noisy).1, [changed(30, 0x01)]);
}

#[test]
fn the_guest_sees_the_identity_of_the_lun_without_its_unusable_features() {
    let (standard, sent) = record(&[0x12, 0, 0, 0, 8, 0xff, 0, 0, 0, 0]);
    assert_eq!(sent, [[0x12, 0, 0, 0, 8, 0]]);
    assert_eq!(standard.data, [0xff, 0xff, 0xff, 0xdf, 0xff, 0, 0xaf, 0xff]);
    assert_eq!(record(&[0x12, 0, 0, 0, 2, 0, 0, 0, 0, 0]).0.data, [0xff; 2]);
    assert_eq!(record(&[0x12, 1, 0x83, 0, 8, 0, 0, 0, 0, 0]).0.data, [0xff; 8]);
    assert_eq!(record(&[0x5e, 2, 0, 0, 0, 0, 0, 0, 4, 0]).0.data, [0xff, 0xff, 0xe7, 0xff]);
}

#[test]
fn a_preempt_that_the_generation_does_not_count_yet_is_not_undone() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1"], KEY);
    let state = array.state.clone();
    array.before_command.replace(Some(Box::new(move |_: &str, cdb: &[u8]| {
        if cdb[..2] == [PERSISTENT_RESERVE_OUT, RegisterAndIgnore as u8] {
            state.borrow_mut().keys.remove("a1");
        }
    })));
    guest.paths.push(array.path("a2"));
    guest.sync();
    guest.sync();
    assert_eq!(paths_with(&array, KEY), [""; 0]);
}

#[test]
fn a_path_of_a_fenced_guest_loses_a_key_from_many_changes_ago() {
    let array = FakeLun::default();
    let mut guest = Guest::registered(&array, &["a1", "a2"], KEY);
    set_down(&array, &["a2"]);
    for key in 0x10..0x18 {
        assert_eq!(guest.send(RegisterAndIgnore, 0, key).status, GOOD);
    }
    assert_eq!(Guest::registered(&array, &["b1"], OTHER_KEY).send(Preempt, OTHER_KEY, 0x17).status, GOOD);
    set_down(&array, &[]);
    guest.sync();
    assert_eq!(paths_with(&array, KEY), [""; 0]);
}

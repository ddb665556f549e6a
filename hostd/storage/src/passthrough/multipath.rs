//! Makes the paths of a host act as the one initiator that its guest is, as libmpathpersist does.
//!
//! A result of `None` means that no path got a final status from the array.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::command::{ABORTED_COMMAND, Action, Query, READ_KEYS, REPORT_CAPABILITIES, ReserveOut};
use super::key_file::{GuestKeys, KeyFile, UnconfirmedRegistration};
use crate::Result;
use crate::scsi::reservation::{Reservation, read_reservation};
use crate::scsi::{
    CHECK_CONDITION, GOOD, ILLEGAL_REQUEST, NOT_READY, RESERVATION_CONFLICT, Response, ScsiPath, Transfer,
    UNIT_ATTENTION,
};

const ASC_INVALID_RELEASE: u8 = 0x26;
const ASCQ_INVALID_RELEASE: u8 = 0x04;
const PTPL_ACTIVE_OFFSET: usize = 3;
/// The holder's response to a RELEASE with the wrong type.
const INVALID_RELEASE: (u8, u8, u8) = (ILLEGAL_REQUEST, ASC_INVALID_RELEASE, ASCQ_INVALID_RELEASE);
/// A unit attention fails a command unexecuted, and several can be queued.
const MAX_ATTEMPTS: usize = 16;
const MAX_FORMER_KEYS: usize = 4;
/// Enough for 1023 paths.
const READ_KEYS_BYTES: u16 = 8192;
const LUN_COMMUNICATION_FAILURE: u8 = 0x08;
const CAPABILITIES_BYTES: u16 = 8;
const PTPL_ACTIVE: u8 = 0x01;

pub(super) struct Registration {
    pub(super) keys: GuestKeys,
    file: KeyFile,
    /// The paths that need no change.
    synced_paths: BTreeSet<String>,
    /// How often the array listed the key last.
    registration_count: usize,
}

/// The result of READ KEYS for one key.
#[derive(Clone, Copy)]
struct KeyStatus {
    generation: u32,
    registration_count: usize,
}

fn send(path: &impl ScsiPath, cdb: &[u8], data: Transfer<'_>) -> Option<Response> {
    for _ in 0..MAX_ATTEMPTS {
        let response = path.execute(cdb, data).ok()?;
        match (response.status, response.sense_code()) {
            (_, Some((UNIT_ATTENTION, ..))) => {}
            _ if matches!(data, Transfer::Out(_)) && is_communication_failure(&response) => return Some(response),
            (_, Some((NOT_READY | ABORTED_COMMAND, ..))) => return None,
            (GOOD | CHECK_CONDITION | RESERVATION_CONFLICT, _) => return Some(response),
            _ => return None,
        }
    }
    None
}

fn send_out(path: &impl ScsiPath, command: ReserveOut) -> Option<Response> {
    let (cdb, list) = command.encode();
    send(path, &cdb, Transfer::Out(&list))
}

fn is_good(response: &Response) -> bool {
    response.status == GOOD
}

/// LIO responds with LOGICAL UNIT COMMUNICATION FAILURE, and not with a conflict, on a path that is not registered.
fn is_communication_failure(response: &Response) -> bool {
    matches!(response.sense_code(), Some((NOT_READY | ILLEGAL_REQUEST, LUN_COMMUNICATION_FAILURE, 0)))
}

pub(super) fn query(paths: &[impl ScsiPath], query: Query) -> Option<Response> {
    let (cdb, bytes) = query.encode();
    paths.iter().find_map(|path| send(path, &cdb, Transfer::In(bytes)))
}

fn read_key(paths: &[impl ScsiPath], key: u64) -> Option<KeyStatus> {
    let response = query(paths, Query::ReserveIn { action: READ_KEYS, allocation_length: READ_KEYS_BYTES })?;
    let (generation, rest) = response.data.split_first_chunk::<4>()?;
    let (length, list) = rest.split_first_chunk::<4>()?;
    let keys = list.get(..u32::from_be_bytes(*length) as usize)?.as_chunks::<8>().0;
    let registration_count = keys.iter().filter(|it| u64::from_be_bytes(**it) == key).count();
    Some(KeyStatus { generation: u32::from_be_bytes(*generation), registration_count })
}

/// Each REGISTER sets APTPL for the whole LUN, so one that the guest did not send must repeat the current value.
fn is_aptpl_active(paths: &[impl ScsiPath]) -> Option<bool> {
    let response =
        query(paths, Query::ReserveIn { action: REPORT_CAPABILITIES, allocation_length: CAPABILITIES_BYTES })?;
    Some(response.data.get(PTPL_ACTIVE_OFFSET).is_some_and(|flags| flags & PTPL_ACTIVE != 0))
}

/// The inner `None` means that the LUN is not reserved.
fn current_reservation(paths: &[impl ScsiPath]) -> Option<Option<Reservation>> {
    paths.iter().find_map(|path| read_reservation(path).ok())
}

/// Orders the responses of several paths. Those that a path gives because it is not registered come last.
fn precedence(response: &Response) -> u8 {
    match response.status {
        _ if response.sense_code() == Some(INVALID_RELEASE) => 0,
        _ if is_communication_failure(response) => 4,
        GOOD => 1,
        CHECK_CONDITION => 2,
        _ => 3,
    }
}

/// A rejected command changes nothing, and another path may be the holder or the only registered one.
fn send_to_one(paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
    let mut rejections = Vec::new();
    for response in paths.iter().filter_map(|path| send_out(path, command)) {
        if is_good(&response) {
            return Some(response);
        }
        rejections.push(response);
    }
    rejections.into_iter().min_by_key(precedence)
}

fn send_to_all(paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
    paths.iter().filter_map(|path| send_out(path, command)).min_by_key(precedence)
}

impl Registration {
    pub(super) fn load(file: PathBuf) -> Registration {
        let (file, keys) = KeyFile::load(file);
        Registration { keys, file, synced_paths: BTreeSet::new(), registration_count: 0 }
    }

    pub(super) fn save(&mut self) -> Result {
        self.file.save(&self.keys)
    }

    pub(super) fn execute(&mut self, paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
        self.sync(paths);
        let response = match command.action {
            Action::Register | Action::RegisterAndIgnore => return self.change_key(paths, command),
            Action::Reserve => self.reserve(paths, command),
            Action::Release => self.release(paths, command),
            Action::Clear | Action::Preempt | Action::PreemptAndAbort => self.execute_on_one_path(paths, command),
        }?;
        // A fenced guest must get the conflict that SPC specifies, because it would retry LIO's response.
        if response.status == CHECK_CONDITION
            && read_key(paths, command.key).is_some_and(|it| it.registration_count == 0)
        {
            return Some(Response { status: RESERVATION_CONFLICT, ..Response::default() });
        }
        Some(response)
    }

    /// The holder may repeat its RESERVE, but the array accepts that only on the path that reserved.
    fn reserve(&mut self, paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
        let response = self.execute_on_one_path(paths, command)?;
        if response.status == RESERVATION_CONFLICT && command.key != 0 && command.key == self.keys.current {
            let requested_reservation = Reservation { key: command.key, kind: command.scope_and_type };
            if current_reservation(paths)? == Some(requested_reservation) {
                return Some(Response::default());
            }
        }
        Some(response)
    }

    /// A reservation follows the key of the path that holds it, and that path may be down.
    fn change_key(&mut self, paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
        let old_key = if command.action == Action::Register { command.key } else { self.keys.current };
        let new_key = command.action_key;
        if old_key == 0 || old_key == new_key {
            return self.register(paths, command, old_key);
        }
        let Some(reservation) = current_reservation(paths)?.filter(|it| it.key == old_key) else {
            return self.register(paths, command, old_key);
        };
        let command_for = |action, key, action_key| ReserveOut {
            action,
            scope_and_type: reservation.kind,
            key,
            action_key,
            aptpl: false,
        };
        if new_key == 0 {
            self.release(paths, command_for(Action::Release, old_key, 0))?;
        }
        let response = self.register(paths, command, old_key)?;
        if new_key != 0 && is_good(&response) && current_reservation(paths).flatten() == Some(reservation) {
            // If this fails, the reservation gets the new key when its path returns.
            self.execute_on_one_path(paths, command_for(Action::Preempt, new_key, old_key));
        }
        Some(response)
    }

    fn execute_on_one_path(&mut self, paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
        let response = send_to_one(paths, command)?;
        if is_good(&response) {
            // The array has accepted the key, which may be from before the guest's start.
            self.set_key(command.key);
            // A preempt of the own key, or of all registrants, unregisters the other paths.
            if command.action != Action::Reserve && [0, command.key].contains(&command.action_key) {
                self.synced_paths.clear();
            }
            self.sync(paths);
        }
        Some(response)
    }

    fn register(&mut self, paths: &[impl ScsiPath], command: ReserveOut, previous_key: u64) -> Option<Response> {
        let (mut registered_paths, mut failure) = (Vec::new(), None);
        for (path, response) in paths.iter().filter_map(|path| Some((path, send_out(path, command)?))) {
            if is_communication_failure(&response) {
                continue;
            }
            if is_good(&response) {
                registered_paths.push(path);
            } else if command.action_key == 0 {
                // The removal of a key is not rolled back, because that could undo a preempt.
                failure = Some(response);
            } else {
                for path in registered_paths {
                    send_out(path, ReserveOut::register(command.action_key, previous_key, command.aptpl));
                }
                return Some(response);
            }
        }
        if registered_paths.is_empty() || failure.is_some() && previous_key == 0 {
            return failure;
        }
        // The guest has chosen a key itself, so the unconfirmed path is now like any other that may have a former one.
        if let Some(unconfirmed) = self.keys.unconfirmed.take() {
            self.set_key(unconfirmed.key);
        }
        self.set_key(previous_key);
        self.set_key(command.action_key);
        self.synced_paths = registered_paths.iter().map(|path| path.name()).collect();
        self.registration_count = registered_paths.len();
        Some(Response::default())
    }

    /// Only the path that reserved can release, and the others report success without effect.
    fn release(&mut self, paths: &[impl ScsiPath], command: ReserveOut) -> Option<Response> {
        let response = send_to_all(paths, command)?;
        if !is_good(&response) {
            return Some(response);
        }
        let reservation = current_reservation(paths)?;
        if reservation.is_none_or(|it| (it.key, it.kind) != (command.key, command.scope_and_type)) {
            return Some(response);
        }
        // The holder is down, so a preempt of the own key moves the reservation to a path that works.
        self.execute_on_one_path(paths, ReserveOut { action: Action::Preempt, action_key: command.key, ..command })?;
        send_to_all(paths, command)
    }

    fn set_key(&mut self, key: u64) {
        let replaced = std::mem::replace(&mut self.keys.current, key);
        if replaced != key {
            self.keys.former.insert(0, replaced);
            self.keys.former.retain(|it| ![0, key].contains(it));
            self.keys.former.truncate(MAX_FORMER_KEYS);
            self.synced_paths.clear();
        }
    }

    /// Brings each path to the guest's current key.
    pub(super) fn sync(&mut self, paths: &[impl ScsiPath]) {
        self.synced_paths.retain(|name| paths.iter().any(|path| path.name() == *name));
        self.resolve_unconfirmed(paths);
        if self.keys.current != 0 {
            let Some(status) = self.drop_key_if_preempted(paths) else { return };
            // Some arrays drop a registration when its session is reestablished.
            if status.registration_count < std::mem::replace(&mut self.registration_count, status.registration_count) {
                self.synced_paths.clear();
            }
        }
        for path in paths {
            // The only copy of the key may be the unconfirmed one, and must not spread.
            if self.keys.unconfirmed.is_some() {
                return;
            }
            if !self.synced_paths.contains(&path.name()) && self.sync_path(paths, path).is_some() {
                self.synced_paths.insert(path.name());
            }
        }
    }

    /// Forgets a key that was preempted or cleared. Only the guest may register it again.
    fn drop_key_if_preempted(&mut self, paths: &[impl ScsiPath]) -> Option<KeyStatus> {
        let status = read_key(paths, self.keys.current)?;
        if status.registration_count == 0 {
            self.keys.current = 0;
        }
        Some(status)
    }

    /// `None` if it must be repeated.
    fn sync_path(&mut self, paths: &[impl ScsiPath], path: &impl ScsiPath) -> Option<()> {
        if self.keys == GuestKeys::default() {
            return Some(());
        }
        let (aptpl, key) = (is_aptpl_active(paths)?, self.keys.current);
        if key != 0 {
            // REGISTER succeeds only on a path that has the given key, so it cannot undo a preempt.
            if is_good(&send_out(path, ReserveOut::register(key, key, aptpl))?) {
                return Some(());
            }
            let KeyStatus { generation, registration_count } = self.drop_key_if_preempted(paths)?;
            if registration_count > 0 {
                self.keys.unconfirmed = Some(UnconfirmedRegistration { path: path.name(), key, generation });
                if self.save().is_err() {
                    self.keys.unconfirmed = None;
                    return None;
                }
                // The path may have any key, also one from before the guest's start.
                let command = ReserveOut { action: Action::RegisterAndIgnore, ..ReserveOut::register(0, key, aptpl) };
                let is_registered = send_out(path, command).is_some_and(|it| is_good(&it));
                return (self.resolve_unconfirmed(paths)? && is_registered).then_some(());
            }
        }
        if self.keys.former.len() == MAX_FORMER_KEYS {
            // The path may have an even older key.
            send_out(path, ReserveOut { action: Action::RegisterAndIgnore, ..ReserveOut::register(0, 0, aptpl) })?;
        }
        for former_key in &self.keys.former {
            send_out(path, ReserveOut::register(*former_key, 0, aptpl))?;
        }
        Some(())
    }

    /// Undoes the unconfirmed registration if a preempt may have preceded it. Returns whether it was confirmed.
    fn resolve_unconfirmed(&mut self, paths: &[impl ScsiPath]) -> Option<bool> {
        let UnconfirmedRegistration { path: name, key, generation } = self.keys.unconfirmed.clone()?;
        let status = read_key(paths, key)?;
        // After a preempt and the registration, this path alone has the key. The generation may have risen only once,
        // because LIO counts a PREEMPT AND ABORT after its aborts.
        let is_suspect = status.registration_count == 1 && status.generation != generation;
        if is_suspect {
            let path = paths.iter().find(|path| path.name() == name)?;
            let undo = send_out(path, ReserveOut::register(key, 0, is_aptpl_active(paths)?))?;
            if undo.status == CHECK_CONDITION && !is_communication_failure(&undo) {
                return None;
            }
        }
        self.registration_count = self.registration_count.max(status.registration_count);
        self.keys.unconfirmed = None;
        // The caller of `PassthroughLun::save` reports a failure.
        let _ = self.save();
        Some(!is_suspect && status.registration_count > 0)
    }
}

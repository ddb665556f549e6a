//! End-to-end live migration (pre-copy) tests on any KVM.

use std::io::Read;
use std::net::Shutdown;
use std::thread::JoinHandle;

use serde_json::json;
use vmm_control::channel::{ChannelKey, Compression, MAX_CHANNELS};
use vmm_control::protocol::MAX_CLIENTS;
use vmm_control::{
    Call, ErrorCode, ExitReason, LiveMigrationLimits, Notice, PauseReason, RunState, SaveState, SaveStatus,
};

use crate::support::channels::{self, Link, MIGRATION};
use crate::support::migration::{load, run, source, target};
use crate::support::{TestVm, wait_for};

/// The guest has about 2 MiB of non-zero memory and rewrites it continuously.
const MIB: u64 = 1 << 20;
/// A guest that gets little CPU time writes less than a copy sends, so the copy ends early. A test that needs several
/// rounds then tries again, with its rate divided by the next of these.
const SLOWDOWNS: [u64; 4] = [1, 2, 4, 8];

fn limits(bytes_per_second: u64) -> LiveMigrationLimits {
    LiveMigrationLimits { downtime_ms: 10, bytes_per_second: Some(bytes_per_second), timeout_ms: None }
}

/// Starts a live save. The returned thread yields the stream.
fn copy(vm: &TestVm, live: LiveMigrationLimits) -> JoinHandle<Vec<u8>> {
    let mut client = vm.client();
    let reply = client.request(Call::SaveAttach { migration: Some(9), live: Some(live) });
    assert!(reply.error.is_none(), "{reply:?}");
    std::thread::spawn(move || {
        let mut saved = Vec::new();
        client.reader.read_to_end(&mut saved).unwrap();
        saved
    })
}

fn wait_save_end(vm: &TestVm) -> SaveStatus {
    let mut client = vm.client();
    wait_for("the copy to end", || {
        let saving = client.status().saving.unwrap();
        (saving.state != SaveState::Saving).then_some(saving)
    })
}

/// Repeats `attempt` with each of the [`SLOWDOWNS`] while it returns `None`.
fn with_slower_copies<T>(vm: &TestVm, mut attempt: impl FnMut(u64) -> Option<T>) -> T {
    let result = SLOWDOWNS.into_iter().find_map(|slowdown| {
        attempt(slowdown).or_else(|| {
            assert!(vm.client().request(Call::ResumeAfterAbort { migration: 9 }).error.is_none());
            assert_keeps_running(vm);
            None
        })
    });
    result.expect("the guest writes faster than the slowest copy sends")
}

fn letters(vm: &TestVm) -> String {
    vm.console().replace("up\n", "")
}

fn assert_keeps_running(vm: &TestVm) {
    let before = letters(vm).len();
    wait_for("the guest to keep running", || (letters(vm).len() > before + 3).then_some(()));
    assert!(!vm.console().contains('!'), "{}", vm.console());
}

/// Restores the guest and checks that it continues with the next letter.
fn restore_and_verify(saved: &[u8], first: &TestVm, behavior: &str) -> TestVm {
    let mut second = target(behavior);
    second.start();
    load(&second, saved);
    run_and_verify(first, &second);
    second
}

fn run_and_verify(first: &TestVm, second: &TestVm) {
    run(second, 42);
    assert_keeps_running(second);
    let all = letters(first) + &letters(second);
    let next = |c: u8| if c == b'z' { b'a' } else { c + 1 };
    assert!(all.as_bytes().windows(2).all(|pair| pair[1] == next(pair[0])), "{all}");
}

#[test]
fn idle_guest_migrates_in_few_rounds() {
    let mut vm = source("m");
    vm.start();
    vm.wait_console("xyz");
    let saved = copy(&vm, LiveMigrationLimits::default()).join().unwrap();
    let saving = wait_save_end(&vm);
    assert_eq!((saving.state, saving.error.as_deref(), saving.migration), (SaveState::Saved, None, Some(9)));
    assert_eq!((saving.round, saving.throttle_percent, saving.remaining_bytes), (1, 0, 0));
    assert_eq!((saving.pages_done, saving.bytes_sent), (saving.pages_total, saved.len() as u64));
    assert!(saving.settled_us > 0 && saving.downtime_us > saving.settled_us, "{saving:?}");
    let mut client = vm.client();
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Saved });
    restore_and_verify(&saved, &vm, "m");

    // The source can resume too, but only after the migration is explicitly reported as failed.
    assert!(client.request(Call::Resume).error.is_none());
    assert_eq!(client.status().run, RunState::Paused { reason: PauseReason::Saved });
    assert!(client.request(Call::ResumeAfterAbort { migration: 9 }).error.is_none());
    assert_eq!(client.status().saving, None);
    assert_keeps_running(&vm);
}

#[test]
fn busy_guest_is_throttled_and_migrates_intact() {
    let mut vm = source("q");
    vm.start();
    vm.wait_console("bcd");
    let saved = with_slower_copies(&vm, |slowdown| {
        let mut watcher = vm.client();
        let stream = copy(&vm, limits(4 * MIB / slowdown));
        let ran_in_later_round = wait_for("the second round or the end of the copy", || {
            let status = watcher.status();
            let saving = status.saving.unwrap();
            let is_busy = saving.round >= 2 && status.run == RunState::Running && saving.dirty_bytes_per_second > 0;
            (is_busy || saving.state != SaveState::Saving).then_some(is_busy)
        });
        watcher.wait_notice(|notice| *notice == Notice::Paused { reason: PauseReason::Saved, quiesced: false });
        let saved = stream.join().unwrap();
        let saving = wait_save_end(&vm);
        assert!(saving.state == SaveState::Saved && saving.downtime_us > 0, "{saving:?}");
        let was_throttled = saving.round >= 3 && saving.throttle_percent >= 20 && saving.pages_sent > 3 * 512;
        (ran_in_later_round && was_throttled).then_some(saved)
    });
    let second = restore_and_verify(&saved, &vm, "q");

    // Migrate again, from a process that received the guest by migration.
    let saved = copy(&second, limits(4 * MIB)).join().unwrap();
    assert_eq!(wait_save_end(&second).state, SaveState::Saved);
    let mut third = target("q");
    third.start();
    load(&third, &saved);
    run(&third, 43);
    assert_keeps_running(&third);
}

#[test]
fn timed_out_copy_leaves_the_guest_running() {
    let mut vm = source("q");
    vm.start();
    vm.wait_console("bcd");
    let (saving, timeout_s) = with_slower_copies(&vm, |slowdown| {
        let timeout_ms = 1500 * slowdown;
        copy(&vm, LiveMigrationLimits { timeout_ms: Some(timeout_ms), ..limits(4 * MIB / slowdown) }).join().unwrap();
        let saving = wait_save_end(&vm);
        (saving.state == SaveState::Failed && saving.round >= 2).then_some((saving, timeout_ms / 1000))
    });
    assert_eq!(saving.throttle_percent, 0);
    assert!(saving.error.clone().unwrap().contains(&format!("within {timeout_s} second")), "{saving:?}");
    let mut client = vm.client();
    assert_eq!(client.status().run, RunState::Running);
    assert_keeps_running(&vm);

    // The failure stays in the status until it is acknowledged.
    assert!(client.request(Call::ResumeAfterAbort { migration: 9 }).error.is_none());
    assert_eq!(client.status().saving, None);
    // The next copy starts over, and includes the pages that the first one took from the dirty log.
    let saved = copy(&vm, limits(4 * MIB)).join().unwrap();
    assert_eq!(wait_save_end(&vm).state, SaveState::Saved);
    restore_and_verify(&saved, &vm, "q");
}

#[test]
fn a_client_that_leaves_cancels_the_copy_and_the_guest_runs_on() {
    let mut vm = source("q");
    vm.start();
    vm.wait_console("bcd");
    let mut client = vm.client();
    let mut lost = vm.client();
    // Half a minute for the first pass.
    let live = Some(limits(64 << 10));
    assert!(lost.request(Call::SaveAttach { migration: None, live }).error.is_none());
    wait_for("the first pages", || (client.status().saving?.pages_sent > 0).then_some(()));
    assert!(client.request(Call::Pause).error.is_none());
    assert!(client.request(Call::Resume).error.is_none(), "a pause can be resumed during pre-copy");
    drop(lost);
    let saving = wait_save_end(&vm);
    assert_eq!(
        (saving.state, saving.error.as_deref()),
        (SaveState::Failed, Some("the receiver of the guest state disconnected"))
    );
    assert_eq!(client.status().run, RunState::Running);
    assert_keeps_running(&vm);
}

#[test]
fn a_guest_resets_and_ends_in_the_middle_of_a_copy() {
    let mut vm = source("q");
    vm.start();
    vm.wait_console("bcd");
    let mut client = vm.client();
    let mut copying = || {
        let stream = copy(&vm, limits(64 << 10));
        wait_for("the first pages", || (client.status().saving?.pages_sent > 0).then_some(()));
        stream
    };
    let stream = copying();
    vm.client().request(Call::Reset { id: 1 });
    wait_for("the guest to restart", || (vm.console().matches("up\nbcd").count() == 2).then_some(()));
    stream.join().unwrap();
    let saving = wait_save_end(&vm);
    assert_eq!(
        (saving.state, saving.error.as_deref()),
        (SaveState::Failed, Some("the machine was reset or powered off"))
    );
    assert_eq!(vm.client().status().run, RunState::Running);
    let stream = copying();
    vm.client().request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
    stream.join().unwrap();
}

/// Migrates a guest that keeps writing to four stripes, and lets it verify each of its pages on the target.
fn migrate_busy_guest(count: u16, compression: Compression, bytes_per_second: u64) -> SaveStatus {
    let migrate = |slowdown: u64| {
        let (mut first, mut second) = (source("s"), target("s"));
        first.start().wait_console("bcd");
        second.start();
        let limits = limits((bytes_per_second / slowdown).max(64 << 10));
        let _link = channels::migrate(&first, &second, count, compression, limits);
        let saving = wait_save_end(&first);
        assert_eq!((saving.state, saving.migration), (SaveState::Saved, Some(MIGRATION)), "{saving:?}");
        assert_eq!((saving.pages_done, saving.remaining_bytes), (saving.pages_total, 0));
        assert_eq!(channels::wait_loaded(&second), saving.bytes_sent);
        run_and_verify(&first, &second);
        saving
    };
    SLOWDOWNS.into_iter().map(migrate).find(|saving| saving.round >= 2).expect("the guest writes during pre-copy")
}

#[test]
fn busy_guest_migrates_intact_over_direct_channels() {
    for count in [1, 3, MAX_CHANNELS] {
        migrate_busy_guest(count, Compression::None, 4 * MIB);
    }
}

#[test]
fn busy_guest_migrates_intact_over_compressed_channels() {
    // The guest's pages are almost zero, so only a low limit makes pre-copy take several rounds.
    let saving = migrate_busy_guest(3, Compression::Zstd, 64 << 10);
    assert!(saving.bytes_sent < saving.pages_sent * 1024, "{saving:?}");
}

#[test]
fn a_broken_channel_or_stream_ends_both_sides_and_the_guest_runs_on() {
    type Break = fn(&Link) -> std::io::Result<()>;
    let breaks: [(Break, &str); 3] = [
        (|link| link.channels[0].shutdown(Shutdown::Both), "migration channel"),
        (|link| link.source_stream.shutdown(Shutdown::Both), "the receiver of the guest state disconnected"),
        (|link| link.target_stream.shutdown(Shutdown::Both), "migration channel"),
    ];
    let (mut first, memory_bytes) = (source("m"), json!(64 * MIB));
    // The initrd makes the first round take a minute.
    let initrd = first.path("initrd");
    std::fs::write(&initrd, vec![1; 32 << 20]).unwrap();
    first.set("initrd", json!(initrd)).set("memory_bytes", memory_bytes.clone()).start().wait_console("bcd");
    let mut client = first.client();
    for (break_link, expected) in breaks {
        let mut second = target("m");
        second.set("memory_bytes", memory_bytes.clone()).start();
        let link = channels::migrate(&first, &second, 2, Compression::None, limits(MIB / 2));
        let mut watcher = second.client();
        wait_for("the first pages", || (watcher.status().incoming?.bytes_received > 0).then_some(()));
        break_link(&link).unwrap();
        assert_eq!(second.wait_exit().code(), Some(ExitReason::RestoreFailed.exit_code().into()));
        assert!(!second.report().unwrap().ran);
        let saving = wait_save_end(&first);
        assert!(saving.error.as_ref().is_some_and(|error| error.contains(expected)), "{expected}: {saving:?}");
        assert_eq!(client.status().run, RunState::Running);
        assert_eq!(client.request(Call::ResumeAfterAbort { migration: MIGRATION }).error, None);
    }
    assert_keeps_running(&first);
    let (live, peer_key) = (LiveMigrationLimits::default(), ChannelKey::default());
    let no_sockets = Call::SaveOverChannels { migration: MIGRATION, live, peer_key, compression: Compression::None };
    assert_eq!(client.request(no_sockets).error.unwrap().code, ErrorCode::BadRequest);
}

#[test]
fn a_target_serves_one_simultaneous_control_client_per_channel() {
    let mut vm = target("m");
    vm.start();
    let clients: Vec<_> = (0..MAX_CLIENTS + usize::from(MAX_CHANNELS)).map(|_| vm.client()).collect();
    for mut client in clients {
        assert_eq!(client.request(Call::ChannelKey { migration: MIGRATION }).error, None);
    }
}

#[test]
fn the_target_reports_why_the_source_failed() {
    let cases = [
        (Some(1000), None, "pre-copy did not converge within 1 second"),
        (None, Some(Call::Reset { id: 1 }), "the machine was reset or powered off"),
    ];
    for (timeout_ms, call, cause) in cases {
        let (mut first, mut second) = (source("m"), target("m"));
        // The initrd makes the first round take a minute.
        let initrd = first.path("initrd");
        std::fs::write(&initrd, vec![1; 4 << 20]).unwrap();
        first.set("initrd", json!(initrd)).start().wait_console("bcd");
        second.start();
        let live = LiveMigrationLimits { timeout_ms, ..limits(64 << 10) };
        let _link = channels::migrate(&first, &second, 2, Compression::None, live);
        if let Some(call) = call {
            let mut client = first.client();
            wait_for("the first pages", || (client.status().saving?.pages_sent > 0).then_some(()));
            assert_eq!(client.request(call).error, None);
        }
        assert_eq!(second.wait_exit().code(), Some(ExitReason::RestoreFailed.exit_code().into()));
        let detail = second.report().unwrap().detail;
        assert!(detail.starts_with(&format!("the source aborted the migration: {cause}")), "{detail}");
    }
}

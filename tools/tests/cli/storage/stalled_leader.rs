//! A request of several commands meets a leader that does not respond for longer than one write waits.

use rustix::process::Signal;

use crate::site::{Host, TestDir, until};

fn timed_out_writes(dir: &TestDir, host: &Host) -> u64 {
    let metrics = dir.sh(&format!("curl -sSf --unix-socket {} http://host/metrics", host.socket().display()));
    let count = |outcome| {
        let series = format!("quorate_raft_proposals_total{{outcome=\"{outcome}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |count| count.parse::<u64>().unwrap())
    };
    count("retry") + count("no_leader")
}

#[test]
fn a_domain_is_added_once_and_is_usable_after_the_leader_resumes() {
    let dir = TestDir::new();
    let (leader, follower) = (dir.site("first"), dir.host("second"));
    follower.join(&leader);
    follower.ok("storage add one --shared ~/one");
    let before = timed_out_writes(&dir, &follower);

    leader.signal(Signal::STOP);
    let mut add = follower.command("storage add two --shared ~/two").spawn().unwrap();
    until("a write times out", || timed_out_writes(&dir, &follower) > before);
    leader.signal(Signal::CONT);

    assert!(add.wait().unwrap().success());
    assert_eq!(follower.names("storage").iter().filter(|name| *name == "two").count(), 1);
    follower.when_idle("disk create data --size 1MiB --storage two");
    assert_eq!(follower.content("data"), [0; 1 << 20]);
}

//! `quorate task` on a real site, without guests.

use serde_json::{Value, json};

use crate::access::{token_options, user_options};
use crate::backup::add_repository;
use crate::site::{Host, TestDir, until};

const CURL: &str = "curl -sSf --unix-socket n1/run/hostd.sock";

/// Returns the ID of a task that stays active, because its file never arrives.
fn start_upload(dir: &TestDir) -> String {
    let body = json!({"name": "image", "upload": {"format": "raw", "bytes": 1024}});
    let response = dir.sh(&format!("{CURL} --json '{body}' http://host/v1/disks"));
    format!("job-{}", serde_json::from_str::<Value>(&response).unwrap()["seq"])
}

fn listed(host: &Host, line: &str) -> Vec<String> {
    let tasks = host.json(line)["items"].take();
    tasks.as_array().unwrap().iter().map(|task| task["id"].as_str().unwrap().to_owned()).collect()
}

fn exit_code(host: &Host, line: &str) -> i32 {
    host.command(line).output().unwrap().status.code().unwrap()
}

#[test]
fn wait_succeeds_only_for_a_completed_task() {
    let dir = TestDir::new();
    let mut host = dir.site("n1");
    let created = format!("job-{}", host.json("disk create data --size 1MiB --no-wait")["seq"]);
    assert_eq!(host.json(&format!("task wait {created}"))["state"], "completed");
    for verb in ["show", "wait", "cancel"] {
        host.ok(&format!("job {verb} {created}"));
    }
    host.rejects(&format!("backup wait {created}"), "use `quorate task`");
    host.rejects(&format!("task cancel {created}"), "it has already ended");

    let upload = start_upload(&dir);
    assert_eq!(listed(&host, "task list"), [upload.as_str()]);
    until("the upload is running", || host.json(&format!("task show {upload}"))["item"]["state"] == "running");
    assert_eq!(exit_code(&host, &format!("task wait {upload} --timeout 1s")), 5);
    host.ok(&format!("--dry-run task cancel {upload}"));
    assert!(host.ok("task list").contains("upload image"));
    host.ok(&format!("task cancel {upload}"));
    host.rejects(&format!("task wait {upload}"), "was canceled");
    let at = format!("--at {}", upload.trim_start_matches("job-"));
    assert_eq!(listed(&host, &format!("{at} task list")), [upload.as_str()]);
    assert_eq!(host.json(&format!("{at} task show {upload}"))["item"]["is_cancelable"], true);
    for verb in ["wait", "cancel"] {
        assert_eq!(exit_code(&host, &format!("{at} task {verb} {upload}")), 2);
    }
    assert_eq!(listed(&host, "task list --all"), [upload, created]);
    let metrics = dir.sh(&format!("{CURL} http://host/metrics"));
    assert!(metrics.contains(r#"quorate_tasks{kind="job",state="canceled"} 1"#), "{metrics}");

    for verb in ["show", "wait", "cancel"] {
        assert_eq!(exit_code(&host, &format!("task {verb} migration-999999")), 3);
        assert_eq!(exit_code(&host, &format!("task {verb} 412")), 2);
    }
    let before = host.json("task list --all")["items"].take();
    host.restart();
    host.catch_up();
    assert_eq!(host.json("task list --all")["items"], before);
}

#[test]
fn a_task_has_the_permissions_of_its_own_routes() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --size 1MiB --firmware bios --memory 64MiB --no-nics");
    add_repository(&dir, &host);
    let backup = format!("backup-{}", host.json("backup create web --no-wait")["seq"]);
    assert_eq!(host.json(&format!("task wait {backup}"))["subject"], "web");
    for verb in ["wait", "cancel"] {
        host.ok(&format!("backup {verb} {backup}"));
    }
    let upload = start_upload(&dir);

    let ann = user_options(&dir, &host, "ann", "admin --vm web");
    let visible = listed(&host, &format!("{ann} task list --all"));
    assert!(!visible.is_empty(), "the creation of the VM's disk is listed");
    for task in &visible {
        assert!(task.starts_with("job-") && *task != upload, "{task}");
        assert_eq!(host.json(&format!("{ann} task show {task}"))["item"]["actor"], Value::Null);
    }
    for task in [&backup, &upload] {
        for verb in ["show", "wait", "cancel"] {
            host.rejects(&format!("{ann} task {verb} {task}"), "does not exist");
        }
    }
    let operator = token_options(&dir, &host, "operator", &host.ok("token create --purpose operator"));
    for caller in [operator, user_options(&dir, &host, "bob", "viewer")] {
        assert_eq!(exit_code(&host, &format!("{caller} task cancel {upload}")), 1);
        assert!(listed(&host, &format!("{caller} task list")).contains(&upload));
    }
}

#[test]
fn the_metric_omits_the_same_jobs_as_the_list() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --size 1MiB --firmware bios --memory 64MiB --no-nics");
    add_repository(&dir, &host);
    host.ok("backup create web");
    until("the metric counts only the listed jobs", || {
        let jobs = listed(&host, "task list --all").iter().filter(|id| id.starts_with("job-")).count();
        let all_jobs = host.json("job list --all")["items"].as_array().unwrap().len();
        let expected = format!(r#"quorate_tasks{{kind="job",state="completed"}} {jobs}"#);
        jobs < all_jobs && dir.sh(&format!("{CURL} http://host/metrics")).lines().any(|line| line == expected)
    });
}

#[test]
fn a_completed_restore_names_the_vm_that_it_created() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --size 1MiB --firmware bios --memory 64MiB --no-nics");
    add_repository(&dir, &host);
    host.ok("backup create web");
    host.ok("backup restore web --as copy");
    let tasks = host.json("task list --all")["items"].take();
    let restore = tasks.as_array().unwrap().iter().find(|task| task["job_kind"] == "restore").unwrap();
    assert_eq!(restore["state"], "completed");
    assert_eq!(restore["vm"], host.json("vm show copy")["item"]["id"].as_str().unwrap());
}

#[test]
fn a_canceled_backup_is_not_reported_as_failed() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --size 1MiB --firmware bios --memory 64MiB --no-nics");
    add_repository(&dir, &host);
    // The worker blocks on this FIFO, so the backup cannot end before it is canceled.
    dir.sh("rm vault/config; mkfifo vault/config");
    let backup = format!("backup-{}", host.json("backup create web --no-wait")["seq"]);
    for _ in 0..2 {
        host.ok(&format!("task cancel {backup}"));
        assert_eq!(host.json(&format!("task show {backup}"))["item"]["state"], "canceled");
    }
}

#[test]
fn a_write_that_changes_nothing_names_no_job() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 1MiB");
    // The writes below return the latest seq, which is usually the ID of this job.
    start_upload(&dir);
    for option in ["--no-wait", "--timeout 30s"] {
        assert_eq!(host.ok(&format!("disk move data local-n1 {option}")), "disk data is already on local-n1");
        assert_eq!(host.ok(&format!("disk resize data 1MiB {option}")), "disk data is already 1 MiB");
    }
    assert!(host.ok("disk resize data 2MiB --no-wait").contains("queued"));
}

#[test]
fn a_wait_times_out_if_hostd_hangs() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.signal(rustix::process::Signal::STOP);
    let waits = ["job wait 1", "task wait job-1", "backup wait 1"];
    let running = waits.map(|wait| host.command(&format!("{wait} --timeout 1s")).spawn().unwrap());
    assert_eq!(running.map(|mut wait| wait.wait().unwrap().code()), [Some(5); 3]);
}

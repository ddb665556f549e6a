use std::os::unix::fs::PermissionsExt;

use hostd_api::SecretText;
use hostd_api::site_import::{PLAN_MAX_BYTES, SiteImportPlan, SiteImportRunCreate};
use serde_json::{Value, json};

use super::arguments::{Invocation, SiteConnection, validate};
use super::*;

fn request(mut fields: Value) -> SiteImportRunCreate {
    let defaults = json!({"product": "ovirt", "url": "https://engine.test", "user": "-u", "password": "hunter2"});
    for (key, value) in defaults.as_object().unwrap() {
        fields.as_object_mut().unwrap().entry(key).or_insert(value.clone());
    }
    serde_json::from_value(fields).unwrap()
}

fn runs_with(directory: &Path, ids: std::ops::Range<u64>) -> ImportRuns {
    let runs = ImportRuns::new(directory);
    ids.for_each(|id| assert!(runs.insert_if_absent(view(id), CancellationToken::new())));
    runs
}

fn view(id: u64) -> SiteImportRunView {
    SiteImportRunView::started(id, &request(json!({"step": "sync"})), "root".to_owned(), Timestamp::UNIX_EPOCH)
}

/// Runs a shell script in place of the importer.
async fn run_script(
    script: &str,
    cancel: &CancellationToken,
    on_message: impl Fn(ImportMessage),
) -> Result<(), String> {
    let invocation = Invocation { arguments: vec!["-c".into(), script.into()], temp_dir: tempfile::tempdir().unwrap() };
    process::run(Path::new("/bin/sh"), invocation, cancel, on_message).await
}

#[test]
fn invalid_requests_name_their_field_and_no_secret() {
    for (fields, expected) in [
        (json!({"step": "plan", "url": "http://engine.test"}), "`url`"),
        (json!({"step": "plan", "url": "https://admin:hunter2@engine.test"}), "`url`"),
        (json!({"step": "plan", "password": ""}), "`password`"),
        (json!({"step": "plan", "ca_certificate": "hunter2"}), "`ca_certificate`"),
        (json!({"step": "plan", "vms": ["web"]}), "does not use `vms`"),
        (json!({"step": "apply"}), "needs `plan`"),
        (json!({"step": "cutover"}), "needs `vms`"),
        (json!({"step": "cutover", "vms": ["web"], "discard_changes": true}), "does not use `discard_changes`"),
        (json!({"step": "sync", "bandwidth_mib": 0}), "at least 1"),
        (json!({"step": "sync", "vms": ["a\u{0}b"]}), "control characters"),
        (json!({"step": "sync", "vms": vec!["x".repeat(100); 20_000]}), "fewer VMs"),
    ] {
        let detail = validate(&request(fields)).unwrap_err().detail;
        assert!(detail.contains(expected) && !detail.contains("hunter2"), "{expected}: {detail}");
    }
    validate(&request(json!({"step": "finish", "vms": vec![uuid::Uuid::nil(); 20_000]}))).unwrap();
}

#[test]
fn secrets_are_in_private_files_that_end_with_the_run() {
    let parent = tempfile::tempdir().unwrap();
    let (url, token) = ("https://host.test".to_owned(), SecretText::new("qrt1.secret"));
    let site = SiteConnection::Server { url, ca_file: "/ca.pem".into(), token };
    let request = request(json!({"step": "rollback", "vms": ["--force"], "discard_changes": true}));
    let invocation = Invocation::new(parent.path(), &site, &request).unwrap();
    let directory = invocation.temp_dir.path().to_owned();
    let line = invocation
        .arguments
        .join(std::ffi::OsStr::new(" "))
        .to_string_lossy()
        .replace(directory.to_str().unwrap(), "DIR");
    assert_eq!(
        line,
        "--server=https://host.test --ca=/ca.pem --token-file=DIR/token import ovirt https://engine.test rollback \
         --engine-user=-u --engine-password-file=DIR/password --json-lines --yes --discard-changes -- --force"
    );
    for (name, content) in [("token", "qrt1.secret"), ("password", "hunter2")] {
        assert_eq!(std::fs::read_to_string(directory.join(name)).unwrap(), content);
        assert_eq!(std::fs::metadata(directory.join(name)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    drop(invocation);
    assert!(!directory.exists());
}

#[tokio::test]
async fn a_canceled_importer_cleans_up_and_reports_its_error() {
    let (cancel, messages) = (CancellationToken::new(), Mutex::new(Vec::new()));
    let script = r#"
        finalize() { echo '{"outcome":{"kind":"vm","name":"web","failed":true,"text":"finalized"}}'; }
        trap 'finalize; echo "error: interrupted" >&2; exit 1' TERM
        echo '{"activity":{"name":"web","text":"copying","done":1,"total":2}}'
        while :; do sleep 0.05; done"#;
    let on_message = |message| {
        messages.lock().unwrap().push(message);
        cancel.cancel();
    };
    assert_eq!(run_script(script, &cancel, on_message).await, Err("interrupted".to_owned()));
    assert!(matches!(messages.lock().unwrap()[..], [ImportMessage::Activity(_), ImportMessage::Outcome(_)]));
}

#[tokio::test]
async fn invalid_output_stops_the_importer() {
    for (script, expected) in [
        ("echo text; exec sleep 600".to_owned(), "output is invalid"),
        (format!("head -c {} /dev/zero; exec sleep 600", PLAN_MAX_BYTES + 1), "more than 32 MiB"),
        ("kill -KILL $$".to_owned(), "SIGKILL"),
    ] {
        let error = run_script(&script, &CancellationToken::new(), drop).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn successes_do_not_displace_failures() {
    let directory = tempfile::tempdir().unwrap();
    let runs = runs_with(directory.path(), 1..2);
    let outcome = |failed| {
        let (kind, name, text) = ("vm".to_owned(), "web".to_owned(), "한".repeat(TEXT_MAX_BYTES));
        ImportMessage::Outcome(ImportOutcome { kind, name, failed, text, downtime_ms: None })
    };
    (0..3000).for_each(|_| runs.record(1, outcome(false)));
    runs.record(1, outcome(true));
    let run = runs.get(1).unwrap();
    assert_eq!((run.succeeded, run.failed), (3000, 1));
    assert!(run.outcomes.len() < 2100 && run.outcomes.last().unwrap().failed);
}

#[test]
fn eviction_keeps_active_runs_and_the_newest_plan() {
    let directory = tempfile::tempdir().unwrap();
    let runs = runs_with(directory.path(), 0..RUNS_MAX as u64);
    [2, 1].into_iter().for_each(|id| runs.record(id, ImportMessage::Plan(SiteImportPlan::default())));
    (1..RUNS_MAX as u64).for_each(|id| runs.record_result(id, Ok(()), Timestamp::UNIX_EPOCH));
    assert!(
        runs.insert_if_absent(view(100), CancellationToken::new())
            && !runs.insert_if_absent(view(100), CancellationToken::new())
    );
    assert_eq!([0, 1, 2, 3].map(|id| runs.get(id).is_some()), [true, true, false, true]);
}

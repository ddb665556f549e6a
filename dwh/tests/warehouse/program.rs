//! Tests of the `dwhd` binary.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

#[test]
fn a_closed_stdout_pipe_is_not_an_error() {
    let home = tempfile::tempdir().expect("a directory");
    let database = format!("sqlite:{}", home.path().join("dwh.db").display());
    super::block_on(async { drop(super::open(home.path()).await) });
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut dwhd = Command::new(env!("CARGO_BIN_EXE_dwhd"));
    let output = dwhd.args(["--database", &database, "verify"]).stdout(writer).stderr(Stdio::piped()).output();
    let output = output.expect("it starts");
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()), (Some(0), ""));
}

#[test]
fn tables_of_a_newer_release_are_left_alone() {
    let home = tempfile::tempdir().expect("a directory");
    let database = format!("sqlite:{}", home.path().join("dwh.db").display());
    let newer = "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) VALUES (9999, 'newer', TRUE, x'00', 0)";
    super::block_on(async { super::open(home.path()).await.query(newer).await }).expect("written");
    let output = Command::new(env!("CARGO_BIN_EXE_dwhd")).args(["--database", &database, "verify"]).output();
    let output = output.expect("it starts");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && stderr.contains("upgrade quorate here"), "{stderr}");
}

/// The file system is mounted in a private namespace, which ends with dwhd.
#[test]
fn samples_are_not_read_while_the_file_system_is_nearly_full() {
    let home = tempfile::tempdir().expect("a directory");
    let first_error = |size: &str| {
        let script = format!(
            "mount -t tmpfs -o size={size} none \"$1\"; exec \"$0\" --database \"sqlite:$1/dwh.db\" --socket \"$1/hostd.sock\""
        );
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_dwhd")]).arg(home.path());
        let mut dwhd = unshare.stderr(Stdio::piped()).spawn().expect("unshare starts");
        let log = BufReader::new(dwhd.stderr.take().expect("a pipe"));
        let error = log.lines().map_while(Result::ok).find(|line| line.contains("cannot update the statistics"));
        dwhd.kill().expect("dwhd is killed");
        dwhd.wait().expect("dwhd ends");
        error.expect("dwhd logs why it reads no samples")
    };
    let (full, spacious) = (first_error("500M"), first_error("600M"));
    assert!(full.contains("less than 512 MiB free"), "{full}");
    assert!(spacious.contains("hostd.sock") && !spacious.contains("MiB free"), "{spacious}");
}

#[test]
fn only_the_table_of_a_report_has_a_timeline() {
    let home = tempfile::tempdir().expect("a directory");
    let database = format!("sqlite:{}", home.path().join("dwh.db").display());
    super::block_on(async { drop(super::inventory::upgraded(&database, &super::Log::new()).await) });
    for (format, has_timeline) in [("table", true), ("csv", false), ("json", false)] {
        let mut dwhd = Command::new(env!("CARGO_BIN_EXE_dwhd"));
        let output = dwhd.args(["--database", &database, "report", "uptime", "-o", format]).output();
        let text = String::from_utf8(output.expect("it starts").stdout).expect("UTF-8").to_lowercase();
        assert!(text.contains("db"), "{text}");
        assert_eq!([text.contains("timeline"), text.contains('█')], [has_timeline; 2], "{text}");
    }
}

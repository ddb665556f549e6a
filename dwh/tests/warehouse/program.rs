//! `dwhd` as people call it.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

#[test]
fn a_reader_that_has_enough_is_no_fault() {
    let home = tempfile::tempdir().expect("a directory");
    let database = format!("sqlite:{}", home.path().join("dwh.db").display());
    super::block_on(async { drop(super::open(home.path()).await) });
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut dwhd = Command::new(env!("CARGO_BIN_EXE_dwhd"));
    let ended = dwhd.args(["--database", &database, "verify"]).stdout(writer).stderr(Stdio::piped()).output();
    let ended = ended.expect("it starts");
    assert_eq!((ended.status.code(), String::from_utf8_lossy(&ended.stderr).as_ref()), (Some(0), ""));
}

#[test]
fn tables_of_a_newer_release_are_left_alone() {
    let home = tempfile::tempdir().expect("a directory");
    let database = format!("sqlite:{}", home.path().join("dwh.db").display());
    let newer = "INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) VALUES (9999, 'newer', TRUE, x'00', 0)";
    super::block_on(async { super::open(home.path()).await.query(newer).await }).expect("written");
    let ended = Command::new(env!("CARGO_BIN_EXE_dwhd")).args(["--database", &database, "verify"]).output();
    let ended = ended.expect("it starts");
    let words = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(!ended.status.success() && words.contains("upgrade quorate here"), "{words}");
}

/// The file system is mounted in a namespace of dwhd's own, and ends with it.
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
        let error = log.lines().map_while(Result::ok).find(|line| line.contains("statistics wait"));
        dwhd.kill().expect("dwhd is killed");
        dwhd.wait().expect("dwhd ends");
        error.expect("dwhd logs why it reads no samples")
    };
    let (full, spacious) = (first_error("500M"), first_error("600M"));
    assert!(full.contains("less than 512 MiB free"), "{full}");
    assert!(spacious.contains("hostd.sock") && !spacious.contains("MiB free"), "{spacious}");
}

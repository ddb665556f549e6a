//! The part of the command line that `jepsen/site` relies on.

use std::collections::BTreeSet;
use std::process::Command;

fn lines(args: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen-model")).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn real_hosts_get_no_command_that_names_an_outside_server() {
    let (all, real) = (lines(&["kinds"]), lines(&["kinds", "--real"]));
    assert!(real.is_subset(&all) && real.contains("VmDefine"));
    for kind in ["WebhookSet", "DirectorySet"] {
        assert!(all.contains(kind) && !real.contains(kind), "{kind}");
    }
}

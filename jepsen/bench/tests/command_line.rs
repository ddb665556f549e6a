//! The `jepsen-bench` executable. No figure is checked here.

use std::process::{Command, Output};

fn place(vms: &str) -> Output {
    let arguments = ["place", "--hosts=4", "--groups=2", "--placements=6", "--vms", vms];
    Command::new(env!("CARGO_BIN_EXE_jepsen-bench")).args(arguments).output().unwrap()
}

#[test]
fn a_benchmark_prints_its_result_and_invalid_input_exits_with_status_2() {
    let output = place("12");
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(report.contains(" of 6 VMs were not placed"), "{report}");

    let output = place("2");
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(String::from_utf8(output.stderr).unwrap(), "jepsen-bench: there are fewer VMs than placements\n");
}

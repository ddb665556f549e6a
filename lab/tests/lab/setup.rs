//! Tests `lab/setup.sh` on fake machines, with stub scripts in place of apt, dpkg and cargo.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

/// A fake machine: a directory of stubs, and an `installed` file with one package and version per line.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new(release: &str, installed: &[(&str, &str)]) -> Machine {
        let machine = Machine(tempfile::tempdir().expect("a directory"));
        machine.write("os-release", &format!("VERSION_CODENAME={release}\n"));
        machine.write("installed", "");
        installed.iter().for_each(|(package, version)| machine.install(package, version));
        let dpkg_query = "while [ $# -gt 1 ]; do shift; done\n\
            sed -n \"s/^$1 /install ok installed|/p\" installed | grep .";
        // The stub installs every requested package except the one in `UNKNOWN`.
        let apt_get = "echo \"$*\" >>apt-calls\ncase \" $* \" in *' install '*) ;; *) exit 0 ;; esac\n\
            case \" $* \" in *bookworm-backports*) version=10.0 ;; *) version=7.2 ;; esac\n\
            for word; do case $word in -*|*-backports|install|$UNKNOWN) ;; *) echo \"$word 1:$version\" ;; esac; done >>installed";
        for (program, does) in
            [("dpkg-query", dpkg_query), ("apt-get", apt_get), ("apt-cache", "echo bookworm-backports"), ("cargo", "")]
        {
            machine.write(program, &format!("#!/bin/bash\ncd {}\n{does}\n", machine.0.path().display()));
            let path = machine.0.path().join(program);
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a program");
        }
        machine
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn install(&self, package: &str, version: &str) {
        self.write("installed", &format!("{}{package} {version}\n", self.read("installed")));
    }

    fn set_up(&self, unknown: &str) -> Output {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").expect("a PATH"));
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("setup.sh");
        let mut command = Command::new(script);
        command.env("PATH", path).env("OS_RELEASE", self.0.path().join("os-release")).env("UNKNOWN", unknown);
        command.output().expect("the script runs")
    }

    fn installs(&self) -> Vec<String> {
        self.read("apt-calls").lines().filter(|line| line.contains("install ")).map(str::to_owned).collect()
    }
}

#[test]
fn a_newer_package_that_was_there_stays_and_everything_else_comes_at_once() {
    let machine = Machine::new("bookworm", &[("qemu-utils", "1:10.0.2"), ("cpio", "2.13")]);
    let done = machine.set_up("-");
    assert!(done.status.success(), "{done:?}");
    let [install] = &machine.installs()[..] else { panic!("not one transaction: {:?}", machine.installs()) };
    assert!(
        install.contains("--no-remove") && install.contains("--target-release bookworm-backports qemu-system-x86 "),
        "{install}"
    );
    assert!(!install.contains("qemu-utils") && !install.contains("cpio"), "{install}");
    assert!(machine.set_up("-").status.success());
    assert_eq!(machine.installs().len(), 1, "nothing is missing any more");
}

#[test]
fn an_older_emulator_takes_its_tools_along_to_the_newer_release() {
    let machine = Machine::new("bookworm", &[("qemu-utils", "1:7.2"), ("qemu-system-x86", "1:7.2")]);
    assert!(machine.set_up("-").status.success());
    let install = machine.installs().concat();
    assert!(install.contains("--target-release bookworm-backports"), "{install}");
    assert!(install.contains("qemu-utils") && install.contains("qemu-system-x86"), "{install}");
    let newer = Machine::new("trixie", &[("qemu-utils", "1:10.0")]);
    assert!(newer.set_up("-").status.success());
    assert!(!newer.installs().concat().contains("backports"), "Debian 13 has it");
}

#[test]
fn package_that_failed_to_install_is_named() {
    let done = Machine::new("trixie", &[]).set_up("mtools");
    assert!(!done.status.success());
    assert!(String::from_utf8_lossy(&done.stderr).contains("mtools is not installed"), "{done:?}");
}

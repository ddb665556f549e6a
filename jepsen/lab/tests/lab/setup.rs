//! Tests `jepsen/lab/setup.sh` on fake machines, with stub scripts in place of apt, dpkg and cargo.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

const WANTS: &str = "etc/systemd/system/multi-user.target.wants";
const POLICY: &str = "usr/sbin/policy-rc.d";

/// A fake machine: a directory of stubs, and an `installed` file with one package and version per line.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new(release: &str, installed: &[(&str, &str)]) -> Machine {
        let machine = Machine(tempfile::tempdir().expect("a directory"));
        machine.write("os-release", &format!("VERSION_CODENAME={release}\n"));
        machine.write("installed", "");
        for directory in ["usr/sbin", "etc/rc2.d", WANTS] {
            fs::create_dir_all(machine.0.path().join(directory)).expect("a directory");
        }
        installed.iter().for_each(|(package, version)| machine.install(package, version));
        let dpkg_query = "while [ $# -gt 1 ]; do shift; done\n\
            sed -n \"s/^$1 /install ok installed|/p\" installed | grep .";
        // The stub installs every requested package except the one in `UNKNOWN`.
        let apt_get = "echo \"$*\" >>apt-calls\ncase \" $* \" in *' install '*) ;; *) exit 0 ;; esac\n\
            case \" $* \" in *bookworm-backports*) version=10.0 ;; *) version=7.2 ;; esac\n\
            for word; do case $word in -*|*-backports|install|$UNKNOWN) ;; *) echo \"$word 1:$version\" ;; esac; done >>installed\n\
            [ ! -e postinst ] || . ./postinst";
        for (program, does) in [
            ("dpkg-query", dpkg_query),
            ("apt-get", apt_get),
            ("apt-cache", "echo bookworm-backports"),
            ("cargo", ""),
            ("update-rc.d", "echo \"$*\" >>rc-calls"),
        ] {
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
        self.command().env("UNKNOWN", unknown).output().expect("the script runs")
    }

    fn command(&self) -> Command {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").expect("a PATH"));
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("setup.sh");
        let mut command = Command::new(script);
        command.env("PATH", path).env("OS_RELEASE", self.0.path().join("os-release"));
        command.env("QUORATE_TEST_ROOT", self.0.path());
        command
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
    for expected in ["--no-remove", "--target-release bookworm-backports", " qemu-system-x86 "] {
        assert!(install.contains(expected), "{install}");
    }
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

#[test]
fn the_demo_installs_no_server_and_no_browser() {
    let machine = Machine::new("trixie", &[]);
    assert!(machine.command().args(["", "build", "demo"]).status().unwrap().success());
    let installed = machine.read("installed");
    assert!(installed.contains("qemu-system-x86") && installed.contains("gcc"), "{installed}");
    for package in ["samba", "slapd", "postgresql", "chromium", "prometheus"] {
        assert!(!installed.contains(package), "{installed}");
    }
}

#[test]
fn a_dry_run_names_the_missing_packages_and_calls_no_apt() {
    let machine = Machine::new("trixie", &[("chromium", "140")]);
    let output = String::from_utf8(machine.command().env("DRY_RUN", "1").output().unwrap().stdout).unwrap();
    assert!(output.contains(" slapd ") && !output.contains("chromium"), "{output}");
    assert_eq!(machine.read("apt-calls"), "");
}

#[test]
fn new_services_are_neither_started_nor_left_enabled_even_if_apt_fails() {
    for status in [0, 100] {
        let machine = Machine::new("trixie", &[]);
        machine.write(&format!("{WANTS}/ssh.service"), "enabled");
        machine.write("etc/rc2.d/S01cron", "");
        let postinst = format!(
            "{POLICY} slapd start; [ $? = 101 ] || echo slapd >started
             echo enabled >{WANTS}/postgresql.service
             touch etc/rc2.d/S01slapd; mv etc/rc2.d/S0{{1,2}}cron; exit {status}"
        );
        machine.write("postinst", &postinst);
        assert_eq!(machine.set_up("-").status.success(), status == 0);
        assert_eq!(machine.read("started"), "");
        assert_eq!(machine.read(&format!("{WANTS}/postgresql.service")), "");
        assert_eq!(machine.read(&format!("{WANTS}/ssh.service")), "enabled");
        assert_eq!(machine.read("rc-calls"), "slapd disable\n");
        assert_eq!(machine.read(POLICY), "");
    }
}

#[test]
fn an_administrators_service_policy_is_kept() {
    let machine = Machine::new("trixie", &[]);
    machine.write(POLICY, "exit 0\n");
    assert!(machine.set_up("-").status.success());
    assert_eq!(machine.read(POLICY), "exit 0\n");
}

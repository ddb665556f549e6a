//! A directory that imitates sysfs and /dev, with shell scripts in place of programs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use super::System;

/// Shell functions for the tests and for the fake programs. The layout is that of Linux 6.12.
const SHELL_FUNCTIONS: &str = r#"
put() { mkdir -p "$(dirname "$1")"; echo "$2" >"$1"; }
# disk NAME WWID
disk() {
    put sys/class/block/$1/size 8388608; put sys/class/block/$1/device/wwid "$2"; put dev/$1 ""
    put sys/class/block/$1/device/state running; put sys/class/block/$1/device/rescan ""
}
# session ID ADDRESS PORT
session() {
    put sys/class/iscsi_connection/connection$1:0/persistent_address $2
    put sys/class/iscsi_connection/connection$1:0/persistent_port $3
    put sys/class/iscsi_session/session$1/state LOGGED_IN; put sys/class/iscsi_session/session$1/targetname iqn.a
}
# lun SESSION NUMBER DISK WWID
lun() { disk $3 "$4"; mkdir -p sys/class/iscsi_session/session$1/device/target$1:0:0/$1:0:0:$2/block/$3; }
# dm DEVICE NAME UUID SECTORS SLAVE...
dm() {
    device=$1; put sys/class/block/$1/dm/name $2; put sys/class/block/$1/dm/uuid "$3"; put sys/class/block/$1/size $4
    put dev/$1 ""; mkdir -p dev/mapper; ln -sf ../$1 dev/mapper/$2; shift 4
    for slave; do mkdir -p sys/class/block/$device/slaves/$slave sys/class/block/$slave/holders/$device; done
}
"#;

pub(crate) struct FakeHost {
    pub(crate) system: System,
    _dir: tempfile::TempDir,
}

impl FakeHost {
    pub(crate) fn new(setup: &str) -> FakeHost {
        let dir = tempfile::tempdir().unwrap();
        let host = FakeHost { system: System { root: dir.path().canonicalize().unwrap() }, _dir: dir };
        host.sh(&format!("mkdir bin; touch calls; {setup}"));
        host
    }

    fn prelude(&self) -> String {
        format!("set -e; PATH=/usr/bin:/bin; cd '{}'\n{SHELL_FUNCTIONS}", self.system.root.display())
    }

    #[track_caller]
    pub(crate) fn sh(&self, script: &str) {
        assert!(Command::new("sh").arg("-c").arg(self.prelude() + script).status().unwrap().success(), "{script}");
    }

    /// A child process writes the file: with one open in this process, a parallel test's fork would cause ETXTBSY.
    pub(crate) fn install_program(&self, name: &str, script: &str) {
        let text = format!("#!/bin/sh\n{}echo \"{name} $*\" >>calls\n{script}\n", self.prelude());
        fs::write(self.path("script"), text).unwrap();
        self.sh(&format!("install -m 755 script bin/{name}"));
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.system.path(path)
    }

    pub(crate) fn link(&self, link: &str, target: &str) -> PathBuf {
        fs::create_dir_all(self.path(link).parent().unwrap()).unwrap();
        symlink(self.path(target), self.path(link)).unwrap();
        self.path(link)
    }

    /// The label's signature, the offset of the PV header, and that header's id.
    pub(crate) fn write_lvm_label(&self, disk: &str, id: &str) {
        let sector = [&b"LABELONE"[..], &[0; 12], &32u32.to_le_bytes(), b"LVM2 001", id.as_bytes()].concat();
        fs::write(self.path(&format!("dev/{disk}")), sector).unwrap();
    }

    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap()
    }

    /// The command lines of all programs so far.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.read("calls").lines().map(str::to_owned).collect()
    }
}

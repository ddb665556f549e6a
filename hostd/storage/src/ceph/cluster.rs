//! Runs Ceph's programs as the domain's client. They read the key from standard input, and no file of `/etc/ceph`.

use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use statemachine::storage::CephAccess;

use crate::error::reject;
use crate::program::Program;
use crate::system::System;
use crate::{Error, PathContext, Result};

/// The thread ID and the log level.
const LOG_FIELDS_AFTER_TIMESTAMP: usize = 2;
const CEPH: Program = Program { name: "ceph", package: distro::Package::Ceph };
const RADOS: Program = Program { name: "rados", package: distro::Package::Ceph };
pub(super) const RBD: Program = Program { name: "rbd", package: distro::Package::Ceph };
const KEY_LENGTHS: std::ops::RangeInclusive<usize> = 40..=256;

/// By default, the programs wait five minutes for a monitor and forever for an OSD.
const TIMEOUT_ARGUMENTS: [&str; 6] =
    ["--client_mount_timeout", "20", "--rados_mon_op_timeout", "20", "--rados_osd_op_timeout", "30"];
/// Each request has its own timeout, so this only limits the listing of a large pool.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(600);
/// Twenty years. Ceph has no permanent entries, and its default is one hour.
const BLOCKLIST_20_YEARS_S: &str = "630720000";
/// The least remaining time of an entry that counts as an eviction.
const MIN_BLOCKLIST_DURATION: jiff::SignedDuration = jiff::SignedDuration::from_hours(365 * 24);
/// From the range for documentation, so no client has it.
const UNUSED_ADDRESS: &str = "192.0.2.0:0/1";
/// Has no objects, so its listing transfers nothing.
const BARRIER_NAMESPACE: &str = "quorate-barrier";

/// Rejects anything but a bare key, such as the first line of a keyring. The error never contains the text.
pub fn check_key(key: &str) -> Result {
    let is_base64 = key.trim_end_matches('=').bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    match is_base64 && KEY_LENGTHS.contains(&key.len()) && key.len().is_multiple_of(4) {
        true => Ok(()),
        false => reject("the Ceph key is invalid; pass only what `ceph auth get-key` prints, not a keyring"),
    }
}

/// Drops the time, thread and level of Ceph's log lines. An error that differs each time would be committed each time.
fn without_log_prefixes(message: &str) -> String {
    let (mut words, mut message_words) = (message.split(' '), Vec::new());
    while let Some(word) = words.next() {
        match word.parse::<jiff::Timestamp>() {
            Ok(_) => words.by_ref().take(LOG_FIELDS_AFTER_TIMESTAMP).for_each(drop),
            Err(_) => message_words.push(word),
        }
    }
    message_words.join(" ")
}

#[derive(Deserialize)]
pub(super) struct ImageInfo {
    pub(super) features: Vec<String>,
    /// Only if the data is in another pool than the image's header.
    pub(super) data_pool: Option<String>,
}

#[derive(Deserialize)]
struct BlocklistEntry {
    addr: String,
    until: jiff::Timestamp,
}

pub(super) struct Cluster<'a> {
    system: &'a System,
    ceph: &'a CephAccess,
    key: &'a str,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(system: &'a System, ceph: &'a CephAccess, key: &'a str) -> Result<Cluster<'a>> {
        check_key(key).map(|()| Cluster { system, ceph, key })
    }

    /// Ceph quotes a key that it cannot decode, so the key is removed from errors.
    pub(super) fn run_with_key(&self, program: Program, arguments: &[&str]) -> Result<String> {
        let input =
            common::program::stdin_from_bytes(self.key.as_bytes()).io_context("write", Path::new("the Ceph key"))?;
        let mut command = self.system.command(program);
        program.execute_with_timeout(command.args(arguments).stdin(input), PROGRAM_TIMEOUT).map_err(|error| match error
        {
            Error::ProgramFailed { message, .. } => {
                program.error(without_log_prefixes(&message.replace(self.key, "(key)")))
            }
            error => error,
        })
    }

    pub(super) fn run(&self, program: Program, arguments: &[&str]) -> Result<String> {
        let monitors = self.ceph.monitors.join(",");
        let files = ["--conf", "/dev/null", "--keyring", "/dev/null", "--keyfile", "/dev/stdin"];
        let client = ["--id", self.ceph.client.as_str(), "-m", monitors.as_str()];
        self.run_with_key(program, &[&files[..], &client[..], &TIMEOUT_ARGUMENTS[..], arguments].concat())
    }

    /// Reads only the first value, because `osd blocklist ls` appends a second list with the blocklisted ranges.
    fn query<T: DeserializeOwned>(&self, program: Program, arguments: &[&str]) -> Result<T> {
        let output = self.run(program, &[arguments, &["--format", "json"][..]].concat())?;
        T::deserialize(&mut serde_json::Deserializer::from_str(&output))
            .map_err(|error| program.error(format!("cannot parse the output of `{}`: {error}", arguments.join(" "))))
    }

    pub(super) fn image_info(&self, pool: &str, image: &str) -> Result<ImageInfo> {
        self.query(RBD, &["info", &format!("{pool}/{image}")])
    }

    pub(super) fn data_pools(&self, file_system: &str) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct FileSystem {
            name: String,
            data_pools: Vec<String>,
        }
        let file_systems: Vec<FileSystem> = self.query(CEPH, &["fs", "ls"])?;
        match file_systems.into_iter().find(|it| it.name == file_system && !it.data_pools.is_empty()) {
            Some(entry) => Ok(entry.data_pools),
            None => reject(format!("Ceph lists no file system {file_system} for client.{}", self.ceph.client)),
        }
    }

    fn blocklist_entries(&self) -> Result<Vec<BlocklistEntry>> {
        self.query(CEPH, &["osd", "blocklist", "ls"])
    }

    pub(super) fn blocklist(&self) -> Result<Vec<String>> {
        Ok(self.blocklist_entries()?.into_iter().map(|entry| entry.addr).collect())
    }

    /// Adding an entry does not extend one that exists, such as the hour for which an MDS blocklists a silent client.
    /// Removing that first would let the client write.
    pub(super) fn check_blocklist_expiry(&self, address: &str) -> Result {
        let entry = self.blocklist_entries()?.into_iter().find(|entry| entry.addr == address);
        match entry.map(|entry| entry.until) {
            Some(until) if jiff::Timestamp::now().duration_until(until) > MIN_BLOCKLIST_DURATION => Ok(()),
            Some(until) => reject(format!(
                "Ceph has blocklisted the client {address} only until {until}, and cannot extend that before; raise \
                 mon_osd_blocklist_default_expire"
            )),
            None => reject(format!("the client {address} is not in Ceph's blocklist; see `ceph osd blocklist ls`")),
        }
    }

    /// Returns when the monitors have committed the entry. The OSDs may not have it yet.
    pub(super) fn add_to_blocklist(&self, address: &str) -> Result {
        self.run(CEPH, &["osd", "blocklist", "add", address, BLOCKLIST_20_YEARS_S]).map(drop)
    }

    pub(super) fn check_blocklist_permission(&self) -> Result {
        self.run(CEPH, &["osd", "blocklist", "add", UNUSED_ADDRESS, "1"]).map(drop).map_err(|error| {
            let client = &self.ceph.client;
            Error::Rejected(format!("client.{client} cannot blocklist, which needs mon 'profile rbd': {error}"))
        })
    }

    /// Returns when every placement group of the pool has the current OSD map. A new client gets that map from a monitor,
    /// a listing sends a request to each group, and a group serves no request from a client with a newer map.
    pub(super) fn wait_for_osds(&self, pool: &str) -> Result {
        self.run(RADOS, &["--pool", pool, "--namespace", BARRIER_NAMESPACE, "ls"]).map(drop)
    }
}

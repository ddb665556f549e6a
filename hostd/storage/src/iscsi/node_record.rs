//! Writes the CHAP password into open-iscsi's node record. iscsiadm takes a value only as an argument, which every
//! user of the host can read in the process list. So it gets a random placeholder, and that is replaced in the file.

use std::fs;
use std::path::Path;

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};

use crate::error::reject;
use crate::system::{System, sorted_entries};
use crate::{PathContext, Result};

pub(super) const PASSWORD_KEY: &str = "node.session.auth.password";
/// open-iscsi's build option `dbroot`. An upgraded host can have both, and the placeholder identifies the one in use.
const DATABASES: [&str; 2] = ["/var/lib/iscsi", "/etc/iscsi"];
/// open-iscsi copies a value into a buffer of 256 bytes.
const PASSWORD_BYTES_MAX: usize = 255;

pub(super) fn set_password(system: &System, target: &str, placeholder: &str, password: &str) -> Result {
    // A record has one value per line, and its parser strips whitespace.
    let is_storable = password.trim() == password && !password.contains(char::is_control);
    if !is_storable || !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return reject(format!(
            "open-iscsi cannot store the CHAP password; use 1 to {PASSWORD_BYTES_MAX} bytes, without control characters \
             and without spaces at either end"
        ));
    }
    let [placeholder_line, password_line] = [placeholder, password].map(|value| format!("{PASSWORD_KEY} = {value}\n"));
    let mut is_set = false;
    for database in DATABASES.map(|database| system.path(database)) {
        // A record is ADDRESS,PORT, or ADDRESS,PORT,TPGT/IFACE once a discovery has stored the portal group tag.
        let portals = sorted_entries(&database.join("nodes").join(target));
        for record in
            portals.into_iter().flat_map(|path| if path.is_dir() { sorted_entries(&path) } else { vec![path] })
        {
            if let Some(text) = fs::read_to_string(&record).ok().filter(|text| text.contains(&placeholder_line)) {
                replace(&database, &record, &text.replace(&placeholder_line, &password_line))?;
                is_set = true;
            }
        }
    }
    match is_set {
        true => Ok(()),
        false => reject(format!(
            "cannot set the CHAP password: the node record of {target} is neither below {}; link the directory that \
             this host's open-iscsi uses to one of them",
            DATABASES.join(" nor below ")
        )),
    }
}

/// Replaces the record atomically, because iscsiadm may be reading it for another portal. The temporary file is outside
/// `nodes`, where iscsiadm would parse it as a record.
fn replace(database: &Path, record: &Path, text: &str) -> Result {
    let temporary = database.join(format!(".quorate-{}", uuid::Uuid::new_v4()));
    let file = AtomicFile::new(record, Fsync::Nothing).temporary(TemporaryName::Exclusive(&temporary));
    file.write(text.as_bytes()).io_context("write", record)
}

//! Reads the input files of `quorate vm create` and `vm set`: definitions, cloud-init user data and SSH keys.

use std::fs::File;
use std::io;
use std::path::Path;

use hostd_api::MAX_BODY_BYTES;
use hostd_api::vm::VmCreate;
use serde::de::IgnoredAny;
use serde_norway::Value;
use statemachine::state::FirstBoot;
use textfile::Text;

use crate::args::{FirstBootArgs, FirstBootFiles};
use crate::exit::Failure;
use crate::typed::Lenient;

/// Reads a definition from `path`, or from standard input for `-`. `given` is the name to use if the file has none.
pub fn from_file(path: &Path, given: Option<&str>) -> Result<VmCreate, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read a definition from {}: {why}", path.display()));
    let bytes = match path.to_str() {
        Some("-") => textfile::read(io::stdin().lock(), MAX_BODY_BYTES),
        _ => read(path, MAX_BODY_BYTES),
    };
    let text = textfile::decode(&bytes.map_err(|error| failed(error.to_string()))?);
    let text = text.map_err(|error| failed(error.to_string()))?;
    definition(&text, given).map_err(|why| match textfile::cause(text.as_str()) {
        Some(cause) => failed(format!("{cause} ({why})")),
        None => failed(why),
    })
}

fn definition(text: &Text, given: Option<&str>) -> Result<VmCreate, String> {
    // JSON is YAML.
    let mut value: Value = serde_norway::from_str(text.as_str()).map_err(|error| error.to_string())?;
    let Some(body) = value.as_mapping_mut() else {
        return Err("not a VM definition: expected `name: NAME`, followed by `spec:`".to_owned());
    };
    // The output of `quorate import --show -o json` is a definition, followed by a report.
    body.retain(|key, _| !key.as_str().is_some_and(|key| vmtransfer::import::REPORT_FIELDS.contains(&key)));
    if let Some(name) = given
        && !body.contains_key("name")
    {
        body.insert("name".into(), name.into());
    }
    let body: VmCreate =
        serde_path_to_error::deserialize(Lenient(value)).map_err(|error| match error.path().to_string() {
            path if path == "." => error.inner().to_string(),
            path if ["first_boot", "password", "product_key"].iter().any(|name| path.contains(name)) => {
                format!("{path}: {}", without_value(&error.inner().to_string()))
            }
            path => format!("{path}: {}", error.inner()),
        })?;
    // Undecodable bytes are tolerated in comments, but not in values.
    let values = serde_json::to_string(&body).unwrap_or_default();
    text.unreadable(&values).map_or(Ok(body), |why| Err(why.to_string()))
}

/// serde quotes a value of the wrong type, which may be misplaced user data or a private key.
fn without_value(message: &str) -> String {
    match message.rsplit_once(", expected ").filter(|(found, _)| found.starts_with("invalid type")) {
        Some((_, expected)) => format!("invalid type, expected {expected}"),
        None => message.to_owned(),
    }
}

/// Reads the files named by the cloud-init options.
pub fn first_boot_files(args: &FirstBootArgs) -> Result<FirstBootFiles, Failure> {
    let ssh_keys = args.ssh_key.iter().map(|key| ssh_key(key)).collect::<Result<_, _>>()?;
    let user_data = args.user_data.as_deref().map(user_data).transpose()?;
    Ok(FirstBootFiles { ssh_keys, user_data })
}

/// Text with whitespace is a key, unless a file of that name exists.
pub fn ssh_key(text: &str) -> Result<String, Failure> {
    let path = Path::new(text);
    if text.trim().contains(char::is_whitespace) && !path.is_file() {
        return check_key_spaces(text.to_owned());
    }
    let why = |why: String| {
        Failure::Local(format!(
            "{text:?} is neither an SSH key (`ssh-ed25519 AAAA... name`) nor a readable key file: {why}"
        ))
    };
    let bytes = read(path, FirstBoot::MAX_KEYS * FirstBoot::MAX_KEY_BYTES).map_err(|error| why(error.to_string()))?;
    check_key_spaces(textfile::decode(&bytes).and_then(Text::whole).map_err(|error| why(error.to_string()))?)
}

/// Rejects look-alike characters in the type and the data of a key, as a mail client or a web page inserts them. The
/// comment after them may contain any character.
fn check_key_spaces(keys: String) -> Result<String, Failure> {
    let starts: Vec<String> =
        keys.lines().map(|line| line.trim().split(' ').take(2).collect::<Vec<_>>().join(" ")).collect();
    match textfile::cause(&starts.join("\n")) {
        Some(cause) => Err(Failure::Local(format!("invalid SSH key: {cause}"))),
        None => Ok(keys),
    }
}

fn user_data(path: &Path) -> Result<String, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read user data from {}: {why}", path.display()));
    let max_bytes = FirstBoot::MAX_USER_DATA_BYTES;
    let bytes = read(path, max_bytes).and_then(|bytes| textfile::unpacked(bytes, max_bytes));
    let text = textfile::decode(&bytes.map_err(|error| failed(error.to_string()))?).and_then(Text::whole);
    let text = text.map_err(|error| failed(error.to_string()))?;
    // cloud-init reports a syntax error only in the guest's log, so check it here. The content is not validated.
    if text.trim_start().starts_with("#cloud-config\n")
        && let Err(error) = serde_norway::from_str::<IgnoredAny>(&text)
    {
        let why = textfile::cause(&text).map_or_else(|| error.to_string(), |cause| cause.to_string());
        return Err(failed(format!("invalid YAML, which cloud-init would ignore: {why}")));
    }
    Ok(text)
}

/// Reads a Windows unattend file. hostd validates the XML and its size.
pub fn unattend(path: &Path) -> Result<String, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read the unattend file {}: {why}", path.display()));
    let bytes = read(path, MAX_BODY_BYTES).map_err(|error| failed(error.to_string()))?;
    let text = textfile::decode(&bytes).and_then(Text::whole).map_err(|error| failed(error.to_string()))?;
    // An empty text would remove the file from the definition.
    if text.trim().is_empty() {
        return Err(failed("it is empty; to remove a VM's file, use `quorate vm set VM --no-unattend`".to_owned()));
    }
    if text.contains("Password>") {
        crate::output::warn(&format!(
            "{} contains a password, which the admins of the VM and of its clones can read; change the password after \
             the installation",
            path.display()
        ));
    }
    Ok(text)
}

fn read(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    textfile::read(File::open(path)?, max_bytes)
}

#[cfg(test)]
#[path = "definition_tests.rs"]
mod tests;

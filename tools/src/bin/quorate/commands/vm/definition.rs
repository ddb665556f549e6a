//! Reads the input files of `quorate vm create` and `vm set`: definitions, cloud-init user data and SSH keys.

use std::fs::File;
use std::path::Path;

use hostd_api::MAX_BODY_BYTES;
use hostd_api::vm::VmCreate;
use serde_norway::Value;
use statemachine::state::FirstBoot;
use vmdef::yaml;

use super::args::first_boot::{FirstBootArgs, FirstBootFiles};
use crate::exit::Failure;
use crate::typed::LenientDeserializer;

/// Reads a definition from `path`, or from standard input for `-`. `given` is the name to use if the file has none.
pub(crate) fn from_file(path: &Path, default_name: Option<&str>) -> Result<VmCreate, Failure> {
    let read_error = |why: String| Failure::Local(format!("cannot read a definition from {}: {why}", path.display()));
    let text =
        textfile::read_text_file_or_stdin(path, MAX_BODY_BYTES).map_err(|error| read_error(error.to_string()))?;
    parse_definition(&text, default_name).map_err(read_error)
}

fn parse_definition(text: &str, default_name: Option<&str>) -> Result<VmCreate, String> {
    // JSON is YAML.
    let mut value: Value = yaml::from_str(text).map_err(|error| error.to_string())?;
    let Some(body) = value.as_mapping_mut() else {
        return Err("not a VM definition: expected `name: NAME`, followed by `spec:`".to_owned());
    };
    // The output of `quorate import --show -o json` is a definition, followed by a report.
    body.retain(|key, _| !key.as_str().is_some_and(|key| vmtransfer::import::REPORT_FIELDS.contains(&key)));
    if let Some(name) = default_name
        && !body.contains_key("name")
    {
        body.insert("name".into(), name.into());
    }
    serde_path_to_error::deserialize(LenientDeserializer(value)).map_err(|error| match error.path().to_string() {
        path if path == "." => error.inner().to_string(),
        path if ["first_boot", "password", "product_key"].iter().any(|name| path.contains(name)) => {
            format!("{path}: {}", redact_invalid_value(&error.inner().to_string()))
        }
        path => format!("{path}: {}", error.inner()),
    })
}

/// serde quotes a value of the wrong type, which may be misplaced user data or a private key.
fn redact_invalid_value(message: &str) -> String {
    match message.rsplit_once(", expected ").filter(|(prefix, _)| prefix.starts_with("invalid type")) {
        Some((_, expected)) => format!("invalid type, expected {expected}"),
        None => message.to_owned(),
    }
}

/// Reads the files named by the cloud-init options.
pub(crate) fn first_boot_files(args: &FirstBootArgs) -> Result<FirstBootFiles, Failure> {
    let ssh_keys = args.ssh_key.iter().map(|key| read_ssh_key(key)).collect::<Result<_, _>>()?;
    let user_data = args.user_data.as_deref().map(read_user_data).transpose()?;
    Ok(FirstBootFiles { ssh_keys, user_data })
}

/// Text with whitespace is a key, unless a file of that name exists.
pub(crate) fn read_ssh_key(text: &str) -> Result<String, Failure> {
    let path = Path::new(text);
    if text.trim().contains(char::is_whitespace) && !path.is_file() {
        return Ok(text.to_owned());
    }
    let keys = textfile::read_text_file(path, FirstBoot::MAX_KEYS * FirstBoot::MAX_KEY_BYTES).map_err(|error| {
        Failure::Local(format!(
            "{text:?} is neither an SSH key (`ssh-ed25519 AAAA... name`) nor a readable key file: {error}"
        ))
    })?;
    // The guest would get no key, and `vm set` would remove its keys.
    if keys.trim().is_empty() {
        return Err(Failure::Local(format!("the key file {text} is empty; use the .pub file of `ssh-keygen`")));
    }
    Ok(keys)
}

fn read_user_data(path: &Path) -> Result<String, Failure> {
    let read_error = |why: String| Failure::Local(format!("cannot read user data from {}: {why}", path.display()));
    let max_bytes = FirstBoot::MAX_USER_DATA_BYTES;
    let bytes = File::open(path).and_then(|file| textfile::read(file, max_bytes));
    let bytes = bytes.and_then(|bytes| textfile::decompress_if_gzip(bytes, max_bytes));
    let text = textfile::decode(&bytes.map_err(|error| read_error(error.to_string()))?);
    let text = text.map_err(|error| read_error(error.to_string()))?;
    // cloud-init reports a syntax error only in the guest's log, so check it here. The content is not validated.
    if text.trim_start().starts_with("#cloud-config\n")
        && let Err(error) = yaml::check_syntax(&text)
    {
        return Err(read_error(format!("invalid YAML, which cloud-init would ignore: {error}")));
    }
    Ok(text)
}

/// Reads a Windows unattend file. hostd validates the XML and its size.
pub(crate) fn read_unattend(path: &Path) -> Result<String, Failure> {
    let read_error = |why: String| Failure::Local(format!("cannot read the unattend file {}: {why}", path.display()));
    let text = textfile::read_text_file(path, MAX_BODY_BYTES).map_err(|error| read_error(error.to_string()))?;
    // An empty text would remove the file from the definition.
    if text.trim().is_empty() {
        return Err(read_error("it is empty; to remove a VM's file, use `quorate vm set VM --no-unattend`".to_owned()));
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

#[cfg(test)]
#[path = "definition_tests.rs"]
mod tests;

//! Sets `name` and `address` in `hostd.toml`, and preserves its other lines.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use common::atomic_file::{AtomicFile, Fsync, TemporaryName, directory_of};
use hostd_node::config::{Config, DEFAULT_PATH};

use super::HostSettings;

const FILE_MAX_BYTES: usize = 1 << 20;

/// The file is missing until the package is installed.
pub(crate) fn load() -> Result<Config, String> {
    let path = Path::new(DEFAULT_PATH);
    let loaded = if path.exists() { Config::load_unchecked(path) } else { Config::parse_unchecked(path, "") };
    loaded.map_err(|error| error.to_string())
}

/// The validated content with `settings`, or `None` if the file has them already.
pub(crate) fn updated_text(settings: &HostSettings) -> Result<Option<String>, String> {
    let path = Path::new(DEFAULT_PATH);
    if HostSettings::from_config(&load()?) == *settings {
        return Config::load(path).map(|_| None).map_err(|error| error.to_string());
    }
    if !path.exists() {
        return edit("", settings).map(Some);
    }
    let text = textfile::read_text_file(path, FILE_MAX_BYTES);
    edit(&text.map_err(|error| format!("cannot edit {DEFAULT_PATH}: {error}"))?, settings).map(Some)
}

pub(crate) fn write(text: &str) -> Result<(), String> {
    // Configuration management may have made the file a symlink.
    let path = fs::canonicalize(DEFAULT_PATH).unwrap_or_else(|_| DEFAULT_PATH.into());
    let mode = fs::metadata(&path).map_or(0o644, |metadata| metadata.permissions().mode() & 0o777);
    // With a fixed name, the next attempt replaces the file of an interrupted one.
    let temporary = path.with_file_name(".hostd.toml.tmp");
    let file = AtomicFile::new(&path, Fsync::FileAndDirectory).temporary(TemporaryName::Reused(&temporary)).mode(mode);
    fs::create_dir_all(directory_of(&path))
        .and_then(|()| file.write(text.as_bytes()))
        .map_err(|error| format!("cannot write {DEFAULT_PATH}: {error}"))
}

fn edit(text: &str, settings: &HostSettings) -> Result<String, String> {
    let edited = set_key(&set_key(text, "address", &settings.address.to_string()), "name", &settings.name);
    let config = Config::parse(Path::new(DEFAULT_PATH), &edited).map_err(|error| error.to_string())?;
    match HostSettings::from_config(&config) == *settings {
        true => Ok(edited),
        false => Err(format!("cannot locate `name` and `address` in {DEFAULT_PATH}; set them with an editor")),
    }
}

/// Replaces the top-level assignment of `key`, or else its commented example, or else adds a line below the file's
/// opening comment.
fn set_key(text: &str, key: &str, value: &str) -> String {
    let assigns_key =
        |line: &str| line.split_once('=').is_some_and(|(left, _)| left.trim().trim_matches(['"', '\'']) == key);
    let top_level = || text.lines().take_while(|line| !line.trim_start().starts_with('['));
    let commented_index = top_level().position(|line| line.strip_prefix('#').is_some_and(assigns_key));
    // No valid name or address contains `#`.
    let comment = top_level().find(|line| assigns_key(line)).and_then(|line| Some(line.split_once('#')?.1));
    let comment = comment.map(|text| format!(" #{text}")).unwrap_or_default();
    let assignment = format!("{key} = \"{value}\"{comment}{}", if text.contains("\r\n") { "\r\n" } else { "\n" });
    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
    let header_line_count = lines.iter().take_while(|line| line.starts_with('#') && line.ends_with('\n')).count();
    match top_level().position(assigns_key).or(commented_index) {
        Some(index) => lines[index] = assignment.as_str(),
        None => lines.insert(header_line_count, assignment.as_str()),
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_keys_change() {
        let settings = HostSettings { name: "n1".to_owned(), address: "192.0.2.1:7443".parse().unwrap() };
        for (before, after) in [
            ("", "NAME\nADDRESS\n"),
            ("# a\n#name = \"h1\"\n\n#address = \"x\"\n#[log]\n", "# a\nNAME\n\nADDRESS\n#[log]\n"),
            ("#name = 'a'\r\n \"name\"='b'\r\naddress='::1'", "#name = 'a'\r\nNAME\r\nADDRESS\r\n"),
            ("# managed\nname = 'n1'  # rack 4\n", "# managed\nADDRESS\nNAME # rack 4\n"),
            ("# no newline", "NAME\nADDRESS\n# no newline"),
            ("[log]\n#name = 'a'\nlevel = 'warn'", "NAME\nADDRESS\n[log]\n#name = 'a'\nlevel = 'warn'"),
        ] {
            let after = after.replace("NAME", "name = \"n1\"").replace("ADDRESS", "address = \"192.0.2.1:7443\"");
            assert_eq!(edit(before, &settings).unwrap(), after);
        }
        assert!(edit("data_dir = 'relative'", &settings).unwrap_err().contains("data_dir"));
    }
}

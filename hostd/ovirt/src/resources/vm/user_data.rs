//! The elements of `initialization` that share cloud-init's user data with the script. They are stored as its first
//! lines and parsed from there, so that each can change alone, also in a clone or a restored VM.

use serde_json::{Value, json};
use statemachine::state::{FirstBoot, FirstUser};

use crate::wire::Tree;
use crate::{Fault, Result};

const CLOUD_CONFIG_HEADER: &str = "#cloud-config\n";
/// Precedes a list of documents, each of which has its own format.
const ARCHIVE_HEADER: &str = "#cloud-config-archive\n";
/// The first lines of the other formats that an archive can contain.
const SCRIPT_HEADERS: [&str; 2] = ["#!", "#cloud-boothook"];
/// The first lines of the formats that must be the whole user data.
const STANDALONE_HEADERS: [&str; 6] =
    ["#include", "#part-handler", "#cloud-config-", "## template:", "content-type:", "mime-version:"];
/// The default user of Fedora CoreOS and RHCOS.
const IGNITION_USER: &str = "core";
/// The most lines of [`UserData::config_lines`].
const GENERATED_LINES_MAX: usize = 5;

/// An empty value is not set.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct UserData {
    pub(super) user_name: String,
    pub(super) ssh_keys: Vec<String>,
    pub(super) timezone: String,
    pub(super) regenerates_keys: bool,
    pub(super) script: String,
}

impl UserData {
    pub(super) fn from_first_boot(settings: &FirstBoot) -> UserData {
        let (text, has_user) = (settings.user_data.as_deref().unwrap_or_default(), settings.user.is_some());
        let parsed =
            match text.strip_prefix(ARCHIVE_HEADER).and_then(|list| serde_json::from_str::<[String; 2]>(list).ok()) {
                Some([config, script]) => UserData::parse(&config, has_user)
                    .filter(|it| it.script.is_empty())
                    .map(|it| UserData { script, ..it }),
                None => UserData::parse(text, has_user),
            };
        let data = parsed.unwrap_or_else(|| UserData { script: text.to_owned(), ..UserData::default() });
        match settings.user.clone() {
            Some(FirstUser { name, ssh_keys }) => UserData { user_name: name, ssh_keys, ..data },
            None => data,
        }
    }

    /// Accepts only lines exactly as [`UserData::config_lines`] writes them. All others belong to the script.
    fn parse(text: &str, has_user: bool) -> Option<UserData> {
        let lines: Vec<&str> = text.strip_prefix(CLOUD_CONFIG_HEADER)?.split_inclusive('\n').collect();
        (1..=lines.len().min(GENERATED_LINES_MAX)).rev().find_map(|count| {
            let ((generated, script), mut config) = (lines.split_at(count), json!({}));
            for line in generated {
                let (name, value) = line.split_once(": ")?;
                config[name] = serde_json::from_str(value).ok()?;
            }
            let data = UserData {
                user_name: config.text("user/name").to_owned(),
                ssh_keys: config["ssh_authorized_keys"].elements().iter().filter_map(Value::scalar).collect(),
                timezone: config.text("timezone").to_owned(),
                regenerates_keys: config["ssh_deletekeys"] == true,
                script: script.concat(),
            };
            let expected = data.config_lines(has_user);
            (expected.len() == count && expected.iter().all(|line| generated.contains(&line.as_str()))).then_some(data)
        })
    }

    /// `has_user`: the user and the keys are in [`FirstBoot::user`] instead.
    fn config_lines(&self, has_user: bool) -> Vec<String> {
        let settings = [
            ("disable_root", json!(false), !has_user && self.user_name == "root"),
            ("ssh_authorized_keys", json!(self.ssh_keys), !has_user && !self.ssh_keys.is_empty()),
            ("ssh_deletekeys", json!(true), self.regenerates_keys),
            ("timezone", json!(self.timezone), !self.timezone.is_empty()),
            ("user", json!({"name": self.user_name}), !has_user && !self.user_name.is_empty()),
        ];
        // JSON values are valid YAML.
        settings
            .into_iter()
            .filter(|(.., is_set)| *is_set)
            .map(|(name, value, _)| format!("{name}: {value}\n"))
            .collect()
    }

    /// What does not change keeps the form in which it is stored.
    pub(super) fn write(&self, settings: &mut FirstBoot) -> Result {
        if self.script.trim_start().starts_with('{') {
            return self.write_ignition(settings);
        }
        let current = UserData::from_first_boot(settings);
        if self.user_name != current.user_name || self.ssh_keys != current.ssh_keys || settings.is_ignition() {
            let has_first_user = !["", "root"].contains(&self.user_name.as_str()) && !self.ssh_keys.is_empty();
            settings.user =
                has_first_user.then(|| FirstUser { name: self.user_name.clone(), ssh_keys: self.ssh_keys.clone() });
        }
        if *self != current {
            settings.user_data = self.render_document(settings.user.is_some())?;
        }
        Ok(())
    }

    /// The host that builds the config drive merges the user into the config. Every new guest gets new host keys.
    fn write_ignition(&self, settings: &mut FirstBoot) -> Result {
        if !self.timezone.is_empty() {
            return Err(Fault::bad_request("Ignition has no `timezone`; link /etc/localtime in `custom_script`"));
        }
        let name = if self.user_name.is_empty() { IGNITION_USER } else { &self.user_name }.to_owned();
        let has_user = !self.user_name.is_empty() || !self.ssh_keys.is_empty();
        settings.user = has_user.then(|| FirstUser { name, ssh_keys: self.ssh_keys.clone() });
        settings.user_data = Some(self.script.trim_start().to_owned());
        Ok(())
    }

    fn render_document(&self, has_user: bool) -> Result<Option<String>> {
        let (lines, script) = (self.config_lines(has_user).concat(), self.script.replace("\r\n", "\n"));
        let normalized_script = script.trim_start().to_ascii_lowercase();
        let starts_with_any = |formats: &[&str]| formats.iter().any(|format| normalized_script.starts_with(format));
        let text = match lines.is_empty() {
            true if script.is_empty() => return Ok(None),
            true if starts_with_any(&SCRIPT_HEADERS)
                || starts_with_any(&STANDALONE_HEADERS)
                || starts_with_any(&[CLOUD_CONFIG_HEADER.trim_end()]) =>
            {
                script
            }
            false if starts_with_any(&STANDALONE_HEADERS) => {
                return Err(Fault::bad_request(
                    "the format of `custom_script` cannot be combined with `timezone`, `regenerate_ssh_keys`, root, or \
                     a user or keys alone; set these in the script",
                ));
            }
            // After other lines, `---` would start a second YAML document, which cloud-init rejects.
            false if starts_with_any(&SCRIPT_HEADERS) || script.lines().any(|line| line.trim_end() == "---") => {
                format!("{ARCHIVE_HEADER}{}\n", json!([format!("{CLOUD_CONFIG_HEADER}{lines}"), script.trim_start()]))
            }
            // As in oVirt, the script continues the document.
            _ => format!("{CLOUD_CONFIG_HEADER}{lines}{script}"),
        };
        // A line of the script that looks generated would outlive the script, so an empty line separates them.
        let is_ambiguous =
            UserData::parse(&text, has_user).is_some_and(|it| it.config_lines(has_user).concat() != lines);
        let head = format!("{CLOUD_CONFIG_HEADER}{lines}");
        Ok(Some(if is_ambiguous { text.replacen(&head, &format!("{head}\n"), 1) } else { text }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(data: &UserData) -> FirstBoot {
        let mut settings = FirstBoot::default();
        assert!(data.write(&mut settings).is_ok(), "{data:?}");
        settings
    }

    #[test]
    fn every_combination_of_elements_is_read_back() {
        for user_name in ["", "root", "ann"] {
            for script in ["", "#cloud-config\ndisable_root: false\n", "#cloud-config\n---\na: b", "#!/bin/sh\necho ü"]
            {
                for bits in 0..8 {
                    let data = UserData {
                        user_name: user_name.to_owned(),
                        ssh_keys: vec!["ssh-ed25519 AAAA a: \"b\"".to_owned(); bits & 1],
                        timezone: if bits & 2 == 0 { "" } else { "Asia/Seoul" }.to_owned(),
                        regenerates_keys: bits & 4 != 0,
                        script: script.to_owned(),
                    };
                    assert_eq!(UserData::from_first_boot(&stored(&data)), data);
                }
            }
        }
    }

    #[test]
    fn a_key_in_the_script_stays_part_of_the_script() {
        for (timezone, header) in [("", ""), ("", CLOUD_CONFIG_HEADER), ("UTC", "")] {
            let script = format!("{header}ssh_authorized_keys: [\"key\"]\n");
            let read = UserData::from_first_boot(&stored(&UserData {
                timezone: timezone.to_owned(),
                script,
                ..UserData::default()
            }));
            assert!(read.ssh_keys.is_empty() && read.timezone == timezone && read.script.contains("key"), "{read:?}");
        }
    }

    #[test]
    fn a_mime_message_is_kept_whole_or_the_change_is_rejected() {
        let script = "Content-Type: multipart/mixed\nMIME-Version: 1.0\n";
        let data = UserData { script: script.to_owned(), ..UserData::default() };
        let mut settings = stored(&data);
        assert_eq!(settings.user_data.as_deref(), Some(script));
        assert!(UserData { regenerates_keys: true, ..data }.write(&mut settings).is_err());
    }
}

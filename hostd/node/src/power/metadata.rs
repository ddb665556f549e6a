//! The options that a fence agent declares (`fence_ipmilan -o metadata`). An agent ignores an unknown option, and a flag
//! with an unknown value, so a typo would otherwise show only when a host has to be fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use common::program::run_async;
use statemachine::fencing::kdump;
use statemachine::reasons;
use statemachine::state::FenceDevice;
use tokio::process::Command;

use super::agents::FenceAgents;

const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The edit distance up to which a name counts as a typo of another.
const MAX_TYPO_DISTANCE: usize = 2;
/// The values that the agents' library accepts for a flag.
const FLAG_VALUES: [&str; 8] = ["1", "yes", "on", "true", "0", "no", "off", "false"];

impl FenceAgents {
    /// Passes a device whose agent is not installed here or has no metadata; its verification reports what is wrong.
    /// The caller must have validated the agent's name, because it names the binary to run.
    pub async fn check_definition(&self, device: &FenceDevice) -> Result<(), String> {
        let agent = &device.agent;
        let Some(path) = self.path(agent) else {
            let files = self.directories.iter().flat_map(std::fs::read_dir).flatten().flatten();
            let names = files.filter_map(|file| file.file_name().into_string().ok());
            let installed: BTreeSet<_> = names.filter(|name| name.starts_with("fence_")).collect();
            return match closest_name(agent, &installed) {
                Some(name) => Err(reasons::fence_agent_misspelled(&agent, &name)),
                None => Ok(()),
            };
        };
        let mut command = Command::new(path);
        let output = run_async(command.args(["-o", "metadata"]), Stdio::null(), METADATA_TIMEOUT).await.ok();
        let declared = output.and_then(|output| declared_options(&String::from_utf8_lossy(&output.stdout)));
        declared.map_or(Ok(()), |declared| check_options(device, &declared))
    }
}

/// Whether each option is a flag, by its name and by its long command-line name, both with `_` for `-`.
fn declared_options(xml: &str) -> Option<BTreeMap<String, bool>> {
    let options = roxmltree::ParsingOptions { allow_dtd: true, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(xml, options).ok()?;
    textfile::check_xml_depth(&document).ok()?;
    let mut declared = BTreeMap::new();
    for parameter in document.descendants().filter(|node| node.has_tag_name("parameter")) {
        let attribute = |tag: &str, name: &str| parameter.children().find(|it| it.has_tag_name(tag))?.attribute(name);
        // As in `-P, --lanplus` and `--power-timeout=[seconds]`.
        let getopt = attribute("getopt", "mixed").unwrap_or_default();
        let long_option = getopt.split_once("--").and_then(|(_, long_option)| long_option.split(['=', ' ']).next());
        let is_flag = attribute("content", "type") == Some("boolean") && !getopt.contains(['=', '[']);
        declared.extend(
            parameter.attribute("name").into_iter().chain(long_option).map(|name| (normalize_option(name), is_flag)),
        );
    }
    (!declared.is_empty()).then_some(declared)
}

fn check_options(device: &FenceDevice, declared: &BTreeMap<String, bool>) -> Result<(), String> {
    let agent = &device.agent;
    for option in device.options.keys().chain(device.secrets.keys()) {
        match (declared.get(&normalize_option(option)), device.options.get(option)) {
            // The agents' library accepts it for every agent, because Pacemaker passes it.
            (None, _) if option == "nodename" => {}
            (None, _) if agent == kdump::AGENT && option == kdump::DUMP_TIMEOUT_OPTION => {}
            (None, _) => {
                let hint = closest_name(&normalize_option(option), declared.keys())
                    .map(|name| format!("did you mean {name}? "));
                return Err(format!(
                    "{}; {}`man {agent}` lists them",
                    reasons::fence_option_unknown(&agent, &option),
                    hint.unwrap_or_default()
                ));
            }
            (Some(true), Some(value)) if !FLAG_VALUES.contains(&value.trim_matches('"').to_lowercase().as_str()) => {
                return Err(reasons::fence_option_is_flag(&agent, &option, &value));
            }
            _ => {}
        }
    }
    Ok(())
}

fn normalize_option(option: &str) -> String {
    option.replace('-', "_")
}

fn closest_name<'a>(input: &str, names: impl IntoIterator<Item = &'a String>) -> Option<&'a String> {
    let distances = names.into_iter().map(|name| (strsim::damerau_levenshtein(input, name), name));
    distances.min().filter(|(distance, _)| *distance <= MAX_TYPO_DISTANCE).map(|(_, name)| name)
}

//! Runs the README's commands on the hosts that their prompts name.
//!
//! A line is `PROMPT# COMMAND`, where the prompt is `host1` to `host3`, or `each`. [`typed`] fills in what a user would
//! supply; everything else runs verbatim.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::stage::ScenarioContext;
use crate::state::HostId;

const README: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md"));

/// The README's token placeholder.
const TOKEN_PLACEHOLDER: &str = "qrt1.…";
/// The VM whose console the README opens.
pub(crate) const VM: &str = "web1";
/// A guest on an emulated host is slow.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// Three emulated hosts on two cores copy about 1 MiB/s.
pub(crate) const MIGRATION_TIMEOUT: &str = "230s";

/// Types the lines of a section, in order.
pub(crate) async fn run(stage: &ScenarioContext, section: &str) -> Result<()> {
    run_while(stage, section, "", |_| true).await
}

/// Types the lines of a section up to the first whose command `is_wanted` rejects. `settings` are appended
/// to each file that a line edits.
pub(crate) async fn run_while(
    stage: &ScenarioContext,
    section: &str,
    settings: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<()> {
    let mut token = String::new();
    let lines: Vec<ReadmeCommand> =
        parse_commands(README, section).into_iter().take_while(|line| is_wanted(&line.command)).collect();
    ensure!(lines.len() > 2, "the README has no command lines under {section:?} any more");
    for line in &lines {
        let hosts: Vec<HostId> = line.host.map_or_else(|| stage.hosts().collect(), |host| vec![host]);
        if line.command.contains(" vm console ") {
            println!("{}# {}", hosts[0], line.command);
            wait_for_shell(stage, hosts[0], 1).await?;
            continue;
        }
        let file = line.command.strip_prefix("editor ").filter(|_| !settings.is_empty());
        let append = file.map(|file| format!(" && printf '{settings}' >>{file}")).unwrap_or_default();
        // Runs on all of the line's hosts concurrently.
        let typed = hosts.iter().map(async |host| {
            stage.sh(*host, &format!("cd /root && {}{append}", adapt_command(&line.command, *host, &token))).await
        });
        for (host, output) in hosts.iter().zip(try_join_all(typed).await?) {
            println!("{host}# {}", line.command);
            output.lines().for_each(|line| println!("  {line}"));
            token = output.split_whitespace().find(|word| word.starts_with("qrt1.")).unwrap_or(&token).to_owned();
        }
    }
    Ok(())
}

/// Waits until a shell on the guest's console evaluates an expression.
pub(crate) async fn wait_for_shell(stage: &ScenarioContext, via: HostId, number: u32) -> Result<()> {
    let command_line = format!("echo 'echo sum-{number}-$((6*7))' | timeout 20 quorate vm console {VM} --for 5s");
    let expected_output = format!("sum-{number}-42");
    stage
        .wait_until(&format!("{VM} responds on its console"), RESPONSE_TIMEOUT, async || {
            Ok(stage.sh(via, &command_line).await?.contains(&expected_output).then_some(()))
        })
        .await
}

#[derive(Debug, PartialEq, Eq)]
struct ReadmeCommand {
    /// `None`: on each host.
    host: Option<HostId>,
    command: String,
}

/// The command lines of a section of the README.
fn parse_commands(readme: &str, section: &str) -> Vec<ReadmeCommand> {
    let body = readme.split_once(section).map_or("", |(_, rest)| rest);
    let body = body.split("\n## ").next().unwrap_or_default().replace("\\\n", "");
    let line = |text: &str| {
        let (prompt, command) = text.split_once("# ")?;
        let host = match prompt {
            "each" => None,
            host => Some(host.parse().ok()?),
        };
        let command = command.split("  #").next().unwrap_or(command);
        Some(ReadmeCommand { host, command: command.trim().to_owned() })
    };
    body.lines().filter_map(line).collect()
}

/// Fills in the host's name, its address and the token, and adds a timeout to commands that never exit.
fn adapt_command(command: &str, host: HostId, token: &str) -> String {
    if let Some(file) = command.strip_prefix("editor ") {
        let set = |key: &str, value: &str| format!("-e 's/^#{key} = .*/{key} = \"{value}\"/'");
        let (name, address) = (set("name", &host.to_string()), set("address", &format!("{}:7443", host.address())));
        return format!("sed -i {name} {address} {file}");
    }
    if command.contains(" --follow") {
        return format!("timeout 5 {command}; test $? = 124");
    }
    if command.contains(" vm migrate ") {
        return format!("{command} --timeout {MIGRATION_TIMEOUT}");
    }
    // UEFI occasionally crashes the emulator (docs/development/lab.md). `lab show first-boot` and `uefi` cover it.
    command.replace(TOKEN_PLACEHOLDER, token).replace(" --cdrom ", " --firmware bios --cdrom ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_readme_is_what_a_person_types() {
        let readme = "# x\nhost1# no\n## Here\n```console\neach# editor /etc/a.toml    # set `name`\nhost2# vm create \\\n  --ha\n\
            qrt1.…\nhost3# quorate join qrt1.…  # b\n```\n## There\nhost1# no\n";
        let lines = parse_commands(readme, "## Here");
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert_eq!(lines[1], ReadmeCommand { host: Some(HostId(2)), command: "vm create   --ha".to_owned() });
        let typed = |at: usize| super::adapt_command(&lines[at].command, HostId(3), "qrt1.abc");
        assert_eq!(
            typed(0),
            r#"sed -i -e 's/^#name = .*/name = "host3"/' -e 's/^#address = .*/address = "10.77.0.3:7443"/' /etc/a.toml"#
        );
        assert_eq!(typed(2), "quorate join qrt1.abc");
    }
}

//! `quorate guest ...`.

pub(crate) mod args;
mod tables;

use std::io::{IsTerminal, Read, Write};
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hostd_api::MAX_BODY_BYTES;
use hostd_api::guest::{
    Exec, ExecResponse, Freeze, GuestPasswordBody, GuestSshKeys, GuestSshKeysBody, GuestUserBody, TRIM_WAIT_S,
};
use hostd_api::routes::{self, Request};
use hostd_client::client::long_running::GUEST_AGENT_TIMEOUT;
use serde::de::DeserializeOwned;

use self::args::{ExecArgs, GuestCommand, SshKeysArgs};
use super::Context;
use crate::args::Format;
use crate::commands::vm::definition;
use crate::exit::Failure;
use crate::{output, password};

/// Longer than the timeouts of hostd, whose errors name the cause.
const AGENT_TIMEOUT: Duration = Duration::from_secs(TRIM_WAIT_S + 30);

pub(crate) async fn run(context: &Context, command: GuestCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    match command {
        GuestCommand::Show { vm } => output::show(format, &client.call(routes::vms_agent_show(&vm)).await?),
        GuestCommand::Exec(args) => exec(context, args).await,
        GuestCommand::Freeze { vm, limit } => {
            let request = routes::vms_agent_freeze(&vm, &Freeze { seconds: Some(seconds(limit)) });
            let response = client.call_once(request.timeout(GUEST_AGENT_TIMEOUT)).await?;
            let count = output::pluralize(response.filesystems, "file system");
            let message = format!("{count} of VM {vm} frozen for at most {} s", seconds(limit));
            output::print_result(format, &response, &message)
        }
        GuestCommand::Thaw { vm } => {
            let response = client.call_once(routes::vms_agent_thaw(&vm).timeout(GUEST_AGENT_TIMEOUT)).await?;
            output::print_result(format, &response, &format!("file systems of VM {vm} thawed"))
        }
        GuestCommand::SetTime { vm } => {
            let response = client.call_once(routes::vms_agent_set_time(&vm).timeout(GUEST_AGENT_TIMEOUT)).await?;
            output::print_result(format, &response, &format!("clock of VM {vm} set to the host's time"))
        }
        GuestCommand::Reboot { vm } => {
            let response = client.call_once(routes::vms_agent_reboot(&vm).timeout(GUEST_AGENT_TIMEOUT)).await?;
            output::print_result(format, &response, &format!("VM {vm} is rebooting"))
        }
        GuestCommand::SetPassword { vm, user, password_file } => {
            let password = match password_file {
                Some(path) => password::read(&path)?,
                None if std::io::stdin().is_terminal() => password::prompt_new()?,
                None => return Err(Failure::Usage("the prompt needs a terminal; use --password-file -".to_owned())),
            };
            let body = GuestPasswordBody { user, password };
            let response = call_agent(context, routes::vms_agent_set_password(&vm, &body)).await?;
            output::print_result(format, &response, &format!("password of user {} in VM {vm} set", body.user))
        }
        GuestCommand::ListSshKeys { vm, user } => {
            let keys = call_agent(context, routes::vms_agent_list_ssh_keys(&vm, &GuestUserBody { user })).await?;
            output::show(format, &keys)
        }
        GuestCommand::AddSshKeys(args) => change_ssh_keys(context, routes::vms_agent_add_ssh_keys, args).await,
        GuestCommand::RemoveSshKeys(args) => change_ssh_keys(context, routes::vms_agent_remove_ssh_keys, args).await,
        GuestCommand::Trim { vm } => trim(context, &vm).await,
    }
}

async fn call_agent<T: DeserializeOwned>(context: &Context, request: Request<T>) -> Result<T, Failure> {
    Ok(context.client.call_once(request.timeout(AGENT_TIMEOUT)).await?)
}

async fn change_ssh_keys(
    context: &Context,
    route: fn(&str, &GuestSshKeysBody) -> Request<GuestSshKeys>,
    args: SshKeysArgs,
) -> Result<(), Failure> {
    let mut keys = Vec::new();
    for key in &args.keys {
        // hostd parses the keys too, but a private key must not leave this machine.
        let parsed = seed::authorized_keys::parse(&definition::read_ssh_key(key)?);
        keys.extend(parsed.map_err(|why| Failure::Local(format!("invalid SSH key: {why}")))?);
    }
    let body = GuestSshKeysBody { user: args.user, keys };
    let response = call_agent(context, route(&args.vm, &body)).await?;
    let count = output::pluralize(response.keys.len() as u64, "SSH key");
    output::print_result(context.format, &response, &format!("user {} in VM {} now has {count}", body.user, args.vm))
}

async fn trim(context: &Context, vm: &str) -> Result<(), Failure> {
    let response = call_agent(context, routes::vms_agent_trim(vm)).await?;
    output::show(context.format, &response)?;
    // Most guests have a file system that cannot be trimmed, such as that of a CD-ROM.
    if response.filesystems.iter().all(|filesystem| filesystem.error.is_some()) {
        let message = format!("VM {vm} trimmed no file system; check that its disks and drivers support discard");
        return Err(Failure::OperationFailed(message));
    }
    Ok(())
}

async fn exec(context: &Context, args: ExecArgs) -> Result<(), Failure> {
    let input = args.input.as_deref().map(read_input).transpose()?.unwrap_or_default();
    let [path, arguments @ ..] = args.program.as_slice() else {
        return Err(Failure::Usage("no command specified".to_owned()));
    };
    let request = Exec {
        path: path.clone(),
        arguments: arguments.to_vec(),
        environment: Vec::new(),
        input: STANDARD.encode(input),
        wait_s: Some(seconds(args.timeout)),
    };
    let response = context.client.guest_exec(&args.vm, &request).await?;
    match context.format {
        Format::Table => forward_output(&response)?,
        format => output::print_result(format, &response, "")?,
    }
    match (response.ended, response.code) {
        (true, Some(0)) => Ok(()),
        (true, Some(code)) => Err(Failure::OperationFailed(format!("{path} exited with code {code}"))),
        (true, None) => {
            let signal = response.signal.map_or_else(|| "a signal".to_owned(), |signal| format!("signal {signal}"));
            Err(Failure::OperationFailed(format!("{path} was killed by {signal}")))
        }
        (false, _) => {
            let message =
                format!("{path} is still running in the guest and its output is lost; use a longer --timeout");
            Err(Failure::WaitTimeout(message))
        }
    }
}

/// Forwards the command's stdout and stderr. Control characters are removed before output reaches a terminal.
fn forward_output(response: &ExecResponse) -> Result<(), Failure> {
    let decode = |text: &str| {
        STANDARD.decode(text).map_err(|_| Failure::Local("the guest's output is not valid base64".to_owned()))
    };
    let (output, errors) = (decode(&response.output)?, decode(&response.errors)?);
    write_to(&mut std::io::stdout().lock(), std::io::stdout().is_terminal(), &output)?;
    write_to(&mut std::io::stderr().lock(), std::io::stderr().is_terminal(), &errors)?;
    if response.cut {
        eprintln!("(output truncated to the first 64 KiB of each stream)");
    }
    Ok(())
}

fn write_to(writer: &mut impl Write, is_terminal: bool, bytes: &[u8]) -> Result<(), Failure> {
    let written = match is_terminal {
        true => writer.write_all(sanitize(bytes).as_bytes()),
        false => writer.write_all(bytes),
    };
    written.and_then(|()| writer.flush()).map_err(Failure::Output)
}

/// Removes all control characters except newline and tab.
fn sanitize(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.chars().filter(|c| !c.is_control() || matches!(c, '\n' | '\t')).collect()
}

fn read_input(path: &Path) -> Result<Vec<u8>, Failure> {
    let read_error = |why: String| Failure::Local(format!("cannot read {}: {why}", path.display()));
    // The input grows by a third in base64 and must fit into one request.
    let limit = MAX_BODY_BYTES as u64 / 2;
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin().lock().take(limit + 1).read_to_end(&mut bytes),
        _ => std::fs::File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)),
    };
    read.map_err(|error| read_error(error.to_string()))?;
    if bytes.len() as u64 > limit {
        return Err(read_error(format!("it is longer than {limit} bytes")));
    }
    Ok(bytes)
}

/// Rounds up to whole seconds.
fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_output_is_sanitized_for_terminals() {
        assert_eq!(sanitize(b"a\x1b[2Jb\tc\nd\r\x07\xff"), "a[2Jb\tc\nd\u{fffd}");
        let mut piped = Vec::new();
        write_to(&mut piped, false, b"\x1b[2J").unwrap();
        assert_eq!(piped, b"\x1b[2J", "a pipe gets the raw bytes");
    }

    #[test]
    fn fractional_seconds_round_up() {
        assert_eq!(seconds(Duration::from_millis(1)), 1);
        assert_eq!(seconds(Duration::from_secs(20)), 20);
    }
}

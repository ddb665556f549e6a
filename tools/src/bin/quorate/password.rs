//! Reads passwords from a file or the terminal. Command-line arguments are visible to all local users, so they never
//! carry one.

use std::io::{self, IsTerminal, Read};
use std::path::Path;

use hostd_api::SecretText;

use crate::exit::Failure;
use crate::terminal::RawMode;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const DELETE: u8 = 0x7f;
const CTRL_U: u8 = 0x15;

const MAX_BYTES: usize = 4096;

/// Reads the first line of `path`, in any supported text encoding; `-` is standard input.
pub(crate) fn read(path: &Path) -> Result<SecretText, Failure> {
    let line = read_first_line(path)?;
    reject_stray_whitespace(path, &line)?;
    Ok(SecretText::new(line))
}

/// Like [`read`], for a secret whose format has no whitespace at either end, such as a generated key or a URL.
pub(crate) fn read_trimmed(path: &Path) -> Result<SecretText, Failure> {
    Ok(SecretText::new(read_first_line(path)?.trim()))
}

fn read_first_line(path: &Path) -> Result<String, Failure> {
    let failed = |error: String| Failure::Local(format!("cannot read the secret from {}: {error}", path.display()));
    let text = textfile::read_text_file_or_stdin(path, MAX_BYTES).map_err(|error| failed(error.to_string()))?;
    match text.split(['\r', '\n']).next().unwrap_or_default() {
        line if line.trim().is_empty() => Err(failed("the first line is empty".to_owned())),
        line => Ok(line.to_owned()),
    }
}

/// `echo secret > file` in cmd.exe appends a space, but a real secret can also end with one. Standard input is exempt,
/// so that such a secret can still be entered.
pub(crate) fn reject_stray_whitespace(path: &Path, secret: &str) -> Result<(), Failure> {
    if path.as_os_str() == "-" || secret == secret.trim() && !secret.contains(['\r', '\n']) {
        return Ok(());
    }
    Err(Failure::Local(format!(
        "the secret in {} has leading or trailing whitespace, or a line break; remove it, or if it belongs to the \
         secret, give `-` as the file and pass the secret on standard input",
        path.display()
    )))
}

/// Prompts twice for a new password, without echo. Raw mode ensures that Ctrl-C cannot leave echo disabled.
pub(crate) fn prompt_new() -> Result<SecretText, Failure> {
    let terminal = RawMode::enter().ok().filter(RawMode::is_terminal);
    let _raw =
        terminal.ok_or_else(|| Failure::Usage("--password needs a terminal; use --password-file -".to_owned()))?;
    let read_password = |prompt: &str| {
        eprint!("{prompt}: ");
        let line = read_edited_line(io::stdin().lock().bytes().map_while(Result::ok));
        eprint!("\r\n");
        line.ok_or_else(|| Failure::Local("no password was entered; nothing was changed".to_owned()))
    };
    match (read_password("New password")?, read_password("Confirm password")?) {
        (first, second) if first == second => Ok(SecretText::new(first)),
        _ => Err(Failure::Local("the passwords do not match; nothing was changed".to_owned())),
    }
}

/// Prompts for an API token, without echo.
pub(crate) fn prompt_token() -> Result<SecretText, Failure> {
    prompt_secret("API token", "`login` needs a terminal, or --token-file")
}

/// The user's current password.
pub(crate) fn read_or_prompt(file: Option<&Path>) -> Result<SecretText, Failure> {
    file.map_or_else(|| prompt_secret("Password", "the password prompt needs a terminal; use --password-file"), read)
}

pub(crate) fn prompt_secret(prompt: &str, no_terminal_message: &str) -> Result<SecretText, Failure> {
    let terminal = RawMode::enter().ok().filter(RawMode::is_terminal);
    let _raw = terminal.ok_or_else(|| Failure::Usage(no_terminal_message.to_owned()))?;
    eprint!("{prompt}: ");
    let line = read_edited_line(io::stdin().lock().bytes().map_while(Result::ok));
    eprint!("\r\n");
    line.map(SecretText::new).ok_or_else(|| Failure::Local("canceled; nothing was changed".to_owned()))
}

/// Prompts for a TOTP code or a recovery code. It is echoed, because it is valid only once.
pub(crate) fn prompt_code() -> Result<Option<SecretText>, Failure> {
    eprint!("Authentication code: ");
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(|error| Failure::Local(format!("cannot read the code: {error}")))?;
    Ok(Some(line.trim()).filter(|code| !code.is_empty()).map(SecretText::new))
}

/// Like [`prompt_code`], for commands that also have `--code`. A script gets an error instead of waiting for input.
pub(crate) fn require_code() -> Result<SecretText, Failure> {
    let code = if io::stdin().is_terminal() { prompt_code()? } else { None };
    code.ok_or_else(|| Failure::Usage("two-factor authentication needs a code; enter it, or use --code".to_owned()))
}

/// Reads keys up to Enter, handling Backspace and Ctrl-U. Returns `None` on Ctrl-C or Ctrl-D.
fn read_edited_line(keys: impl Iterator<Item = u8>) -> Option<String> {
    let mut line = Vec::new();
    for key in keys.take(MAX_BYTES) {
        match key {
            b'\r' | b'\n' => return String::from_utf8(line).ok(),
            CTRL_C | CTRL_D => break,
            BACKSPACE | DELETE => {
                line.truncate(String::from_utf8_lossy(&line).char_indices().last().map_or(0, |(index, _)| index))
            }
            CTRL_U => line.clear(),
            key => line.push(key),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_whitespace_is_rejected_in_a_file_and_kept_on_standard_input() {
        let file = Path::new("secret.txt");
        assert!(reject_stray_whitespace(file, "correct horse").is_ok());
        for secret in ["hunter2 ", "\thunter2", "hunter2\u{a0}", "hunter2\n# comment"] {
            let error = reject_stray_whitespace(file, secret).unwrap_err().to_string();
            assert!(error.contains("secret.txt") && !error.contains("hunter2"), "{error}");
            assert!(reject_stray_whitespace(Path::new("-"), secret).is_ok(), "{secret:?}");
        }
    }

    #[test]
    fn line_editing_keys_are_handled() {
        assert_eq!(read_edited_line("no\x15ab김\x7fc\rrest".bytes()).as_deref(), Some("abc"));
        assert_eq!(read_edited_line("abc\x03\r".bytes()), None);
    }
}

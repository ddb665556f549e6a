//! `quorate completion`, and the hidden `quorate complete` that its scripts call.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use clap_complete::Shell;
use hostd_client::client::Client;
use serde::Deserialize;

use crate::commands::login;
use crate::common::collection::Collection;
use crate::exit::Failure;
use crate::syntax::completion::{Candidates, candidates};
use crate::{output, syntax};

/// The shell is blocked while the names are read.
const NAME_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// `COMP_WORDS` is not used, because it splits the URL of `--server` at its colons.
const BASH_SCRIPT: &str = r#"_quorate() {
    local line=${COMP_LINE:0:COMP_POINT} words
    read -ra words <<<"$line"
    [[ $line == *' ' ]] && words+=('')
    mapfile -t COMPREPLY < <("$1" complete -- "${words[@]}" 2>/dev/null)
    COMPREPLY=("${COMPREPLY[@]#*=}")
}
complete -o default -F _quorate quorate
"#;

const ZSH_SCRIPT: &str = r#"#compdef quorate
_quorate() {
    local -a found
    found=(${(f)"$(quorate complete -- "${(@Q)words[1,CURRENT]}" 2>/dev/null)"})
    compadd -a found || _files
}
if [ "$funcstack[1]" = _quorate ]; then _quorate "$@"; else compdef _quorate quorate; fi
"#;

const FISH_SCRIPT: &str = r#"function __quorate_complete
    set -l current (commandline -ct)
    quorate complete -- (commandline -opc) "$current" 2>/dev/null | string match -r '.+'
    or __fish_complete_path "$current"
end
complete -c quorate -f -a '(__quorate_complete)'
"#;

pub(crate) fn print_script(shell: Shell) -> Result<(), Failure> {
    match shell {
        Shell::Bash => output::print(BASH_SCRIPT),
        Shell::Zsh => output::print(ZSH_SCRIPT),
        Shell::Fish => output::print(FISH_SCRIPT),
        _ => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut syntax::command(), "quorate", &mut script);
            output::print_bytes(&script)
        }
    }
}

/// Prints the completions of the last of `words`. A site that cannot be read offers no names.
pub(crate) async fn complete(words: &[OsString]) -> Result<(), Failure> {
    let mut preceding_words: Vec<OsString> = words.iter().map(|word| expand_word(&word.to_string_lossy())).collect();
    let Some(last) = preceding_words.pop() else { return Ok(()) };
    let last = last.to_string_lossy();
    let value_start = last.find('=').filter(|_| last.starts_with("--")).map_or(0, |index| index + 1);
    let (option, current) = last.split_at(value_start);
    preceding_words.extend(option.strip_suffix('=').map(OsString::from));
    let completions = match candidates(&syntax::command(), &preceding_words, current) {
        Candidates::Words(words) => words,
        Candidates::Names { collection, connection } => {
            tokio::time::timeout(NAME_LOOKUP_TIMEOUT, fetch_names(collection, connection))
                .await
                .ok()
                .flatten()
                .unwrap_or_default()
        }
    };
    // Other users choose the names, and bash inserts them without quotes.
    let is_shell_safe = |word: &str| word.chars().all(|it| it.is_alphanumeric() || "-_.+@".contains(it));
    let completions: BTreeSet<String> =
        completions.into_iter().filter(|it| it.starts_with(current) && is_shell_safe(it)).collect();
    output::print(&completions.into_iter().map(|word| [option, word.as_str(), "\n"].concat()).collect::<String>())
}

/// The shells pass words as they are typed, such as `"web` or the `~/token` of `--token-file`.
fn expand_word(word: &str) -> OsString {
    match (word.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(path), Some(home)) => std::path::Path::new(&home).join(path).into_os_string(),
        _ => word.trim_matches(['"', '\'']).into(),
    }
}

#[derive(Deserialize)]
struct NamedObject {
    name: String,
}

async fn fetch_names(collection: Collection, mut line: Vec<OsString>) -> Option<Vec<String>> {
    // The global options parse only with a command.
    line.push("status".into());
    let (mut cli, matches) = syntax::parse(&mut syntax::command(), &line).ok()?;
    login::apply_context(&mut cli, &matches).ok()?;
    let client = Client::new(&cli.connection.options().ok()?).ok()?.in_project(cli.project.as_deref());
    let list = client.call_once(collection.list::<NamedObject>()).await.ok()?;
    Some(list.items.into_iter().map(|object| object.name).collect())
}

//! Searches a host for leaked secrets: every likely encoding of each key and token, in every file under the given
//! directories.
//!
//! The secrets are read from key files and from a file of tokens. An empty result is meaningful only if the same search
//! finds planted secrets; see [`SecretsOptions::must_find`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use data_encoding::HEXLOWER;
use hostd_api::{ApiToken, JoinToken};
use memchr::memmem;

#[derive(Debug, clap::Args)]
pub(crate) struct SecretsOptions {
    /// Files with private keys: PEM, or raw bytes.
    #[arg(long = "key")]
    keys: Vec<PathBuf>,
    /// A file with one token per line.
    #[arg(long)]
    tokens: Option<PathBuf>,
    /// Files and directories to skip, because secrets belong there.
    #[arg(long = "except")]
    except: Vec<PathBuf>,
    /// Succeed only if every secret is found, to prove that the search works.
    #[arg(long)]
    must_find: bool,
    /// Directories to search.
    #[arg(required = true)]
    directories: Vec<PathBuf>,
}

/// One encoding of a secret.
struct Needle {
    secret_name: String,
    encoding: &'static str,
    bytes: Vec<u8>,
}

/// Shorter needles would match by chance.
const NEEDLE_BYTES_MIN: usize = 16;

pub(crate) fn search(options: &SecretsOptions) -> Result<ExitCode> {
    let mut needles = Vec::new();
    for path in &options.keys {
        let bytes = std::fs::read(path).with_context(|| format!("read the key {}", path.display()))?;
        needles.extend(key_needles(&path.display().to_string(), &bytes));
    }
    if let Some(path) = &options.tokens {
        let texts = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        for (number, text) in texts.lines().filter(|line| !line.trim().is_empty()).enumerate() {
            needles.extend(token_needles(&format!("token {}", number + 1), text.trim())?);
        }
    }
    let mut results = SearchResults::default();
    for directory in &options.directories {
        search_path(directory, &options.except, &needles, &mut results)?;
    }
    println!(
        "{} forms of {} secrets, {} files, {} bytes: {} found",
        needles.len(),
        needles.iter().map(|needle| &needle.secret_name).collect::<BTreeSet<_>>().len(),
        results.files,
        results.bytes,
        results.found.len()
    );
    for (path, needle) in &results.found {
        println!("{} holds {} ({})", path.display(), needles[*needle].secret_name, needles[*needle].encoding);
    }
    let is_success = match options.must_find {
        false => results.found.is_empty(),
        true => {
            let found_secrets: BTreeSet<&str> =
                results.found.iter().map(|(_, needle)| needles[*needle].secret_name.as_str()).collect();
            needles.iter().all(|needle| found_secrets.contains(needle.secret_name.as_str()))
        }
    };
    Ok(if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[derive(Default)]
struct SearchResults {
    files: usize,
    bytes: u64,
    /// Path, and index of the needle.
    found: Vec<(PathBuf, usize)>,
}

fn search_path(path: &Path, except: &[PathBuf], needles: &[Needle], results: &mut SearchResults) -> Result<()> {
    if except.iter().any(|excepted| path == excepted) {
        return Ok(());
    }
    let metadata = std::fs::symlink_metadata(path).with_context(|| format!("look at {}", path.display()))?;
    if metadata.is_dir() {
        for entry in std::fs::read_dir(path).with_context(|| format!("read {}", path.display()))? {
            search_path(&entry?.path(), except, needles, results)?;
        }
    } else if metadata.is_file() {
        // Read the whole file; the largest is a log segment of a few megabytes.
        let bytes = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
        results.files += 1;
        results.bytes += bytes.len() as u64;
        let hits = needles.iter().enumerate().filter(|(_, needle)| memmem::find(&bytes, &needle.bytes).is_some());
        results.found.extend(hits.map(|(index, _)| (path.to_owned(), index)));
    }
    Ok(())
}

fn key_needles(secret_name: &str, file: &[u8]) -> Vec<Needle> {
    let needle = |encoding, bytes: Vec<u8>| Needle { secret_name: secret_name.to_owned(), encoding, bytes };
    let text = std::str::from_utf8(file).unwrap_or_default();
    let body: Vec<&str> = text.lines().filter(|line| !line.starts_with("-----")).map(str::trim).collect();
    let der = STANDARD.decode(body.concat()).unwrap_or_default();
    let mut needles = Vec::new();
    if text.starts_with("-----BEGIN") && !der.is_empty() {
        // The first line of a PKCS #8 key names its algorithm; each line after it holds key bytes.
        needles.extend(body.iter().skip(1).map(|line| needle("a line of its PEM", line.as_bytes().to_vec())));
        needles.push(needle("hex", hex(&der)));
        needles.push(needle("DER", der));
    } else {
        needles.push(needle("hex", hex(file)));
        needles.push(needle("base64", STANDARD.encode(file).into_bytes()));
        needles.push(needle("raw", file.to_vec()));
    }
    needles.retain(|needle| needle.bytes.len() >= NEEDLE_BYTES_MIN);
    needles
}

fn token_needles(secret_name: &str, text: &str) -> Result<Vec<Needle>> {
    let secret = match JoinToken::from_text(text) {
        Ok(token) => token.secret,
        Err(_) => ApiToken::from_text(text).context("neither a join token nor an API token")?.secret,
    };
    let needle = |encoding, bytes: Vec<u8>| Needle { secret_name: secret_name.to_owned(), encoding, bytes };
    let raw = secret.expose().to_vec();
    Ok(vec![
        needle("text", text.as_bytes().to_vec()),
        needle("hex of its secret", hex(&raw)),
        needle("base64 of its secret", STANDARD.encode(&raw).into_bytes()),
        needle("URL-safe base64 of its secret", URL_SAFE_NO_PAD.encode(&raw).into_bytes()),
        needle("its secret", raw),
    ])
}

fn hex(bytes: &[u8]) -> Vec<u8> {
    HEXLOWER.encode(bytes).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgevZzL1gdAFr88hb2\n\
                       OF/2NxApJCzGCEDdfSp6VQO30hyhRANCAAQRWz+jn65BtOMvdyHKcvjBeBSDZH2r\n-----END PRIVATE KEY-----\n";

    fn found_in(content: &[u8]) -> usize {
        let root = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(root.path().join("below")).expect("a directory");
        std::fs::write(root.path().join("below/file"), content).expect("a file");
        let mut results = SearchResults::default();
        search_path(root.path(), &[], &key_needles("key", KEY.as_bytes()), &mut results).expect("a search");
        assert_eq!(results.files, 1);
        results.found.len()
    }

    #[test]
    fn a_key_is_found_in_each_of_its_forms_and_nothing_else_is() {
        let body: String = KEY.lines().filter(|line| !line.starts_with("-----")).collect();
        let der = STANDARD.decode(body).expect("base64");
        assert_eq!(found_in(b"nothing here"), 0);
        assert_eq!(found_in(&[b"\0\x01".as_slice(), &der, b"rest"].concat()), 1);
        assert_eq!(found_in(&hex(&der)), 1);
        assert_eq!(found_in(KEY.as_bytes()), 1);
    }
}

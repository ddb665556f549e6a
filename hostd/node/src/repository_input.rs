//! The location and the secrets of a backup repository as users enter them, for the API and for `quorate site restore`.

use data_encoding::BASE32_NOPAD;
use hostd_api::backup::{NfsBody, S3Body};
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use reqwest::Url;
use statemachine::backup::RepositoryLocation;

const KEY_BYTES: usize = 20;
const KEY_DIGITS: usize = 32;
const KEY_GROUPS: usize = 8;

const SECRET_MAX_BYTES: usize = 1024;

pub fn parse_location(
    directory: Option<String>,
    nfs: Option<NfsBody>,
    s3: Option<S3Body>,
) -> Result<RepositoryLocation, Problem> {
    match (directory, nfs, s3) {
        (Some(path), None, None) => Ok(RepositoryLocation::Directory { path: path.trim_end_matches('/').to_owned() }),
        (None, Some(NfsBody { export, version }), None) => {
            let parts = export.trim().split_once(":/").filter(|(_, path)| !path.starts_with('/'));
            let malformed_export = || {
                Problem::new(Code::BadRequest, "invalid NFS export")
                    .with_field("location")
                    .action("use the form SERVER:/PATH")
            };
            let (server, path) = parts.ok_or_else(malformed_export)?;
            Ok(RepositoryLocation::Nfs { export: format!("{server}:/{}", path.trim_end_matches('/')), version })
        }
        (None, None, Some(S3Body { url, region, credentials, ca })) => {
            // Every viewer can read the location.
            if ca.as_ref().is_some_and(|pem| pem.contains("PRIVATE KEY")) {
                let problem =
                    Problem::new(Code::BadRequest, "the CA file contains a private key").with_field("CA certificate");
                return Err(problem.action("give a file with certificates only"));
            }
            let (region, access_key_id) = (region.unwrap_or_else(|| "us-east-1".to_owned()), credentials.access_key_id);
            Ok(RepositoryLocation::S3 { url: parse_s3_url(&url)?, region, access_key_id, ca })
        }
        _ => Err(Problem::new(
            Code::BadRequest,
            "a repository needs exactly one of a directory, an NFS export and an S3 location",
        )),
    }
}

/// The error does not quote the text, which may contain a password.
fn parse_s3_url(text: &str) -> Result<String, Problem> {
    let text = text.trim();
    let url = Url::parse(text.strip_prefix("s3:").unwrap_or(text)).ok().filter(|url| {
        let has_extras = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && !url.path().trim_matches('/').is_empty() && !has_extras
    });
    url.map(|url| url.as_str().trim_end_matches('/').to_owned()).ok_or_else(|| {
        Problem::new(Code::BadRequest, "invalid S3 URL")
            .with_field("location")
            .action("use https://HOST/BUCKET or https://HOST/BUCKET/PREFIX, without credentials")
    })
}

/// Every viewer can read the URL, so it must not have a password.
pub fn parse_proxy_url(text: &str) -> Result<String, Problem> {
    let url = Url::parse(text.trim()).ok().filter(|url| {
        let has_extras = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && url.path() == "/" && !has_extras
    });
    url.map(|url| url.origin().ascii_serialization()).ok_or_else(|| {
        Problem::new(Code::BadRequest, "invalid proxy URL")
            .with_field("proxy")
            .action("use http://HOST:PORT or https://HOST:PORT, without credentials")
    })
}

/// 160 bits, in groups that are easy to copy by hand.
pub fn new_key() -> String {
    hyphenate_groups(&BASE32_NOPAD.encode(&rand::random::<[u8; KEY_BYTES]>()))
}

fn hyphenate_groups(digits: &str) -> String {
    digits.as_bytes().chunks(KEY_DIGITS / KEY_GROUPS).map(String::from_utf8_lossy).collect::<Vec<_>>().join("-")
}

/// A key in eight groups of four may be typed in lower case, with spaces, or with 0 and 1 for O and I, which Base32
/// does not use. Any other text is taken as it is.
pub fn normalize_recovery_key(entered: &SecretText) -> Result<String, Problem> {
    let text = secret_text(entered)?;
    let groups: Vec<_> = text.split([' ', '-']).filter(|group| !group.is_empty()).collect();
    let digits = groups.concat().to_ascii_uppercase().replace('0', "O").replace('1', "I");
    let is_generated_format =
        groups.len() == KEY_GROUPS && digits.len() == KEY_DIGITS && BASE32_NOPAD.decode(digits.as_bytes()).is_ok();
    Ok(if is_generated_format { hyphenate_groups(&digits) } else { text })
}

pub fn secret_text(secret: &SecretText) -> Result<String, Problem> {
    let text = secret.expose().trim();
    match (1..=SECRET_MAX_BYTES).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(Problem::new(Code::BadRequest, format!("a key must have 1 to {SECRET_MAX_BYTES} bytes"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_be_typed_from_paper() {
        let entered = |text: &str| normalize_recovery_key(&SecretText::new(text)).unwrap();
        let key = "ABCD-EFGH-IJKL-MNOP-QRST-UVWX-YZ23-4567";
        assert_eq!(entered(" abcd efgh 1jkl mn0p  qrst-uvwx yz23 4567\r\n"), key);
        assert_eq!(entered("a restic password"), "a restic password");
        let generated = new_key();
        assert_eq!((entered(&generated), generated.len()), (generated, key.len()));
    }

    #[test]
    fn an_nfs_export_has_one_spelling() {
        let parse = |text: &str| parse_location(None, Some(NfsBody { export: text.into(), version: None }), None);
        for (entered, stored) in [(" nas:/a/b/ ", "nas:/a/b"), ("nas:/", "nas:/"), ("[fd00::1]:/a", "[fd00::1]:/a")] {
            assert_eq!(parse(entered).unwrap().to_string(), stored);
        }
        assert!(["nas", "nas:a", "/a", "nfs://nas/a"].iter().all(|text| parse(text).is_err()));
    }

    #[test]
    fn a_proxy_url_has_neither_a_path_nor_credentials() {
        assert_eq!(parse_proxy_url(" http://Proxy.example.com:3128/ ").unwrap(), "http://proxy.example.com:3128");
        for url in ["proxy:3128", "socks5://proxy:1080", "http://user:secret@proxy:3128", "http://proxy/secret"] {
            assert!(!parse_proxy_url(url).unwrap_err().detail_with_action().contains("secret"), "{url}");
        }
    }

    #[test]
    fn an_s3_url_names_a_bucket_and_has_no_credentials() {
        assert_eq!(parse_s3_url(" s3:https://S3.example.com/b/p/ ").unwrap(), "https://s3.example.com/b/p");
        for url in
            ["s3://bucket", "https://s3.example.com", "https://id:secret@s3.example.com/b", "https://h/b?x=secret"]
        {
            assert!(!parse_s3_url(url).unwrap_err().detail_with_action().contains("secret"), "{url}");
        }
    }
}

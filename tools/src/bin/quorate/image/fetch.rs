//! Downloads an image from an http(s) URL into a temporary file. The CLI does this, so hosts need no access to the
//! internet, and a URL cannot reach anything that the user could not. Only an image source makes a host run this.

use std::error::Error;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest;
use hostd_api::storage::frames::Frame;
use reqwest::header::LOCATION;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Url};
use statemachine::storage::StoredDisk;

use super::upload::STALL_TIMEOUT;
use super::{checksum, unpack};
use crate::commands::disk::args::Checksum;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 10;
const TEXT_MAX_BYTES: usize = 4 << 20;

pub(crate) fn is_url(source: &Path) -> bool {
    source.to_string_lossy().contains("://") && !source.exists()
}

/// Returns the URL without credentials and query, for messages and the default name, and the verified file.
pub(crate) async fn fetch(
    context: &Context,
    source: &Path,
    expected: Option<&Checksum>,
) -> Result<(PathBuf, File), Failure> {
    // A URL that does not parse is not printed, because its password cannot be removed.
    let invalid = |why: String| Failure::Local(format!("cannot download the image: {why}"));
    let url = Url::parse(&source.to_string_lossy()).map_err(|why| invalid(format!("its URL is invalid: {why}")))?;
    if !["http", "https"].contains(&url.scheme()) {
        return Err(invalid(format!(
            "{}:// is not supported; use http or https, or upload a local file",
            url.scheme()
        )));
    }
    let display_url = format!("{}{}", url.origin().ascii_serialization(), url.path());
    if expected.is_none() {
        output::warn(&format!("{display_url} is not verified; add --checksum sha256:HEX or sha512:HEX"));
    }
    let file = download(context, url, expected).await;
    let file = file.map_err(|why| Failure::Local(format!("cannot download {display_url}: {why}")))?;
    Ok((display_url.into(), file))
}

async fn download(context: &Context, url: Url, expected: Option<&Checksum>) -> Result<File, String> {
    let mut response = get_following_redirects(&url, url.scheme() == "https" && expected.is_none()).await?;
    check_status(&response)?;
    let write_error = |why| unpack::temp_file_error(why).to_string();
    let file = tempfile::tempfile_in(unpack::temp_directory()).map_err(write_error)?;
    let bar = job::progress_bar(context, "download".to_owned(), response.content_length().unwrap_or(0));
    let (mut digest, mut offset) = (expected.map(|it| digest::Context::new(it.algorithm)), 0);
    loop {
        let chunk = response.chunk().await;
        let chunk =
            chunk.map_err(|why| format!("the transfer failed after {offset} bytes: {}; try again", root_cause(why)))?;
        let Some(chunk) = chunk else { break };
        digest.iter_mut().for_each(|digest| digest.update(&chunk));
        for frame in Frame::split(offset, &chunk) {
            if let Frame::Data { offset, data } = frame {
                file.write_all_at(&data, offset).map_err(write_error)?;
            }
        }
        offset += chunk.len() as u64;
        if offset > StoredDisk::MAX_BYTES {
            return Err("it is larger than a disk can be".to_owned());
        }
        bar.set_length(bar.length().unwrap_or(0).max(offset));
        bar.set_position(offset);
    }
    bar.finish_and_clear();
    expected
        .zip(digest)
        .map_or(Ok(()), |(expected, digest)| checksum::verify(expected, &checksum::finish_hex(digest)))?;
    file.set_len(offset).map(|()| file).map_err(write_error)
}

/// Downloads a small file. Nothing verifies it, so https is never redirected to http.
pub(crate) async fn text(url: &Url) -> Result<String, String> {
    let (mut response, mut bytes) = (get_following_redirects(url, url.scheme() == "https").await?, Vec::new());
    check_status(&response)?;
    while let Some(chunk) = response.chunk().await.map_err(root_cause)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > TEXT_MAX_BYTES {
            return Err(format!("it is larger than {} MiB; check the URL", TEXT_MAX_BYTES >> 20));
        }
    }
    // The user cannot correct a comment in another site's file.
    Ok(textfile::decode_lossy(&bytes))
}

fn check_status(response: &reqwest::Response) -> Result<(), String> {
    match response.status() {
        reqwest::StatusCode::OK => Ok(()),
        status => Err(format!("the server returned {status}; check the URL and its credentials")),
    }
}

/// Follows redirects itself: reqwest sends the credentials again if the second server redirects to itself.
async fn get_following_redirects(initial_url: &Url, requires_tls: bool) -> Result<reqwest::Response, String> {
    let (client, mut url) = (client().map_err(root_cause)?, initial_url.clone());
    for _ in 0..=REDIRECTS_MAX {
        let response = client.get(url.clone()).send().await.map_err(root_cause)?;
        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
        let Some(location) = location else { return Ok(response) };
        let next = url.join(&String::from_utf8_lossy(location.as_bytes()));
        url = next.map_err(|why| format!("the server redirects to an invalid URL: {why}"))?;
        // Mirrors often redirect to plain http, which is safe only with a checksum.
        if requires_tls && url.scheme() != "https" {
            return Err("the server redirects to unencrypted http; add --checksum to allow that".to_owned());
        }
        if url.origin() == initial_url.origin() {
            // Neither fails for a URL with a host.
            let _ = (url.set_username(initial_url.username()), url.set_password(initial_url.password()));
        }
    }
    Err(format!("the server redirects more than {REDIRECTS_MAX} times; check the URL"))
}

/// Uses the CAs and proxy variables of this machine.
fn client() -> reqwest::Result<reqwest::Client> {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots = roots.iter().filter_map(|root| Certificate::from_der(root).ok());
    // reqwest's own verifier fails on a machine without CAs, even for plain http.
    reqwest::Client::builder()
        .tls_certs_only(roots)
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(STALL_TIMEOUT)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .build()
}

/// The innermost error, without the URL.
fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let innermost = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source()).last();
    match innermost.map(ToString::to_string).unwrap_or_default() {
        cause if cause.contains("UnknownIssuer") => {
            "this machine does not trust the CA of the server; install it, or name it in SSL_CERT_FILE".to_owned()
        }
        cause => cause,
    }
}

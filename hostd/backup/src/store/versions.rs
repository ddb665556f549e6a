//! The S3 requests for object versions and Object Lock, which `object_store` lacks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_protocol::S3Location;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpErrorKind, HttpRequestBody, HttpService};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use roxmltree::{Document, Node};

use super::rate::RateLimit;
use super::s3::{Endpoint, RequestLimits};
use crate::error::{Error, Result};

/// What Signature Version 4 encodes.
const QUERY_RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH_RESERVED: &AsciiSet = &QUERY_RESERVED.remove(b'/');
const LIMITS: RequestLimits = RequestLimits::DEFAULT;
const RETRY_DELAY: Duration = Duration::from_secs(2);

pub(crate) struct VersionedBucket {
    endpoint: Endpoint,
    credential: AwsCredential,
}

#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub id: String,
    pub modified_at: Timestamp,
    pub is_delete_marker: bool,
    pub size_bytes: u64,
    pub etag: String,
}

/// A bucket's default retention.
pub(crate) struct LockPolicy {
    /// `COMPLIANCE` or `GOVERNANCE`.
    mode: &'static str,
    pub days: u32,
}

impl VersionedBucket {
    pub(crate) fn connect(location: &S3Location, proxy: Option<&str>) -> Result<Self> {
        let (key_id, secret_key) = (location.access_key_id.clone(), location.secret_access_key.0.clone());
        let endpoint = Endpoint::new(location, LIMITS, proxy, RateLimit::default())?;
        Ok(Self { endpoint, credential: AwsCredential { key_id, secret_key, token: None } })
    }

    /// The versions of each file, newest first. Omits the objects whose name no file of a repository has.
    pub(crate) fn list(&self, on_page: &dyn Fn()) -> Result<BTreeMap<String, Vec<Version>>> {
        let (prefix, mut files) = (self.object_key(""), BTreeMap::<String, Vec<Version>>::new());
        let (mut key_marker, mut version_marker) = (String::new(), String::new());
        loop {
            // Without the encoding, one object with a control character in its name makes the response invalid XML.
            let mut query = vec![("versions", ""), ("encoding-type", "url"), ("prefix", &prefix)];
            let markers = [("key-marker", key_marker.as_str()), ("version-id-marker", &version_marker)];
            query.extend(markers.into_iter().filter(|(_, marker)| !marker.is_empty()));
            let body = self.get_text("list the versions of", None, &query)?.ok_or_else(Error::no_repository)?;
            let document = parse_xml(&body)?;
            let root = document.root_element();
            let decode = |key: &str| match child_text(root, "EncodingType") {
                "url" => percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned(),
                _ => key.to_owned(),
            };
            for node in root.children().filter(|it| matches!(it.tag_name().name(), "Version" | "DeleteMarker")) {
                let key = decode(child_text(node, "Key"));
                let Some(name) = key.strip_prefix(&prefix).filter(|name| is_file_name(name)) else { continue };
                let versions = files.entry(name.to_owned()).or_default();
                // Some servers list the delete markers of a page after its versions.
                versions.insert(
                    if child_text(node, "IsLatest") == "true" { 0 } else { versions.len() },
                    parse_version(node)?,
                );
            }
            on_page();
            if child_text(root, "IsTruncated") != "true" {
                return Ok(files);
            }
            let next_markers =
                (decode(child_text(root, "NextKeyMarker")), child_text(root, "NextVersionIdMarker").to_owned());
            if next_markers.0.is_empty() || (&next_markers.0, &next_markers.1) == (&key_marker, &version_marker) {
                return Err(invalid_response("the listing does not advance"));
            }
            (key_marker, version_marker) = next_markers;
        }
    }

    /// `None` if the bucket has no Object Lock.
    pub(crate) fn lock_policy(&self) -> Result<Option<LockPolicy>> {
        let body = match self.get_text("read the Object Lock settings of", None, &[("object-lock", "")]) {
            Ok(Some(body)) => body,
            Err(error) if !error.is_unsupported => return Err(error),
            Ok(None) | Err(_) => return Ok(None),
        };
        let document = parse_xml(&body)?;
        let root = document.root_element();
        if child_text(root, "ObjectLockEnabled") != "Enabled" {
            return Ok(None);
        }
        let rule = root.descendants().find(|it| it.tag_name().name() == "DefaultRetention");
        let policy = rule.and_then(|rule| {
            let count = |unit| child_text(rule, unit).parse::<u32>().unwrap_or(0);
            let days = count("Days").max(count("Years").saturating_mul(365));
            (days > 0).then_some(LockPolicy { mode: lock_mode(rule)?, days })
        });
        policy.map(Some).ok_or_else(|| {
            Error::other("the bucket has Object Lock, but no default retention, so new files are not locked")
                .next_step("set a default retention on the bucket")
        })
    }

    /// A lock keeps its mode, and its end if that is later. Servers reject both changes, with different codes.
    pub(crate) fn lock(
        &self,
        name: &str,
        version: &Version,
        policy: &LockPolicy,
        retain_until: Timestamp,
    ) -> Result<()> {
        let query = [("retention", ""), ("versionId", version.id.as_str())];
        let put = |mode: &str| {
            let date = retain_until.strftime("%Y-%m-%dT%H:%M:%SZ");
            let body = format!(
                "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
                 <RetainUntilDate>{date}</RetainUntilDate></Retention>"
            );
            self.send(Method::PUT, "lock", Some(name), &query, body.into()).map(drop)
        };
        let Err(error) = put(policy.mode) else { return Ok(()) };
        let Ok(Some(body)) = self.get_text("read the lock of", Some(name), &query) else { return Err(error) };
        let document = parse_xml(&body)?;
        let current_retention = document.root_element();
        let current_end = child_text(current_retention, "RetainUntilDate").parse::<Timestamp>();
        match lock_mode(current_retention) {
            _ if current_end.is_ok_and(|current_end| current_end.as_second() >= retain_until.as_second()) => Ok(()),
            Some(mode) if mode != policy.mode => put(mode),
            _ => Err(error),
        }
    }

    pub(crate) fn remove_delete_marker(&self, name: &str, marker: &Version) -> Result<()> {
        self.send(Method::DELETE, "undelete", Some(name), &[("versionId", &marker.id)], Bytes::new()).map(drop)
    }

    /// Stores the content of a version as the newest one. Not every server can copy an object onto itself.
    pub(crate) fn rewrite(&self, name: &str, version: &Version) -> Result<()> {
        let content = self.send(Method::GET, "read", Some(name), &[("versionId", &version.id)], Bytes::new())?;
        self.send(Method::PUT, "write", Some(name), &[], content.ok_or_else(|| Error::missing_file(name))?).map(drop)
    }

    fn object_key(&self, name: &str) -> String {
        match self.endpoint.prefix.as_ref() {
            "" => name.to_owned(),
            prefix => format!("{prefix}/{name}"),
        }
    }

    fn get_text(&self, action: &str, name: Option<&str>, query: &[(&str, &str)]) -> Result<Option<String>> {
        let body = self.send(Method::GET, action, name, query, Bytes::new())?;
        Ok(body.map(|body| String::from_utf8_lossy(&body).into_owned()))
    }

    /// Addresses the bucket if there is no `name`. Returns `None` if the object or the setting does not exist.
    fn send(
        &self,
        method: Method,
        action: &str,
        name: Option<&str>,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Option<Bytes>> {
        let Endpoint { url, bucket, region, transport, runtime, .. } = &self.endpoint;
        let mut uri = format!("{}/{bucket}", url.origin().ascii_serialization());
        if let Some(name) = name {
            uri += &format!("/{}", utf8_percent_encode(&self.object_key(name), PATH_RESERVED));
        }
        for (position, (key, value)) in query.iter().enumerate() {
            let separator = if position == 0 { '?' } else { '&' };
            uri += &format!("{separator}{key}={}", utf8_percent_encode(value, QUERY_RESERVED));
        }
        let add_context =
            |error: Error| error.context(format_args!("failed to {action} {}", name.unwrap_or("the bucket")));
        let started = Instant::now();
        loop {
            let mut builder = http::Request::builder().method(method.clone()).uri(&uri);
            if !body.is_empty() {
                builder = builder.header("content-md5", BASE64_STANDARD.encode(Md5::digest(&body)));
            }
            let request = builder.body(HttpRequestBody::from(body.clone()));
            let mut request = request.map_err(|error| add_context(Error::invalid(error.to_string())))?;
            let sign_result = AwsAuthorizer::new(&self.credential, "s3", region).try_authorize(&mut request, None);
            sign_result.map_err(|error| add_context(Error::other(error.to_string())))?;
            let result = runtime.block_on(async {
                let response = transport.call(request).await?;
                let exists = response.status().is_success();
                response.into_body().bytes().await.map(|content| exists.then_some(content))
            });
            match result {
                Err(error) if error.kind() == HttpErrorKind::Request && started.elapsed() < LIMITS.retry_timeout => {
                    std::thread::sleep(RETRY_DELAY);
                }
                Err(error) => {
                    return Err(add_context(
                        Error::find_in(&error).unwrap_or_else(|| Error::unreachable(error.to_string())),
                    ));
                }
                Ok(content) => return Ok(content),
            }
        }
    }
}

fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.split('/').all(|part| !part.is_empty() && !part.starts_with('.') && part.bytes().all(is_plain))
}

fn invalid_response(cause: impl std::fmt::Display) -> Error {
    Error::unreachable(format!("the S3 server's response is invalid: {cause}"))
        .next_step("check that the server supports versioning and Object Lock")
}

fn parse_xml(body: &str) -> Result<Document<'_>> {
    let document = Document::parse(body).map_err(invalid_response)?;
    textfile::check_xml_depth(&document).map_err(invalid_response)?;
    Ok(document)
}

/// The text of a child element, or an empty one.
fn child_text<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    node.children().find(|it| it.tag_name().name() == name).and_then(|it| it.text()).unwrap_or_default()
}

fn lock_mode(node: Node<'_, '_>) -> Option<&'static str> {
    ["COMPLIANCE", "GOVERNANCE"].into_iter().find(|mode| *mode == child_text(node, "Mode"))
}

fn parse_version(node: Node<'_, '_>) -> Result<Version> {
    let is_delete_marker = node.tag_name().name() == "DeleteMarker";
    Ok(Version {
        id: child_text(node, "VersionId").to_owned(),
        modified_at: child_text(node, "LastModified").parse().map_err(invalid_response)?,
        is_delete_marker,
        size_bytes: if is_delete_marker { 0 } else { child_text(node, "Size").parse().map_err(invalid_response)? },
        etag: child_text(node, "ETag").to_owned(),
    })
}

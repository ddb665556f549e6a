//! A request, and the parts of its URL.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::fault::shortened;
use crate::{Fault, Format, ROOT, Result};

pub struct Request {
    pub method: String,
    /// The path from [`ROOT`] on, with the query.
    pub target: String,
    /// The `Accept` header.
    pub accept: String,
    pub body: Vec<u8>,
}

pub(crate) struct Url {
    pub(crate) segments: Vec<String>,
    pub(crate) parameters: BTreeMap<String, String>,
}

impl Request {
    /// Requests with the same name must not overlap, because they read a value and write it back. Power actions have
    /// none, so that fencing never waits.
    pub fn lock_name(&self) -> Option<String> {
        let segments = Url::parse(&self.target).ok().filter(|_| !["GET", "HEAD"].contains(&&*self.method))?.segments;
        match &segments[..] {
            [_, id, part, ..]
                if ["diskattachments", "nics", "cdroms", "graphicsconsoles", "numanodes", "backups", "quotas"]
                    .contains(&&**part) =>
            {
                Some(id.clone())
            }
            [collection, id] if collection == "vms" && self.method == "PUT" => Some(id.clone()),
            _ => segments.into_iter().find(|segment| segment == "affinitylabels"),
        }
    }

    pub(crate) fn format(&self) -> Format {
        Format::from_accept_header(&self.accept)
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// The pairs of a query or a form.
pub fn parse_form(text: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(&value.replace('+', " "))))
}

impl Url {
    /// Accepts what oVirt does: repeated slashes, the prefix `v4`, and matrix parameters such as `vms;max=5`.
    pub(crate) fn parse(target: &str) -> Result<Url> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (mut segments, mut pairs): (_, Vec<_>) = (Vec::new(), parse_form(query).collect());
        for segment in path.strip_prefix(ROOT).unwrap_or(path).split('/') {
            let mut parts = segment.split(';');
            segments.extend(parts.next().filter(|name| !name.is_empty()).map(|name| decode(name).to_lowercase()));
            pairs.extend(parts.flat_map(parse_form));
        }
        if segments.first().is_some_and(|first| first == "v4") {
            segments.remove(0);
        }
        let mut parameters = BTreeMap::new();
        for (name, value) in pairs {
            if parameters.insert(name.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
                return Err(Fault::bad_request(format!("the parameter `{}` has two values", shortened(&name))));
            }
        }
        Ok(Url { segments, parameters })
    }
}

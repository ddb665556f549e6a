//! Bounds on a definition, which may come from anywhere. Without them, time and memory grow with the square of its size.

use std::collections::BTreeSet;

use super::Node;
use crate::error::{Error, Result};

/// Bounds the time of the readers, which compare the elements of a list with each other. The longest real list has the
/// layers of all disks of an oVirt VM.
pub(crate) const MAX_CHILDREN: usize = 5000;
/// The key of a Kubernetes annotation has up to 317 bytes.
pub(super) const MAX_NAME_BYTES: usize = 320;
/// `PATH_MAX`. A value is copied for each device that refers to it, so readers do not get longer ones.
pub(super) const MAX_VALUE_BYTES: usize = 4096;
/// Bounds the notices: each node may become one, which has the node's whole path.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
const BYTES_PER_NODE: usize = 64;
/// roxmltree compares each attribute of an element with all earlier ones.
const MAX_ATTRIBUTES: usize = 256;
/// roxmltree copies all namespaces in scope to each element that declares one.
const MAX_PREFIXES: usize = 64;

fn limit_message(limit: usize, what: &str) -> String {
    format!("it has more than {limit} {what}")
}

impl Node {
    /// Every parser passes its root through this.
    pub(crate) fn enforce_limits(self, format: &'static str) -> Result<Node> {
        self.check_limits(0, &mut 0).map_err(|cause| Error::Syntax { format, cause })?;
        Ok(self)
    }

    fn check_limits(&self, parent_path_bytes: usize, expanded_bytes: &mut usize) -> std::result::Result<(), String> {
        let path_bytes = parent_path_bytes + 1 + self.name.len();
        *expanded_bytes += BYTES_PER_NODE + path_bytes;
        if self.name.len() > MAX_NAME_BYTES {
            Err(limit_message(MAX_NAME_BYTES, "bytes in the name of a setting"))
        } else if self.children.len() > MAX_CHILDREN {
            Err(limit_message(MAX_CHILDREN, "settings in one list"))
        } else if *expanded_bytes > MAX_EXPANDED_BYTES {
            Err(limit_message(MAX_EXPANDED_BYTES, "bytes of settings with their full paths"))
        } else {
            self.children.iter().try_for_each(|child| child.check_limits(path_bytes, expanded_bytes))
        }
    }
}

/// Checks what must be limited before the XML parser runs. Markup inside comments and CDATA counts too.
pub(super) fn check_markup(xml: &str) -> std::result::Result<(), String> {
    let mut prefixes = BTreeSet::new();
    // No attribute value can contain `<`.
    for tag in xml.split('<').filter(|tag| !tag.starts_with('!')) {
        for (index, name) in attribute_names(tag).enumerate() {
            prefixes.extend(name.split_once("xmlns:").map(|(_, prefix)| prefix));
            if index >= MAX_ATTRIBUTES {
                return Err(limit_message(MAX_ATTRIBUTES, "attributes in one element"));
            } else if prefixes.len() > MAX_PREFIXES {
                return Err(limit_message(MAX_PREFIXES, "namespace prefixes"));
            }
        }
    }
    Ok(())
}

/// The text before each quoted value, up to the end of the tag.
fn attribute_names(mut tag: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (name, rest) = tag.split_at(tag.find(['"', '\'', '>'])?);
        let quote = rest.chars().next().filter(|first| *first != '>')?;
        tag = rest[1..].split_once(quote)?.1;
        Some(name)
    })
}

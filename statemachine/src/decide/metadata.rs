//! The description, comment, tags and delete protection of a VM.

use std::collections::BTreeSet;

use super::{Context, Decided, validate};
use crate::command::VmMetadataChange;
use crate::event::VmMetadataChanged;
use crate::ids::VmId;
use crate::names;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::VmMetadata;

pub(super) const DESCRIPTION_MAX: usize = 1024;
const COMMENT_MAX: usize = 8192;
const TAGS_MAX: usize = 32;

pub(super) fn set(context: &Context<'_>, vm: VmId, change: &VmMetadataChange) -> Result<Decided, Rejection> {
    context.vm(vm)?;
    let before = context.state.vm_metadata.get(&vm).cloned().unwrap_or_default();
    let metadata = changed_metadata(&before, change)?;
    Ok(if metadata == before { Decided::nothing() } else { Decided::one(VmMetadataChanged { vm, metadata }) })
}

/// Applies and validates a change. The CLI calls it before it creates a VM, whose metadata is a second request.
pub fn changed_metadata(before: &VmMetadata, change: &VmMetadataChange) -> Result<VmMetadata, Rejection> {
    let description = change.description.as_ref().unwrap_or(&before.description).clone();
    validate::text("description", &description, DESCRIPTION_MAX)?;
    let comment = change.comment.as_ref().unwrap_or(&before.comment).replace("\r\n", "\n");
    check_comment(&comment)?;
    let mut tags = normalized_tags(change.tags.as_ref().unwrap_or(&before.tags))?;
    tags.extend(normalized_tags(&change.add_tags)?);
    let tags = &tags - &normalized_tags(&change.remove_tags)?;
    check_tag_count(&tags)?;
    let delete_protected = change.delete_protected.unwrap_or(before.delete_protected);
    Ok(VmMetadata { description, comment, tags, delete_protected })
}

/// Tags are in lower case, so that `Prod` and `prod` do not become two groups of VMs.
pub(super) fn normalized_tags(tags: &BTreeSet<String>) -> Result<BTreeSet<String>, Rejection> {
    check_tag_count(tags)?;
    tags.iter()
        .map(|tag| names::normalize_vm(&tag.trim().to_lowercase()).map_err(|why| validate::invalid("tag", why)))
        .collect()
}

fn check_tag_count(tags: &BTreeSet<String>) -> Result<(), Rejection> {
    match tags.len() <= TAGS_MAX {
        true => Ok(()),
        false => Err(validate::invalid("tags", reasons::too_many_tags(&TAGS_MAX))),
    }
}

/// Unlike other texts, a comment may have several lines.
pub(crate) fn check_comment(comment: &str) -> Result<(), Rejection> {
    validate::text("comment", &comment.replace(['\n', '\t'], " "), COMMENT_MAX)
}

//! Sets that Quorate's objects lack, such as the tags of a host. Each member is an annotation of the site.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use statemachine::state::Annotations;

use crate::Result;
use crate::call::{Call, annotation_key, with_prefix};

/// The name of a set. Its keys are below those of the object that has it, and are removed with them.
#[derive(Clone, Copy)]
pub(super) struct AnnotationSet(pub(super) &'static str);

impl AnnotationSet {
    /// For [`Call::annotate_site`].
    pub(super) fn annotation_patch(self, object: &str, member: &str, is_member: bool) -> Value {
        let AnnotationSet(set_name) = self;
        json!({annotation_key(object, &format!("{set_name}/{member}")): if is_member { "1" } else { "" }})
    }

    pub(super) fn members_of(self, annotations: &Annotations, object: &str) -> BTreeSet<String> {
        let AnnotationSet(set_name) = self;
        with_prefix(annotations, &annotation_key(object, &format!("{set_name}/")))
            .map(|(it, _)| it.to_owned())
            .collect()
    }

    /// The ids of the objects whose set has the member. Some may have been deleted through `/v1`.
    pub(super) fn objects_with_member(self, annotations: &Annotations, member: &str) -> BTreeSet<String> {
        let AnnotationSet(set_name) = self;
        let suffix = format!("/{set_name}/{member}");
        with_prefix(annotations, "ovirt/").filter_map(|(key, _)| Some(key.strip_suffix(&suffix)?.to_owned())).collect()
    }
}

/// Whether the request has a value for a list. An empty list is one, but not the link that an SDK sends back.
pub(super) fn has_list(call: &Call, path: &str, singular: &str) -> bool {
    let list = call.input.peek(path);
    !list.is_null() && (list.get("href").is_none() || list.get(singular).is_some())
}

/// Consumes a list of references. `None` if the request has none.
pub(super) async fn read_list(call: &Call, path: &str, singular: &str, collection: &str) -> Result<Option<Vec<Value>>> {
    if !has_list(call, path, singular) {
        return Ok(None);
    }
    let mut items = Vec::new();
    for path in call.input.element_paths(&format!("{path}/{singular}")) {
        items.push(call.required_reference(&path, collection).await?);
    }
    consume_list(call, path, singular).map(|()| Some(items))
}

/// Consumes a list whose items were read. Any other content would otherwise pass for an empty list.
pub(super) fn consume_list(call: &Call, path: &str, singular: &str) -> Result {
    let has_only_expected_elements = match call.input.take(path) {
        Value::Object(members) => members.keys().all(|name| name == singular || name == "href"),
        Value::Array(items) => items.is_empty(),
        rest => rest.as_str().is_some_and(|text| text.trim().is_empty()),
    };
    if has_only_expected_elements {
        Ok(())
    } else {
        Err(call.input.invalid(path, &format!("must contain only `{singular}` elements")))
    }
}

/// The closest DNS label to a name that is not taken.
pub(super) fn unique_dns_label(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let label = Some(super::dns_label(name)).filter(|it| !it.is_empty()).unwrap_or("unnamed".to_owned());
    let numbered = (2..).map(|number| format!("{label:.55}-{number}"));
    std::iter::once(label.clone()).chain(numbered).find(|it| !is_taken(it)).unwrap_or_default()
}

//! The SSH keys and options of users. They are annotations of the site, and have no effect.

use serde_json::{Value, json};

use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::stored::site_object_key;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const TYPE: &str = "user";
/// For each user and collection.
const ITEMS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;

pub(super) fn collections() -> Vec<Collection> {
    let settings = |name: &str, singular| {
        Collection::new(&format!("users/*/{name}"), singular, list)
            .on_add(add)
            .on_remove(|call: Call| async move { call.annotate_site(json!({key(&call, call.item.key()): ""})).await })
    };
    vec![settings("sshpublickeys", "ssh_public_key").on_update(update), settings("options", "user_option")]
}

fn key(call: &Call, name: &str) -> String {
    site_object_key(TYPE, call.parent.id(), &format!("{}/{name}", call.collection.singular))
}

fn is_option(call: &Call) -> bool {
    call.collection.singular == "user_option"
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (annotations, prefix) = (call.site_annotations().await?, key(&call, ""));
    let items = with_prefix(&annotations, &prefix).map(|(name, content)| {
        json!({
            "id": uuid_from_name(key(&call, name)), "_key": name, "name": is_option(&call).then_some(name), "content": content,
            "user": reference("users", call.parent.id()),
        })
    });
    Ok(items.collect())
}

async fn store(call: &Call, name: &str, content: String) -> Result {
    super::check_annotation(&call.input, "content", &content)?;
    // Every viewer of the site can read annotations.
    if content.contains("PRIVATE KEY") {
        return Err(call.input.invalid("content", "is a private key; send the public key"));
    }
    call.annotate_site(json!({key(call, name): content})).await
}

async fn add(call: Call) -> Result<String> {
    let name = if is_option(&call) { call.input.required("name")? } else { call.backend.new_id().to_string() };
    if name.len() > NAME_BYTES_MAX {
        return Err(call.input.invalid("name", &format!("must be at most {NAME_BYTES_MAX} bytes")));
    }
    let (existing, content) = (call.items().await?, call.input.required("content")?);
    if existing.iter().any(|it| it.key() == name || !is_option(&call) && it["content"] == content) {
        return Err(Fault::conflict("the user has this key or option already; remove it first"));
    }
    if existing.len() >= ITEMS_MAX {
        return Err(Fault::conflict(format!("a user can have {ITEMS_MAX} keys and as many options; remove one first")));
    }
    store(&call, &name, content).await.map(|()| uuid_from_name(key(&call, &name)))
}

async fn update(call: Call) -> Result {
    match call.input.trimmed_text("content")? {
        Some(content) => store(&call, call.item.key(), content).await,
        None => call.reject_unread_input(),
    }
}

//! The parameter `follow=nics,disk_attachments.disk`, which replaces links with their content.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::dispatch::resolve_path;
use crate::fault::shortened;
use crate::request::Url;
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result, Site};

const DEPTH_MAX: usize = 4;
/// The objects within one item. Links form cycles, so the depth alone does not bound the size.
const OBJECTS_MAX: usize = 10_000;
/// References that only some items have.
const OPTIONAL_LINKS: &str = "host vm cluster data_center template original_template instance_type vm_pool quota cpu_profile \
                        disk_profile vnic_profile network_filter qos network storage_domain user group parent";

#[derive(Default)]
pub(crate) struct Follow {
    links: BTreeMap<String, Follow>,
}

impl Follow {
    pub(crate) fn parse(text: &str) -> Result<Follow> {
        let mut root = Follow::default();
        for path in text.split(',').map(str::trim).filter(|path| !path.is_empty()) {
            if path.split('.').count() > DEPTH_MAX {
                return Err(Fault::bad_request(format!("`follow` can go {DEPTH_MAX} links deep")));
            }
            path.split('.').fold(&mut root, |node, name| node.links.entry(name.to_lowercase()).or_default());
        }
        Ok(root)
    }
}

pub(crate) async fn expand(mut item: Value, site: &Arc<Site>, follow: &Follow) -> Result<Value> {
    Expansion { site, object_count: AtomicUsize::new(0) }.expand(&mut item, follow).await.map(|()| item)
}

struct Expansion<'a> {
    site: &'a Arc<Site>,
    object_count: AtomicUsize,
}

impl Expansion<'_> {
    fn expand<'a>(&'a self, item: &'a mut Value, follow: &'a Follow) -> BoxFuture<'a, Result> {
        Box::pin(async move {
            if self.object_count.fetch_add(1, Ordering::Relaxed) > OBJECTS_MAX {
                let why =
                    format!("`follow` reaches more than {OBJECTS_MAX} objects from one item; request them separately");
                return Err(Fault::bad_request(why));
            }
            for (name, nested_follow) in &follow.links {
                let link = item["link"].elements().iter().position(|link| link["rel"] == name.replace('_', ""));
                if let Some(link) = link.and_then(|index| Some(item["link"].as_array_mut()?.remove(index))) {
                    let call = resolve_path(self.site, &Url::parse(link.text("href"))?.segments).await?;
                    let (mut items, plural) = (call.items().await?, call.collection.plural());
                    for item in &mut items {
                        self.expand(item, nested_follow).await?;
                    }
                    let element = if plural.replace('_', "") == name.replace('_', "") { &plural } else { name };
                    item[element] = json!({call.collection.singular: items});
                } else if item[name]["href"].is_string() {
                    self.resolve_reference(&mut item[name], nested_follow).await?;
                } else if let Some(list) = item.pointer_mut(&format!("/{name}/{}", name.trim_end_matches('s'))) {
                    for reference in list.as_array_mut().into_iter().flatten().filter(|it| it["href"].is_string()) {
                        self.resolve_reference(reference, nested_follow).await?;
                    }
                } else if !OPTIONAL_LINKS.split(' ').any(|optional| optional == name) {
                    return Err(Fault::bad_request(format!(
                        "cannot follow `{}`: there is no such link",
                        shortened(name)
                    )));
                }
            }
            Ok(())
        })
    }

    /// A reference to an object that the caller cannot see stays a reference.
    async fn resolve_reference(&self, reference: &mut Value, nested_follow: &Follow) -> Result {
        let segments = Url::parse(reference.text("href"))?.segments;
        let resolved = match &segments[..] {
            // `/v1` scans all VMs for one disk, so reading each disk of a long list would take quadratic time.
            [collection, id] if collection == "disks" => {
                resolve_path(self.site, &segments[..1]).await?.items_by_id(collection).await?.get(id).cloned()
            }
            _ => if_visible(resolve_path(self.site, &segments).await)?.map(|call| Value::clone(&call.item)),
        };
        let Some(item) = resolved else { return Ok(()) };
        *reference = item;
        self.expand(reference, nested_follow).await
    }
}

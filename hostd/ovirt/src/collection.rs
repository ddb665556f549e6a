//! The route table: collections and their handlers.

use std::sync::LazyLock;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::call::Call;
use crate::search::Fields;
use crate::wire::Tree;
use crate::{Result, resources};

pub(crate) type Handler<T> = Box<dyn Fn(Call) -> BoxFuture<'static, Result<T>> + Send + Sync>;

pub(crate) trait IntoHandler<T> {
    fn into_handler(self) -> Handler<T>;
}

impl<T, F, R> IntoHandler<T> for F
where
    F: Fn(Call) -> R + Send + Sync + 'static,
    R: Future<Output = Result<T>> + Send + 'static,
{
    fn into_handler(self) -> Handler<T> {
        Box::new(move |call| self(call).boxed())
    }
}

pub(crate) struct Collection {
    /// Such as `vms/*/nics`.
    pub(crate) path: String,
    /// The name of an item's element.
    pub(crate) singular: &'static str,
    /// An item may be a stub, which `get` completes when it is written. This bounds the memory of a long list.
    pub(crate) list: Handler<Vec<Value>>,
    /// Without it, an item is looked up in the list.
    pub(crate) get: Option<Handler<Value>>,
    /// Returns the id of the new item.
    pub(crate) add: Option<Handler<String>>,
    pub(crate) update: Option<Handler<()>>,
    pub(crate) remove: Option<Handler<()>>,
    /// Each returns further elements of its response.
    pub(crate) actions: Vec<(&'static str, Handler<Value>)>,
    pub(crate) search_fields: Fields,
    /// Elements with the same value in every item. A request may repeat them.
    pub(crate) constants: Value,
    /// Elements that `update` gets even if they have their current value.
    pub(crate) always_read: &'static [&'static str],
    /// The last path segments of the collections below an item.
    children: Vec<String>,
}

pub(crate) static COLLECTIONS: LazyLock<Vec<Collection>> = LazyLock::new(|| {
    let mut all = resources::collections();
    all.sort_by(|a, b| a.path.cmp(&b.path));
    let paths: Vec<_> = all.iter().map(|it| it.path.clone()).collect();
    for collection in &mut all {
        let below = paths.iter().filter_map(|path| path.rsplit_once("/*/")).filter(|(it, _)| *it == collection.path);
        collection.children = below.map(|(_, name)| name.to_owned()).collect();
    }
    all
});

pub(crate) fn stub(id: &str) -> Value {
    json!({"id": id, "_stub": true})
}

impl Collection {
    pub(crate) fn find(path: &str) -> Option<&'static Collection> {
        COLLECTIONS.binary_search_by(|it| it.path.as_str().cmp(path)).ok().map(|index| &COLLECTIONS[index])
    }

    /// The collection of a type that is nearest to the root. Others select or assign its items.
    pub(crate) fn canonical_for(singular: &str) -> Option<&'static Collection> {
        COLLECTIONS.iter().filter(|it| it.singular == singular).min_by_key(|it| it.path.matches('/').count())
    }

    pub(crate) fn new(path: &str, singular: &'static str, list: impl IntoHandler<Vec<Value>>) -> Collection {
        Collection {
            path: path.to_owned(),
            singular,
            list: list.into_handler(),
            get: None,
            add: None,
            update: None,
            remove: None,
            actions: Vec::new(),
            search_fields: &[],
            constants: json!({}),
            always_read: &[],
            children: Vec::new(),
        }
    }

    pub(crate) fn on_get(self, handler: impl IntoHandler<Value>) -> Collection {
        Collection { get: Some(handler.into_handler()), ..self }
    }

    pub(crate) fn on_add(self, handler: impl IntoHandler<String>) -> Collection {
        Collection { add: Some(handler.into_handler()), ..self }
    }

    pub(crate) fn on_update(self, handler: impl IntoHandler<()>) -> Collection {
        Collection { update: Some(handler.into_handler()), ..self }
    }

    pub(crate) fn on_remove(self, handler: impl IntoHandler<()>) -> Collection {
        Collection { remove: Some(handler.into_handler()), ..self }
    }

    pub(crate) fn action(self, name: &'static str, handler: impl IntoHandler<()>) -> Collection {
        let handler = handler.into_handler();
        self.action_with_result(name, move |call| handler(call).map(|result| result.map(|()| json!({}))))
    }

    pub(crate) fn action_with_result(mut self, name: &'static str, handler: impl IntoHandler<Value>) -> Collection {
        self.actions.push((name, handler.into_handler()));
        self
    }

    pub(crate) fn with_search_fields(self, search_fields: Fields) -> Collection {
        Collection { search_fields, ..self }
    }

    pub(crate) fn constants(self, constants: Value) -> Collection {
        Collection { constants, ..self }
    }

    pub(crate) fn always_read(self, always_read: &'static [&'static str]) -> Collection {
        Collection { always_read, ..self }
    }

    pub(crate) fn plural(&self) -> String {
        // The misspelling is in oVirt's schema, and so in the SDKs.
        if self.singular == "operating_system" {
            return "operation_systems".to_owned();
        }
        self.singular.strip_suffix("cy").map_or(format!("{}s", self.singular), |stem| format!("{stem}cies"))
    }

    /// Adds what all items have. `base` is the `href` of the collection.
    pub(crate) fn complete_item(&self, base: &str, item: Value) -> Value {
        let mut item = self.constants.clone().merged(item);
        let href = format!("{base}/{}", item.id());
        let link = |name: &str| json!({"href": format!("{href}/{name}"), "rel": name});
        let links: Vec<_> =
            self.children.iter().filter(|name| item["_without_link"] != **name).map(|it| link(it)).collect();
        if !links.is_empty() {
            item["link"] = links.into();
        }
        if !self.actions.is_empty() {
            item.set("actions/link", self.actions.iter().map(|(name, _)| link(name)).collect::<Vec<_>>());
        }
        item["href"] = href.into();
        item
    }
}

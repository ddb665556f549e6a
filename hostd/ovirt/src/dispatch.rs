//! Finds the handler of a request, and renders its result.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Value, json};

use crate::call::{Call, ItemIdentity};
use crate::collection::{Collection, Handler};
use crate::input::Input;
use crate::listing::{self, Query};
use crate::request::Url;
use crate::stored::{self, RequestedElements};
use crate::wire::{self, Tree};
use crate::{Fault, Format, Request, Result, Site, aliases, resources};

const VIEWER_FILE_MEDIA_TYPE: &str = "application/x-virt-viewer";

pub struct Reply {
    pub status: u16,
    pub media_type: &'static str,
    pub body: String,
    /// The rest of a long list. After an error the connection must be aborted.
    pub remaining_chunks: Option<BoxStream<'static, Result<String>>>,
    /// The matched pattern, as a label for metrics.
    pub route: &'static str,
}

impl Reply {
    pub(crate) fn new(status: u16, format: Format, body: String) -> Reply {
        Reply { status, media_type: format.media_type(), body, remaining_chunks: None, route: "" }
    }
}

/// Answers one request of an authenticated caller. A write can take several steps, so the future must not be dropped.
pub fn handle(site: Arc<Site>, request: Request) -> BoxFuture<'static, Reply> {
    Box::pin(async move {
        let (format, url) = (request.format(), Url::parse(&request.target));
        let route = url.as_ref().ok().and_then(|url| Route::from_segments(&url.segments));
        let reply = async { respond(&site, &request, url?).await }.await.unwrap_or_else(|mut fault| {
            // Clients conclude from a 404 that a deletion has succeeded.
            if fault.status == 404 && route.is_some() && !site.environment.is_state_current {
                fault = listing::stale_state_fault();
            }
            let body = match route {
                Some(Route::Action(..)) => {
                    format.document("action", &json!({"status": "failed", "fault": fault.tree()}))
                }
                _ => fault.render(format),
            };
            Reply::new(fault.status, format, body)
        });
        Reply { route: route.map_or("", |route| &route.collection().path), ..reply }
    })
}

#[derive(Clone, Copy)]
enum Route {
    List(&'static Collection),
    Item(&'static Collection),
    Action(&'static Collection, &'static Handler<Value>),
}

pub(crate) fn route_pattern(segments: &[String]) -> String {
    segments.iter().step_by(2).map(String::as_str).collect::<Vec<_>>().join("/*/")
}

impl Route {
    fn from_segments(segments: &[String]) -> Option<Route> {
        let (last, parent_segments) = segments.split_last()?;
        match Collection::find(&route_pattern(segments)) {
            matched if segments.len().is_multiple_of(2) => matched.map(Route::Item),
            Some(collection) => Some(Route::List(collection)),
            None => {
                let collection = Collection::find(&route_pattern(parent_segments))?;
                collection.actions.iter().find(|(name, _)| name == last).map(|(_, it)| Route::Action(collection, it))
            }
        }
    }

    fn collection(self) -> &'static Collection {
        let (Route::List(collection) | Route::Item(collection) | Route::Action(collection, _)) = self;
        collection
    }
}

/// Reads each object on the path, so a handler gets only objects that exist and that the caller sees.
pub(crate) async fn resolve_path(site: &Arc<Site>, segments: &[String]) -> Result<Call> {
    let mut call = Call::new(site, segments.first().map_or("", String::as_str), Arc::default())?;
    for (index, segment) in segments.iter().enumerate().skip(1) {
        call = match index % 2 {
            1 => call.with_item(call.find_item(segment).await?),
            _ => call.child(call.item.clone(), segment)?,
        };
    }
    Ok(call)
}

async fn respond(site: &Arc<Site>, request: &Request, mut url: Url) -> Result<Reply> {
    let aliases = site.aliases().await?;
    aliases.to_native.translate_segments(&mut url.segments);
    let type_name = Route::from_segments(&url.segments).map_or("", |route| route.collection().singular);
    url.parameters.values_mut().for_each(|value| *value = aliases.to_native.translate_text(type_name, value));
    let (format, segments) = (request.format(), &url.segments[..]);
    let method = if request.method == "HEAD" { "GET" } else { &request.method };
    let unsupported = |status| {
        let path = crate::fault::shortened(&route_pattern(segments));
        Fault::new(status, format!("Quorate does not support {method} on `{path}`; the manual lists the routes"))
    };
    let document = |status, name, tree| document(site, format, status, name, tree);
    let input = |root| -> Result<Input> {
        let mut tree = wire::parse(&request.body, root)?;
        aliases.to_native.translate_tree(root, &mut tree);
        Ok(input(tree, &url, root))
    };
    if segments.is_empty() && method == "GET" {
        return document(200, "api", resources::root::describe(site).await?).await;
    }
    // Not 404, which a client would take for "already deleted" or "none".
    let route = Route::from_segments(segments).ok_or_else(|| unsupported(501))?;
    // A change is derived from what this host reads, such as the disks to delete with a VM.
    if method != "GET" && !site.environment.is_state_current {
        return Err(Fault::new(503, "this host cannot reach the leader, so nothing was changed; try again"));
    }
    let (collection, complete) = (route.collection(), json!({"status": "complete"}));
    let name = collection.singular;
    match (method, route) {
        ("GET", Route::List(_)) => {
            let query = Arc::new(Query::parse(&url, collection, site.environment.now)?);
            let mut call = resolve_path(site, segments).await?;
            call.query = query;
            listing::reply(call, format).await
        }
        ("GET", Route::Item(_)) => {
            let (query, call) =
                (Query::parse(&url, collection, site.environment.now)?, resolve_path(site, segments).await?);
            if name == "graphics_console" && request.accept.contains(VIEWER_FILE_MEDIA_TYPE) {
                let file = resources::consoles::viewer_file(&call)?;
                return Ok(Reply { media_type: VIEWER_FILE_MEDIA_TYPE, ..Reply::new(200, format, file) });
            }
            document(200, name, listing::expand_item(&call, Value::clone(&call.item), &query).await?).await
        }
        ("POST", Route::List(Collection { add: Some(add), .. })) => {
            let mut call = resolve_path(site, segments).await?;
            call.input = input(name)?;
            // A device's alias would outlive its VM, and fill the site's annotations.
            let id = wire::parse(&request.body, name)?.id().parse::<uuid::Uuid>().ok();
            let id = id.filter(|_| segments.len() == 1 || !["vms", "templates"].contains(&&*segments[0]));
            call.identity = ItemIdentity::with_requested_id(id.map(|id| id.to_string()));
            document(201, name, create(call, add, segments).await?).await
        }
        ("PUT", Route::Item(Collection { update: Some(update), .. })) => {
            let mut call = resolve_path(site, segments).await?;
            call.input = input(name)?;
            document(200, name, update_item(call, update, segments).await?).await
        }
        ("DELETE", Route::Item(Collection { remove: Some(remove), .. })) => {
            let mut call = resolve_path(site, segments).await?;
            call.input = input("action")?;
            remove(call.clone()).await?;
            stored::delete_stored_elements(&call).await?;
            document(200, "action", complete).await
        }
        ("POST", Route::Action(_, action)) => {
            let mut call = resolve_path(site, &segments[..segments.len() - 1]).await?;
            call.input = input("action")?;
            let result = action(call.clone()).await?;
            call.reject_unread_input()?;
            document(200, "action", complete.merged(result)).await
        }
        _ => Err(unsupported(405)),
    }
}

async fn document(site: &Site, format: Format, status: u16, name: &'static str, mut tree: Value) -> Result<Reply> {
    site.aliases().await?.to_public.translate_tree(name, &mut tree);
    Ok(Reply::new(status, format, format.document(name, &tree)))
}

fn input(mut tree: Value, url: &Url, root: &str) -> Input {
    for (name, value) in &url.parameters {
        // As in oVirt, a flag without a value is true.
        tree[format!("?{name}")] = if value.is_empty() { "true" } else { value }.into();
    }
    let input = Input::for_type(root, tree);
    input.ignore_elements(&["?async", "async", "?correlation_id", "?filter", "filter", "?all_content"]);
    input
}

/// Returns the new item of the collection at `segments`.
async fn create(mut call: Call, add: &Handler<String>, segments: &[String]) -> Result<Value> {
    let (name, id) = (call.collection.singular, call.identity.requested_id.as_ref().map(|_| call.input.peek("id")));
    // Go's client names the VM that it adds to.
    let implied_fields = json!({"id": id, "vm": (segments[0] == "vms").then_some(&*call.parent)});
    call.expected = Arc::new(call.collection.constants.clone().merged(implied_fields));
    let requested = RequestedElements::read(&call.input, name)?;
    requested.check_creation(&call).await?;
    let id = add(call.clone()).await?;
    let partial_creation_fault =
        |it: Fault| Fault { detail: format!("{name} {id} was created, but: {}", it.detail), ..it };
    if let Some(alias) = call.requested_alias() {
        aliases::record(&call, name, &id, alias, false).await.map_err(partial_creation_fault)?;
    }
    store_and_reload(&call, &requested, &[segments, std::slice::from_ref(&id)].concat())
        .await
        .map_err(partial_creation_fault)
}

/// Returns the changed item.
async fn update_item(mut call: Call, update: &Handler<()>, segments: &[String]) -> Result<Value> {
    let requested = RequestedElements::read(&call.input, call.collection.singular)?;
    let mut unchanged_candidates = Value::clone(&call.item);
    if let Some(members) = unchanged_candidates.as_object_mut() {
        members.retain(|name, _| !call.collection.always_read.contains(&&**name));
    }
    call.input.drop_unchanged(&unchanged_candidates);
    call.expected = call.item.clone();
    requested.write_if_changed(&call, true).await?;
    update(call.clone()).await?;
    let mut segments = segments.to_vec();
    if let Some(id) = call.identity.new_id.get().filter(|id| *id != call.item.id()) {
        aliases::follow_rename(&call, id).await?;
        segments.pop();
        segments.push(id.clone());
    }
    store_and_reload(&call, &requested, &segments).await
}

/// Writes the stored elements after the handler, and returns the item at `segments`.
async fn store_and_reload(call: &Call, requested: &RequestedElements, segments: &[String]) -> Result<Value> {
    // A handler that had nothing to write has not checked the input.
    call.reject_unread_input()?;
    // The parent is read again, because some lists are part of it.
    let mut located = resolve_path(call, segments).await?;
    if requested.write_if_changed(&located, false).await? {
        located = resolve_path(call, segments).await?;
    }
    Ok(Value::clone(&located.item))
}

//! Finds the handler of a request, and renders its result.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Value, json};

use crate::call::{Call, annotation_key, with_prefix};
use crate::collection::{Collection, Handler};
use crate::input::Input;
use crate::listing::{self, Query};
use crate::request::Url;
use crate::wire::{self, Tree};
use crate::{Fault, Format, Request, Result, Site, follow, resources};

const VIEWER_FILE: &str = "application/x-virt-viewer";

pub struct Reply {
    pub status: u16,
    pub media_type: &'static str,
    pub body: String,
    /// The rest of a long list. After an error the connection must be aborted.
    pub rest: Option<BoxStream<'static, Result<String>>>,
    /// The matched pattern, as a label for metrics.
    pub route: &'static str,
}

impl Reply {
    pub(crate) fn new(status: u16, format: Format, body: String) -> Reply {
        Reply { status, media_type: format.media_type(), body, rest: None, route: "" }
    }
}

/// Answers one request of an authenticated caller. A write can take several steps, so the future must not be dropped.
pub fn handle(site: Arc<Site>, request: Request) -> BoxFuture<'static, Reply> {
    Box::pin(async move {
        let (format, url) = (request.format(), Url::parse(&request.target));
        let route = url.as_ref().ok().and_then(|url| Route::of(&url.segments));
        let reply = async { respond(&site, &request, url?).await }.await.unwrap_or_else(|mut fault| {
            // Clients conclude from a 404 that a deletion has succeeded.
            if fault.status == 404 && route.is_some() && !site.environment.is_current {
                fault = listing::stale();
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

fn pattern(segments: &[String]) -> String {
    segments.iter().step_by(2).map(String::as_str).collect::<Vec<_>>().join("/*/")
}

impl Route {
    fn of(segments: &[String]) -> Option<Route> {
        let (last, before) = segments.split_last()?;
        match Collection::find(&pattern(segments)) {
            found if segments.len().is_multiple_of(2) => found.map(Route::Item),
            Some(collection) => Some(Route::List(collection)),
            None => {
                let collection = Collection::find(&pattern(before))?;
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
pub(crate) async fn locate(site: &Arc<Site>, segments: &[String]) -> Result<Call> {
    let mut call = Call::new(site, segments.first().map_or("", String::as_str), Arc::default())?;
    for (index, segment) in segments.iter().enumerate().skip(1) {
        call = match index % 2 {
            1 => call.with_item(call.find_item(segment).await?),
            _ => call.child(call.item.clone(), segment)?,
        };
    }
    Ok(call)
}

async fn respond(site: &Arc<Site>, request: &Request, url: Url) -> Result<Reply> {
    let (format, segments) = (request.format(), &url.segments[..]);
    let method = if request.method == "HEAD" { "GET" } else { &request.method };
    let unsupported = |status| {
        let path = crate::fault::shortened(&pattern(segments));
        Fault::new(status, format!("Quorate does not support {method} on `{path}`; the manual lists the routes"))
    };
    let document = |status, name, tree: &Value| Ok(Reply::new(status, format, format.document(name, tree)));
    if segments.is_empty() && method == "GET" {
        return document(200, "api", &resources::root::describe(site).await?);
    }
    // Not 404, which a client would take for "already deleted" or "none".
    let route = Route::of(segments).ok_or_else(|| unsupported(501))?;
    // A change is derived from what this host reads, such as the disks to delete with a VM.
    if method != "GET" && !site.environment.is_current {
        return Err(Fault::new(503, "this host cannot reach the leader, so nothing was changed; try again"));
    }
    let (collection, complete) = (route.collection(), json!({"status": "complete"}));
    let name = collection.singular;
    match (method, route) {
        ("GET", Route::List(_)) => {
            let query = Arc::new(Query::parse(&url, collection)?);
            let mut call = locate(site, segments).await?;
            call.query = query;
            listing::reply(call, format).await
        }
        ("GET", Route::Item(_)) => {
            let (query, call) = (Query::parse(&url, collection)?, locate(site, segments).await?);
            if name == "graphics_console" && request.accept.contains(VIEWER_FILE) {
                let file = resources::consoles::viewer_file(&call)?;
                return Ok(Reply { media_type: VIEWER_FILE, ..Reply::new(200, format, file) });
            }
            document(200, name, &follow::expand(Value::clone(&call.item), site, &query.follow).await?)
        }
        ("POST", Route::List(Collection { add: Some(add), .. })) => {
            let mut call = locate(site, segments).await?;
            call.input = input(request, &url, name)?;
            // Go's client names the VM that it adds to.
            let owner = json!({"vm": (segments[0] == "vms").then_some(&*call.parent)});
            let annotated = expect(&mut call, collection.constants.clone().merged(owner))?;
            let id = add(call.clone()).await?;
            annotate(&call, &id, annotated).await?;
            // The parent is read again, because some lists are part of it.
            document(201, name, &locate(site, segments).await?.find_item(&id).await?)
        }
        ("PUT", Route::Item(Collection { update: Some(update), .. })) => {
            let mut call = locate(site, segments).await?;
            call.input = input(request, &url, name)?;
            let current = Value::clone(&call.item);
            let mut droppable = current.clone();
            droppable
                .as_object_mut()
                .into_iter()
                .for_each(|it| it.retain(|name, _| !collection.always_read.contains(&&**name)));
            call.input.drop_unchanged(&droppable);
            let annotated = expect(&mut call, current)?;
            update(call.clone()).await?;
            annotate(&call, call.item.id(), annotated).await?;
            document(200, name, &locate(site, segments).await?.item)
        }
        ("DELETE", Route::Item(Collection { remove: Some(remove), .. })) => {
            let mut call = locate(site, segments).await?;
            call.input = input(request, &url, "action")?;
            remove(call.clone()).await?;
            if !collection.annotated.is_empty() {
                forget(&call).await?;
            }
            document(200, "action", &complete)
        }
        ("POST", Route::Action(_, action)) => {
            let mut call = locate(site, &segments[..segments.len() - 1]).await?;
            call.input = input(request, &url, "action")?;
            let result = action(call.clone()).await?;
            call.finish_input()?;
            document(200, "action", &complete.merged(result))
        }
        _ => Err(unsupported(405)),
    }
}

fn input(request: &Request, url: &Url, root: &str) -> Result<Input> {
    let mut tree = wire::parse(&request.body, root)?;
    for (name, value) in &url.parameters {
        // As in oVirt, a flag without a value is true.
        tree[format!("?{name}")] = if value.is_empty() { "true" } else { value }.into();
    }
    let input = Input::new(tree);
    input.accept_hints(&["?async", "async", "?correlation_id", "?filter", "filter", "?all_content"]);
    Ok(input)
}

/// Sets what the handler may leave unread. Returns the annotated elements of the input.
fn expect(call: &mut Call, mut expected: Value) -> Result<Vec<(&'static str, String)>> {
    let paths = call.collection.annotated.iter().copied();
    let annotated: Vec<_> = paths.filter_map(|path| Some((path, call.input.peek(path).scalar()?))).collect();
    for (path, value) in &annotated {
        resources::check_annotation(&call.input, path, value)?;
        expected.set(path, value.as_str());
    }
    call.expected = Arc::new(expected);
    Ok(annotated)
}

async fn annotate(call: &Call, id: &str, values: Vec<(&'static str, String)>) -> Result {
    call.annotate_site(values.into_iter().map(|(path, value)| (annotation_key(id, path), value)).collect()).await
}

/// A user who may delete the object but not annotate the site leaves the annotations behind.
async fn forget(call: &Call) -> Result {
    let (all, prefix) = (call.site_annotations().await?, annotation_key(call.item.id(), ""));
    let removed = with_prefix(&all, &prefix).map(|(path, _)| (format!("{prefix}{path}"), "")).collect();
    crate::site::if_visible(call.annotate_site(removed).await).map(drop)
}

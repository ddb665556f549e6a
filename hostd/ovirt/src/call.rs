//! What a handler gets: the site, the objects that the path names, and the input.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hostd_api::storage::{JobStatus, JobView};
use hostd_api::write::WriteResponse;
use serde_json::{Value, json};
use statemachine::Seq;
use statemachine::state::Annotations;
use statemachine::storage::JobKind;

use crate::collection::Collection;
use crate::fault::shortened;
use crate::input::Input;
use crate::listing::Query;
use crate::resources::ZERO_ID;
use crate::site::decode;
use crate::wire::Tree;
use crate::{Fault, ROOT, Result, Site, aliases, stored};

/// How long a request waits for a job whose object shows that it is locked. Most failures come early.
pub(crate) const JOB_START_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a job whose progress clients cannot poll.
pub(crate) const JOB_FINISH_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// How long a write waits for merges that lock its object. A client may give up on a longer request.
const MERGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Call {
    site: Arc<Site>,
    pub(crate) collection: &'static Collection,
    /// The item that the collection is below, or `null`.
    pub(crate) parent: Arc<Value>,
    /// The item that the path names, or `null`. For `get` it has only its id.
    pub(crate) item: Arc<Value>,
    pub(crate) input: Input,
    /// What the unread part of the input may repeat.
    pub(crate) expected: Arc<Value>,
    pub(crate) query: Arc<Query>,
    pub(crate) identity: Arc<ItemIdentity>,
}

/// What a write does to the id of its item.
#[derive(Default)]
pub(crate) struct ItemIdentity {
    /// The `id` of a `POST`. It becomes an alias unless the handler reads it.
    pub(crate) requested_id: Option<String>,
    is_checked: OnceLock<()>,
    pub(crate) new_id: OnceLock<String>,
}

impl ItemIdentity {
    pub(crate) fn with_requested_id(id: Option<String>) -> Arc<ItemIdentity> {
        Arc::new(ItemIdentity { requested_id: id, ..ItemIdentity::default() })
    }
}

impl Deref for Call {
    type Target = Arc<Site>;

    fn deref(&self) -> &Arc<Site> {
        &self.site
    }
}

/// The key of the site's annotation with an element of the object `id`.
pub(crate) fn annotation_key(id: &str, path: &str) -> String {
    format!("ovirt/{id}/{path}")
}

/// The annotations whose keys start with `prefix`, by the rest of their keys.
pub(crate) fn with_prefix<'a>(
    annotations: &'a Annotations,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    annotations
        .range(prefix.to_owned()..)
        .map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
}

impl Call {
    pub(crate) fn new(site: &Arc<Site>, path: &str, parent: Arc<Value>) -> Result<Call> {
        let why = || format!("Quorate does not support {ROOT}/{}; the manual lists the routes", shortened(path));
        let collection = Collection::find(path).ok_or_else(|| Fault::new(404, why()))?;
        let (item, input, expected, query, identity) = Default::default();
        Ok(Call { site: site.clone(), collection, parent, item, input, expected, query, identity })
    }

    /// The collection `name` below `item`.
    pub(crate) fn child(&self, item: Arc<Value>, name: &str) -> Result<Call> {
        Call::new(self, &format!("{}/*/{name}", self.collection.path), item)
    }

    pub(crate) fn with_item(&self, item: Value) -> Call {
        Call { item: Arc::new(item), ..self.clone() }
    }

    /// For the handler of another collection, which gets one element of the input. That may repeat `item`.
    pub(crate) fn for_element(&self, path: &str, item: Value) -> Call {
        let item = Arc::new(item);
        Call { input: self.input.part(path), expected: item.clone(), item, identity: Arc::default(), ..self.clone() }
    }

    async fn complete_items(&self, mut items: Vec<Value>) -> Result<Vec<Value>> {
        let name = self.collection.path.rsplit('/').next().unwrap_or_default();
        let base = format!("{}/{name}", self.parent["href"].as_str().unwrap_or(ROOT));
        for item in items.iter_mut().filter(|item| item["_stub"].is_null()) {
            *item = self.collection.complete_item(&base, item.take());
        }
        stored::add_stored_elements(self, &mut items).await.map(|()| items)
    }

    pub(crate) async fn items(&self) -> Result<Vec<Value>> {
        self.complete_items((self.collection.list)(self.clone()).await?).await
    }

    pub(crate) async fn find_item(&self, id: &str) -> Result<Value> {
        let matches = match &self.collection.get {
            Some(get) => self.complete_items(vec![get(self.with_item(json!({"id": id}))).await?]).await?,
            None if self.parent.is_null() => {
                self.items_by_id(&self.collection.path).await?.get(id).cloned().into_iter().collect()
            }
            None => self.items().await?,
        };
        // `/v1` also accepts names, and prefers them.
        let matches = matches.into_iter().find(|item| item.id().eq_ignore_ascii_case(id) || item["_native_id"] == id);
        matches.ok_or_else(|| Fault::not_found(self.collection.singular, id))
    }

    /// Whether the caller sees an object of this type, below any parent.
    pub(crate) async fn exists(&self, type_name: &str, id: &str) -> Result<bool> {
        let mut names = Collection::canonical_for(type_name).map_or(type_name, |home| &home.path).split("/*/");
        let mut calls = vec![Call::new(self, names.next().unwrap_or(type_name), Arc::default())?];
        for name in names.collect::<Vec<_>>() {
            for call in std::mem::take(&mut calls) {
                for item in call.items().await? {
                    calls.push(call.child(Arc::new(item), name)?);
                }
            }
        }
        for call in calls {
            match call.find_item(id).await {
                Err(Fault { status: 404, .. }) => {}
                result => return result.map(|_| true),
            }
        }
        Ok(false)
    }

    /// For a rename that changes an id which is derived from the name. The client's id becomes an alias.
    pub(crate) fn record_new_id(&self, id: &str) {
        self.identity.new_id.get_or_init(|| id.to_owned());
    }

    /// The `id` of a `POST`, if the handler has not read it.
    pub(crate) fn requested_alias(&self) -> Option<&str> {
        self.identity.requested_id.as_deref().filter(|_| self.input.has("id"))
    }

    /// The items of a top-level collection by id.
    pub(crate) async fn items_by_id(&self, path: &str) -> Result<Arc<BTreeMap<String, Value>>> {
        let load = async {
            let items = Call::new(self, path, Arc::default())?.items().await?;
            Ok(items.into_iter().map(|item| (item.id().to_owned(), item)).collect())
        };
        self.cached(&format!("all {path}"), load).await
    }

    pub(crate) async fn items_where(&self, path: &str, predicate: impl Fn(&Value) -> bool) -> Result<Vec<Value>> {
        Ok(self.items_by_id(path).await?.values().filter(|item| predicate(item)).cloned().collect())
    }

    /// An item of a top-level collection.
    pub(crate) async fn lookup(&self, path: &str, id: &str) -> Result<Value> {
        Call::new(self, path, Arc::default())?.find_item(id).await
    }

    /// Consumes the element `path`, which refers to an item of `collection` by id or name.
    pub(crate) async fn optional_reference(&self, path: &str, collection: &str) -> Result<Option<Value>> {
        let reference = self.input.take(path);
        if reference.is_null() || reference == "" || reference == json!({}) {
            return Ok(None);
        }
        let result = self.resolve(&reference, collection).await.map_err(|fault| match fault.status {
            400 | 404 => self.input.invalid(path, &format!("is invalid: {}", fault.detail)),
            _ => fault,
        });
        result.map(Some)
    }

    pub(crate) async fn required_reference(&self, path: &str, collection: &str) -> Result<Value> {
        self.optional_reference(path, collection).await?.ok_or_else(|| self.input.missing(path))
    }

    /// Consumes a reference that an update cannot change.
    pub(crate) async fn require_unchanged(&self, path: &str, collection: &str) -> Result {
        match self.optional_reference(path, collection).await?.is_none_or(|it| it.id() == self.item[path].id()) {
            true => Ok(()),
            false => Err(self.input.invalid(path, "cannot be changed")),
        }
    }

    /// For a body that is itself a reference, as when a tag is assigned.
    pub(crate) async fn body_as_reference(&self, collection: &str) -> Result<Value> {
        let reference = json!({"id": self.input.trimmed_text("id")?, "name": self.input.trimmed_text("name")?});
        let item = self.resolve(&reference, collection).await?;
        self.input.drop_unchanged(&item);
        Ok(item)
    }

    async fn resolve(&self, reference: &Value, collection: &str) -> Result<Value> {
        let name = reference.text("name").trim();
        if !reference.id().is_empty() {
            return self.lookup(collection, &reference.id().to_lowercase()).await;
        }
        if name.is_empty() {
            return Err(Fault::bad_request("a reference needs one id or name"));
        }
        if collection == "vms" {
            let vm: Value = self.read_item(&format!("vms/{}", crate::site::percent_encoded(name))).await?;
            return self.lookup(collection, vm.id()).await;
        }
        let mut candidates = self.items_where(collection, |it| it["name"] == name || it.key() == name).await?;
        // Further elements narrow the choice. Without them, the name of a template means its first version.
        let other_fields = Input::new(reference.clone().merged(json!({"name": null})));
        candidates.retain(|it| {
            other_fields.reject_unread(it).is_ok() && (other_fields.has("version") || it["_is_later_version"] != true)
        });
        match candidates.pop() {
            Some(item) if candidates.is_empty() => Ok(item),
            Some(_) => Err(Fault::bad_request(format!("several {collection} have that name; use the id"))),
            None => {
                Err(Fault::new(404, format!("none of the {collection} matches the reference to {}", shortened(name))))
            }
        }
    }

    pub(crate) fn reject_unread_input(&self) -> Result {
        self.input.reject_unread(&self.expected)
    }

    /// Before a [`Call::for_element`] writes, which checks only its own element.
    pub(crate) fn reject_unread_input_except(&self, name: &str) -> Result {
        let mut expected = Value::clone(&self.expected);
        expected[name] = self.input.peek(name);
        self.input.reject_unread(&expected)
    }

    /// Every write goes through here, so a request with an unsupported element changes nothing.
    pub(crate) async fn write_raw(&self, method: &str, path: &str, body: Value) -> Result<Vec<u8>> {
        self.reject_unread_input()?;
        if let Some(alias) = self.requested_alias().filter(|_| self.identity.is_checked.set(()).is_ok()) {
            aliases::record(self, self.collection.singular, ZERO_ID, alias, true).await?;
        }
        let (body, mut remaining_wait) = (without_nulls(body), MERGE_TIMEOUT);
        // These bodies can hold a list that was read before the wait, and would undo another client's change.
        let may_retry = !matches!(method, "PATCH" | "PUT");
        loop {
            match self.send(method, path, Some(body.clone())).await {
                Err(fault) if may_retry && self.wait_for_blocking_merge(&fault, &mut remaining_wait).await => {}
                result => return result,
            }
        }
    }

    /// If a merge has caused `fault`, waits for its end. Returns whether the write should be repeated. The leader orders
    /// merges by itself, for example after a backup, and no status in oVirt's model shows them.
    async fn wait_for_blocking_merge(&self, fault: &Fault, remaining_wait: &mut Duration) -> bool {
        let Some(id) = fault.blocking_job() else { return false };
        while let Ok(job) = self.read_item::<JobView>(&format!("jobs/{id}?min_seq={id}")).await
            && matches!(job.kind, JobKind::Merge | JobKind::CheckpointMerge)
            && self.sleep_if_time_remains(remaining_wait).await
        {
            if !matches!(job.status, JobStatus::Waiting | JobStatus::Running) {
                return true;
            }
        }
        false
    }

    pub(crate) async fn write(&self, method: &str, path: &str, body: Value) -> Result<WriteResponse> {
        decode(&self.write_raw(method, path, body).await?)
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Result {
        self.write_raw("POST", path, body).await.map(drop)
    }

    pub(crate) async fn delete(&self, path: &str) -> Result {
        self.write_raw("DELETE", path, json!({})).await.map(drop)
    }

    /// Sends nothing for an empty change, which could need a higher role than the rest of the request.
    pub(crate) async fn patch(&self, path: &str, body: Value) -> Result {
        match is_blank(&body) {
            true => self.reject_unread_input(),
            false => self.write_raw("PATCH", path, body).await.map(drop),
        }
    }

    /// Writes, and waits for the end of the resulting job.
    pub(crate) async fn run_job(&self, method: &str, path: &str, body: Value) -> Result<WriteResponse> {
        let response = self.write(method, path, body).await?;
        self.await_job_completion(response.seq).await.map(|()| response)
    }

    pub(crate) async fn await_job_completion(&self, job: Seq) -> Result {
        match self.wait_for_job(job, JOB_FINISH_TIMEOUT).await? {
            true => Ok(()),
            false => Err(Fault::new(504, format!("job {job} is still running; run `quorate job wait {job}`"))),
        }
    }

    /// Deletes what this request has created, after a later step has failed with `fault`.
    pub(crate) async fn undo_creation(&self, path: &str, fault: Fault) -> Fault {
        match self.send("DELETE", path, None).await {
            Ok(_) | Err(Fault { status: 404, .. }) => fault,
            Err(_) => Fault { detail: format!("{}; {path} was created and still exists", fault.detail), ..fault },
        }
    }

    /// Writes, and waits for the resulting job if that is short. Returns the id of what was created.
    pub(crate) async fn start_job(&self, path: &str, body: Value) -> Result<String> {
        let response = self.write("POST", path, body).await?;
        self.wait_for_job(response.seq, JOB_START_TIMEOUT).await?;
        Ok(response.id.unwrap_or_default())
    }

    /// An empty value removes its key.
    pub(crate) async fn annotate_site(&self, values: Value) -> Result {
        self.patch("annotations", json!({"values": values})).await
    }
}

/// Whether a body has only absent values.
pub(crate) fn is_blank(body: &Value) -> bool {
    body.as_object().map_or(body.is_null(), |members| members.values().all(is_blank))
}

/// An object that has only absent values is absent too.
pub(crate) fn without_nulls(body: Value) -> Value {
    match body {
        Value::Object(members) => {
            let non_blank_members = members.into_iter().filter(|(_, value)| !is_blank(value));
            non_blank_members.map(|(name, value)| (name, without_nulls(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        scalar => scalar,
    }
}

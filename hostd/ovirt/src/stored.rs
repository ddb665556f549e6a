//! Stored elements: settings without an effect, which clients expect back. They are annotations (ADR 82).

use std::collections::BTreeMap;
use std::sync::Arc;

use hostd_api::annotations::AnnotationsView;
use serde_json::{Value, json};
use statemachine::state::Annotations;

use crate::call::{Call, annotation_key, with_prefix};
use crate::collection::Collection;
use crate::model::{ElementHandling, ObjectType, ValueType};
use crate::resources::{ZERO_ID, check_annotation};
use crate::site::if_visible;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Of the keys in a VM or disk.
pub(crate) const ANNOTATION_PREFIX: &str = "ovirt/";
/// A disk's comment is one of its settings. It is an annotation only if it was written below feature level 14.
const DISK_COMMENT_KEY: &str = "ovirt/comment";
/// Three quarters of what a VM or disk may have. It bounds a new one, for which no dry run is possible.
const REQUEST_BYTES_MAX: usize = 12 << 10;
const NOTE_ELEMENTS: [&str; 2] = ["description", "comment"];
/// The keys of these types have only the id. Other types may share their id with one of these.
const TYPES_KEYED_BY_ID_ONLY: &str =
    "affinity_group cluster data_center host network permission quota storage_domain tag template vnic_profile";

/// The start of the keys of an object that has its annotations in the site.
pub(crate) fn site_prefix(type_name: &str, id: &str) -> String {
    match TYPES_KEYED_BY_ID_ONLY.split(' ').any(|name| name == type_name) {
        true => annotation_key(id, ""),
        false => annotation_key(&format!("{id}.{type_name}"), ""),
    }
}

/// The key of another annotation of such an object, which is removed with its stored elements.
pub(crate) fn site_object_key(type_name: &str, id: &str, name: &str) -> String {
    site_prefix(type_name, id) + name
}

/// The id in a key that starts with a [`site_prefix`].
pub(crate) fn id_in_key(key: &str) -> Option<&str> {
    key.strip_prefix(ANNOTATION_PREFIX)?.split(['/', '.']).next()
}

enum AnnotationOwner {
    Site,
    Vm(String),
    Disk(String),
}

/// Where the stored elements of an object are.
struct Location {
    owner: AnnotationOwner,
    prefix: String,
}

/// The collection and the id of the VM or template, if the call is for one of its devices or snapshots.
fn enclosing_object(call: &Call) -> Option<(&str, &str)> {
    let top_collection = ["vms", "templates"]
        .into_iter()
        .find(|top_collection| call.collection.path.starts_with(&format!("{top_collection}/")))?;
    let canonical_collection = Collection::canonical_for(call.collection.singular)?;
    let id = call.parent.text("href").strip_prefix(crate::ROOT)?.split('/').nth(2)?;
    canonical_collection.path.contains('/').then_some((top_collection, id))
}

impl Location {
    fn for_item(call: &Call, item: &Value) -> Location {
        let (name, id) = (call.collection.singular, item.id());
        let (owner, prefix) = match (name, enclosing_object(call)) {
            ("vm", _) => (AnnotationOwner::Vm(id.to_owned()), ANNOTATION_PREFIX.to_owned()),
            ("disk", _) if item["storage_type"] == "lun" => (AnnotationOwner::Site, site_prefix(name, id)),
            ("disk", _) => (AnnotationOwner::Disk(id.to_owned()), ANNOTATION_PREFIX.to_owned()),
            // The key of a device, unlike its id, is the same in a copy of the VM.
            (_, Some(("vms", vm))) => {
                (AnnotationOwner::Vm(vm.to_owned()), format!("{ANNOTATION_PREFIX}{name}/{}/", item.key()))
            }
            (_, Some((_, template))) => {
                (AnnotationOwner::Site, annotation_key(template, &format!("{name}/{}/", item.key())))
            }
            (_, None) => (AnnotationOwner::Site, site_prefix(name, id)),
        };
        Location { owner, prefix }
    }

    fn route(&self) -> String {
        match &self.owner {
            AnnotationOwner::Site => "annotations".to_owned(),
            AnnotationOwner::Vm(id) => format!("vms/{id}/annotations"),
            AnnotationOwner::Disk(id) => format!("disks/{id}/annotations"),
        }
    }

    async fn read(&self, call: &Call) -> Result<Arc<Annotations>> {
        match &self.owner {
            AnnotationOwner::Site => call.unfiltered_site_annotations().await,
            AnnotationOwner::Vm(id) => call.annotations(&format!("vm/{id}")).await.map(Arc::new),
            AnnotationOwner::Disk(id) => call.annotations(&format!("disk/{id}")).await.map(Arc::new),
        }
    }

    /// The caller has checked the input.
    async fn write(&self, call: &Call, mut values: Annotations, dry_run: bool) -> Result {
        if let AnnotationOwner::Disk(id) = &self.owner
            && let Some(comment) = values.get_mut(DISK_COMMENT_KEY)
        {
            let body = json!({"settings": {"comment": comment.as_str()}, "dry_run": dry_run});
            match call.send("PATCH", &format!("disks/{id}"), Some(body)).await {
                Ok(_) => comment.clear(),
                // The site cannot store settings yet, or the disk is still to be created.
                Err(fault) if fault.status == 404 || fault.detail.contains("feature level") => {}
                Err(fault) => return Err(fault),
            }
        }
        match values.is_empty() {
            true => Ok(()),
            false => {
                call.send("PATCH", &self.route(), Some(json!({"values": values, "dry_run": dry_run}))).await.map(drop)
            }
        }
    }
}

/// Sets the stored elements of `item` to what `annotation` returns for their paths.
fn set_stored<'a>(object_type: &ObjectType, item: &mut Value, annotation: impl Fn(&str) -> Option<&'a str>) {
    for (path, value_type) in object_type.stored_elements() {
        let Some(mut value) = annotation(path).and_then(|text| value_type.decode(text)) else { continue };
        add_hrefs(path.rsplit('/').next().unwrap_or(path), &mut value);
        item.set(path, value);
    }
}

/// Clients follow a reference by its `href`.
fn add_hrefs(name: &str, value: &mut Value) {
    match Collection::canonical_for(name).filter(|it| !it.path.contains('/') && !value.id().is_empty()) {
        Some(collection) => *value = reference(&collection.path, value.id()),
        None => value.as_object_mut().into_iter().flatten().for_each(|(name, value)| add_hrefs(name, value)),
    }
}

/// The elements that requests have stored for an object in the site, without defaults.
pub(crate) async fn explicit_elements(call: &Call, type_name: &str, id: &str) -> Result<Value> {
    let (annotations, prefix, mut tree) =
        (call.unfiltered_site_annotations().await?, site_prefix(type_name, id), json!({}));
    if let Some(object_type) = ObjectType::find(type_name) {
        set_stored(object_type, &mut tree, |path| annotations.get(&format!("{prefix}{path}")).map(String::as_str));
    }
    Ok(tree)
}

/// Adds the stored elements and the defaults to the items of the call's collection.
pub(crate) async fn add_stored_elements(call: &Call, items: &mut [Value]) -> Result {
    let Some(object_type) = ObjectType::find(call.collection.singular) else { return Ok(()) };
    let (has_stored, is_list) = (object_type.stored_elements().next().is_some(), items.len() > 1);
    // An item that was taken from another collection has them already.
    for item in items.iter_mut().filter(|item| item["_stub"].is_null() && item["_has_stored"].is_null()) {
        let location = Location::for_item(call, item);
        let vm_annotations =
            if object_type.name == "vm" { &item["_annotations"] } else { &call.parent["_annotations"] };
        let annotations = match &location.owner {
            _ if !has_stored => Arc::default(),
            // A VM without them is only a reference.
            AnnotationOwner::Vm(_) if vm_annotations.is_object() || object_type.name == "vm" => {
                Arc::new(serde_json::from_value(vm_annotations.clone()).unwrap_or_default())
            }
            AnnotationOwner::Disk(id) if is_list || id.parse::<uuid::Uuid>().is_err() => {
                annotations_by_disk(call).await?.get(&format!("disk/{id}")).cloned().unwrap_or_default()
            }
            _ => location.read(call).await?,
        };
        let mut item_values: BTreeMap<_, _> = with_prefix(&annotations, &location.prefix).collect();
        // `/v1` shows the notes of the site's admins only to users with a role there.
        if matches!(location.owner, AnnotationOwner::Site)
            && NOTE_ELEMENTS.iter().any(|path| item_values.contains_key(path))
            && if_visible(call.site_annotations().await)?.is_none_or(|visible| visible.is_empty())
        {
            item_values.retain(|path, _| !NOTE_ELEMENTS.contains(path));
        }
        if matches!(location.owner, AnnotationOwner::Disk(_)) && item["comment"].is_string() {
            item_values.remove("comment");
        }
        set_stored(object_type, item, |path| item_values.get(path).copied());
        if object_type.name == "cluster" {
            crate::resources::power_saving::add_policy_properties(item);
        }
        for (path, row) in &object_type.rows {
            if let Some(default) = row.default_value().filter(|_| item.at(path).is_null()) {
                item.set(path, default);
            }
        }
        item["_has_stored"] = true.into();
    }
    Ok(())
}

async fn annotations_by_disk(call: &Call) -> Result<Arc<BTreeMap<String, Arc<Annotations>>>> {
    let load = async {
        let views = call.read_list::<AnnotationsView>("annotations?object=disk").await?;
        Ok(views.iter().map(|it| (it.object.clone(), Arc::new(it.values.clone()))).collect())
    };
    call.cached("annotations by disk", load).await
}

/// The stored elements of a request.
pub(crate) struct RequestedElements {
    object_type: &'static ObjectType,
    values: Vec<(&'static str, &'static ValueType, String)>,
    /// With the name of their element.
    nested_objects: Vec<(&'static str, RequestedElements)>,
}

impl RequestedElements {
    /// Validates them, and leaves them in the input, because a handler may need one too.
    pub(crate) fn read(input: &crate::input::Input, type_name: &str) -> Result<RequestedElements> {
        let unknown = || Fault::new(500, format!("the table of oVirt's model lacks the type {type_name}"));
        let object_type = ObjectType::find(type_name).ok_or_else(unknown)?;
        let (mut values, mut nested_objects, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (path, value_type) in object_type.stored_elements().filter(|(path, _)| input.has(path)) {
            let text = value_type.encode(&input.peek(path));
            let text = text.map_err(|expected_type| input.invalid(path, &format!("must be {expected_type}")))?;
            check_annotation(input, path, &text)?;
            bytes += path.len() + text.len();
            if bytes > REQUEST_BYTES_MAX {
                let reason = format!("brings the stored elements to more than {REQUEST_BYTES_MAX} bytes; shorten them");
                return Err(input.invalid(path, &reason));
            }
            values.push((path, value_type, text));
        }
        for (path, row) in object_type.rows.iter().filter(|(path, _)| input.has(path)) {
            if let ElementHandling::Nested(part) = row.handling {
                nested_objects.push((*path, RequestedElements::read(&input.part(path), part)?));
            }
        }
        Ok(RequestedElements { object_type, values, nested_objects })
    }

    /// The annotations that make the object, which shows `item` and has `known`, show the requested values.
    fn changes(&self, item: &Value, current_annotations: &Annotations, prefix: &str) -> Annotations {
        let changes = self.values.iter().filter_map(|(path, value_type, text)| {
            let key = format!("{prefix}{path}");
            let differs = match text.is_empty() {
                true => {
                    current_annotations.contains_key(&key) || key == DISK_COMMENT_KEY && item["comment"].is_string()
                }
                false => value_type.encode(item.at(path)).as_ref() != Ok(text),
            };
            differs.then(|| (key, text.clone()))
        });
        changes.collect()
    }

    /// Fails if [`RequestedElements::write`] would fail after the creation of an item of the call's collection.
    pub(crate) async fn check_creation(&self, call: &Call) -> Result {
        let mut item = json!({"id": ZERO_ID, "name": call.input.peek("name")});
        self.object_type
            .rows
            .iter()
            .filter_map(|(path, row)| Some((path, row.default_value()?)))
            .for_each(|(path, it)| item.set(path, it));
        let location = Location::for_item(call, &item);
        // A VM's creator has a role only on the new VM. A body with an id may refer to an object that has the values.
        if self.object_type.name == "vm" || call.input.has("id") && self.object_type.name != "disk" {
            return Ok(());
        }
        match location.write(call, self.changes(&item, &Annotations::new(), &location.prefix), true).await {
            // `/v1` checks the role before it looks for the disk.
            Err(Fault { status: 404, .. }) => Ok(()),
            result => result.map_err(|it| Fault { detail: format!("cannot store the elements: {}", it.detail), ..it }),
        }
    }

    /// Stores the elements of `call.item` and of its parts. Returns whether any has changed.
    pub(crate) async fn write_if_changed(&self, call: &Call, dry_run: bool) -> Result<bool> {
        let mut has_changed = self.write_own_if_changed(call, dry_run).await?;
        for (name, part) in self.nested_objects.iter().filter(|(_, part)| !part.values.is_empty()) {
            let Some(canonical_collection) = Collection::canonical_for(part.object_type.name) else { continue };
            let part_call = Call::new(call, &canonical_collection.path, Arc::default())?;
            let item = part_call.find_item(call.item[name].id()).await?;
            has_changed |= part.write_own_if_changed(&part_call.with_item(item), dry_run).await?;
        }
        Ok(has_changed)
    }

    async fn write_own_if_changed(&self, call: &Call, dry_run: bool) -> Result<bool> {
        if self.values.is_empty() {
            return Ok(false);
        }
        let location = Location::for_item(call, &call.item);
        let changes = self.changes(&call.item, &*location.read(call).await?, &location.prefix);
        let has_changed = !changes.is_empty();
        location.write(call, changes, dry_run).await.map(|()| has_changed)
    }
}

/// Removes the annotations of `call.item` after a `DELETE`, unless that has only ended an assignment.
pub(crate) async fn delete_stored_elements(call: &Call) -> Result {
    let (name, location) = (call.collection.singular, Location::for_item(call, &call.item));
    // Quorate removes those of a VM or disk.
    if location.prefix == ANNOTATION_PREFIX {
        return Ok(());
    }
    let annotations = location.read(call).await?;
    let keys = with_prefix(&annotations, &location.prefix).map(|(path, _)| format!("{}{path}", location.prefix));
    let removed: Annotations = keys.map(|key| (key, String::new())).collect();
    if removed.is_empty()
        || enclosing_object(call).is_none() && if_visible(call.exists(name, call.item.id()).await)? != Some(false)
    {
        return Ok(());
    }
    // A user who may delete the object but not annotate the site leaves the annotations behind.
    if_visible(location.write(call, removed, false).await).map(drop)
}

/// The changes to the site's annotations that move those of an object to its new id.
pub(crate) async fn rekey_patch(call: &Call, type_name: &str, from: &str, to: &str) -> Result<Annotations> {
    let (annotations, from, to) =
        (call.unfiltered_site_annotations().await?, site_prefix(type_name, from), site_prefix(type_name, to));
    let cleared = [&from, &to]
        .into_iter()
        .flat_map(|it| with_prefix(&annotations, it).map(move |(path, _)| format!("{it}{path}")));
    let copied = with_prefix(&annotations, &from).map(|(path, value)| (format!("{to}{path}"), value.to_owned()));
    Ok(cleared.map(|key| (key, String::new())).chain(copied).collect())
}

/// Whether `key` of a VM or disk holds one of its own stored elements.
pub(crate) fn is_stored_key(type_name: &str, key: &str) -> bool {
    let row = key.strip_prefix(ANNOTATION_PREFIX).and_then(|path| ObjectType::find(type_name)?.rows.get(path));
    row.is_some_and(|row| matches!(row.handling, ElementHandling::Stored(_)))
}

/// Copies the stored elements of a `vm` or `disk` to another.
pub(crate) async fn copy(call: &Call, type_name: &str, from: &str, to: &str) -> Result {
    let mut values = call.annotations(&format!("{type_name}/{from}")).await?;
    values.retain(|key, _| is_stored_key(type_name, key));
    call.patch(&format!("{type_name}s/{to}/annotations"), json!({"values": values})).await
}

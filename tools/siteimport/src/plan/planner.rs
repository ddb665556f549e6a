//! What the rules of all kinds share: which objects are imported, and where each one goes.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::site_import::{PlanMapping, PlanResult, PlannedObject, SiteImportPlan};
use ovirt::Tree;
use serde_json::{Value, json};

use super::draft::{Action, Creation, Draft, is_placeholder, placeholder};
use super::site::{ImportMark, SCOPE_KEY, TargetSite, name_of, normalized_name};
use crate::inventory::{Inventory, put, take};

/// The reason why a whole object is dropped.
pub(super) type RuleResult<T = ()> = Result<T, String>;

pub(super) struct Planner<'a> {
    pub(super) source: &'a Inventory,
    /// It also gets the planned objects, with their placeholders as ids.
    pub(super) site: TargetSite,
    /// Without its objects.
    pub(super) plan: SiteImportPlan,
    pub(super) drafts: Vec<Draft>,
    pub(super) previous_mappings: &'a [PlanMapping],
    previous: BTreeMap<String, &'a PlannedObject>,
    /// The id in `site` of each object that is imported, by its placeholder.
    imported: BTreeMap<String, String>,
    /// The placeholders of the objects that did not exist here before the import.
    created: BTreeSet<String>,
    skipped: BTreeSet<String>,
}

/// Where an object with a name goes.
pub(super) struct TargetCollection<'a> {
    pub(super) kind: &'static str,
    pub(super) collection: &'a str,
    /// The placeholder of the object that the name is unique in, or nothing.
    pub(super) scope: &'a str,
    /// Whether another object with the name can stand in for it.
    pub(super) allows_merge: bool,
}

impl TargetCollection<'_> {
    pub(super) fn top_level(
        kind: &'static str,
        collection: &'static str,
        allows_merge: bool,
    ) -> TargetCollection<'static> {
        TargetCollection { kind, collection, scope: "", allows_merge }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(source: &'a Inventory, site: TargetSite, previous: &'a SiteImportPlan) -> Planner<'a> {
        let plan = SiteImportPlan {
            source: previous.source.clone(),
            enable_incremental_backup: previous.enable_incremental_backup,
            assumed_rate_mib: previous.assumed_rate_mib,
            assumed_change_percent: previous.assumed_change_percent,
            ..Default::default()
        };
        Planner {
            source,
            site,
            plan,
            drafts: Vec::new(),
            previous_mappings: &previous.mappings,
            previous: previous.objects.iter().map(|it| (placeholder(&it.kind, &it.id), it)).collect(),
            imported: BTreeMap::new(),
            created: BTreeSet::new(),
            skipped: BTreeSet::new(),
        }
    }

    /// Plans the objects of a collection, in the order of their names.
    pub(super) fn plan_each(
        &mut self,
        kind: &str,
        path: &str,
        rule: impl Fn(&mut Self, &mut Draft, &'a Value) -> RuleResult,
    ) {
        let mut objects: Vec<_> = self.source.list(path).iter().collect();
        objects.sort_by_key(|it| it.text("name"));
        for object in objects {
            self.plan_object(Draft::from_object(kind, object), |planner, draft| rule(planner, draft, object));
        }
    }

    pub(super) fn plan_object(&mut self, mut draft: Draft, rule: impl FnOnce(&mut Self, &mut Draft) -> RuleResult) {
        let (draft_key, step_count) = (draft.placeholder(), self.plan.manual_steps.len());
        let result = rule(self, &mut draft);
        if let Err(reason) = &result {
            draft.drop_object(reason);
        }
        let previous = self.previous.get(&draft_key);
        let is_new_note = |note| previous.is_none_or(|it| !it.notes.contains(note));
        draft.object.skip = previous.is_some_and(|it| it.skip) || draft.warnings.iter().any(is_new_note);
        if draft.object.skip {
            self.plan.manual_steps.truncate(step_count);
        }
        if draft.object.skip || draft.has_skipped_dependency {
            self.skipped.insert(draft_key.clone());
        }
        if draft.object.skip || result.is_err() {
            self.imported.remove(&draft_key);
            self.site.objects.values_mut().for_each(|objects| objects.retain(|it| it.id() != draft_key));
        }
        self.drafts.push(draft);
    }

    pub(super) fn add_manual_step(&mut self, text: String) {
        if !self.plan.manual_steps.contains(&text) {
            self.plan.manual_steps.push(text);
        }
    }

    /// The name here, which is the operator's if the previous plan has the mapping.
    pub(super) fn resolve_mapping(&mut self, draft: &Draft, default: String) -> String {
        let PlannedObject { kind, id, name, .. } = &draft.object;
        let edited = self.previous_mappings.iter().find(|it| it.kind == *kind && it.id == *id);
        let target = edited.map(|it| it.target.trim().to_owned()).filter(|it| !it.is_empty()).unwrap_or(default);
        let mapping = PlanMapping { kind: kind.clone(), id: id.clone(), name: name.clone(), target: target.clone() };
        self.plan.mappings.push(mapping);
        target
    }

    /// A reference for a request, if the object is imported.
    pub(super) fn reference(&self, kind: &str, id: &str) -> Option<Value> {
        let id = placeholder(kind, id);
        self.imported.contains_key(&id).then(|| json!({"id": id}))
    }

    /// The placeholder of an object without which the draft cannot be imported.
    pub(super) fn require_imported(&self, draft: &mut Draft, kind: &str, id: &str) -> RuleResult<String> {
        let id = placeholder(kind, id);
        if self.imported.contains_key(&id) {
            return Ok(id);
        }
        draft.has_skipped_dependency = self.skipped.contains(&id);
        Err(format!("its {} is not imported", kind_label(kind)))
    }

    /// Translates the reference at `path`, or removes it with a note.
    pub(super) fn remap_reference(&self, draft: &mut Draft, body: &mut Value, path: &str, kind: &str) {
        let source_reference = take(body, path);
        match self.reference(kind, source_reference.id()) {
            Some(reference) => put(body, path, reference),
            None if source_reference.id().is_empty() => {}
            None => {
                draft.note_dropped(path, source_reference.id(), &format!("the {} is not imported", kind_label(kind)))
            }
        }
    }

    /// The references to those of `members` that are imported. A skipped VM needs no note in each of its groups.
    pub(super) fn member_references(
        &self,
        draft: &mut Draft,
        element: &str,
        kind: &str,
        members: &[Value],
    ) -> Vec<Value> {
        let mut ids: Vec<_> = members.iter().map(Tree::id).collect();
        ids.sort_unstable();
        ids.dedup();
        for id in ids.iter().filter(|id| self.reference(kind, id).is_none()) {
            if kind != "vm" || !self.skipped.contains(&placeholder(kind, id)) {
                draft.note_dropped(element, id, &format!("the {} is not imported", kind_label(kind)));
            }
        }
        ids.iter().filter_map(|id| self.reference(kind, id)).collect()
    }

    /// The id in `site` for a placeholder. Any other id stays.
    pub(super) fn site_id<'b>(&'b self, id: &'b str) -> &'b str {
        self.imported.get(id).map_or(id, String::as_str)
    }

    /// What an object of the source is or becomes here, or `null`.
    pub(super) fn target_object(&self, kind: &str, id: &str) -> &Value {
        let id = self.imported.get(&placeholder(kind, id));
        id.and_then(|id| self.site.by_id(kind, id)).unwrap_or(&Value::Null)
    }

    pub(super) fn is_created(&self, kind: &str, id: &str) -> bool {
        self.created.contains(&placeholder(kind, id))
    }

    /// How many objects of the source are the object `id` of `site`.
    pub(super) fn binding_count(&self, kind: &str, id: &str) -> usize {
        let prefix = format!("<{kind}:");
        let of_kind = self.imported.range(prefix.clone()..).take_while(|(it, _)| it.starts_with(&prefix));
        of_kind.filter(|(_, it)| *it == id).count()
    }

    pub(super) fn bind(&mut self, draft: &Draft, id: &str, is_created: bool) {
        self.imported.insert(draft.placeholder(), id.to_owned());
        self.created.extend(is_created.then(|| draft.placeholder()));
    }

    pub(super) fn mark(&self, kind: &str, id: &str) -> Option<&ImportMark> {
        self.site.marks.get(&ImportMark::key(&self.plan.source, kind, id))
    }

    /// What an earlier `apply` has created for an object of the source.
    pub(super) fn previously_imported(&self, kind: &str, scope: &str, id: &str) -> Option<&Value> {
        match self.mark(kind, id)? {
            ImportMark::Creating { name } => self.site.by_name(kind, self.site_id(scope), name),
            ImportMark::Created { id, .. } => self.site.by_id(kind, id),
            ImportMark::Used { .. } => None,
        }
        .filter(|it| !is_placeholder(it.id()))
    }

    pub(super) fn stored_digest(&self, draft: &Draft) -> Option<String> {
        let ImportMark::Created { digest, .. } = self.mark(&draft.object.kind, &draft.object.id)? else { return None };
        Some(digest.clone())
    }

    /// Whether `existing`, or else a new object, can get the source's id. An object has one id, which others may use.
    fn can_adopt_source_id(&self, draft: &mut Draft, existing: Option<&str>) -> bool {
        let (kind, id) = (&*draft.object.kind, &*draft.object.id);
        if existing == Some(id) {
            return true;
        }
        let own_key = ImportMark::key(&self.plan.source, kind, id);
        let is_claimed = |existing: &str| {
            let mut other_marks = self.site.marks.iter().filter(|(key, _)| **key != own_key && key.contains(kind));
            self.binding_count(kind, existing) > 0 || other_marks.any(|(_, mark)| mark.id() == Some(existing))
        };
        let is_free = self.site.by_id(kind, id).is_none() && !existing.is_some_and(is_claimed);
        if !is_free {
            draft.note_changed("id", "", "the object has another id here, because an id belongs to one object");
        }
        is_free
    }

    /// An object of this site stands in for the source's.
    pub(super) fn use_existing(&mut self, draft: &mut Draft, id: &str) {
        draft.action =
            Action::UseExisting { id: id.to_owned(), adopts_source_id: self.can_adopt_source_id(draft, Some(id)) };
        self.bind(draft, id, false);
    }

    /// Creates the object, or merges it with another that has the name in `body`. Returns whether it is created.
    pub(super) fn create_or_merge(
        &mut self,
        draft: &mut Draft,
        target: TargetCollection<'_>,
        body: Value,
    ) -> RuleResult<bool> {
        let TargetCollection { kind, collection, scope, allows_merge } = target;
        let same_name_id =
            self.site.by_name(kind, self.site_id(scope), &name_of(kind, &body)).map(|it| it.id().to_owned());
        let imported_id = self.previously_imported(kind, scope, &draft.object.id).map(|it| it.id().to_owned());
        match same_name_id.filter(|it| Some(it) != imported_id.as_ref()) {
            None => self.create(draft, kind, (collection, scope), body, imported_id),
            Some(_) if !allows_merge => {
                return Err(format!("another {} has this name here; rename one of them", kind_label(kind)));
            }
            Some(other_id) => {
                (draft.object.notes, draft.object.result) = (Vec::new(), PlanResult::Kept);
                let name = name_of(kind, &body);
                draft.note_changed(
                    "",
                    "",
                    &format!("it is merged with this site's {} {name}, whose settings stay", kind_label(kind)),
                );
                self.use_existing(draft, &other_id);
            }
        }
        Ok(matches!(draft.action, Action::Create(_)))
    }

    pub(super) fn create(
        &mut self,
        draft: &mut Draft,
        kind: &'static str,
        (collection, scope): (&str, &str),
        body: Value,
        existing_id: Option<String>,
    ) {
        let adopts_source_id = self.can_adopt_source_id(draft, existing_id.as_deref());
        self.bind(draft, &existing_id.clone().unwrap_or(draft.placeholder()), true);
        if existing_id.is_none() {
            let planned = body.clone().merged(json!({"id": draft.placeholder(), SCOPE_KEY: self.site_id(scope)}));
            self.site.objects.entry(kind).or_default().push(planned);
        }
        let (collection, digest) = (collection.to_owned(), self.stored_digest(draft).filter(|_| existing_id.is_some()));
        draft.action =
            Action::Create(Creation { collection, body, existing_id, digest, is_implicit: false, adopts_source_id });
    }

    /// `name`, or with a suffix if that is the name of another object of the source, so that the two stay apart.
    pub(super) fn distinct_name(&self, draft: &Draft, scope: &str, name: &str) -> String {
        let (kind, id) = (&*draft.object.kind, &draft.object.id);
        let imported_name = self.previously_imported(kind, scope, id).map(|it| name_of(kind, it));
        let is_taken = self.site.by_name(kind, self.site_id(scope), name).is_some_and(|other| {
            let already_has_name = imported_name
                .as_ref()
                .is_some_and(|imported_name| normalized_name(kind, imported_name) == normalized_name(kind, name));
            !already_has_name && self.binding_count(kind, other.id()) > 0
        });
        if is_taken { name_with_id_suffix(name, id) } else { name.to_owned() }
    }

    /// Gives `body` its [`Planner::distinct_name`].
    pub(super) fn make_name_distinct(&self, draft: &mut Draft, scope: &str, body: &mut Value) {
        let name = self.distinct_name(draft, scope, body.text("name"));
        draft.override_value(body, "", "name", &name, "another object of the source has this name");
    }
}

pub(super) fn name_with_id_suffix(name: &str, id: &str) -> String {
    format!("{name:.40}-{:.6}", super::digest(id))
}

/// A kind as it is written in a sentence.
pub(crate) fn kind_label(kind: &str) -> String {
    kind.replace('_', " ").replace("vm", "VM").replace("vnic", "vNIC").replace("mac", "MAC").replace("qos", "QoS")
}

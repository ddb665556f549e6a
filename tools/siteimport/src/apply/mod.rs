//! The step `apply`: sends the requests of the drafts that agree with the plan.
//!
//! It can be killed anywhere. An [`ImportMark`] or a VM's record precedes each object, so the next run recognizes the
//! object as its own and completes it.

mod requests;
mod storage;
mod vm;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::StreamExt;
use hostd_api::annotations::AnnotationsPatch;
use hostd_api::routes;
use hostd_api::site_import::{PlanNote, PlanResult, PlannedObject, SiteImportPlan};
use ovirt::Tree;
use serde_json::{Value, json};

use crate::inventory::{items, take};
use crate::plan::draft::{Action, Creation, Draft, placeholder};
use crate::plan::site::ImportMark;
use crate::plan::{digest, read_and_draft};
use crate::{Error, Reporter, Result, Source, Target};

const MAX_PARALLEL_VMS: usize = 8;
const UNCHANGED: &str = "unchanged";

fn annotation(key: &str, value: &str) -> AnnotationsPatch {
    AnnotationsPatch { values: BTreeMap::from([(key.to_owned(), value.to_owned())]) }
}

struct Applier<'a, S> {
    source: &'a S,
    target: &'a Target,
    reporter: &'a Reporter,
    /// The objects of the operator's plan, by placeholder.
    planned: BTreeMap<String, &'a PlannedObject>,
    /// The id here of each placeholder.
    ids_by_placeholder: RefCell<BTreeMap<String, String>>,
}

/// Reports one outcome for each object. After a failure it continues with the objects that do not depend on that one.
pub async fn apply(source: &impl Source, target: &Target, plan: &SiteImportPlan, reporter: &Reporter) -> Result {
    let (current, drafts) = read_and_draft(source, target, plan, reporter).await?;
    check_mappings(plan, &current, &drafts)?;
    let planned = plan.objects.iter().map(|it| (placeholder(&it.kind, &it.id), it)).collect();
    let applier = Applier { source, target, reporter, planned, ids_by_placeholder: RefCell::default() };
    // The VMs of a shared disk would each create it.
    let is_independent = |it: &Draft| match &it.action {
        Action::WriteVm(vm) => vm.luns.is_empty() && vm.disks.iter().all(|(disk, _)| disk["shareable"] != "true"),
        _ => false,
    };
    for batch in drafts.chunk_by(|a, b| is_independent(a) && is_independent(b)) {
        futures::stream::iter(batch)
            .for_each_concurrent(MAX_PARALLEL_VMS, |draft| applier.apply_and_report(draft))
            .await;
    }
    Ok(())
}

/// `current` has a default for each mapping that `plan` lacks.
fn check_mappings(plan: &SiteImportPlan, current: &SiteImportPlan, drafts: &[Draft]) -> Result {
    for mapping in &current.mappings {
        let is_mapped_object = |kind: &str, id: &str| kind == mapping.kind && id == mapping.id;
        if !plan.objects.iter().any(|it| is_mapped_object(&it.kind, &it.id) && !it.skip) {
            continue;
        }
        let target =
            plan.mappings.iter().find(|it| is_mapped_object(&it.kind, &it.id)).map_or("", |it| it.target.trim());
        let mut objects = drafts.iter().map(|it| &it.object);
        let is_dropped = objects.any(|it| is_mapped_object(&it.kind, &it.id) && it.result == PlanResult::Dropped);
        let description = match target {
            "" => "nothing".to_owned(),
            _ if is_dropped && mapping.kind == "storage_domain" => {
                format!("{target}, which is no data domain of this site")
            }
            _ => continue,
        };
        let (kind, name) = (crate::plan::kind_label(&mapping.kind), &mapping.name);
        return Err(Error::failed(format!(
            "the plan maps {kind} {name} to {description}; set its `target`, or skip it"
        )));
    }
    Ok(())
}

/// What `current` has that the operator has not seen, or the reverse.
fn plan_difference(planned: &PlannedObject, current: &PlannedObject) -> Option<String> {
    let note_only_in = |a: &PlannedObject, b: &PlannedObject| {
        let note = a.notes.iter().find(|it| it.result != PlanResult::Kept && !b.notes.contains(it));
        note.map(|PlanNote { element, reason, .. }| format!("{element}: {reason}").trim_start_matches(": ").to_owned())
    };
    let new_change = current.source_changes.iter().find(|it| !planned.source_changes.contains(it)).cloned();
    let unlisted = note_only_in(current, planned).or(new_change).map(|it| format!("the plan does not list this: {it}"));
    unlisted.or_else(|| note_only_in(planned, current).map(|it| format!("this no longer applies: {it}")))
}

impl<S: Source> Applier<'_, S> {
    async fn apply_and_report(&self, draft: &Draft) {
        self.reporter.report_outcome(&draft.object.kind, &draft.object.name, &self.check_and_execute(draft).await);
    }

    async fn check_and_execute(&self, draft: &Draft) -> Result<String> {
        let (current, planned) = (&draft.object, self.planned.get(&draft.placeholder()));
        if matches!(draft.action, Action::LeaveUnchanged) {
            self.bind_id(draft, &current.id);
            return Ok("left alone, because the VM is past its cutover".to_owned());
        }
        let reason = current.notes.first().map_or("", |it| &it.reason);
        match planned {
            Some(planned) if planned.skip => Ok("skipped".to_owned()),
            _ if draft.has_skipped_dependency => Ok(format!("skipped: {reason}")),
            _ if current.result == PlanResult::Dropped && planned.is_none_or(|it| it.result == PlanResult::Dropped) => {
                Ok(format!("dropped: {reason}"))
            }
            None => Err(Error::failed("it is not in the plan; run plan again")),
            Some(planned) => match plan_difference(planned, current) {
                Some(difference) => Err(Error::failed(format!("{difference}; run plan again"))),
                None => self.execute(draft).await.map(str::to_owned),
            },
        }
    }

    async fn execute(&self, draft: &Draft) -> Result<&'static str> {
        self.check_dependencies(draft)?;
        match &draft.action {
            Action::None | Action::LeaveUnchanged => {
                Ok(if self.send_all("", &draft.requests).await? { "created" } else { UNCHANGED })
            }
            Action::UseExisting { id, adopts_source_id } => {
                let id = self.resolved_id(id)?;
                // First, so that another source does not take the alias away.
                let marked_id = if *adopts_source_id { &draft.object.id } else { &id };
                self.set_mark(draft, Some(ImportMark::Used { id: marked_id.clone() })).await?;
                self.assign_id(draft, &id, *adopts_source_id).await?;
                self.send_all("", &draft.requests).await.map(|_| "exists here")
            }
            Action::Create(creation) => self.create(draft, creation).await,
            Action::CreateDisk(creation) => self.create_disk(draft, creation).await,
            Action::CreateTemplate(creation, scaffold) => self.create_template(draft, creation, scaffold).await,
            Action::WriteVm(requests) => self.write_vm(draft, requests).await,
        }
    }

    async fn create(&self, draft: &Draft, creation: &Creation) -> Result<&'static str> {
        let digest = digest(&json!([creation.body, draft.requests]).to_string());
        if let Some(id) = creation.existing_id.as_ref().filter(|_| creation.digest.as_ref() == Some(&digest)) {
            self.bind_id(draft, id);
            return Ok(UNCHANGED);
        }
        let (collection, mut body) =
            (self.resolved_path(&creation.collection)?, self.resolve_placeholders(&creation.body)?);
        let mut existing = creation.existing_id.as_deref().map(|id| self.resolved_id(id)).transpose()?;
        if existing.is_none() && creation.is_implicit {
            let path = format!("networks/{}/{collection}", body.text("network/id"));
            existing =
                items(self.get(&path).await?).iter().find(|it| it["name"] == body["name"]).map(|it| it.id().to_owned());
        }
        // An update would not complete the project of a quota whose creation was interrupted. No VM is in it yet.
        if let Some(id) = existing.take_if(|_| draft.object.kind == "quota" && creation.digest.is_none()) {
            self.target.ovirt_request("DELETE", &format!("{collection}/{id}"), &Value::Null).await?;
        }
        let id = match existing {
            Some(id) => {
                // A pool has grown with its members, and no object changes its data center.
                ["size", "data_center"].iter().for_each(|path| drop(take(&mut body, path)));
                // Users and groups have nothing but their names.
                if !["user", "group"].contains(&&*draft.object.kind) {
                    self.target.ovirt_request("PUT", &format!("{collection}/{id}"), &body).await?;
                }
                id
            }
            None => self.post_marked(draft, &collection, &body).await?,
        };
        self.complete_creation(draft, &id, creation.adopts_source_id, digest).await?;
        Ok(if creation.digest.is_some() { "updated" } else { "created" })
    }

    /// Returns the id of the new object.
    async fn post_marked(&self, draft: &Draft, collection: &str, body: &Value) -> Result<String> {
        let name = crate::plan::site::name_of(&draft.object.kind, body);
        self.set_mark(draft, Some(ImportMark::Creating { name })).await?;
        match self.target.ovirt_request("POST", collection, body).await {
            Ok(created) => Ok(created.id().to_owned()),
            // Nothing was created, so an object that gets this name later is not the import's.
            Err(error) if (400..500).contains(&error.status()) => self.set_mark(draft, None).await.and(Err(error)),
            Err(error) => Err(error),
        }
    }

    /// Completes an object that the import has created.
    async fn complete_creation(&self, draft: &Draft, id: &str, adopts_source_id: bool, digest: String) -> Result {
        let id = self.assign_id(draft, id, adopts_source_id).await?;
        if let Err(error) = self.send_all("", &draft.requests).await {
            self.ids_by_placeholder.borrow_mut().remove(&draft.placeholder());
            return Err(error);
        }
        self.set_mark(draft, Some(ImportMark::Created { id, digest })).await
    }

    /// Returns the id that the object has from now on.
    async fn assign_id(&self, draft: &Draft, id: &str, adopts_source_id: bool) -> Result<String> {
        let final_id = if adopts_source_id { &draft.object.id } else { id };
        self.set_alias(&draft.object.kind, id, final_id).await?;
        self.bind_id(draft, final_id);
        Ok(final_id.to_owned())
    }

    async fn set_alias(&self, kind: &str, id: &str, alias: &str) -> Result {
        if id == alias {
            Ok(())
        } else {
            ovirt::set_alias(&self.target.site(), kind, id, alias).await.map_err(target_error)
        }
    }

    fn bind_id(&self, draft: &Draft, id: &str) {
        self.ids_by_placeholder.borrow_mut().insert(draft.placeholder(), id.to_owned());
    }

    async fn set_mark(&self, draft: &Draft, mark: Option<ImportMark>) -> Result {
        let key = ImportMark::key(self.source.name(), &draft.object.kind, &draft.object.id);
        let patch = annotation(&key, &mark.map(|it| it.text()).unwrap_or_default());
        self.target.client.call(routes::annotations_set_on_site(&patch)).await?;
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Value> {
        self.target.ovirt_request("GET", path, &Value::Null).await
    }
}

fn target_error(fault: ovirt::Fault) -> Error {
    Error::Target { status: fault.status, detail: fault.detail }
}

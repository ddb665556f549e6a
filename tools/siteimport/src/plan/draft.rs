//! One object of the source: its entry in the plan, and what `apply` does for it.

use hostd_api::site_import::{PlanNote, PlanResult, PlannedObject};
use ovirt::Tree;
use ovirt::model::{FindingKind, classify};
use serde::Serialize;
use serde_json::Value;

use super::site::name_of;
use crate::inventory::{put, take};

const VALUE_MAX_CHARS: usize = 100;

/// Stands for the id that an object of the source has here, in a path or as an `id`. `apply` replaces it, and skips an
/// object that has the placeholder of a failed one.
pub(crate) fn placeholder(kind: &str, id: &str) -> String {
    format!("<{kind}:{id}>")
}

pub(crate) fn is_placeholder(id: &str) -> bool {
    id.starts_with('<')
}

pub(crate) struct Draft {
    pub(crate) object: PlannedObject,
    /// The notes because of which the object is skipped, unless the operator has seen them and decided otherwise.
    pub(super) warnings: Vec<PlanNote>,
    /// It is dropped only because the operator skips another object.
    pub(crate) has_skipped_dependency: bool,
    pub(crate) action: Action,
    /// They follow the action.
    pub(crate) requests: Vec<Request>,
}

#[derive(Debug, Default)]
pub(crate) enum Action {
    #[default]
    None,
    /// An object that exists, or that is created for another one.
    UseExisting {
        id: String,
        adopts_source_id: bool,
    },
    /// A VM that is past its cutover.
    LeaveUnchanged,
    Create(Creation),
    CreateDisk(Creation),
    CreateTemplate(Creation, VmRequests),
    WriteVm(VmRequests),
}

#[derive(Debug, Default)]
pub(crate) struct Creation {
    pub(crate) collection: String,
    pub(crate) body: Value,
    /// What an earlier `apply` has created.
    pub(crate) existing_id: Option<String>,
    /// The digest of the requests of that `apply`, if it has sent them all.
    pub(crate) digest: Option<String>,
    /// Its parent comes with it, as a network does with its first profile.
    pub(crate) is_implicit: bool,
    /// It gets the source's id as an alias.
    pub(crate) adopts_source_id: bool,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct VmRequests {
    pub(crate) body: Value,
    /// Each disk and its attachment.
    pub(crate) disks: Vec<(Value, Value)>,
    /// The direct LUNs are not in `disks`, because no copy may write to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) luns: Vec<LunRequests>,
    /// With paths below the VM.
    pub(crate) devices: Vec<Request>,
    pub(crate) template: Option<String>,
    pub(crate) definition: String,
    pub(crate) enables_tracking: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct LunRequests {
    /// Among all disks of the VM.
    pub(crate) position: usize,
    pub(crate) wwid: String,
    pub(crate) disk: Value,
    pub(crate) attachment: Value,
}

impl VmRequests {
    /// Each image or direct LUN with its attachment, in the order in which the guest must see them.
    pub(crate) fn attachments(&self) -> Vec<(&Value, &Value)> {
        let mut pairs: Vec<_> = self.disks.iter().map(|(disk, attachment)| (disk, attachment)).collect();
        self.luns.iter().for_each(|lun| pairs.insert(lun.position, (&lun.disk, &lun.attachment)));
        pairs
    }
}

/// Each can be repeated. Two items are the same if they agree in the elements `key`.
#[derive(Debug, Clone, Serialize)]
pub(crate) enum Request {
    Put {
        path: String,
        body: Value,
    },
    /// Adds the items that the collection lacks.
    Add {
        path: String,
        key: &'static [&'static str],
        items: Vec<Value>,
    },
    /// Also updates the items that it has, and removes all others.
    Replace {
        path: String,
        key: &'static [&'static str],
        items: Vec<Value>,
    },
    /// oVirt's API cannot do this.
    JoinPool {
        pool: String,
        vm: String,
        is_taken: bool,
    },
}

impl Draft {
    pub(super) fn new(kind: &str, id: &str, name: &str) -> Draft {
        let object = PlannedObject {
            kind: kind.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            result: PlanResult::Kept,
            skip: false,
            notes: Vec::new(),
            source_changes: Vec::new(),
            copy_bytes: None,
            downtime_s: None,
        };
        Draft {
            object,
            warnings: Vec::new(),
            has_skipped_dependency: false,
            action: Action::None,
            requests: Vec::new(),
        }
    }

    pub(super) fn from_object(kind: &str, object: &Value) -> Draft {
        Draft::new(kind, object.id(), &name_of(kind, object))
    }

    pub(crate) fn placeholder(&self) -> String {
        placeholder(&self.object.kind, &self.object.id)
    }

    fn note(&mut self, result: PlanResult, element: &str, value: &str, reason: &str) {
        let value = value.chars().take(VALUE_MAX_CHARS).collect();
        let note = PlanNote { element: element.to_owned(), value, result, reason: reason.to_owned() };
        if !self.object.notes.contains(&note) {
            self.object.notes.push(note);
        }
        self.object.result = self.object.result.max(result.min(PlanResult::Changed));
    }

    pub(super) fn note_changed(&mut self, element: &str, value: &str, reason: &str) {
        self.note(PlanResult::Changed, element, value, reason);
    }

    pub(super) fn note_dropped(&mut self, element: &str, value: &str, reason: &str) {
        self.note(PlanResult::Dropped, element, value, reason);
    }

    /// Skips the object by default.
    pub(super) fn warn(&mut self, result: PlanResult, element: &str, reason: &str) {
        self.note(result, element, "", &format!("{reason}; set `skip` to false to import it anyway"));
        self.warnings.extend(self.object.notes.last().cloned());
    }

    /// Drops the whole object.
    pub(super) fn drop_object(&mut self, reason: &str) {
        let has_skipped_dependency = self.has_skipped_dependency;
        *self = Draft { has_skipped_dependency, ..Draft::new(&self.object.kind, &self.object.id, &self.object.name) };
        self.note_dropped("", "", reason);
        self.object.result = PlanResult::Dropped;
    }

    /// Sets an element of `body`, with a note unless it has that value. `prefix` precedes `path` in the note.
    pub(super) fn override_value(&mut self, body: &mut Value, prefix: &str, path: &str, value: &str, reason: &str) {
        if body.text(path) != value {
            self.note_changed(&format!("{prefix}{path}"), body.text(path), &format!("{reason}; it becomes {value}"));
            put(body, path, value);
        }
    }

    /// The elements that the API accepts, without the id. All others get notes, unless they are read-only.
    pub(super) fn writable_body(&mut self, kind: &str, prefix: &str, object: &Value) -> Value {
        let (classified, mut stored_paths) = (classify(kind, object), Vec::new());
        for finding in classified.findings {
            let path = format!("{prefix}{}", finding.path);
            match finding.kind {
                // Scripts and kernel command lines can have passwords, and so can anything unknown.
                FindingKind::Rejected(why) if path.contains("initialization") || path.contains("cmdline") => {
                    self.note_dropped(&path, "", why);
                }
                FindingKind::Rejected(why) => self.note_dropped(&path, finding.value.as_str().unwrap_or_default(), why),
                FindingKind::Unknown => self.note_dropped(&path, "", "this release does not know the element"),
                FindingKind::Stored if ["name", "description", "comment"].contains(&&*finding.path) => {}
                FindingKind::Stored => stored_paths.push(path),
            }
        }
        if !stored_paths.is_empty() {
            self.note(PlanResult::Kept, &stored_paths.join(" "), "", "stored and returned, without an effect");
        }
        let mut body = classified.writable;
        take(&mut body, "id");
        body
    }

    pub(super) fn add_items(&mut self, path: String, key: &'static [&'static str], items: Vec<Value>) {
        self.requests.extend((!items.is_empty()).then_some(Request::Add { path, key, items }));
    }
}

//! Annotations. They are as visible as their object.

use hostd_api::Problem;
use hostd_api::annotations::{AnnotationsPatch, AnnotationsQuery, AnnotationsView};
use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::write::WriteResponse;
use statemachine::command::InventoryCommand;
use statemachine::reasons;
use statemachine::state::{AnnotatedObject, Annotations, Roles, UserRole};

use super::disks::DiskFilter;
use super::{FilteredReader, Writer};

pub fn list(reader: &FilteredReader, query: &AnnotationsQuery) -> Result<List<AnnotationsView>, Problem> {
    let (fold, object_filter) = (reader.host.member.current_fold(), query.object.as_deref().unwrap_or_default());
    let state = &fold.state;
    let roles = reader.caller.scoped_roles(state);
    let disk_filter = std::cell::LazyCell::new(|| DiskFilter::for_reader(reader, state));
    let view = |(object, values): (&AnnotatedObject, &Annotations)| {
        let (object, is_visible) = match *object {
            AnnotatedObject::Site => ("site".to_owned(), roles.is_none()),
            AnnotatedObject::Vm(id) => (format!("vm/{id}"), roles.as_ref().is_none_or(|it| it.can_view_vm(state, id))),
            AnnotatedObject::Disk(id) => {
                (format!("disk/{id}"), disk_filter.as_ref().is_none_or(|it| it.is_visible(state, id)))
            }
        };
        is_visible.then(|| AnnotationsView { object, values: values.clone() })
    };
    let items = if ["", "vm", "disk"].contains(&object_filter) {
        state.annotations.iter().filter_map(view).filter(|it| it.object.starts_with(object_filter)).collect()
    } else {
        let message = "`object` must be `site`, `vm`, `disk`, `vm/ID` or `disk/ID`";
        let object = parse(object_filter).ok_or_else(|| Problem::new(Code::BadRequest, message))?;
        state.annotations.get(&object).and_then(|values| view((&object, values))).into_iter().collect()
    };
    Ok(List { applied_seq: fold.head.seq, items })
}

fn parse(text: &str) -> Option<AnnotatedObject> {
    match text.split_once('/') {
        Some(("vm", id)) => id.parse().ok().map(AnnotatedObject::Vm),
        Some(("disk", id)) => id.parse().ok().map(AnnotatedObject::Disk),
        _ => (text == "site").then_some(AnnotatedObject::Site),
    }
}

pub async fn set_on_site(writer: &Writer, patch: AnnotationsPatch) -> Result<WriteResponse, Problem> {
    set(writer, AnnotatedObject::Site, patch).await
}

pub async fn set_on_vm(writer: &Writer, name: &str, patch: AnnotationsPatch) -> Result<WriteResponse, Problem> {
    set(writer, AnnotatedObject::Vm(writer.resolve_vm(name).await?), patch).await
}

pub async fn set_on_disk(writer: &Writer, name: &str, patch: AnnotationsPatch) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    set(writer, AnnotatedObject::Disk(writer.resolve_disk(name).await?), patch).await
}

async fn set(writer: &Writer, object: AnnotatedObject, patch: AnnotationsPatch) -> Result<WriteResponse, Problem> {
    writer.write(InventoryCommand::Annotate { object, values: patch.values }.into()).await
}

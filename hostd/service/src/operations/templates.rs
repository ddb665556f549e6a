//! Templates, clones and VM pools.

use hostd_api::Problem;
use hostd_api::pool_member::PoolVmBody;
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{
    OriginalBody, PoolBody, PoolView, TemplateCreate, TemplateDevices, TemplateView, VmClone, find,
};
use hostd_api::write::WriteResponse;
use statemachine::command::{CloneSource, Command, InventoryCommand, StorageCommand, VmCopy};
use statemachine::project::OwnedObject;
use statemachine::reasons;
use statemachine::rejection::EntityKind;
use statemachine::state::{PoolKey, Roles, Scope, UserRole};
use statemachine::storage::{TemplateId, VmPool};
use statemachine::{State, names};

use super::guest_secrets::{self, EncryptedGuestSecrets};
use super::project_access::{is_selected, is_selected_or_shared};
use super::{FilteredReader, Writer};

pub(super) async fn resolve_template(writer: &Writer, name: &str) -> Result<TemplateId, Problem> {
    let is_visible = |roles: &Roles, state: &State, id| {
        state.templates.get(&id).is_some_and(|template| roles.can_view_template(state, &template.name))
    };
    writer
        .resolve_visible(
            |state| find::template(state, name),
            is_visible,
            || find::not_found(EntityKind::Template, name),
        )
        .await
}

async fn resolve_clone_source(writer: &Writer, from: &OriginalBody) -> Result<CloneSource, Problem> {
    match from {
        OriginalBody::Vm(vm) => writer.resolve_vm(vm).await.map(CloneSource::Vm),
        OriginalBody::Template(name) => resolve_template(writer, name).await.map(CloneSource::Template),
        OriginalBody::Snapshot { vm, snapshot } => {
            let vm = writer.resolve_vm(vm).await?;
            Ok(CloneSource::Snapshot(vm, writer.resolve_snapshot(vm, snapshot).await?))
        }
    }
}

/// Without a role on the site, cluster admins see all templates, and other users those that they have a role on.
pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<TemplateView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let mut items = TemplateView::all(&fold.state);
    items.retain(|template| is_selected_or_shared(reader.project, &fold.state, &OwnedObject::template(&template.name)));
    if let Some(roles) = reader.caller.scoped_roles(&fold.state) {
        items.retain(|template| roles.can_view_template(&fold.state, &template.name));
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn devices(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<TemplateDevices>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, roles) = (&fold.state, reader.caller.scoped_roles(&fold.state));
    let template = state.templates.get(&find::template(state, name)?);
    let template = template.filter(|it| roles.is_none_or(|roles| roles.can_view_template(state, &it.name)));
    let spec = &template.ok_or_else(|| find::not_found(EntityKind::Template, name))?.spec;
    Ok(Item {
        applied_seq: fold.head.seq,
        item: TemplateDevices { disks: spec.disks.clone(), nics: spec.nics.clone() },
    })
}

pub async fn create(writer: &Writer, body: TemplateCreate) -> Result<WriteResponse, Problem> {
    let TemplateCreate { name, from, note, storage, seal, keep_tpm } = body;
    let (from, domain) =
        (resolve_clone_source(writer, &from).await?, writer.resolve_optional_domain(storage.as_deref()).await?);
    writer.write(VmCopy::Template { name, note, from, domain, seal }.into_command(keep_tpm)).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_TEMPLATE, Roles::highest_on_templates)?;
    let template = resolve_template(writer, name).await?;
    writer.write(StorageCommand::TemplateRemove { template }.into()).await
}

/// Without `cluster`, the state machine chooses one.
pub async fn clone(writer: &Writer, cluster: Option<&str>, body: VmClone) -> Result<WriteResponse, Problem> {
    match body.from {
        OriginalBody::Template(_) => {
            writer.require_role(UserRole::Operator, reasons::SCOPE_TEMPLATE, Roles::highest_on_templates)?;
        }
        OriginalBody::Vm(_) | OriginalBody::Snapshot { .. } => writer.require_vm_creation_role()?,
    }
    let request = (cluster, &body, body.id.map(|id| id.0), body.keep_tpm);
    let (writer, secrets) = EncryptedGuestSecrets::encrypt(writer, body.spec.secrets(), &request).await?;
    let (writer, VmClone { name, from, full, storage, mut spec, keep_tpm, id }) = (&writer, body);
    let (from, domain) =
        (resolve_clone_source(writer, &from).await?, writer.resolve_optional_domain(storage.as_deref()).await?);
    guest_secrets::encrypt_documents(writer, &mut spec.first_boot, &mut spec.unattend, None).await?;
    let paths = super::vms::disk_paths(&spec).collect();
    let mut change = Box::new(statemachine::command::VmSpecChange::from(spec));
    secrets.apply_to(&mut change.fields);
    let cluster = match cluster {
        Some(name) => Some(writer.resolve_cluster(name).await?),
        None => None,
    };
    let copy = VmCopy::Clone { id: id.map(|id| id.0), cluster, name, from, full, domain, change };
    let command = copy.into_command(keep_tpm);
    writer.mask_hidden_disk_errors(paths, writer.write(command)).await
}

/// A user without a role on the site sees only the pools and the VMs that they have a role on.
pub async fn pools(reader: &FilteredReader, query: &ReadQuery) -> Result<List<PoolView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let state = &fold.state;
    let mut items = PoolView::all(state);
    items.retain(|pool| is_selected(reader.project, state, &OwnedObject::pool(&pool.name)));
    if let Some(roles) = reader.caller.scoped_roles(state) {
        items.retain(|pool| roles.role_on(state, Scope::Pool(PoolKey::from_name(&pool.name))).is_some());
        for pool in &mut items {
            pool.vms.retain(|name, _| state.vm_by_name(name).is_some_and(|(vm, _)| roles.can_view_vm(state, vm)));
        }
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

/// Creates a pool, or changes the fields that the body names.
pub async fn set_pool(writer: &Writer, name: String, body: PoolBody) -> Result<WriteResponse, Problem> {
    let fold = writer.current_fold().await?;
    let current = fold.state.pools.get(&names::to_nfc(&name));
    let template = match &body.template {
        Some(name) => Some(resolve_template(writer, name).await?),
        None => None,
    };
    let template_and_size = template.or(current.map(|it| it.template)).zip(body.size.or(current.map(|it| it.size)));
    let (template, size) =
        template_and_size.ok_or_else(|| Problem::new(Code::BadRequest, "a new pool needs a template and a size"))?;
    let prestarted = body.prestarted.or(current.map(|it| it.prestarted)).unwrap_or(0);
    let stateless = body.stateless.or(current.map(|it| it.stateless)).unwrap_or(false);
    let pool = VmPool { template, size, prestarted, stateless };
    let command = match body.keep_tpm {
        None => StorageCommand::PoolSet { name, pool }.into(),
        Some(true) => VmCopy::Pool { name, pool, keep_tpm: true }.into_command(true),
        Some(false) => Command::KeepTpm { copy: VmCopy::Pool { name, pool, keep_tpm: false } },
    };
    writer.write(command).await
}

pub async fn remove_pool(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::pool(&names::to_nfc(name)), name).await?;
    writer.write(StorageCommand::PoolRemove { name: names::to_nfc(name) }.into()).await
}

pub async fn add_pool_vm(writer: &Writer, name: &str, body: PoolVmBody) -> Result<WriteResponse, Problem> {
    let (pool, vm) = (names::to_nfc(name), writer.resolve_vm(&body.vm).await?);
    writer
        .write(InventoryCommand::PoolVmAdd { pool, vm, is_taken: body.taken, allows_reset: body.allow_reset }.into())
        .await
}

pub async fn take_pool_vm(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::pool(&names::to_nfc(name)), name).await?;
    writer.write(StorageCommand::PoolAllocateVm { name: names::to_nfc(name) }.into()).await
}

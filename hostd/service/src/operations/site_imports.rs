//! The import records of VMs, and the runs of the importer on this host. All of them need a site admin.

use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::site_import::{
    ImportMessage, SiteImportRunCreate, SiteImportRunView, SiteImportStep, VmImportChange, VmImportRemove, VmImportView,
};
use hostd_api::token::TokenCreate;
use hostd_api::users::UserTokenCreate;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, time};
use statemachine::command::{Actor, Command, VmImportCommand};
use statemachine::state::TokenPurpose;
use statemachine::{TokenId, VmId};
use tokio_util::sync::CancellationToken;

use super::{Reader, Writer, access, tokens};
use crate::auth::Right;
use crate::host::Host;
use crate::site_import::arguments::{self, Invocation, SiteConnection};
use crate::site_import::process;

/// The first copy of a large site takes days, far longer than the caller's session lasts.
const RUN_TOKEN_TTL_MS: u64 = 14 * 24 * 3_600_000;

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<VmImportView>, Problem> {
    reader.caller.require(Right::Administer)?;
    reader.list(query, VmImportView::all).await
}

pub async fn show(reader: &Reader, id: &str, query: &ReadQuery) -> Result<Item<VmImportView>, Problem> {
    reader.caller.require(Right::Administer)?;
    let vm = vm_id(id)?;
    reader.item(query, |state| VmImportView::of(state, vm).ok_or_else(|| record_not_found(vm))).await
}

pub async fn set(writer: &Writer, id: &str, change: VmImportChange) -> Result<WriteResponse, Problem> {
    let VmImportChange { name, source, phase, progress, summary, revision } = change;
    writer.write(VmImportCommand::Set { vm: vm_id(id)?, name, source, phase, progress, summary, revision }.into()).await
}

pub async fn remove(writer: &Writer, id: &str, body: VmImportRemove) -> Result<WriteResponse, Problem> {
    let vm = vm_id(id)?;
    if !writer.current_fold().await?.state.vm_imports.contains(&vm) {
        return Err(record_not_found(vm));
    }
    writer.write(VmImportCommand::Remove { vm, force: body.force }.into()).await
}

fn vm_id(id: &str) -> Result<VmId, Problem> {
    let invalid = |_| Problem::new(Code::BadRequest, "an import record is identified by the ID of its VM, not by name");
    id.parse().map(VmId).map_err(invalid)
}

fn record_not_found(vm: VmId) -> Problem {
    Problem::new(Code::NotFound, format!("VM {vm} has no import record"))
}

pub fn list_runs(reader: &Reader) -> Result<List<SiteImportRunView>, Problem> {
    reader.caller.require(Right::Administer)?;
    Ok(List { applied_seq: reader.host.member.current_fold().head.seq, items: reader.host.import_runs.list() })
}

pub fn show_run(reader: &Reader, id: &str) -> Result<Item<SiteImportRunView>, Problem> {
    reader.caller.require(Right::Administer)?;
    Ok(Item { applied_seq: reader.host.member.current_fold().head.seq, item: find_run(&reader.host, id)? })
}

pub fn cancel_run(writer: &Writer, id: &str) -> Result<SiteImportRunView, Problem> {
    check_run_request(writer)?;
    writer.host.import_runs.cancel(find_run(&writer.host, id)?.id);
    find_run(&writer.host, id)
}

fn find_run(host: &Host, id: &str) -> Result<SiteImportRunView, Problem> {
    id.parse().ok().and_then(|id| host.import_runs.get(id)).ok_or_else(|| {
        Problem::new(Code::NotFound, "this host has no such import run, or hostd has restarted since")
            .action("use the host that started it, or run the step again")
    })
}

fn check_run_request(writer: &Writer) -> Result<(), Problem> {
    writer.require_site_admin()?;
    match writer.dry_run {
        true => Err(Problem::new(Code::BadRequest, "an import run has no dry run; the step `plan` changes nothing")),
        false => Ok(()),
    }
}

pub async fn start_run(writer: &Writer, request: SiteImportRunCreate) -> Result<SiteImportRunView, Problem> {
    let host = &writer.host;
    check_run_request(writer)?;
    access::deny_on_witness(host)?;
    arguments::validate(&request)?;
    let slot = host.import_runs.reserve_slot()?;
    let (source, source_user, step) = (request.url.clone(), request.user.clone(), request.step.name().to_owned());
    let audit = VmImportCommand::AuditRun { source, source_user, step };
    let id = writer.propose(writer.idempotency_key.clone(), audit.into()).await?.seq.0;
    let view = SiteImportRunView::started(id, &request, host.member.caller_name(writer.caller), now(host));
    let cancel = host.member.cancel_token().child_token();
    if host.import_runs.insert_if_absent(view, cancel.clone()) {
        // The idempotency key belongs to the audit record.
        let writer = Writer { idempotency_key: None, ..writer.clone() };
        tokio::spawn(async move {
            let result = execute(&writer, id, request, &cancel).await;
            drop(slot);
            writer.host.import_runs.record_result(id, result, now(&writer.host));
        });
    }
    find_run(host, &id.to_string())
}

fn now(host: &Host) -> jiff::Timestamp {
    time::of_ms(host.member.now_ms())
}

async fn execute(
    writer: &Writer,
    id: u64,
    mut request: SiteImportRunCreate,
    cancel: &CancellationToken,
) -> Result<(), String> {
    let (host, runs) = (&writer.host, &writer.host.import_runs);
    let (site, token) =
        connect_as_caller(writer, format!("import run {id}")).await.map_err(|problem| problem.detail)?;
    let invocation = Invocation::new(&runs.directory, &site, &request);
    // After a reload, the portal must offer the edited plan, not the original one.
    if let Some(plan) = request.plan.take().filter(|_| request.step == SiteImportStep::Apply) {
        runs.record(id, ImportMessage::Plan(plan));
    }
    drop((site, request));
    let result = match invocation {
        Ok(it) => process::run(&common::program::sibling_binary("quorate"), it, cancel, |it| runs.record(id, it)).await,
        Err(error) => Err(format!("cannot write to {}: {error}", runs.directory.display())),
    };
    revoke_run_token(host, token).await;
    result
}

/// Revokes the token of [`connect_as_caller`] as root, because the caller's session may have ended by now.
pub(super) async fn revoke_run_token(host: &Host, token: Option<TokenId>) {
    if let Some(token) = token
        && let Err(problem) =
            host.member.propose(Actor::Root(host.member.local_host_id()), None, Command::TokenRevoke { token }).await
    {
        tracing::warn!(%token, why = problem.detail, "cannot revoke the token of an import run");
    }
}

/// Gives the importer a token of its own, so that its events name the caller and end with the caller's role.
pub(super) async fn connect_as_caller(
    writer: &Writer,
    note: String,
) -> Result<(SiteConnection, Option<TokenId>), Problem> {
    let (member, config) = (&writer.host.member, &writer.host.storage.config);
    let address =
        member.current_fold().state.hosts.get(&member.local_host_id()).map(|local_host| local_host.address.clone());
    let address = address.ok_or_else(|| Problem::new(Code::Internal, "this host is not in the site"))?;
    let ttl_ms = RUN_TOKEN_TTL_MS;
    let created = match writer.actor() {
        Actor::Root(_) => return Ok((SiteConnection::Socket(config.socket_path()), None)),
        Actor::User { name, .. } => tokens::create_for_user(writer, name, UserTokenCreate { ttl_ms, note }).await?,
        _ => tokens::create(writer, TokenCreate { purpose: TokenPurpose::Admin, ttl_ms, note }).await?,
    };
    let (url, ca_file) = (format!("https://{address}"), config.identity_dir().join(consensus::pki::identity::CA_FILE));
    Ok((SiteConnection::Server { url, ca_file, token: created.token }, Some(created.id)))
}

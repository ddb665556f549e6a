//! `quorate template ...`, `quorate pool ...`, `quorate vm clone`.

use hostd_api::read::List;
use hostd_api::spec::VmSpecBody;
use hostd_api::storage::{PoolBody, PoolView, TemplateCreate, TemplateView, VmClone};
use hostd_api::vm::NoBody;
use hostd_api::write::WriteAnswer;

use super::Context;
use super::job::{finish, said};
use crate::args::{DuplicateArgs, PoolCommand, TemplateCommand};
use crate::exit::Failure;
use crate::output;

pub async fn run(context: &Context, command: TemplateCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        TemplateCommand::List => {
            output::show(context.format, &client.get::<List<TemplateView>>(&["v1", "templates"], &()).await?)
        }
        TemplateCommand::Create { from, note, seal } => {
            let body = TemplateCreate { from: from.original(), name: from.name, note, storage: from.storage, seal };
            let done = format!("template {0} is made: `quorate vm create NAME --template {0}`", body.name);
            finish(context, &client.post(&["v1", "templates"], &body).await?, from.follow, &done).await
        }
        TemplateCommand::Delete { template } => said(
            context,
            &client.delete(&["v1", "templates", &template]).await?,
            &format!("template {template} is deleted"),
        ),
    }
}

pub async fn clone(context: &Context, args: DuplicateArgs) -> Result<(), Failure> {
    let body = VmClone {
        from: args.original(),
        name: args.name,
        full: true,
        storage: args.storage,
        spec: VmSpecBody::default(),
    };
    finish(
        context,
        &context.client.post(&["v1", "clones"], &body).await?,
        args.follow,
        &format!("vm {} is made", body.name),
    )
    .await
}

pub async fn pool(context: &Context, command: PoolCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        PoolCommand::List => output::show(context.format, &client.get::<List<PoolView>>(&["v1", "pools"], &()).await?),
        PoolCommand::Set { pool, template, size, prestarted, stateless } => {
            let answer =
                client.put(&["v1", "pools", &pool], &PoolBody { template, size, prestarted, stateless }).await?;
            said(context, &answer, &format!("pool {pool} is set; `quorate pool list` shows it fill"))
        }
        PoolCommand::Take { pool } => {
            let answer: WriteAnswer = client.post(&["v1", "pools", &pool, "take"], &NoBody {}).await?;
            let vm = client.vm(answer.id.as_deref().unwrap_or_default(), Some(answer.seq)).await?;
            output::done(context.format, &answer, &vm.item.name)
        }
        PoolCommand::Delete { pool } => said(
            context,
            &client.delete(&["v1", "pools", &pool]).await?,
            &format!("pool {pool} is deleted, and its VMs stay"),
        ),
    }
}

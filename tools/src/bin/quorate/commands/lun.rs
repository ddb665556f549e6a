//! `quorate lun ...`.

use hostd_api::read::{Item, List};
use hostd_api::storage::{LunCreate, LunPatch, LunView};
use hostd_api::write::WriteResponse;
use statemachine::storage::Iscsi;

use super::{Context, listed};
use crate::args::{LunCommand, LunConnectionArgs};
use crate::exit::Failure;
use crate::{output, password};

const PATH: [&str; 2] = ["v1", "luns"];

pub(crate) async fn run(context: &Context, command: LunCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let (response, name, outcome): (WriteResponse, _, _) = match command {
        LunCommand::List => return output::show(format, &client.get::<List<LunView>>(&PATH, &()).await?),
        LunCommand::Show { lun } => return listed::show_item(context, get(context, &lun).await?),
        LunCommand::Create { name, wwid, description, connection } => {
            let body = LunCreate {
                id: None,
                name: name.clone(),
                description: description.unwrap_or_default(),
                wwid,
                iscsi: iscsi(&connection, None)?,
                password: connection.password_file.as_deref().map(password::read).transpose()?,
            };
            (client.post(&PATH, &body).await?, name, "registered")
        }
        LunCommand::Set { lun, rename: name, description, connection, no_iscsi } => {
            let patch = LunPatch {
                name,
                description,
                iscsi: iscsi(&connection, get(context, &lun).await?.item.iscsi)?,
                remove_iscsi: no_iscsi,
                password: connection.password_file.as_deref().map(password::read).transpose()?,
            };
            if patch == LunPatch::default() {
                return Err(Failure::Usage("no change specified; see `quorate lun set --help`".to_owned()));
            }
            (client.patch(&path_of(&lun), &patch).await?, lun, "updated")
        }
        LunCommand::Delete { lun } => (client.delete(&path_of(&lun)).await?, lun, "deleted; its data is unchanged"),
    };
    output::done(format, &response, &format!("LUN {name} {outcome} (seq {})", response.seq))
}

async fn get(context: &Context, lun: &str) -> Result<Item<LunView>, Failure> {
    Ok(context.client.get(&path_of(lun), &()).await?)
}

/// The connection that the options make of `current`, or `None` if they do not change it.
fn iscsi(args: &LunConnectionArgs, current: Option<Iscsi>) -> Result<Option<Iscsi>, Failure> {
    if args.iscsi.is_empty() && args.target.is_none() && args.user.is_none() {
        return Ok(None);
    }
    let portals: Vec<_> = args.iscsi.iter().map(ToString::to_string).collect();
    let portal = (!portals.is_empty()).then(|| portals.join(",")).or_else(|| Some(current.as_ref()?.portal.clone()));
    let target = args.target.clone().or_else(|| Some(current.as_ref()?.target.clone()));
    let incomplete = || Failure::Usage("the iSCSI connection is incomplete; specify --iscsi and --target".to_owned());
    let (portal, target) = portal.zip(target).ok_or_else(incomplete)?;
    Ok(Some(Iscsi { portal, target, user: args.user.clone().or_else(|| current?.user) }))
}

fn path_of(lun: &str) -> [&str; 3] {
    [PATH[0], PATH[1], lun]
}

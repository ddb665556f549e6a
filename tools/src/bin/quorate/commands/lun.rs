//! `quorate lun ...`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::storage::{LunCreate, LunPatch, LunView};
use hostd_api::write::WriteResponse;
use statemachine::storage::{Iscsi, format_size};

use super::Context;
use crate::commands::storage::args::parse_portal;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, or_dash};
use crate::password;

#[derive(Debug, Args)]
pub(crate) struct LunConnectionArgs {
    /// iSCSI portal that hosts log in to; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = parse_portal)]
    pub iscsi: Vec<SocketAddr>,
    /// iSCSI target
    #[arg(long, value_name = "IQN")]
    pub target: Option<String>,
    /// CHAP user name
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub user: Option<String>,
    /// A file with the CHAP password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LunCommand {
    /// Register a direct LUN, which VMs attach with the path lun:WWID
    #[command(after_help = "Example:\n  quorate lun create db-data --wwid 3600a098038303055")]
    Create {
        name: String,
        /// WWID of the LUN, as `multipath -ll` prints it
        #[arg(long, value_name = "WWID")]
        wwid: String,
        /// Description of the LUN
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        connection: LunConnectionArgs,
    },
    /// List the registered LUNs and the direct LUNs of VMs
    #[command(after_help = "Example:\n  quorate lun list")]
    List,
    /// Show a direct LUN
    #[command(after_help = "Example:\n  quorate lun show db-data")]
    Show {
        /// Name, ID or WWID
        lun: String,
    },
    /// Change a registered LUN; --iscsi replaces all portals, and existing sessions stay
    #[command(after_help = "Example:\n  quorate lun set db-data --password-file chap.txt")]
    Set {
        /// Name, ID or WWID
        lun: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Description of the LUN
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        connection: LunConnectionArgs,
        /// Remove the iSCSI connection and its password
        #[arg(long, conflicts_with_all = ["iscsi", "target", "user", "password_file"])]
        no_iscsi: bool,
    },
    /// Delete the registration of a LUN that no VM has; its data stays
    #[command(after_help = "Example:\n  quorate lun delete db-data")]
    Delete {
        /// Name, ID or WWID
        lun: String,
    },
}

pub(crate) async fn run(context: &Context, command: LunCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let (response, name, outcome): (WriteResponse, _, _) = match command {
        LunCommand::List => return output::show(format, &client.call(routes::luns_list()).await?),
        LunCommand::Show { lun } => return listed::show_item(context, get(context, &lun).await?),
        LunCommand::Create { name, wwid, description, connection } => {
            let body = LunCreate {
                id: None,
                name: name.clone(),
                description: description.unwrap_or_default(),
                wwid,
                iscsi: merge_iscsi_args(&connection, None)?,
                password: connection.password_file.as_deref().map(password::read).transpose()?,
            };
            (client.call(routes::luns_create(&body)).await?, name, "registered")
        }
        LunCommand::Set { lun, rename: name, description, connection, no_iscsi } => {
            let patch = LunPatch {
                name,
                description,
                iscsi: merge_iscsi_args(&connection, get(context, &lun).await?.item.iscsi)?,
                remove_iscsi: no_iscsi,
                password: connection.password_file.as_deref().map(password::read).transpose()?,
            };
            if patch == LunPatch::default() {
                return Err(Failure::Usage("no change specified; see `quorate lun set --help`".to_owned()));
            }
            (client.call(routes::luns_change(&lun, &patch)).await?, lun, "updated")
        }
        LunCommand::Delete { lun } => {
            (client.call(routes::luns_remove(&lun)).await?, lun, "deleted; its data is unchanged")
        }
    };
    output::print_result(format, &response, &format!("LUN {name} {outcome} (seq {})", response.seq))
}

async fn get(context: &Context, lun: &str) -> Result<Item<LunView>, Failure> {
    Ok(context.client.call(routes::luns_show(lun)).await?)
}

/// The connection that the options make of `current`, or `None` if they do not change it.
fn merge_iscsi_args(args: &LunConnectionArgs, current: Option<Iscsi>) -> Result<Option<Iscsi>, Failure> {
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

impl Tabular for List<LunView> {
    fn to_table(&self) -> Table {
        let header = ["NAME", "WWID", "SIZE", "VMS", "TARGET", "PORTALS", "USER", "DESCRIPTION"];
        let mut table = Table::with_header(&header);
        for lun in &self.items {
            let iscsi = lun.iscsi.as_ref();
            table.row(vec![
                or_dash(lun.is_registered.then(|| lun.name.clone())),
                lun.wwid.clone(),
                or_dash(lun.bytes.map(format_size)),
                or_dash((!lun.vms.is_empty()).then(|| lun.vms.join(", "))),
                or_dash(iscsi.map(|it| it.target.clone())),
                or_dash(iscsi.map(|it| it.portal.clone())),
                or_dash(iscsi.and_then(|it| it.user.clone())),
                or_dash((!lun.description.is_empty()).then(|| lun.description.clone())),
            ]);
        }
        table
    }
}

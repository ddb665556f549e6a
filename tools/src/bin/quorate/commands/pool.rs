//! `quorate pool ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::storage::{PoolBody, PoolView};
use statemachine::state::DiskBus;

use super::Context;
use crate::args::parse_size;
use crate::commands::disk::args::{Checksum, FileFormat};
use crate::commands::job::print_success;
use crate::commands::vm::args::devices::parse_bus;
use crate::common::{listed, owners};
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, rows, yes_no};

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// List pools
    #[command(after_help = "Example:\n  quorate pool list")]
    List,
    /// Show a pool
    #[command(after_help = "Example:\n  quorate pool show lab")]
    Show { name: String },
    /// Create a pool of thin clones
    #[command(
        after_help = "Example:\n  quorate pool create lab --template debian-13 --size 20 --prestarted 3 --stateless"
    )]
    #[command(mut_arg("template", |arg| arg.required(true)))]
    Create(PoolArgs),
    /// Change a pool; a missing one is created
    #[command(after_help = "Example:\n  quorate pool set lab --size 30")]
    Set(PoolArgs),
    /// Take a free VM of a pool, start it, and print its name
    ///
    /// It needs the role operator on the pool, the first cluster or the site.
    #[command(after_help = "Example:\n  quorate pool take lab")]
    Take { pool: String },
    /// Delete a pool and keep its VMs
    #[command(after_help = "Example:\n  quorate pool delete lab")]
    Delete { pool: String },
}

#[derive(Debug, Args)]
pub(crate) struct PoolArgs {
    pub pool: String,
    /// NAME or NAME@VERSION
    #[arg(long)]
    pub template: Option<String>,
    /// Target number of VMs; reducing it deletes none
    #[arg(long, value_name = "N")]
    pub size: Option<u32>,
    /// Number of unassigned VMs to keep running
    #[arg(long, value_name = "N")]
    pub prestarted: Option<u32>,
    /// Discard a VM's changes and return it to the pool when it stops
    #[arg(long)]
    pub stateless: Option<bool>,
    /// Keep the TPM keys of the template, which BitLocker needs [default for a new pool: new keys]
    #[arg(long)]
    pub keep_tpm: Option<bool>,
}

/// The source of a new VM's disks.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct OriginArgs {
    /// Source of the first disk: a local file, a URL or an existing disk; an ISO image is inserted into a CD-ROM drive
    #[arg(long, value_name = "FILE")]
    pub image: Option<PathBuf>,
    /// Format of the --image file [default: detected from its name and header]
    #[arg(long, requires = "image", value_enum)]
    pub format: Option<FileFormat>,
    /// Expected checksum of --image as published: sha256:HEX or sha512:HEX
    #[arg(long, requires = "image", value_parser = Checksum::parse)]
    pub checksum: Option<Checksum>,
    /// Size of the first disk, which is empty without --image
    #[arg(long, value_parser = parse_size)]
    pub size: Option<u64>,
    /// Bus of the disk that --image or --size creates: virtio, scsi, or sata for a guest without virtio drivers [default:
    /// virtio]
    #[arg(long, value_parser = parse_bus)]
    pub bus: Option<DiskBus>,
    /// ISO image with drivers, such as virtio-win: a local file, a URL or an existing disk
    ///
    /// It gets an additional CD-ROM drive after all others, which is not booted: without --boot-order, the boot order
    /// is set to the disks, the other drives, and the NICs with the default profile.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["template", "kernel"])]
    pub driver_iso: Option<PathBuf>,
    /// Create the VM as a thin clone of a template, NAME or NAME@VERSION
    #[arg(long, conflicts_with_all = ["image", "size", "bus", "disk"])]
    pub template: Option<String>,
    /// Make a full clone by copying the template's disks
    #[arg(long, requires = "template")]
    pub full: bool,
    /// Keep the TPM keys of the source, which BitLocker needs [default: new keys]
    #[arg(long, requires = "template")]
    pub keep_tpm: bool,
    /// Storage domain for the new disks
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Encrypt the disk that --image or --size creates [default: if its domain encrypts new disks]
    #[arg(long, conflicts_with = "template")]
    pub encrypted: bool,
}

pub(crate) async fn run(context: &Context, command: PoolCommand) -> Result<(), Failure> {
    let client = &context.client;
    if let PoolCommand::Create(args) = &command {
        listed::check_name_unused::<PoolView>(context, &args.pool).await?;
    }
    match command {
        PoolCommand::Show { name } => listed::show::<PoolView>(context, &name).await,
        PoolCommand::List => owners::list(context, &client.call(routes::pools()).await?).await,
        PoolCommand::Set(PoolArgs {
            template: None,
            size: None,
            prestarted: None,
            stateless: None,
            keep_tpm: None,
            ..
        }) => Err(Failure::Usage("no change specified; see `quorate pool set --help`".to_owned())),
        PoolCommand::Create(args) | PoolCommand::Set(args) => {
            let PoolArgs { pool, template, size, prestarted, stateless, keep_tpm } = args;
            let body = PoolBody { template, size, prestarted, stateless, keep_tpm };
            let response = client.call(routes::pools_set_pool(&pool, &body)).await?;
            print_success(
                context,
                &response,
                &format!("pool {pool} saved; follow its progress with `quorate pool list`"),
            )
        }
        PoolCommand::Take { pool } => {
            let response = client.call(routes::pools_take(&pool)).await?;
            let vm =
                client.call(routes::vms_show(response.id.as_deref().unwrap_or_default()).min_seq(response.seq)).await?;
            output::print_result(context.format, &response, &vm.item.name)
        }
        PoolCommand::Delete { pool } => print_success(
            context,
            &client.call(routes::pools_remove_pool(&pool)).await?,
            &format!("pool {pool} deleted; its VMs are kept"),
        ),
    }
}

impl Tabular for List<PoolView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TEMPLATE", "VMS", "TAKEN", "PRESTARTED", "STATELESS"], &self.items, |it| {
            let (vms, taken) =
                (format!("{} of {}", it.vms.len(), it.size), it.vms.values().filter(|taken| **taken).count());
            vec![
                it.name.clone(),
                it.template.clone(),
                vms,
                taken.to_string(),
                it.prestarted.to_string(),
                yes_no(it.stateless).to_owned(),
            ]
        })
    }
}

//! One module for each noun, with its arguments, requests and tables. A large noun is a directory with `args.rs` and
//! `tables.rs`. [`run`] dispatches a parsed command to its noun.

pub(crate) mod affinity;
pub(crate) mod backup;
pub(crate) mod cluster;
mod completion;
pub(crate) mod data_center;
pub(crate) mod device_mapping;
pub(crate) mod directory;
pub(crate) mod disk;
pub(crate) mod events;
pub(crate) mod fence_device;
pub(crate) mod guest;
pub(crate) mod host;
pub(crate) mod image_source;
pub(crate) mod import;
pub(crate) mod instance_type;
pub(crate) mod job;
pub(crate) mod login;
pub(crate) mod lun;
pub(crate) mod network;
pub(crate) mod pool;
pub(crate) mod project;
pub(crate) mod quota;
mod report;
pub(crate) mod role;
pub(crate) mod security_group;
pub(crate) mod simulate;
pub(crate) mod site;
pub(crate) mod snapshot;
pub(crate) mod standby;
pub(crate) mod storage;
pub(crate) mod support;
pub(crate) mod task;
pub(crate) mod template;
pub(crate) mod token;
mod top;
pub(crate) mod user;
pub(crate) mod vm;
mod web;
pub(crate) mod webhook;

use hostd_api::project::ProjectView;
use hostd_api::search::SearchQuery;
use hostd_client::client::{Client, ClientError};

use self::affinity::AffinityCommand;
use self::cluster::args::ClusterCommand;
use self::device_mapping::DeviceMappingCommand;
use self::disk::args::DiskCommand;
use self::host::args::HostCommand;
use self::host::network::args::HostNetworkCommand;
use self::import::args::ImportCommand;
use self::network::args::NetworkCommand;
use self::network::inbound::args::{FloatingCommand, ForwardCommand};
use self::quota::QuotaCommand;
use self::role::args::RoleCommand;
use self::security_group::args::{AddressSetCommand, SecurityGroupCommand};
use self::site::args::SiteCommand;
use self::storage::args::StorageCommand;
use self::task::TaskCommand;
use self::user::UserCommand;
use self::vm::args::VmCommand;
use crate::args::{Cli, Command, Format};
use crate::common::{confirmation, quorum, suggestion};
use crate::exit::Failure;
use crate::syntax::{self, WaitOptions};

/// State shared by all commands.
pub(crate) struct Context {
    pub client: Client,
    pub format: Format,
    /// Whether the client uses the Unix socket, so that paths on its host can be checked directly.
    pub is_local: bool,
    /// The path of that socket.
    pub socket: std::path::PathBuf,
    pub is_dry_run: bool,
    /// True with --at.
    pub reads_history: bool,
    /// False with --yes.
    pub should_prompt: bool,
    /// The project of --project.
    pub project: Option<ProjectView>,
    pub wait_options: WaitOptions,
}

pub(crate) async fn run(mut cli: Cli, matches: &clap::ArgMatches) -> Result<(), Failure> {
    if let Command::Completion { shell } = cli.command {
        return completion::print_script(shell);
    }
    if let Command::Complete { words } = &cli.command {
        return completion::complete(words).await;
    }
    if let Command::Manual { directory } = &cli.command {
        let written = clap_mangen::generate_to(syntax::command(), directory);
        return written.map_err(|error| Failure::Local(format!("cannot write to {}: {error}", directory.display())));
    }
    if cli.connection.server.is_empty()
        && let Command::Site(SiteCommand::Restore(mut args)) = cli.command
    {
        args.all_other_hosts_are_off &= !cli.dry_run;
        return site::restore::run(cli.output, *args, cli.at).await;
    }
    if cli.at.is_none() && backup::repository::direct::is_direct_command(&cli.command) {
        return backup::repository::direct::run(cli.output, cli.command, cli.dry_run);
    }
    if cli.at.is_some() && !supports_at(&cli.command) {
        let why = "--at works only with `vm why`, `storage spm`, and commands that list or show hosts, VMs, \
             clusters, affinity groups, networks, security groups, quotas, tasks, users and roles";
        return Err(Failure::Usage(why.to_owned()));
    }
    if matches!(cli.command, Command::Host(HostCommand::Check(_))) && !cli.connection.server.is_empty() {
        let why = "`host check` tests the machine that it runs on; run it on the host, without --server or \
             QUORATE_SERVER";
        return Err(Failure::Usage(why.to_owned()));
    }
    project::check_project_option(&mut cli, matches)?;
    match &cli.command {
        Command::Login(args) if !cli.dry_run => return login::login(cli.output, cli.connection, args).await,
        Command::Report { words } if !cli.dry_run => return report::run(words).await,
        Command::Context(command) if !cli.dry_run => return login::run_context(cli.output, command),
        _ => {}
    }
    let saved_context = login::apply_context(&mut cli, matches)?;
    let is_local = cli.connection.server.is_empty();
    let options = cli.connection.clone().options().map_err(Failure::Usage)?;
    let reads_history = cli.at.is_some();
    let client = Client::new(&options)?;
    let client = if !reads_history && quorum::is_required(matches) { client.with_consistent_reads() } else { client };
    let project = project::fetch_selected(&client, cli.project.as_deref()).await?;
    let client = client.with_reads_at(cli.at).in_project(cli.project.as_deref());
    if !cli.dry_run {
        if !cli.yes {
            confirmation::prompt(&cli.command, saved_context.as_deref())?;
        }
        let context = Context {
            client,
            format: cli.output,
            is_local,
            socket: cli.connection.socket.clone(),
            is_dry_run: false,
            reads_history,
            should_prompt: !cli.yes,
            project,
            wait_options: WaitOptions::from_matches(matches),
        };
        return match cli.command {
            Command::Web { port } => web::run(&context, &options, port).await,
            Command::Logout => login::logout(&context, saved_context.as_deref()).await,
            Command::Vm(VmCommand::Ssh(args)) => vm::ssh::run(&context, cli.connection, args).await,
            command => suggestion::add_to(&context, dispatch(&context, command).await).await,
        };
    }
    if !supports_dry_run(&cli.command) {
        let why = "this command does not support --dry-run, so it was not run; see its --help for what it does";
        return Err(Failure::Usage(why.to_owned()));
    }
    let context = Context {
        client: client.with_dry_run(),
        format: cli.output,
        is_local,
        socket: cli.connection.socket,
        is_dry_run: true,
        reads_history,
        should_prompt: false,
        project,
        wait_options: WaitOptions::from_matches(matches),
    };
    match dispatch(&context, cli.command).await {
        Err(Failure::Client(ClientError::DryRunResult(response))) => events::print_dry_run(&context, &response).await,
        result => suggestion::add_to(&context, result).await,
    }
}

/// Whether hostd can dry-run the command.
fn supports_dry_run(command: &Command) -> bool {
    use Command::{Affinity, Cluster, Directory, Host, Import, Role, Site, Token, User, Vm, Webhook};
    if matches!(command, Vm(VmCommand::Ssh(_) | VmCommand::Connect { .. } | VmCommand::Capture(_)))
        || matches!(command, Vm(VmCommand::Dump { .. } | VmCommand::Rdp { .. }))
        || matches!(command, Host(HostCommand::AddStep | HostCommand::Store(_)) | Site(SiteCommand::Recover { .. }))
        || matches!(command, Import(ImportCommand { site: Some(_), .. }))
    {
        return false;
    }
    matches!(command, Import(_) | Webhook(_) | Vm(_) | Host(_) | Cluster(_) | Affinity(_) | Token(_) | Site(_))
        || matches!(
            command,
            User(_)
                | Role(_)
                | Directory(_)
                | Command::FenceDevice(_)
                | Command::Network(_)
                | Command::Quota(_)
                | Command::Project(_)
                | Command::DataCenter(_)
                | Command::InstanceType(_)
                | Command::DeviceMapping(_)
                | Command::Lun(_)
                | Command::ImageSource(_)
                | Command::SecurityGroup(_)
                | Command::Backup(_)
                | Command::Standby(_)
                | Command::Task(_)
        )
        || matches!(
            command,
            Command::Storage(_) | Command::Snapshot(_) | Command::Template(_) | Command::Pool(_) | Command::Job(_)
        )
        || matches!(command, Command::Disk(command) if !matches!(command, DiskCommand::Download { .. }))
}

/// Whether the command is a read that hosts can serve from a past state.
fn supports_at(command: &Command) -> bool {
    match command {
        Command::Host(HostCommand::Devices { .. })
        | Command::DeviceMapping(DeviceMappingCommand::List | DeviceMappingCommand::Show { .. }) => true,
        Command::Host(command) => matches!(
            command,
            HostCommand::List { .. } | HostCommand::Show { .. } | HostCommand::Network(HostNetworkCommand::Show { .. })
        ),
        Command::Vm(command) => {
            matches!(command, VmCommand::List { .. } | VmCommand::Show { .. } | VmCommand::Why { .. })
        }
        Command::Cluster(command) => matches!(command, ClusterCommand::List | ClusterCommand::Show { .. }),
        Command::Affinity(command) => {
            matches!(command, AffinityCommand::List | AffinityCommand::Show { .. } | AffinityCommand::Violations)
        }
        Command::Network(command) => matches!(
            command,
            NetworkCommand::List
                | NetworkCommand::Show { .. }
                | NetworkCommand::Forward(ForwardCommand::List)
                | NetworkCommand::Floating(FloatingCommand::List)
        ),
        Command::SecurityGroup(command) => {
            matches!(
                command,
                SecurityGroupCommand::List
                    | SecurityGroupCommand::Show { .. }
                    | SecurityGroupCommand::AddressSet(AddressSetCommand::List | AddressSetCommand::Show { .. })
            )
        }
        Command::Task(command) => matches!(command, TaskCommand::List { .. } | TaskCommand::Show { .. }),
        Command::Storage(StorageCommand::Spm) | Command::Quota(QuotaCommand::List | QuotaCommand::Show { .. }) => true,
        Command::User(UserCommand::List | UserCommand::Show { .. }) | Command::Role(RoleCommand::List { .. }) => true,
        _ => false,
    }
}

async fn dispatch(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Init(init) => site::init(context, init).await,
        Command::Join(join) => site::join(context, join).await,
        Command::Leave => site::leave(context).await,
        Command::Status => site::status(context).await,
        Command::Token(command) => token::run(context, command).await,
        Command::User(command) => user::run(context, command).await,
        Command::Role(command) => role::run(context, command).await,
        Command::DataCenter(command) => data_center::run(context, command).await,
        Command::InstanceType(command) => instance_type::run(context, command).await,
        Command::DeviceMapping(command) => device_mapping::run(context, command).await,
        Command::Lun(command) => lun::run(context, command).await,
        Command::ImageSource(command) => image_source::run(context, command).await,
        Command::Directory(command) => directory::run(context, command).await,
        Command::Site(command) => site::run(context, command).await,
        Command::FenceDevice(command) => fence_device::run(context, command).await,
        Command::Simulate(command) => simulate::run(context, command).await,
        Command::Cluster(command) => cluster::run(context, command).await,
        Command::Project(command) => project::run(context, command).await,
        Command::Quota(command) => quota::run(context, command).await,
        Command::Affinity(command) => affinity::run(context, command).await,
        Command::Host(command) => host::run(context, command).await,
        Command::Vm(command) => vm::run(context, command).await,
        Command::Guest(command) => guest::run(context, command).await,
        Command::Network(command) => network::run(context, command).await,
        Command::SecurityGroup(command) => security_group::run(context, command).await,
        Command::Storage(command) => storage::run(context, command).await,
        Command::Disk(command) => disk::run(context, command).await,
        Command::Snapshot(command) => snapshot::run(context, command).await,
        Command::Backup(command) => backup::run(context, command).await,
        Command::Standby(command) => standby::run(context, command).await,
        Command::Template(command) => template::run(context, command).await,
        Command::Pool(command) => pool::run(context, command).await,
        Command::Job(command) => job::run(context, command).await,
        Command::Task(command) => task::run(context, command).await,
        Command::Import(ImportCommand { site: None, vm: Some(args) }) => import::run(context, args).await,
        Command::Import(ImportCommand { site: Some(command), vm: None }) => import::ovirt::run(context, command).await,
        Command::Import(_) => Err(Failure::Usage("give `import` either a file or `ovirt URL`".to_owned())),
        Command::Events(events) => events::run(context, events).await,
        Command::Webhook(command) => webhook::run(context, command).await,
        Command::Top { count, once } => top::run(context, count, once).await,
        Command::Support(command) => support::run(context, command).await,
        Command::Completion { .. }
        | Command::Complete { .. }
        | Command::Manual { .. }
        | Command::Web { .. }
        | Command::Login(_)
        | Command::Logout
        | Command::Report { .. }
        | Command::Context(_) => Ok(()),
    }
}

fn search_query(words: &[String]) -> SearchQuery {
    SearchQuery { search: (!words.is_empty()).then(|| words.join(" ")), ..SearchQuery::default() }
}

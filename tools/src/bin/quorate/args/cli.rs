//! The global options and the top-level commands.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use hostd_api::read::At;
use hostd_client::connection::Connection;

use super::values::{Format, parse_seq_or_time};
use crate::commands::affinity::AffinityCommand;
use crate::commands::backup::args::BackupCommand;
use crate::commands::cluster::args::ClusterCommand;
use crate::commands::data_center::DataCenterCommand;
use crate::commands::device_mapping::DeviceMappingCommand;
use crate::commands::directory::DirectoryCommand;
use crate::commands::disk::args::DiskCommand;
use crate::commands::events::args::EventsArgs;
use crate::commands::fence_device::FenceDeviceCommand;
use crate::commands::guest::args::GuestCommand;
use crate::commands::host::args::HostCommand;
use crate::commands::image_source::args::ImageSourceCommand;
use crate::commands::import::args::ImportCommand;
use crate::commands::instance_type::InstanceTypeCommand;
use crate::commands::job::JobCommand;
use crate::commands::login::{ContextCommand, LoginArgs};
use crate::commands::lun::LunCommand;
use crate::commands::network::args::NetworkCommand;
use crate::commands::pool::PoolCommand;
use crate::commands::project::ProjectCommand;
use crate::commands::quota::QuotaCommand;
use crate::commands::role::args::RoleCommand;
use crate::commands::security_group::args::SecurityGroupCommand;
use crate::commands::simulate::SimulateCommand;
use crate::commands::site::args::{InitArgs, JoinArgs, SiteCommand};
use crate::commands::snapshot::SnapshotCommand;
use crate::commands::standby::StandbyCommand;
use crate::commands::storage::args::StorageCommand;
use crate::commands::support::SupportCommand;
use crate::commands::task::TaskCommand;
use crate::commands::template::TemplateCommand;
use crate::commands::token::TokenCommand;
use crate::commands::user::UserCommand;
use crate::commands::vm::args::VmCommand;
use crate::commands::webhook::WebhookCommand;

/// Without a heading of their own, the options after `connection` would inherit "Connection".
const GLOBAL_HEADING: &str = "Global options";

/// Manage a Quorate site: hosts, VMs, networks, storage and users
#[derive(Debug, Parser)]
#[command(name = "quorate", version, max_term_width = 110)]
#[command(after_help = "Examples:\n  \
     quorate init --name berlin            # create a site on this host\n  \
     quorate host add root@n2 root@n3      # install and join more hosts over SSH\n  \
     quorate vm list                       # list VMs and their hosts\n  \
     quorate web                           # open the web portal\n  \
     quorate events --follow               # stream events\n\
     \nExit codes: 0 success, 1 rejected or failed, 2 usage error, 3 not found, 4 hostd unreachable,\n\
     5 timed out while waiting.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub connection: Connection,
    /// Use this context of `quorate login` instead of the current one; `local` is this host's hostd
    #[arg(long, global = true, value_name = "NAME", env = "QUORATE_CONTEXT")]
    pub context: Option<String>,
    /// Create objects in this project, and list only its objects; a member of one project can omit it
    #[arg(long, global = true, value_name = "NAME", env = "QUORATE_PROJECT", help_heading = GLOBAL_HEADING)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub project: Option<String>,
    /// Do not ask before destroying data; the question is asked only on a terminal
    #[arg(short, long, global = true, help_heading = GLOBAL_HEADING)]
    pub yes: bool,
    /// Output format; `wide` is a table with IDs and other internal columns, which a pipe always gets
    #[arg(short, long, global = true, value_enum, default_value = "table", env = "QUORATE_OUTPUT")]
    #[arg(help_heading = GLOBAL_HEADING)]
    pub output: Format,
    /// Validate the command and show its effect without changing anything
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    pub dry_run: bool,
    /// Show past state: a log seq, a time, or a duration ago
    #[arg(long, global = true, value_name = "WHEN", value_parser = parse_seq_or_time, help_heading = GLOBAL_HEADING)]
    pub at: Option<At>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a new site with this host as its first member
    ///
    /// Run it as root on a host that belongs to no site. It creates the CA, the log, the data center `Default` and the
    /// cluster `Default`. Unless the host has a loopback address, it also creates the network `default`. It returns
    /// when the host is `Up`.
    ///
    /// If necessary, it first writes the host's name and address to `hostd.toml`, opens the ports in firewalld or ufw,
    /// and enables and starts hostd.
    #[command(after_help = "Example:\n  quorate init --name berlin")]
    Init(InitArgs),
    /// Join this host to a site
    ///
    /// Run it as root; the token is the only credential that it needs. Reading the token from standard input keeps it
    /// out of the shell history. The command returns when the host is `Up`.
    ///
    /// If necessary, it first writes the host's name and address to `hostd.toml`, opens the ports in firewalld or ufw,
    /// and enables and starts hostd.
    #[command(after_help = "Examples:\n  quorate join qrt1.AAEC...\n  quorate join - < token.txt")]
    Join(JoinArgs),
    /// Remove this host from its site; it must be in maintenance
    ///
    /// The host must run no VMs. Its state is moved aside, so a later `quorate join` adds it as a new host.
    #[command(after_help = "Example:\n  quorate host maintenance \"$(hostname)\" && quorate leave")]
    Leave,
    /// Show the status of this host and the site
    ///
    /// Any alarms follow, each with the recommended action.
    #[command(after_help = "Example:\n  quorate status")]
    Status,
    /// Open the web portal
    ///
    /// With --server, only the current user can connect, with the permissions of the token. The portal stays available
    /// if one of several servers fails.
    #[command(after_help = "As root on a host: prints a single-use sign-in link that is valid for 5 minutes.\n\
         With --server, --ca and --token-file: serves the portal on this machine until Ctrl-C, without a certificate \
         warning.\n\
         \nExample:\n  \
         quorate web")]
    Web {
        /// Local port to listen on, with --server [default: 7480, or a free one]
        #[arg(long, value_name = "N")]
        port: Option<u16>,
    },
    /// Log in with a password or an API token, and save the connection as a context for later commands
    ///
    /// The context becomes the current one. Contexts are files in `~/.config/quorate`, or under `XDG_CONFIG_HOME`, that
    /// only you can read. The token in them is not encrypted.
    #[command(after_help = "Needs --server, and --ca unless this machine trusts the site certificate. Without --user \
         and --token-file, it prompts for an API token.\n\
         \nExamples:\n  \
         quorate login --server https://virt.example.com:7443 --user alice\n  \
         quorate login berlin --server https://192.0.2.11:7443 --ca berlin.pem")]
    Login(LoginArgs),
    /// End the session of `quorate login --user`, and delete the current context
    ///
    /// An API token stays valid.
    #[command(after_help = "Example:\n  quorate logout")]
    Logout,
    /// Switch between the sites that `quorate login` has saved
    #[command(subcommand)]
    Context(ContextCommand),
    /// Manage join tokens and API tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage users
    #[command(subcommand)]
    User(UserCommand),
    /// Manage the roles of users and groups (RBAC)
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage LDAP, Active Directory and OpenID Connect authentication
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// Configure and upgrade the site
    #[command(subcommand)]
    Site(SiteCommand),
    /// Manage clusters and their scheduling and migration policies
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage projects: teams that share hosts, each with its own objects and quota
    #[command(subcommand)]
    Project(ProjectCommand),
    /// Limit the vCPUs, memory and storage of clusters
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Manage data centers: clusters that share storage domains and an SPM
    #[command(subcommand, alias = "datacenter")]
    DataCenter(DataCenterCommand),
    /// Manage named VM sizes
    ///
    /// A VM copies the size of its type. A site can define 1000 types, and their names ignore case. The built-in types
    /// are those of oVirt and cannot be changed: tiny (1 vCPU, 512 MiB), small (1, 2 GiB), medium (2, 4 GiB), large (2,
    /// 8 GiB) and xlarge (4, 16 GiB). Every user may list the types.
    #[command(subcommand)]
    InstanceType(InstanceTypeCommand),
    /// Manage hosts
    #[command(subcommand)]
    Host(HostCommand),
    /// Manage the names by which VMs request PCI and USB devices of hosts
    #[command(subcommand)]
    DeviceMapping(DeviceMappingCommand),
    /// Manage direct LUNs, which VMs use as whole disks
    #[command(subcommand)]
    Lun(LunCommand),
    /// Manage images that are refreshed from a URL on a schedule
    #[command(subcommand)]
    ImageSource(ImageSourceCommand),
    /// Manage fence devices: the BMCs and PDUs that can power a host off
    #[command(subcommand)]
    FenceDevice(FenceDeviceCommand),
    /// Manage affinity and anti-affinity groups
    #[command(subcommand)]
    Affinity(AffinityCommand),
    /// Manage virtual machines
    ///
    /// `start`, `stop`, `reboot`, `reset`, `pause`, `resume`, `suspend`, `migrate`, `cancel-migration` and `delete`
    /// take several VMs. They do nothing if a name is unknown. Otherwise they handle one VM after the other, each with
    /// its own wait and output, and continue after a failure. The exit code is that of the first failure.
    #[command(subcommand)]
    Vm(VmCommand),
    /// Run guest agent operations
    ///
    /// These commands need the QEMU guest agent (package `qemu-guest-agent`) in the guest. The guest controls the data
    /// that the agent reports, so that data is only informational.
    #[command(subcommand)]
    Guest(GuestCommand),
    /// Manage guest networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage the rules that filter the traffic of NICs
    #[command(subcommand)]
    SecurityGroup(SecurityGroupCommand),
    /// Manage storage domains: directories, NFS, LUNs, iSCSI, Ceph
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Manage disks and ISO images
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Manage VM snapshots
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Back up and restore VMs
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Keep standby VMs on a second site, and fail over to them
    #[command(subcommand)]
    Standby(StandbyCommand),
    /// Manage VM templates
    #[command(subcommand)]
    Template(TemplateCommand),
    /// Manage VM pools
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Manage storage jobs
    #[command(subcommand)]
    Job(JobCommand),
    /// Follow and cancel jobs, backups, migrations and other long operations
    #[command(subcommand)]
    Task(TaskCommand),
    /// Import a VM of libvirt, oVirt, Proxmox VE, VMware, VirtualBox or KubeVirt, or an oVirt site
    ///
    /// Imports the name, vCPUs, memory, firmware, SMBIOS UUID and strings, boot order, disks with their serial numbers,
    /// and NICs with their MAC addresses.
    ///
    /// The command never starts the VM. Shut down the source VM, finish copying its disks, then run `quorate vm start`.
    /// If the source VM started with its host, the output has a command that sets the run strategy `always`. Run that
    /// after the first start, because it starts a stopped VM.
    ///
    /// The settings that are skipped or changed, the commands that convert the disks, and the next steps go to standard
    /// error, also with --dry-run. JSON and YAML output have them as `not_imported`, `copy_commands` and `next_steps`
    /// too; `vm create --file` ignores these fields.
    #[command(after_help = "Examples:\n  \
         virsh dumpxml web1 >web1.xml && quorate import web1.xml --bridge default=br0\n  \
         quorate import 101.conf --images /srv/vm        # /etc/pve/qemu-server/101.conf\n  \
         quorate import app.ova --show                   # print the definition for `quorate vm create --file`")]
    Import(ImportCommand),
    /// Show the event log
    #[command(after_help = "Examples:\n  \
         quorate events                                  # all retained events\n  \
         quorate events --follow                         # stream new events\n  \
         quorate events --entity vm/web1 --from oldest --follow\n  \
         quorate events --follow -o json | jq -r 'select(.kind == \"VmObservedExit\") | .data.detail'\n  \
         quorate events -o json --after qrc1.AAAB...     # resume after a cursor, as JSON Lines")]
    Events(EventsArgs),
    /// Manage webhook, email and SNMP notifications
    #[command(subcommand)]
    Webhook(WebhookCommand),
    /// Show live resource usage of hosts and VMs
    ///
    /// The values come from the last two samples, which are 15 s apart. In a terminal, they refresh until you interrupt
    /// the command.
    #[command(after_help = "Examples:\n  quorate top\n  quorate top --once --count 5 -o json")]
    Top {
        /// Number of VMs to show
        #[arg(long, value_name = "N", default_value_t = 20)]
        count: usize,
        /// Print once and exit; the default when output is not a terminal
        #[arg(long)]
        once: bool,
    },
    /// Report uptime, usage, capacity and changes
    ///
    /// The reports are `uptime`, `hosts`, `capacity`, `storage`, `usage`, `top`, `changes`, `backups` and `projects`.
    /// For a server, a context or a project, or without a complete local data warehouse, the command uses the API.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:
  quorate report uptime --from 30d
  quorate report capacity
  quorate report changes --from 2026-12-01 --to 2026-12-08 -o csv
  quorate report --help"
    )]
    Report {
        /// The report and its options
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    /// Collect a support bundle
    #[command(subcommand)]
    Support(SupportCommand),
    /// Simulate a host failure, maintenance or VM start
    ///
    /// A simulation shows what would happen to each VM, and changes nothing.
    #[command(subcommand)]
    Simulate(SimulateCommand),
    /// Print a completion script for a shell
    ///
    /// In bash, zsh and fish, it also completes the names of VMs, hosts, networks and other objects.
    #[command(after_help = "Example:\n  quorate completion bash > /etc/bash_completion.d/quorate")]
    Completion { shell: clap_complete::Shell },
    /// Print the completions of the last word, for the scripts of `quorate completion`
    #[command(hide = true)]
    Complete {
        #[arg(last = true)]
        words: Vec<std::ffi::OsString>,
    },
    /// Generate man pages for all commands in a directory
    ///
    /// The package already installs them.
    #[command(after_help = "Example:\n  quorate manual /usr/local/share/man/man1 && man quorate-vm-create")]
    Manual { directory: PathBuf },
}

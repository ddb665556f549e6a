//! The command line: noun, then verb. Every command's help ends with an example.

mod auth;
mod backup;
mod contexts;
mod devices;
mod disaster_recovery;
mod disks;
mod drill;
mod first_boot;
mod guest;
mod host_network;
mod import;
mod inbound;
mod inventory;
mod network;
mod parts;
mod people;
mod roles;
mod scheduling;
mod smbios;
mod snapshots;
mod storage;
mod traffic;
mod values;
mod vm;

pub use auth::*;
pub use backup::*;
pub use contexts::*;
pub use devices::*;
pub use disaster_recovery::*;
pub use disks::*;
pub use drill::*;
pub use first_boot::*;
pub use guest::*;
pub use host_network::*;
pub use import::*;
pub use inbound::*;
pub use inventory::*;
pub use network::*;
pub use parts::*;
pub use people::*;
pub use roles::*;
pub use scheduling::*;
pub use snapshots::*;
pub use storage::*;
pub use traffic::*;
pub use values::*;
pub use vm::*;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use hostd_api::read::At;
use statemachine::state::PowerAction;
use tools::connection::Connection;

/// Manage a Quorate site: hosts, VMs, networks, storage and users
#[derive(Debug, Parser)]
#[command(name = "quorate", version, max_term_width = 110)]
#[command(after_help = "Examples:\n  \
     quorate init --name berlin            # create a site on this host\n  \
     quorate token create --ttl 3h         # create a join token for one host\n  \
     quorate join TOKEN                    # run on the joining host\n  \
     quorate vm list                       # list VMs and their hosts\n  \
     quorate web                           # open the web portal\n  \
     quorate events --follow               # stream events\n\
     \nExit codes: 0 success, 1 rejected or failed, 2 usage error, 3 not found, 4 hostd unreachable,\n\
     5 --wait timed out.")]
pub struct Cli {
    #[command(flatten)]
    pub connection: Connection,
    /// Use this context of `quorate login` instead of the current one; `local` is this host's hostd
    #[arg(long, global = true, value_name = "NAME", env = "QUORATE_CONTEXT")]
    pub context: Option<String>,
    /// Do not ask before destroying data; the question is asked only on a terminal
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table", env = "QUORATE_OUTPUT")]
    pub output: Format,
    /// Validate the command and show its effect without changing anything
    #[arg(long, global = true)]
    pub dry_run: bool,
    /// Show past state: a log seq, a time, or a duration ago
    #[arg(long, global = true, value_name = "WHEN", value_parser = parse_when)]
    pub at: Option<At>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a new site with this host as its first member
    ///
    /// Run it as root on a host that belongs to no site. It creates the CA, the log, the data center `Default` and the
    /// cluster `Default`. Unless the host has a loopback address, it also creates the network `default`. --wait returns
    /// when the host is `Up`.
    #[command(after_help = "Example:\n  quorate init --name berlin --wait")]
    Init(InitArgs),
    /// Join this host to a site
    ///
    /// Run it as root; the token is the only credential that it needs. Reading the token from standard input keeps it
    /// out of the shell history. --wait returns when the host is `Up`.
    #[command(after_help = "Examples:\n  quorate join qrt1.AAEC...\n  quorate join --wait - < token.txt")]
    Join(JoinArgs),
    /// Remove this host from its site; it must be in maintenance
    ///
    /// The host must run no VMs. Its state is moved aside, so a later `quorate join` adds it as a new host.
    #[command(after_help = "Example:\n  quorate host maintenance \"$(hostname)\" --wait && quorate leave")]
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
    /// Define roles from named permissions
    #[command(subcommand)]
    CustomRole(CustomRoleCommand),
    /// Manage LDAP, Active Directory and OpenID Connect authentication
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// Configure and upgrade the site
    #[command(subcommand)]
    Site(SiteCommand),
    /// Manage clusters and their scheduling and migration policies
    #[command(subcommand)]
    Cluster(ClusterCommand),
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
    /// Control automatic fencing and failover
    #[command(subcommand)]
    Fencing(FencingCommand),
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
    /// Manage the ranges of MAC addresses for new NICs
    #[command(subcommand)]
    MacPool(MacPoolCommand),
    /// Manage storage domains: directories, NFS, LUNs, iSCSI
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
    /// Manage backup repositories
    #[command(subcommand)]
    Repository(RepositoryCommand),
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
    /// Import a VM from libvirt, oVirt, Proxmox VE, VMware, VirtualBox or KubeVirt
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
    Import(ImportArgs),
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
    /// Report uptime, capacity, top consumers and changes from the `dwhd` history
    ///
    /// The reports are `uptime`, `hosts`, `capacity`, `top`, `changes` and `backups`. The command runs `dwhd report`,
    /// with that program's options and settings.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:
  quorate report uptime --from 30d
  quorate report capacity
  quorate report changes --from 2026-12-01 --to 2026-12-08 -o csv
  quorate report --help"
    )]
    Report {
        /// Arguments for `dwhd report`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    /// Collect a support bundle
    #[command(subcommand)]
    Support(SupportCommand),
    /// Explain a VM's placement, or why it cannot be placed
    ///
    /// For a waiting VM, it shows which filter excludes each host now, and each storage job that the start waits for.
    /// For a stopped VM, it shows the placement of an earlier run; `quorate simulate start` shows why a start is
    /// rejected.
    #[command(after_help = "Examples:\n  quorate why web1\n  quorate why web1 --at 812")]
    Why { vm: String },
    /// Compare hosts, VMs, clusters and affinity groups at two points in time
    ///
    /// A point is a log seq, a time, or a duration ago. Events are retained for 30 days by default, and any state in
    /// that period can be reconstructed. A host has no states from before it joined; query another host with --server.
    #[command(after_help = "Examples:
  quorate diff 1h                                 # since an hour ago
  quorate diff 800 812                            # between two seqs of the log
  quorate diff '2026-12-01 08:30' '2026-12-01 09:00'")]
    Diff {
        #[arg(value_name = "WHEN", value_parser = parse_when)]
        from: At,
        /// End of the range [default: now]
        #[arg(value_name = "WHEN", value_parser = parse_when)]
        to: Option<At>,
    },
    /// Simulate a host failure, maintenance or VM start
    ///
    /// A simulation shows what would happen to each VM, and changes nothing.
    #[command(subcommand)]
    #[command(name = "simulate", alias = "rehearse")]
    Rehearse(RehearseCommand),
    /// Show the storage pool manager (SPM) of each data center
    #[command(after_help = "Example:\n  quorate spm")]
    Spm,
    /// Inspect the replicated state
    #[command(subcommand)]
    State(StateCommand),
    /// Check or repair the local data directory while hostd is stopped
    #[command(subcommand)]
    Store(StoreCommand),
    /// Recover the site from this host after quorum is permanently lost
    ///
    /// hostd must be stopped. Without --all-other-hosts-are-off, the command only shows what would be kept and which
    /// hosts would be removed.
    #[command(after_help = "Examples:
  quorate recover                            # show what would be kept and lost; change nothing
  systemctl stop hostd && quorate recover --all-other-hosts-are-off && systemctl start hostd")]
    Recover {
        /// hostd's data directory
        #[arg(long, value_name = "PATH", default_value = "/var/lib/quorate")]
        data_dir: std::path::PathBuf,
        /// Confirm that all other hosts are off and will never return with their old state
        #[arg(long)]
        all_other_hosts_are_off: bool,
    },
    /// Print a completion script for a shell
    #[command(after_help = "Example:\n  quorate completion bash > /etc/bash_completion.d/quorate")]
    Completion { shell: clap_complete::Shell },
    /// Generate man pages for all commands in a directory
    ///
    /// The Debian package already installs them.
    #[command(after_help = "Example:\n  quorate manual /usr/local/share/man/man1 && man quorate-vm-create")]
    Manual { directory: std::path::PathBuf },
}

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the site
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Do not create the network `default`
    #[arg(long)]
    pub no_network: bool,
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Join token, or - to read it from standard input
    pub token: String,
    /// Join as a vote-only witness, so that a two-host site survives the loss of either; needs no KVM or storage
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print it; it is shown only once
    ///
    /// The site stores only the hash of the token.
    #[command(after_help = "Examples:\n  \
         quorate token create --ttl 3h\n  \
         quorate token create --purpose viewer --ttl 30d --description grafana > viewer.token")]
    Create {
        /// What the token authorizes
        #[arg(long, value_enum, default_value = "join")]
        purpose: Purpose,
        /// Token lifetime: 90m, 3h, 30d
        #[arg(long, default_value = "3h", value_parser = parse_duration)]
        ttl: std::time::Duration,
        /// Description of the token
        #[arg(long = "description", alias = "note", value_name = "TEXT", default_value = "")]
        note: String,
    },
    /// List tokens, without their secrets
    ///
    /// The list includes browser sessions. An expired session is removed at the next sign-in of any user.
    #[command(after_help = "Example:\n  quorate token list")]
    List,
    /// Revoke a token
    ///
    /// This also signs out the browsers that signed in with it.
    #[command(after_help = "Example:\n  quorate token revoke 17")]
    Revoke { id: u64 },
}

#[derive(Debug, Subcommand)]
pub enum SiteCommand {
    /// Change site-wide settings
    #[command(after_help = "Example:\n  quorate site set --voters 5")]
    Set {
        /// Number of voters: 3 tolerate one host failure, 5 tolerate two
        ///
        /// A new site allows 3. A site with fewer than five hosts has at most three.
        #[arg(long, value_name = "N")]
        voters: u8,
    },
    /// Manage the one address of the API and the portal, which moves between hosts
    #[command(subcommand)]
    Address(SiteAddressCommand),
    /// Manage the TLS certificate of the portal and the API for a DNS name of your own
    #[command(subcommand)]
    Certificate(SiteCertificateCommand),
    /// Verify the site's own backup in all repositories, and upload the latest changes now
    #[command(after_help = "Example:\n  quorate site backup")]
    Backup,
    /// Rebuild a lost site on this host from a backup repository
    ///
    /// hostd must be stopped.
    #[command(
        after_help = "Without --all-other-hosts-are-off it only shows what it would restore. --at chooses an earlier \
        point in time.\n\nExample:\n  quorate site restore --directory /mnt/backup/quorate --key-file sheet.txt"
    )]
    Restore(Box<SiteRestoreArgs>),
    /// Turn on the schedules, pools, webhooks and backups of a restored site
    #[command(after_help = "Example:\n  quorate site resume")]
    Resume,
    /// Run a rolling upgrade of the hosts while guests keep running
    ///
    /// Each host runs `[upgrade] command` from its `hostd.toml`, the leader last. The next host starts when the
    /// previous one is up again. After a failure, the remaining hosts are not upgraded; the output is in
    /// `/var/lib/quorate/upgrade` on the failed host.
    #[command(after_help = "Examples:\n  \
         quorate site upgrade --wait\n  \
         quorate site upgrade --reboot --wait   # evacuate and reboot each host\n  \
         quorate site upgrade n2                # upgrade only n2\n  \
         quorate site upgrade --stop")]
    Upgrade {
        /// Hosts to upgrade [default: all that are up]
        hosts: Vec<String>,
        /// Reboot each host after upgrading it
        #[arg(long)]
        reboot: bool,
        /// Cancel the upgrade for hosts that have not started it
        #[arg(long, conflicts_with_all = ["hosts", "reboot", "wait"])]
        stop: bool,
        /// Wait until all hosts are upgraded, without a timeout
        #[arg(long)]
        wait: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum RehearseCommand {
    /// Simulate the simultaneous failure of these hosts
    #[command(after_help = "Examples:\n  quorate simulate host-failure n2\n  quorate simulate host-failure n2 n3")]
    #[command(name = "host-failure", alias = "host-loss")]
    HostLoss {
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Simulate putting a host into maintenance
    #[command(after_help = "Example:\n  quorate simulate maintenance n2")]
    Maintenance { host: String },
    /// Simulate an unplanned failover of all standby VMs to this site
    #[command(alias = "site-loss", after_help = "Example:\n  quorate simulate site-failure")]
    SiteFailure,
    /// Simulate starting a VM
    #[command(after_help = "Example:\n  quorate simulate start web1")]
    Start { vm: String },
}

#[derive(Debug, Subcommand)]
pub enum FencingCommand {
    /// Enable automatic fencing and failover (the default)
    #[command(after_help = "Example:\n  quorate fencing arm")]
    Arm,
    /// Disable automatic fencing and failover, such as during network or storage work
    ///
    /// The VMs of failed hosts wait, and watchdogs do not reset hosts. `quorate status` shows an alarm until fencing is
    /// armed again.
    #[command(after_help = "Example:\n  quorate fencing disarm")]
    Disarm,
    /// Alias of `fence-device create`
    #[command(hide = true)]
    Add(FenceDeviceArgs),
    /// Alias of `fence-device delete`
    #[command(hide = true)]
    Remove { host: String, name: String },
    /// Alias of `fence-device test`
    #[command(hide = true)]
    Test { host: String },
}

#[derive(Debug, Subcommand)]
pub enum FenceDeviceCommand {
    /// Add a fence device to a host; fence-agents must be installed on the other hosts
    ///
    /// A device with the same name is replaced, and none of its settings are kept: without --password-file, the new
    /// device has no password.
    #[command(after_help = "Examples:\n  \
         quorate fence-device create n2 ipmi --agent fence_ipmilan --option ip=192.0.2.102 --option username=admin \
         \\\n    \
         --option lanplus=1 --password-file ipmi.password\n  \
         quorate fence-device create n2 left --agent fence_apc --option ip=192.0.2.9 --option plug=4 --order 2")]
    Create(FenceDeviceArgs),
    /// Delete a fence device
    #[command(after_help = "Example:\n  quorate fence-device delete n2 ipmi")]
    Delete { host: String, name: String },
    /// Verify that a host's fence devices report it as powered on; does not change its power state
    ///
    /// The exit code is 1 if a device does not respond, reports a running host as off, or cannot be verified because
    /// the host is down.
    #[command(after_help = "Example:\n  quorate fence-device test n2")]
    Test { host: String },
}

impl From<FenceDeviceCommand> for FencingCommand {
    fn from(command: FenceDeviceCommand) -> FencingCommand {
        match command {
            FenceDeviceCommand::Create(device) => FencingCommand::Add(device),
            FenceDeviceCommand::Delete { host, name } => FencingCommand::Remove { host, name },
            FenceDeviceCommand::Test { host } => FencingCommand::Test { host },
        }
    }
}

#[derive(Debug, Args)]
pub struct FenceDeviceArgs {
    /// Host that the device controls
    pub host: String,
    /// Name of the device
    pub name: String,
    /// Fence agent, such as fence_ipmilan, fence_redfish or fence_apc
    #[arg(long, value_name = "PROGRAM")]
    pub agent: String,
    /// Fence agent option, repeatable: ip=ADDRESS, username=NAME, plug=N (`man fence_ipmilan`)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub option: Vec<(String, String)>,
    /// A file with the device's password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Another credential, read from a file, repeatable: snmp_priv_passwd=FILE, community=FILE
    #[arg(long, value_name = "KEY=FILE", value_parser = parse_pair)]
    pub secret_file: Vec<(String, String)>,
    /// Lower numbers are tried first; devices with the same number are switched together, as for dual power supplies
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub order: u8,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Power {
    Off,
    On,
}

impl From<Power> for PowerAction {
    fn from(power: Power) -> PowerAction {
        match power {
            Power::Off => PowerAction::Off,
            Power::On => PowerAction::On,
        }
    }
}

#[derive(Debug, Args)]
pub struct HostCheckArgs {
    /// Storage directory to probe; repeatable [default: the first directory in allowed_paths of hostd.toml]
    #[arg(long, value_name = "DIR")]
    pub path: Vec<PathBuf>,
    /// Configuration file of hostd
    ///
    /// Its `name` and `address` may be unset.
    #[arg(long, value_name = "FILE", default_value = hostd_node::config::DEFAULT_PATH, env = "QUORATE_HOSTD_CONFIG")]
    pub config: PathBuf,
}

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// List hosts
    ///
    /// The vCPUs and the memory in use are those allocated to VMs, including VMs that are starting.
    ///
    /// A host is `Initializing` until its first heartbeat, and `Up` when it can run guests. It is `Connecting` after 5
    /// s without a heartbeat, and `NonResponsive` after 10 s. It is `NonOperational` if it cannot reach a required
    /// storage domain that other hosts can, or lacks a required network. No VMs are placed on a host in
    /// `PreparingForMaintenance`, which still has VMs, or in `Maintenance`, which has none.
    #[command(after_help = "Examples:\n  quorate host list\n  quorate host list cluster=lab and status!=up")]
    List {
        /// Only the hosts that match, by name, id, status, cluster, address, label, version, vms or memory
        search: Vec<String>,
    },
    /// Show the details of a host
    ///
    /// The line `fencing` shows what happens to its guests if the host fails.
    #[command(after_help = "Example:\n  quorate host show n2")]
    Show { host: String },
    /// Test whether this machine can run guests; needs no site
    ///
    /// Run it as root; hostd need not run. The exit code is 1 if a check failed, and warnings do not change it. The
    /// command never opens a watchdog or block device. It writes an unlinked file of 1 MiB in each directory that it
    /// probes, and a temporary directory in `/tmp`. Each step times out after 30 s.
    ///
    /// `kvm` tests that KVM uses VT-x or AMD-V, and runs 16-bit, 32-bit and 64-bit code. `cpu` lists the supported CPU
    /// models. `clock` tests that the clock allows failover without a fence device, and `tsc` that the TSC is
    /// invariant. `watchdog` finds the device in sysfs; only a reset test proves that it works.
    ///
    /// `seabios`, `ovmf`, `secure-boot` and `swtpm` test that the files are installed, and for Secure Boot that KVM has
    /// SMM. `io-uring` and `tun` test the kernel features for disks and NICs. In each directory, `storage` tests
    /// `O_DIRECT` and its alignment, and `probe-guest` boots a guest in a sandboxed VMM, which writes to its disk and
    /// powers off.
    ///
    /// With `-o json`, each element of `checks` has `name`, `status` (`ok`, `warning`, `failed` or `not_checked`) and
    /// `detail`, and where they apply `path`, `consequence` and `fix`.
    #[command(after_help = "Checks KVM, the CPU, the clock, the watchdog, firmware and storage, and boots a small \
         probe guest. It is safe on a host that runs guests.\n\
         \nExamples:\n  \
         quorate host check\n  \
         quorate host check --path /srv/vm --path /mnt/nfs -o json")]
    Check(HostCheckArgs),
    /// Show the last lines of a host's log
    ///
    /// Prints the last 4000 lines of hostd's log, from any host.
    #[command(after_help = "Example:\n  quorate host log n2")]
    Log { host: String },
    /// Change a host's log level temporarily
    #[command(after_help = "Example:\n  quorate host log-level n2 info,hostd::agent=debug --for 10m")]
    LogLevel {
        host: String,
        /// error, warn, info, debug, trace, or filters
        level: String,
        /// Time until the previous level is restored, at most 1d
        #[arg(long = "for", value_name = "TIME", default_value = "30m", value_parser = parse_duration)]
        time: std::time::Duration,
    },
    /// Change a host's settings
    #[command(after_help = "Examples:
  quorate host set n2 --failure-domain rack7
  quorate host set n2 --failure-domain '' --spm-priority -1
  quorate host set n2 --name kvm2 --address 192.0.2.12:7443   # change its hostd.toml too")]
    Set {
        host: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// New IP address and port at which other hosts reach it
        #[arg(long, value_name = "ADDRESS")]
        address: Option<String>,
        /// Failure domain, such as a rack; voters are spread across domains. '' clears it
        #[arg(long, value_name = "NAME", required_unless_present_any = ["spm_priority", "name", "address", "label", "cluster"])]
        failure_domain: Option<String>,
        /// SPM election priority: 0 to 10, or -1 for never
        ///
        /// A new host has 5.
        #[arg(long, value_name = "N", allow_negative_numbers = true)]
        spm_priority: Option<i8>,
        /// Label that VMs can require; repeatable, replaces all labels. `none` clears them
        #[arg(long, value_name = "LABEL")]
        label: Vec<String>,
        /// Move the host, which must run no VMs, to this cluster
        ///
        /// The host must have no suspended VMs either.
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Manage a host's bonds, bridges, VLANs and addresses
    #[command(subcommand)]
    Network(HostNetworkCommand),
    /// Put a host into maintenance and evacuate its VMs
    ///
    /// Each guest leaves according to its eviction strategy (`vm set --eviction`), and the status becomes `Maintenance`
    /// when the last one has left. `quorate host show` shows how each remaining guest will be evacuated, or what blocks
    /// it.
    #[command(after_help = "Example:\n  quorate host maintenance n2 --wait --timeout 10m")]
    Maintenance {
        host: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Take a host out of maintenance
    ///
    /// This also ends a drain that no shutdown followed. --wait returns when the host is `Up`.
    #[command(after_help = "Example:\n  quorate host activate n2 --fail-back --wait")]
    Activate {
        host: String,
        /// Migrate the evacuated VMs back to this host
        ///
        /// VMs that a user has since migrated or started elsewhere stay there.
        #[arg(long = "fail-back", alias = "call-back")]
        call_back: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Fence an unreachable host so that its VMs can restart elsewhere
    #[command(
        after_help = "If the host has a watchdog, its highly available VMs restart automatically about 30 seconds after it \
             fails.\n\
             \nExample:\n  \
             quorate host fence n2 --confirm-off"
    )]
    Fence {
        host: String,
        /// Confirm that the host is powered off; if it is not, its VMs run twice and corrupt their disks (split-brain)
        #[arg(long = "confirm-off", alias = "is-off")]
        is_off: bool,
    },
    /// Power a host off or on through its fence devices; a reachable host must have no VMs
    ///
    /// --wait returns when the devices confirm the new power state.
    #[command(after_help = "Example:\n  quorate host power n2 off --wait")]
    Power {
        host: String,
        #[arg(value_enum)]
        action: Power,
        #[command(flatten)]
        wait: Wait,
    },
    /// Evacuate this host before shutdown: its VMs migrate, or shut down and restart
    #[command(
        after_help = "quorate-guests.service runs this at each shutdown and reboot. `quorate host activate` ends the drain.\n\
             \nExample:\n  \
             quorate host drain && reboot"
    )]
    Drain,
    /// Remove a host from the site permanently; it must be in maintenance
    ///
    /// Run it on another host. The removed host must run no VMs, and its certificate is rejected afterwards.
    #[command(after_help = "Example:\n  quorate host delete n2")]
    #[command(name = "delete", alias = "remove")]
    Remove { host: String },
}

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// List webhooks and their delivery status
    ///
    /// Only the host part of a URL is shown, because the remainder often contains a credential.
    #[command(after_help = "Example:\n  quorate webhook list")]
    List,
    /// Create or update a webhook
    #[command(after_help = "Examples:
  quorate webhook set chat https://example.com/quorate --kind HostFenced,VmObservedExit
  quorate webhook set audit https://example.com/events --cloud-events --secret-file audit.secret
  quorate webhook set ops 'smtps://quorate:PASSWORD@mail.example.com?to=ops@example.com' --kind HostUnreachable,HostFenced
  quorate webhook set nms snmp://public@nms.example.com")]
    Set {
        name: String,
        /// URL of a web server (https://), a mail server (smtps://, smtp://) or an SNMP manager (snmp://)
        url: String,
        /// Send only these event kinds, such as HostFenced [default: all]
        #[arg(long, value_delimiter = ',')]
        kind: Vec<String>,
        /// Use the CloudEvents 1.0 format
        #[arg(long)]
        cloud_events: bool,
        /// File with the signing secret, at least 16 bytes [default: generate and print one]
        ///
        /// The maximum is 256 bytes. A generated secret is printed only once, in JSON and YAML output as `secret`.
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Delete a webhook
    #[command(after_help = "Example:\n  quorate webhook delete chat")]
    #[command(name = "delete", alias = "remove")]
    Remove { name: String },
    /// Resend past events
    #[command(after_help = "Example:\n  quorate webhook resend chat --after 812")]
    Resend {
        name: String,
        /// Resend the events after this seq
        #[arg(long, value_name = "SEQ", value_parser = parse_when)]
        after: At,
    },
}

#[derive(Debug, Subcommand)]
pub enum SupportCommand {
    /// Collect logs, events, metrics and configuration of all hosts into one archive, without secrets
    ///
    /// The archive contains names and addresses, and lists anything that could not be collected.
    #[command(
        after_help = "Examples:\n  quorate support collect\n  quorate support collect --events-since 3d --file site.tar.gz"
    )]
    Collect {
        /// Output file [default: `quorate-SITE-TIME.tar.gz`]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Include events up to this age
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
        events_since: std::time::Duration,
    },
}

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Export the raw event log
    ///
    /// The file has all retained batches, in the form that hosts hash. An auditor can verify it without access to the
    /// site.
    #[command(after_help = "Example:\n  quorate events export site.log")]
    Export { file: PathBuf },
    /// Verify the integrity of an exported log, offline
    ///
    /// The hash chain detects modified, missing and inserted batches. Compare the last hash with that of another export
    /// or another host.
    #[command(after_help = "Example:\n  quorate events verify site.log")]
    Verify { file: PathBuf },
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct EventsArgs {
    #[command(subcommand)]
    pub command: Option<EventsCommand>,
    /// Resume after this cursor
    ///
    /// `-o json` shows the cursor of each event.
    #[arg(long, value_name = "CURSOR", conflicts_with = "from")]
    pub after: Option<String>,
    /// Where to start [default: `oldest`, or `now` with --follow]
    #[arg(long, value_enum)]
    pub from: Option<Begin>,
    /// Stream new events until interrupted
    ///
    /// After a lost connection, the stream resumes without a gap.
    #[arg(short, long)]
    pub follow: bool,
    /// Filter by event kind, such as VmPermitGranted
    #[arg(long, value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Filter by entity: vm/NAME, host/NAME, or with IDs
    #[arg(long, value_delimiter = ',')]
    pub entity: Vec<String>,
    /// Filter by actor: user/NAME, root@host/ID, token/ID, host/ID, duty@host/ID, joiner
    #[arg(long, value_delimiter = ',')]
    pub actor: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum StateCommand {
    /// Compare the state digests of all hosts; they must match at the same seq
    ///
    /// The exit code is 1 if they differ.
    #[command(after_help = "Example:\n  quorate state digest")]
    Digest,
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Check the integrity of the data directory, read-only
    ///
    /// Checks the votes, the Raft log, the events, and that the snapshot matches the state that the events produce. The
    /// exit code is 1 if anything is damaged.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate store check")]
    Check {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Confirm that this machine is the only owner of this host state
    #[command(
        after_help = "hostd rejects a state directory that was copied from another machine or restored from a backup. Run \
             this only if the\n\
             original machine is permanently off, or is this machine with new hardware: two machines with one state \
             run its guests twice.\n\
             \nExample:\n  \
             systemctl stop hostd && quorate store adopt && systemctl start hostd"
    )]
    Adopt {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Rebuild the event index, and a damaged snapshot, from the event segments
    ///
    /// Votes and the Raft log cannot be rebuilt: a host that lost them must join again as a new host.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate store rebuild && systemctl start hostd")]
    Rebuild {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
}

/// Options for waiting until an operation completes.
#[derive(Debug, Clone, Copy, Args)]
pub struct Wait {
    /// Wait for the operation to complete
    #[arg(long)]
    pub wait: bool,
    /// Timeout for --wait: 30s, 2m
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    pub timeout: std::time::Duration,
}

impl Wait {
    /// For commands that always wait.
    pub const BRIEFLY: Wait = Wait { wait: true, timeout: std::time::Duration::from_secs(120) };
}

#[cfg(test)]
mod example_tests;
#[cfg(test)]
#[path = "tests.rs"]
mod tests;

//! The command line: noun, then verb. Every command's help ends with an example.

mod devices;
mod disks;
mod first_boot;
mod guest;
mod parts;
mod people;
mod scheduling;
mod snapshots;
mod storage;
mod values;
mod vm;

pub use devices::*;
pub use disks::*;
pub use first_boot::*;
pub use guest::*;
pub use parts::*;
pub use people::*;
pub use scheduling::*;
pub use snapshots::*;
pub use storage::*;
pub use values::*;
pub use vm::*;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use hostd_api::read::At;
use statemachine::state::PowerAction;
use tools::connection::Connection;

/// Operate a Quorate site: hosts, VMs, events
#[derive(Debug, Parser)]
#[command(name = "quorate", version, max_term_width = 110)]
#[command(after_help = "Examples:
  quorate init --name berlin              make this host the first of a new site
  quorate token create --ttl 3h           a token that admits one more host
  quorate join TOKEN                      on that host
  quorate vm list                         what runs where
  quorate web                             the portal in a browser
  quorate events --follow                 watch the site live

Exit codes: 0 done, 1 refused or failed, 2 command line not understood, 3 not found, 4 hostd not reached,
5 --wait gave up.")]
pub struct Cli {
    #[command(flatten)]
    pub connection: Connection,
    /// How to show the answer
    #[arg(short, long, global = true, value_enum, default_value = "table", env = "QUORATE_OUTPUT")]
    pub output: Format,
    /// Change nothing: say what would follow, or why it is refused
    #[arg(long, global = true)]
    pub dry_run: bool,
    /// Show what was so then: a seq of the log, a time, or so long ago
    #[arg(long, global = true, value_name = "WHEN", value_parser = parse_when)]
    pub at: Option<At>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make this host the first of a new site
    #[command(after_help = "Example:\n  quorate init --name berlin")]
    Init(InitArgs),
    /// Make this host a member of a site
    #[command(after_help = "Examples:\n  quorate join qrt1.AAEC...\n  quorate join --wait - < token.txt")]
    Join(JoinArgs),
    /// Take this host out of its site; it must be in maintenance
    #[command(after_help = "Example:\n  quorate host maintenance \"$(hostname)\" --wait && quorate leave")]
    Leave,
    /// This host, its leader, and how the site is
    #[command(after_help = "Example:\n  quorate status")]
    Status,
    /// The portal in a browser
    #[command(after_help = "As root on a host: prints a link that signs one browser in, once, within 5 minutes.
With --server, --ca and --token-file: serves the portal on this machine until Ctrl-C, without a certificate warning.

Example:
  quorate web")]
    Web {
        /// Of this machine, with --server [default: 7480, or a free one]
        #[arg(long, value_name = "N")]
        port: Option<u16>,
    },
    /// Tokens: admission of hosts, and access to the API
    #[command(subcommand)]
    Token(TokenCommand),
    /// People who sign in
    #[command(subcommand)]
    User(UserCommand),
    /// What users and groups may do
    #[command(subcommand)]
    Role(RoleCommand),
    /// LDAP, Active Directory and OpenID Connect
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// The site as a whole
    #[command(subcommand)]
    Site(SiteCommand),
    /// Clusters of the site: hosts that are alike, and the rules of their guests
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Hosts of the site
    #[command(subcommand)]
    Host(HostCommand),
    /// Whether the guests of lost hosts start elsewhere by themselves
    #[command(subcommand)]
    Fencing(FencingCommand),
    /// VMs that belong together or apart, or to some hosts
    #[command(subcommand)]
    Affinity(AffinityCommand),
    /// Virtual machines
    #[command(subcommand)]
    Vm(VmCommand),
    /// Inside a VM, by the agent that runs there
    #[command(subcommand)]
    Guest(GuestCommand),
    /// Storage domains: directories, NFS, LUNs, iSCSI
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Disks and ISO images on storage domains
    #[command(subcommand)]
    Disk(DiskCommand),
    /// Snapshots of VMs
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Templates that VMs are made of
    #[command(subcommand)]
    Template(TemplateCommand),
    /// Pools of VMs of one template
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Long work on storage
    #[command(subcommand)]
    Job(JobCommand),
    /// Make a VM of a definition of libvirt, oVirt, Proxmox VE, VMware or VirtualBox
    #[command(after_help = "Examples:
  virsh dumpxml web1 >web1.xml && quorate import web1.xml --bridge default=br0
  quorate import 101.conf --images /srv/vm          /etc/pve/qemu-server/101.conf
  quorate import app.ova --show                     what would be defined, for `quorate vm create --file`")]
    Import(ImportArgs),
    /// What was decided and seen, in order
    #[command(after_help = "Examples:
  quorate events                                    all that is kept
  quorate events --follow                           from now on
  quorate events --entity vm/web1 --from oldest --follow
  quorate events -o json --after qrc1.AAAB...       behind a cursor, one JSON object a line")]
    Events(EventsArgs),
    /// Who is sent events by the site itself
    #[command(subcommand)]
    Webhook(WebhookCommand),
    /// What hosts and VMs do now
    #[command(after_help = "Examples:\n  quorate top\n  quorate top --once --count 5 -o json")]
    Top {
        /// VMs that are shown
        #[arg(long, value_name = "N", default_value_t = 20)]
        count: usize,
        /// Print it once, as where the output is no terminal
        #[arg(long)]
        once: bool,
    },
    /// What was: who was up, what there is room for, who uses most, who changed what; of the history that `dwhd` writes
    #[command(
        disable_help_flag = true,
        after_help = "Examples:
  quorate report uptime --from 30d
  quorate report capacity
  quorate report changes --from 2026-12-01 --to 2026-12-08 -o csv
  quorate report --help"
    )]
    Report {
        /// What `dwhd report` takes
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    /// What to send to somebody who helps
    #[command(subcommand)]
    Support(SupportCommand),
    /// Why a VM runs where it runs, or why it waits
    #[command(after_help = "Examples:\n  quorate why web1\n  quorate why web1 --at 812")]
    Why { vm: String },
    /// What became of hosts, VMs, clusters and affinity groups between two moments
    #[command(after_help = "Examples:
  quorate diff 1h                                   since an hour ago
  quorate diff 800 812                              between two seqs of the log
  quorate diff '2026-12-01 08:30' '2026-12-01 09:00'")]
    Diff {
        #[arg(value_name = "WHEN", value_parser = parse_when)]
        from: At,
        /// Now when left out
        #[arg(value_name = "WHEN", value_parser = parse_when)]
        to: Option<At>,
    },
    /// What would become of guests; nothing is done
    #[command(subcommand)]
    Rehearse(RehearseCommand),
    /// Which host has the storage duty of each data center
    #[command(after_help = "Example:\n  quorate spm")]
    Spm,
    /// The replicated state itself
    #[command(subcommand)]
    State(StateCommand),
    /// This machine's data directory, while hostd is stopped
    #[command(subcommand)]
    Store(StoreCommand),
    /// Go on with this host alone, after most voters were lost for good
    #[command(after_help = "Examples:
  quorate recover                              show what would be kept and lost; change nothing
  systemctl stop hostd && quorate recover --all-other-hosts-are-off && systemctl start hostd")]
    Recover {
        /// hostd's data directory
        #[arg(long, value_name = "PATH", default_value = "/var/lib/quorate")]
        data_dir: std::path::PathBuf,
        /// Your word that no other host of the site runs, or ever comes back with its state
        #[arg(long)]
        all_other_hosts_are_off: bool,
    },
    /// Print a completion script for a shell
    #[command(after_help = "Example:\n  quorate completion bash > /etc/bash_completion.d/quorate")]
    Completion { shell: clap_complete::Shell },
    /// Write the manual pages of all commands into a directory
    #[command(after_help = "Example:\n  quorate manual /usr/local/share/man/man1 && man quorate-vm-create")]
    Manual { directory: std::path::PathBuf },
}

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the site
    #[arg(long, default_value = "default")]
    pub name: String,
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Text of a join token, or - to read it from standard input
    pub token: String,
    /// Only vote, so that a site of two hosts survives the loss of either; needs no KVM or storage
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print its text, which is shown this once
    #[command(after_help = "Examples:
  quorate token create --ttl 3h
  quorate token create --purpose viewer --ttl 30d --note grafana > viewer.token")]
    Create {
        /// What it allows
        #[arg(long, value_enum, default_value = "join")]
        purpose: Purpose,
        /// How long it is valid: 90m, 3h, 30d
        #[arg(long, default_value = "3h", value_parser = parse_duration)]
        ttl: std::time::Duration,
        /// For whom or what it is
        #[arg(long, default_value = "")]
        note: String,
    },
    /// List tokens, without their text
    #[command(after_help = "Example:\n  quorate token list")]
    List,
    /// Refuse a token from now on
    #[command(after_help = "Example:\n  quorate token revoke 17")]
    Revoke { id: u64 },
}

#[derive(Debug, Subcommand)]
pub enum SiteCommand {
    /// Change what holds for the whole site
    #[command(after_help = "Example:\n  quorate site set --voters 5")]
    Set {
        /// How many hosts vote: 3 survive the loss of one, 5 of two
        #[arg(long, value_name = "N")]
        voters: u8,
    },
    /// Upgrade the hosts one after the other, while their guests run
    #[command(after_help = "Examples:
  quorate site upgrade --wait
  quorate site upgrade --reboot --wait     guests move away before each host boots
  quorate site upgrade n2                  only this one
  quorate site upgrade --stop")]
    Upgrade {
        /// All that are up, when left out
        hosts: Vec<String>,
        /// Boot each host when it is upgraded
        #[arg(long)]
        reboot: bool,
        /// Leave hosts as they are whose turn has not come
        #[arg(long, conflicts_with_all = ["hosts", "reboot", "wait"])]
        stop: bool,
        /// Wait until all are upgraded, however long that takes
        #[arg(long)]
        wait: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum RehearseCommand {
    /// If these hosts were lost at once
    #[command(after_help = "Examples:\n  quorate rehearse host-loss n2\n  quorate rehearse host-loss n2 n3")]
    HostLoss {
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// If this host went into maintenance
    #[command(after_help = "Example:\n  quorate rehearse maintenance n2")]
    Maintenance { host: String },
    /// If this VM were started
    #[command(after_help = "Example:\n  quorate rehearse start web1")]
    Start { vm: String },
}

#[derive(Debug, Subcommand)]
pub enum FencingCommand {
    /// They do: what every site begins with
    #[command(after_help = "Example:\n  quorate fencing arm")]
    Arm,
    /// They wait, while somebody works on the network or the storage
    #[command(after_help = "Example:\n  quorate fencing disarm")]
    Disarm,
    /// Give a host a device that can switch it off; fence-agents must be installed on the other hosts
    #[command(after_help = "Examples:
  quorate fencing add n2 ipmi --agent fence_ipmilan --option ip=192.0.2.102 --option username=admin --option lanplus=1 \\
    --password-file ipmi.password
  quorate fencing add n2 left --agent fence_apc --option ip=192.0.2.9 --option plug=4 --order 2")]
    Add(FenceDeviceArgs),
    /// Take a fence device from a host
    #[command(after_help = "Example:\n  quorate fencing remove n2 ipmi")]
    Remove { host: String, name: String },
    /// Verify that the fence devices of a host report it as on; switches nothing
    #[command(after_help = "Example:\n  quorate fencing test n2")]
    Test { host: String },
}

#[derive(Debug, Args)]
pub struct FenceDeviceArgs {
    /// Which host it switches
    pub host: String,
    /// What it is called
    pub name: String,
    /// The program that speaks to it: fence_ipmilan, fence_redfish, fence_apc, ...
    #[arg(long, value_name = "PROGRAM")]
    pub agent: String,
    /// What that program is told, once for each: ip=ADDRESS, username=NAME, plug=N (`man fence_ipmilan`)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub option: Vec<(String, String)>,
    /// A file with the device's password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Another credential, read from a file: snmp_priv_passwd=FILE, community=FILE; once for each
    #[arg(long, value_name = "KEY=FILE", value_parser = parse_pair)]
    pub secret_file: Vec<(String, String)>,
    /// Lower ones are tried first; devices of one number are switched together, as two power supplies are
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

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// List clusters
    #[command(after_help = "Example:\n  quorate cluster list")]
    List,
    /// Change a cluster: where its guests are placed, and how they may be moved that do not say themselves
    #[command(after_help = "Examples:
  quorate cluster set Default --balance true --ha-reservation true
  quorate cluster set Default --migrate-bandwidth 200 --migrate-downtime 500")]
    Set {
        cluster: String,
        #[command(flatten)]
        scheduling: ClusterSchedulingArgs,
        #[command(flatten)]
        migration: MigrationArgs,
    },
}

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// List hosts
    #[command(after_help = "Example:\n  quorate host list")]
    List,
    /// Everything about a host
    #[command(after_help = "Example:\n  quorate host show n2")]
    Show { host: String },
    /// The last lines of a host's log
    #[command(after_help = "Example:\n  quorate host log n2")]
    Log { host: String },
    /// Have a host write more, or less, into its log for a while
    #[command(after_help = "Example:\n  quorate host log-level n2 info,hostd::agent=debug --for 10m")]
    LogLevel {
        host: String,
        /// error, warn, info, debug, trace, or filters
        level: String,
        #[arg(long = "for", value_name = "TIME", default_value = "30m", value_parser = parse_duration)]
        time: std::time::Duration,
    },
    /// Change what a host is to the site
    #[command(after_help = "Examples:
  quorate host set n2 --failure-domain rack7
  quorate host set n2 --failure-domain '' --spm-priority -1
  quorate host set n2 --name kvm2 --address 192.0.2.12:7443     (change its hostd.toml too)")]
    Set {
        host: String,
        /// Its new name
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Where other hosts reach it from now on, IP address and port
        #[arg(long, value_name = "ADDRESS")]
        address: Option<String>,
        /// Hosts of one domain may fail together, so their votes are spread; '' takes the host out of its domain
        #[arg(long, value_name = "NAME", required_unless_present_any = ["spm_priority", "name", "address", "label"])]
        failure_domain: Option<String>,
        /// Who gets the storage duty first: -1 never, 0 to 10
        #[arg(long, value_name = "N", allow_negative_numbers = true)]
        spm_priority: Option<i8>,
        /// What it offers to VMs that ask for it; once for each, and all of them. `none` takes them away
        #[arg(long, value_name = "LABEL")]
        label: Vec<String>,
    },
    /// Give the host no more VMs
    #[command(after_help = "Example:\n  quorate host maintenance n2 --wait --timeout 10m")]
    Maintenance {
        host: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// End maintenance
    #[command(after_help = "Example:\n  quorate host activate n2 --call-back --wait")]
    Activate {
        host: String,
        /// Guests that were moved away for it come back
        #[arg(long)]
        call_back: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Let the guests of a host that does not answer start elsewhere
    #[command(
        after_help = "Where the host has a watchdog, its highly available guests do that by themselves half a minute after its loss.

Example:
  quorate host fence n2 --is-off"
    )]
    Fence {
        host: String,
        /// Your word that it is off; if it were not, its guests would run twice and ruin their disks
        #[arg(long)]
        is_off: bool,
    },
    /// Switch a host off or on by its fence devices; a host that answers must be empty
    #[command(after_help = "Example:\n  quorate host power n2 off --wait")]
    Power {
        host: String,
        #[arg(value_enum)]
        action: Power,
        #[command(flatten)]
        wait: Wait,
    },
    /// Empty this host before it shuts down: its guests move to other hosts, or shut down and start again
    #[command(
        after_help = "The unit quorate-guests.service does this at each shutdown and reboot. `quorate host activate` ends it.

Example:
  quorate host drain && reboot"
    )]
    Drain,
    /// Take a host out of the site for good; it must be in maintenance
    #[command(after_help = "Example:\n  quorate host remove n2")]
    Remove { host: String },
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Domain XML of libvirt, VMID.conf of Proxmox VE, .ovf or .ova
    pub file: PathBuf,
    /// Its name here [default: the one that it had]
    #[arg(long)]
    pub name: Option<String>,
    /// A directory of the hosts where its disks will be [default: where they are, if hosts can read them there]
    #[arg(long, value_name = "PATH")]
    pub images: Option<String>,
    /// A bridge of the hosts for one, or a network, that it was plugged into; once for each
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_pair)]
    pub bridge: Vec<(String, String)>,
    /// Boot it by BIOS although it did by UEFI: cloud images can do both
    #[arg(long)]
    pub bios: bool,
    /// Upload the disks of an .ova or .ovf to a storage domain
    #[arg(long, conflicts_with_all = ["images", "show"])]
    pub upload: bool,
    /// That domain
    #[arg(long, value_name = "DOMAIN", requires = "upload")]
    pub storage: Option<String>,
    /// Print the definition, and define nothing
    #[arg(long)]
    pub show: bool,
}

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// List webhooks, how far each is, and which are stuck
    #[command(after_help = "Example:\n  quorate webhook list")]
    List,
    /// Send events to an address from now on, or change how
    #[command(after_help = "Examples:
  quorate webhook set chat https://example.com/quorate --kind HostFenced,VmObservedExit
  quorate webhook set audit https://example.com/events --cloud-events --secret-file audit.secret
  quorate webhook set ops 'smtps://quorate:PASSWORD@mail.example.com?to=ops@example.com' --kind HostUnreachable,HostFenced
  quorate webhook set nms snmp://public@nms.example.com")]
    Set {
        name: String,
        /// Of a web server (https://), a mail server (smtps://, smtp://) or an SNMP manager (snmp://)
        url: String,
        /// Only these kinds, such as HostFenced
        #[arg(long, value_delimiter = ',')]
        kind: Vec<String>,
        /// In the envelope of CloudEvents 1.0
        #[arg(long)]
        cloud_events: bool,
        /// What signatures are made with, at least 16 bytes; made and shown without it
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Send nothing there any more
    #[command(after_help = "Example:\n  quorate webhook remove chat")]
    Remove { name: String },
    /// Send events again
    #[command(after_help = "Example:\n  quorate webhook resend chat --after 812")]
    Resend {
        name: String,
        /// Those behind this seq
        #[arg(long, value_name = "SEQ", value_parser = parse_when)]
        after: At,
    },
}

#[derive(Debug, Subcommand)]
pub enum SupportCommand {
    /// Gather logs, events, metrics and configuration of all hosts in one file, without secrets
    #[command(
        after_help = "Examples:\n  quorate support collect\n  quorate support collect --events-since 3d --file site.tar.gz"
    )]
    Collect {
        /// Where to write it: `quorate-SITE-TIME.tar.gz` here by default
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// How far events go back
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
        events_since: std::time::Duration,
    },
}

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Write the log as it is, byte by byte
    #[command(after_help = "Example:\n  quorate events export site.log")]
    Export { file: PathBuf },
    /// Prove that nothing in an export was changed, left out or put in; needs no host
    #[command(after_help = "Example:\n  quorate events verify site.log")]
    Verify { file: PathBuf },
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct EventsArgs {
    #[command(subcommand)]
    pub command: Option<EventsCommand>,
    /// Go on behind this cursor
    #[arg(long, value_name = "CURSOR", conflicts_with = "from")]
    pub after: Option<String>,
    /// Where to begin: `oldest` by default, `now` with --follow
    #[arg(long, value_enum)]
    pub from: Option<Begin>,
    /// Go on with what happens next, until interrupted
    #[arg(short, long)]
    pub follow: bool,
    /// Only these kinds, such as VmPermitGranted
    #[arg(long, value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Only about these: vm/NAME, host/NAME, or with ids
    #[arg(long, value_delimiter = ',')]
    pub entity: Vec<String>,
    /// Only asked for by these: root@host/ID, token/ID, host/ID, duty@host/ID, joiner
    #[arg(long, value_delimiter = ',')]
    pub actor: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum StateCommand {
    /// Compare what the hosts believe: equal seq must mean equal digest
    #[command(after_help = "Example:\n  quorate state digest")]
    Digest,
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Read everything and say what is sound; change nothing
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate store check")]
    Check {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Your word that this machine is the host whose state this is, and no other machine has it
    #[command(
        after_help = "hostd refuses a state directory that was copied from another machine or came back from a backup. Say this only
when the original is off for good, or is this machine with other parts: two machines with one state run its guests twice.

Example:
  systemctl stop hostd && quorate store adopt && systemctl start hostd"
    )]
    Adopt {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Make the event index again, and a damaged snapshot, from the event segments
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate store rebuild && systemctl start hostd")]
    Rebuild {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
}

/// Whether to wait until what was asked for is so.
#[derive(Debug, Clone, Copy, Args)]
pub struct Wait {
    /// Wait until it is done
    #[arg(long)]
    pub wait: bool,
    /// How long --wait waits: 30s, 2m
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    pub timeout: std::time::Duration,
}

impl Wait {
    /// For commands that always wait.
    pub const BRIEFLY: Wait = Wait { wait: true, timeout: std::time::Duration::from_secs(120) };
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

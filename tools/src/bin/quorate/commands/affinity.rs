//! `quorate affinity ...`.

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView, AffinityViolationView};
use hostd_api::read::List;
use hostd_api::routes;
use serde::Serialize;
use statemachine::state::Affinity;

use super::Context;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, or_dash, serialized_name};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Rule {
    /// No rule
    None,
    /// Hard affinity: the VM does not start if the rule cannot be met
    Together,
    /// Hard anti-affinity: the VM does not start if the rule cannot be met
    Apart,
    /// Soft affinity
    PreferTogether,
    /// Soft anti-affinity
    PreferApart,
}

impl From<Rule> for Affinity {
    fn from(rule: Rule) -> Affinity {
        match rule {
            Rule::None => Affinity::None,
            Rule::Together => Affinity::Together,
            Rule::Apart => Affinity::Apart,
            Rule::PreferTogether => Affinity::PreferTogether,
            Rule::PreferApart => Affinity::PreferApart,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum AffinityCommand {
    /// Create an affinity group
    #[command(after_help = "Examples:\n  \
         quorate affinity create dns --vms apart --vm dns1 --vm dns2             # never on the same host\n  \
         quorate affinity create shop --vms prefer-together --vm web1 --vm db1   # on the same host if possible\n  \
         quorate affinity create licensed --hosts together --vm ora1 --host n1 --host n2")]
    Create {
        name: String,
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
        #[command(flatten)]
        rules: AffinityRules,
        /// Member VM; repeatable
        #[arg(long, value_name = "VM")]
        vm: Vec<String>,
        /// Member host; repeatable
        #[arg(long, value_name = "HOST")]
        host: Vec<String>,
    },
    /// Change an affinity group; running VMs that violate its rules are migrated if allowed
    #[command(after_help = "Example:\n  quorate affinity set dns --add-vm dns3 --vms prefer-apart")]
    Set {
        group: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        #[command(flatten)]
        rules: AffinityRules,
        /// Add a member VM; repeatable
        #[arg(long, value_name = "VM")]
        add_vm: Vec<String>,
        /// Remove a member VM; repeatable
        #[arg(long, value_name = "VM")]
        remove_vm: Vec<String>,
        /// Add a member host; repeatable
        #[arg(long, value_name = "HOST")]
        add_host: Vec<String>,
        /// Remove a member host; repeatable
        #[arg(long, value_name = "HOST")]
        remove_host: Vec<String>,
    },
    /// List affinity groups
    #[command(after_help = "Example:\n  quorate affinity list")]
    List,
    /// Show an affinity group
    #[command(after_help = "Example:\n  quorate affinity show dns")]
    Show { name: String },
    /// Show the violated rules and the VMs that violate them
    #[command(after_help = "Exits with 1 if a rule is violated.\n\nExample:\n  quorate affinity violations")]
    Violations,
    /// Delete an affinity group; its VMs are not migrated
    #[command(after_help = "Example:\n  quorate affinity delete dns")]
    Delete { group: String },
}

#[derive(Debug, Args)]
pub(crate) struct AffinityRules {
    /// VM-to-VM rule
    #[arg(long, value_name = "RULE", value_enum)]
    pub vms: Option<Rule>,
    /// VM-to-host rule
    #[arg(long, value_name = "RULE", value_enum)]
    pub hosts: Option<Rule>,
    /// Priority among conflicting soft rules, higher wins: 1 to 100 [default: 50]
    #[arg(long, value_name = "N")]
    pub priority: Option<u8>,
}

pub(crate) async fn run(context: &Context, command: AffinityCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        AffinityCommand::Create { name, cluster, rules, vm, host } => {
            let body = AffinityGroupCreate {
                name,
                cluster,
                priority: rules.priority,
                among_vms: rules.vms.map(Into::into).unwrap_or_default(),
                with_hosts: rules.hosts.map(Into::into).unwrap_or_default(),
                vms: vm,
                hosts: host,
            };
            let response = client.call(routes::affinity_groups_create(&body)).await?;
            output::print_result(
                context.format,
                &response,
                &format!("affinity group {} created (seq {})", body.name, response.seq),
            )
        }
        AffinityCommand::Set { group, rename, rules, add_vm, remove_vm, add_host, remove_host } => {
            let patch = AffinityGroupPatch {
                name: rename,
                priority: rules.priority,
                among_vms: rules.vms.map(Into::into),
                with_hosts: rules.hosts.map(Into::into),
                add_vms: add_vm,
                remove_vms: remove_vm,
                add_hosts: add_host,
                remove_hosts: remove_host,
            };
            if patch == AffinityGroupPatch::default() {
                let why = "no change specified; see `quorate affinity set --help`";
                return Err(Failure::Usage(why.to_owned()));
            }
            let response = client.call(routes::affinity_groups_change(&group, &patch)).await?;
            output::print_result(
                context.format,
                &response,
                &format!("affinity group {group} updated (seq {})", response.seq),
            )
        }
        AffinityCommand::Show { name } => listed::show::<AffinityGroupView>(context, &name).await,
        AffinityCommand::List => output::show(context.format, &client.call(routes::affinity_groups_list()).await?),
        AffinityCommand::Violations => {
            let groups = client.call(routes::affinity_groups_list()).await?;
            let (applied_seq, status) = (groups.applied_seq, AffinityStatus::from_groups(groups));
            let list = List { applied_seq, items: Vec::from_iter(&status.0) };
            output::print_result(context.format, &list, status.table().trim_end())?;
            match status.0.is_empty() {
                true => Ok(()),
                false => Err(Failure::OperationFailed(
                    "affinity rules are violated; VMs that allow it are migrated automatically".to_owned(),
                )),
            }
        }
        AffinityCommand::Delete { group } => {
            let response = client.call(routes::affinity_groups_remove(&group)).await?;
            output::print_result(
                context.format,
                &response,
                &format!("affinity group {group} deleted (seq {})", response.seq),
            )
        }
    }
}

impl Tabular for List<AffinityGroupView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "CLUSTER", "PRIORITY", "VM RULE", "HOST RULE", "VMS", "HOSTS"]);
        for group in &self.items {
            let name_list = |names: &[String]| or_dash((!names.is_empty()).then(|| names.join(", ")));
            table.row(vec![
                group.name.clone(),
                group.cluster_name.clone(),
                group.priority.to_string(),
                serialized_name(&group.among_vms),
                serialized_name(&group.with_hosts),
                name_list(&group.vms),
                name_list(&group.hosts),
            ]);
        }
        table.sorted()
    }
}

/// Violated affinity rules, each with its group.
#[derive(Debug, Serialize)]
pub(crate) struct AffinityStatus(pub Vec<GroupViolation>);

#[derive(Debug, Serialize)]
pub(crate) struct GroupViolation {
    pub group: String,
    #[serde(flatten)]
    pub breach: AffinityViolationView,
}

impl AffinityStatus {
    pub(crate) fn from_groups(groups: List<AffinityGroupView>) -> AffinityStatus {
        let violations = groups.items.into_iter().flat_map(|AffinityGroupView { name, broken: violations, .. }| {
            violations.into_iter().map(move |violation| GroupViolation { group: name.clone(), breach: violation })
        });
        AffinityStatus(violations.collect())
    }
}

impl Show for AffinityStatus {
    fn table(&self) -> String {
        if self.0.is_empty() {
            return "no affinity rule is violated\n".to_owned();
        }
        let mut table = Table::with_header(&["GROUP", "VM", "HOST", "RULE", "VIOLATION"]);
        for GroupViolation { group, breach: violation } in &self.0 {
            let AffinityViolationView { vm, host, rule, why } = violation;
            table.row(vec![group.clone(), vm.clone(), host.clone(), serialized_name(rule), why.clone()]);
        }
        table.render()
    }
}

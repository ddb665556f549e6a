//! `quorate security-group ...`, `vm nic` and `network explain`.

mod address_set;
pub(crate) mod args;
mod tables;

use hostd_api::host::HostView;
use hostd_api::network::{ExplainQuery, FilterRulesPatch, NicPatch, SecurityGroupCreate};
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use statemachine::network::{FilterRule, RuleAction};
use statemachine::view::HostStatus;

use self::args::{ExplainArgs, RuleArgs, SecurityGroupCommand};
use super::Context;
use crate::commands::vm;
use crate::commands::vm::nic::NicArgs;
use crate::common::owners;
use crate::exit::Failure;
use crate::output;

pub(crate) const OLD_RULES_NOTE: &str = "its guests keep their old rules";

pub(crate) async fn run(context: &Context, command: SecurityGroupCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let affects_guests = matches!(
        command,
        SecurityGroupCommand::Allow(_) | SecurityGroupCommand::Deny(_) | SecurityGroupCommand::Revoke(_)
    );
    let (response, outcome): (WriteResponse, _) = match command {
        SecurityGroupCommand::List => {
            return owners::list(context, &client.call(routes::security_groups_list()).await?).await;
        }
        SecurityGroupCommand::Show { name } => {
            let details = client.call(routes::security_groups_show(&name)).await?;
            return owners::show(context, &details, &details.item.group).await;
        }
        SecurityGroupCommand::Create { name, no_outbound } => {
            let body = SecurityGroupCreate { name: name.clone(), rules: no_outbound.then(Vec::new) };
            let rules = if no_outbound { "no rule" } else { "the rule `out any`" };
            (
                client.call(routes::security_groups_create(&body)).await?,
                format!("security group {name} created, with {rules}"),
            )
        }
        SecurityGroupCommand::Allow(args) => {
            let add = parse_rules(&args)?;
            if add.iter().any(FilterRule::is_deny) {
                return Err(Failure::Usage(
                    "`allow` cannot add a deny rule; use `quorate security-group deny`".to_owned(),
                ));
            }
            let outcome = format!("security group {} allows {}", args.name, format_rules(&add));
            (change_rules(context, &args.name, FilterRulesPatch { add, remove: Vec::new() }).await?, outcome)
        }
        SecurityGroupCommand::Deny(args) => {
            let mut add = parse_rules(&args)?;
            add.iter_mut().for_each(|rule| rule.action = RuleAction::Deny);
            let outcome = format!("{} added to security group {}", format_rules(&add), args.name);
            (change_rules(context, &args.name, FilterRulesPatch { add, remove: Vec::new() }).await?, outcome)
        }
        SecurityGroupCommand::Revoke(args) => {
            let remove = parse_rules(&args)?;
            let outcome = format!("{} revoked from security group {}", format_rules(&remove), args.name);
            (change_rules(context, &args.name, FilterRulesPatch { add: Vec::new(), remove }).await?, outcome)
        }
        SecurityGroupCommand::Log { vm } => {
            let log = client.call(routes::vms_dropped_packets(&vm)).await?;
            return output::show(format, &log);
        }
        SecurityGroupCommand::AddressSet(command) => return address_set::run(context, command).await,
        SecurityGroupCommand::Delete { name } => {
            (client.call(routes::security_groups_remove(&name)).await?, format!("security group {name} deleted"))
        }
    };
    if affects_guests {
        warn_of_unresponsive_hosts(context, OLD_RULES_NOTE, |_| true).await;
    }
    output::print_result(format, &response, &format!("{outcome} (seq {})", response.seq))
}

/// The change is committed, so an error here does not fail the command. A cluster admin may not list the hosts.
pub(crate) async fn warn_of_unresponsive_hosts(
    context: &Context,
    effect: &str,
    is_affected: impl Fn(&HostView) -> bool,
) {
    let hosts = context.client.call(routes::hosts_list()).await.map(|list| list.items).unwrap_or_default();
    let is_unresponsive = |host: &&HostView| matches!(host.status, HostStatus::Connecting | HostStatus::NonResponsive);
    for host in hosts.iter().filter(is_unresponsive).filter(|host| is_affected(host)) {
        output::warn(&format!("host {} does not respond; {effect} until it does", host.name));
    }
}

fn parse_rules(args: &RuleArgs) -> Result<Vec<FilterRule>, Failure> {
    let rule_text = args.rule.join(" ");
    FilterRule::parse(&rule_text).map_err(|why| {
        Failure::Usage(format!("invalid rule {rule_text:?}: {why}; an example is `in tcp 22 from 192.0.2.0/24`"))
    })
}

fn format_rules(rules: &[FilterRule]) -> String {
    rules.iter().map(|rule| format!("`{rule}`")).collect::<Vec<_>>().join(", ")
}

async fn change_rules(context: &Context, group: &str, patch: FilterRulesPatch) -> Result<WriteResponse, Failure> {
    Ok(context.client.call(routes::security_groups_rules_change_rules(group, &patch)).await?)
}

pub(crate) async fn change_nic(context: &Context, args: NicArgs) -> Result<(), Failure> {
    let NicArgs { vm, nic, groups, rate_in, rate_out, mirror, .. } = args;
    let patch = NicPatch { security_groups: groups, rate_in_kbps: rate_in, rate_out_kbps: rate_out, mirror };
    if patch == NicPatch::default() {
        return Err(Failure::Usage("no change specified; see `quorate vm nic --help`".to_owned()));
    }
    // If the VM cannot be read, the write reports why.
    let previous_vm = context.client.call(routes::vms_show(&vm)).await.ok().map(|details| details.item);
    let response = context.client.call(routes::vms_nics_change_nic(&vm, &nic, &patch)).await?;
    let old = previous_vm
        .iter()
        .flat_map(|vm| &vm.spec.nics)
        .filter(|old| old.id == nic)
        .flat_map(|old| &old.security_groups);
    for group in old.filter(|group| patch.security_groups.as_ref().is_some_and(|new| !new.contains(*group))) {
        output::warn(&format!("NIC {nic} of VM {vm} is no longer in security group {group}"));
    }
    let running_host = previous_vm.and_then(|vm| vm.host);
    warn_of_unresponsive_hosts(context, OLD_RULES_NOTE, |host| Some(host.id) == running_host).await;
    vm::warn_of_boot_problems(context, &vm, response.seq).await;
    output::print_result(context.format, &response, &format!("NIC {nic} of VM {vm} updated (seq {})", response.seq))
}

pub(crate) async fn explain(context: &Context, args: ExplainArgs) -> Result<(), Failure> {
    let ExplainArgs { source: from, destination: (to, port), protocol } = args;
    let query = ExplainQuery { from, to, protocol, port };
    let explanation = context.client.call(routes::network_explanation_explain().query(&query)).await?;
    output::show(context.format, &explanation)
}

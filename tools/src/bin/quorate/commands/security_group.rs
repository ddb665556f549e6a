//! `quorate security-group ...`, `vm nic` and `network explain`.

use hostd_api::host::HostView;
use hostd_api::network::{
    ExplainQuery, NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch, SecurityGroupView,
};
use hostd_api::read::{Item, List};
use hostd_api::write::WriteResponse;
use statemachine::network::{Rule, TrafficExplanation};
use statemachine::view::HostStatus;

use super::Context;
use crate::args::{ExplainArgs, NicArgs, RuleArgs, SecurityGroupCommand};
use crate::exit::Failure;
use crate::output;

const OLD_RULES: &str = "its guests keep their old rules";
const PATH: [&str; 2] = ["v1", "security-groups"];

pub async fn run(context: &Context, command: SecurityGroupCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let changes_rules = matches!(command, SecurityGroupCommand::Allow(_) | SecurityGroupCommand::Revoke(_));
    let (response, outcome): (WriteResponse, _) = match command {
        SecurityGroupCommand::List => {
            return super::owners::list(context, &client.get::<List<SecurityGroupView>>(&PATH, &()).await?).await;
        }
        SecurityGroupCommand::Show { name } => {
            let shown: Item<SecurityGroupDetails> = client.get(&path_of(&name), &()).await?;
            return super::owners::show(context, &shown, &shown.item.group).await;
        }
        SecurityGroupCommand::Create { name, no_outbound } => {
            let body = SecurityGroupCreate { name: name.clone(), rules: no_outbound.then(Vec::new) };
            let rules = if no_outbound { "no rule" } else { "the rule `out any`" };
            (client.post(&PATH, &body).await?, format!("security group {name} created, with {rules}"))
        }
        SecurityGroupCommand::Allow(args) => {
            let (allow, text) = rules(&args)?;
            let patch = SecurityGroupPatch { allow, revoke: Vec::new() };
            (client.patch(&path_of(&args.name), &patch).await?, format!("security group {} allows {text}", args.name))
        }
        SecurityGroupCommand::Revoke(args) => {
            let (revoke, text) = rules(&args)?;
            let patch = SecurityGroupPatch { allow: Vec::new(), revoke };
            (
                client.patch(&path_of(&args.name), &patch).await?,
                format!("{text} revoked from security group {}", args.name),
            )
        }
        SecurityGroupCommand::Delete { name } => {
            (client.delete(&path_of(&name)).await?, format!("security group {name} deleted"))
        }
    };
    if changes_rules {
        warn_of_silent_hosts(context, OLD_RULES, |_| true).await;
    }
    output::done(format, &response, &format!("{outcome} (seq {})", response.seq))
}

/// The change is committed, so an error here does not fail the command. A cluster admin may not list the hosts.
pub(super) async fn warn_of_silent_hosts(context: &Context, effect: &str, is_affected: impl Fn(&HostView) -> bool) {
    let hosts = context.client.hosts().await.map(|list| list.items).unwrap_or_default();
    let is_silent = |host: &&HostView| matches!(host.status, HostStatus::Connecting | HostStatus::NonResponsive);
    for host in hosts.iter().filter(is_silent).filter(|host| is_affected(host)) {
        output::warn(&format!("host {} does not respond; {effect} until it does", host.name));
    }
}

fn path_of(name: &str) -> [&str; 3] {
    [PATH[0], PATH[1], name]
}

/// The rules, and their text for the result.
fn rules(args: &RuleArgs) -> Result<(Vec<Rule>, String), Failure> {
    let typed = args.rule.join(" ");
    let rules = Rule::parse(&typed).map_err(|why| {
        Failure::Usage(format!("invalid rule {typed:?}: {why}; an example is `in tcp 22 from 192.0.2.0/24`"))
    })?;
    let text = rules.iter().map(|rule| format!("`{rule}`")).collect::<Vec<_>>().join(", ");
    Ok((rules, text))
}

pub async fn change_nic(context: &Context, args: NicArgs) -> Result<(), Failure> {
    let NicArgs { vm, nic, groups, rate_in, rate_out, mirror } = args;
    let patch = NicPatch { security_groups: groups, rate_in_kbps: rate_in, rate_out_kbps: rate_out, mirror };
    if patch == NicPatch::default() {
        return Err(Failure::Usage("no change specified; see `quorate vm nic --help`".to_owned()));
    }
    // If the VM cannot be read, the write reports why.
    let before = context.client.vm(&vm, None).await.ok().map(|shown| shown.item);
    let response: WriteResponse = context.client.patch(&["v1", "vms", &vm, "nics", &nic], &patch).await?;
    let old =
        before.iter().flat_map(|vm| &vm.spec.nics).filter(|old| old.id == nic).flat_map(|old| &old.security_groups);
    for group in old.filter(|group| patch.security_groups.as_ref().is_some_and(|new| !new.contains(*group))) {
        output::warn(&format!("NIC {nic} of VM {vm} is no longer in security group {group}"));
    }
    let runner = before.and_then(|vm| vm.host);
    warn_of_silent_hosts(context, OLD_RULES, |host| Some(host.id) == runner).await;
    super::vm::warn_of_boot(context, &vm, response.seq).await;
    output::done(context.format, &response, &format!("NIC {nic} of VM {vm} updated (seq {})", response.seq))
}

pub async fn explain(context: &Context, args: ExplainArgs) -> Result<(), Failure> {
    let ExplainArgs { source: from, destination: (to, port), protocol } = args;
    let query = ExplainQuery { from, to, protocol, port };
    let explanation: Item<TrafficExplanation> = context.client.get(&["v1", "network-explanation"], &query).await?;
    output::show(context.format, &explanation)
}

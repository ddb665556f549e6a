//! Affinity groups.

use hostd_api::affinity::AffinityGroupView;
use serde_json::{Value, json};
use statemachine::state::Affinity;

use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{encoded, id_of};
use crate::wire::{Tree, reference};

const PATH: &str = "clusters/*/affinitygroups";
const MEMBERS: [(&str, &str); 2] = [("vms", "vm"), ("hosts", "host")];
/// By whether the rule is positive, and whether it is enforcing.
const RULES: [((bool, bool), Affinity); 4] = [
    ((true, true), Affinity::Together),
    ((true, false), Affinity::PreferTogether),
    ((false, true), Affinity::Apart),
    ((false, false), Affinity::PreferApart),
];

pub(super) fn collections() -> Vec<Collection> {
    let groups = Collection::new(PATH, "affinity_group", list)
        .annotated(&["name", "description"])
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(&call.item)).await });
    let members = MEMBERS.map(|(kind, singular)| {
        Collection::new(&format!("{PATH}/*/{kind}"), singular, move |call| members(call, kind))
            .on_add(move |call: Call| async move {
                let member = call.body_as_reference(kind).await?;
                call.patch(&path(&call.parent), json!({format!("add_{kind}"): [member.key()]})).await?;
                Ok(member.id().to_owned())
            })
            .on_remove(move |call: Call| async move {
                call.patch(&path(&call.parent), json!({format!("remove_{kind}"): [call.item.key()]})).await
            })
    });
    [groups].into_iter().chain(members).collect()
}

fn path(group: &Value) -> String {
    format!("affinity-groups/{}", encoded(group.key()))
}

fn group_id(number: impl std::fmt::Display) -> String {
    id_of(format!("affinity_group/{number}"))
}

fn rule(affinity: Affinity) -> Value {
    let (positive, enforcing) = RULES.iter().find(|(_, it)| *it == affinity).map_or((true, false), |(flags, _)| *flags);
    json!({"enabled": affinity != Affinity::None, "positive": positive, "enforcing": enforcing})
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (groups, hosts) = (call.read_list::<AffinityGroupView>("affinity-groups").await?, call.all("hosts").await?);
    let groups = groups.iter().filter(|it| it.cluster_name == call.parent.key()).map(|it| {
        let hosts = hosts.values().filter(|host| it.hosts.iter().any(|name| name == host.key()));
        let vms_rule = rule(it.among_vms);
        json!({
            "id": group_id(it.id), "name": it.name, "_key": it.name, "priority": it.priority,
            "broken": !it.broken.is_empty(),
            "positive": (it.among_vms != Affinity::None).then_some(&vms_rule["positive"]),
            "enforcing": vms_rule["enforcing"], "vms_rule": vms_rule, "hosts_rule": rule(it.with_hosts),
            // Ansible reads the inline hosts, which a link would replace in the Python SDK.
            "_without_link": "hosts",
            "hosts": {"host": hosts.map(|host| reference("hosts", host.id())).collect::<Vec<_>>()},
            "cluster": reference("clusters", call.parent.id()), "_members": {"vms": it.vms, "hosts": it.hosts},
        })
    });
    let mut groups: Vec<_> = groups.collect();
    // Go's client reads only the inline list.
    for group in &mut groups {
        let mut vms = Vec::new();
        for name in group["_members"]["vms"].elements() {
            let vm: Value = call.read_item(&format!("vms/{}", encoded(name.as_str().unwrap_or_default()))).await?;
            vms.push(reference("vms", vm.id()).merged(json!({"name": name})));
        }
        group.set("vms/vm", vms);
    }
    Ok(groups)
}

async fn members(call: Call, kind: &str) -> Result<Vec<Value>> {
    let names = call.parent["_members"][kind].elements();
    if kind == "hosts" {
        return call.all_where(kind, |host| names.contains(&host["name"])).await;
    }
    Ok(call.parent.at("vms/vm").elements().to_vec())
}

fn read_rule(call: &Call, name: &str) -> Result<Option<Affinity>> {
    let (given, current) = (call.input.part(name), &call.item[name]);
    let (enabled, mut positive, mut enforcing) =
        (given.flag("enabled")?, given.flag("positive")?, given.flag("enforcing")?);
    // The older form has these in the group itself.
    if name == "vms_rule" {
        (positive, enforcing) =
            (positive.or(call.input.flag("positive")?), enforcing.or(call.input.flag("enforcing")?));
    }
    let flags = (positive.unwrap_or(current["positive"] != false), enforcing.unwrap_or(current["enforcing"] == true));
    let found = RULES.iter().find(|(known, _)| *known == flags && enabled != Some(false));
    // As in oVirt, `enforcing` alone enables no rule.
    Ok(enabled
        .or(positive)
        .or(enforcing.filter(|_| current["enabled"] == true))
        .map(|_| found.map_or(Affinity::None, |(_, affinity)| *affinity)))
}

fn read_settings(call: &Call) -> Result<Value> {
    let priority = call.input.number::<f64>("priority")?;
    if priority.is_some_and(|it| it.fract() != 0.0 || !(1.0..=100.0).contains(&it)) {
        return Err(call.input.invalid("priority", "must be a whole number from 1 to 100"));
    }
    let (vms, hosts) = (read_rule(call, "vms_rule")?, read_rule(call, "hosts_rule")?);
    Ok(json!({"among_vms": vms, "with_hosts": hosts, "priority": priority.map(|it| it as u8)}))
}

/// The names. `None` if the request has no such list, or only its link.
async fn read_members(call: &Call, (kind, singular): (&str, &str)) -> Result<Option<Vec<Value>>> {
    let mut names = Vec::new();
    for path in call.input.each(&format!("{kind}/{singular}")) {
        names.push(call.required_reference(&path, kind).await?["name"].take());
    }
    // The Python SDK writes a link that it has read as an empty list.
    Ok((!names.is_empty() || kind == "hosts" && call.input.has(kind)).then_some(names))
}

async fn add(call: Call) -> Result<String> {
    let (name, mut body) = (call.input.required("name")?, read_settings(&call)?);
    for members in MEMBERS {
        body[members.0] = json!(read_members(&call, members).await?);
    }
    call.referenced("cluster", "clusters").await?;
    let body = body.merged(json!({"name": super::dns_label(&name), "cluster": call.parent.key()}));
    Ok(group_id(call.write("POST", "affinity-groups", body).await?.seq))
}

async fn update(call: Call) -> Result {
    let mut change = read_settings(&call)?;
    for members @ (kind, _) in MEMBERS {
        if let Some(wanted) = read_members(&call, members).await? {
            let current = call.item["_members"][kind].elements().iter();
            change[format!("remove_{kind}")] = current.filter(|name| !wanted.contains(name)).cloned().collect();
            change[format!("add_{kind}")] = wanted.into();
        }
    }
    call.patch(&path(&call.item), change).await
}

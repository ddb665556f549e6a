//! Rewrites an envelope into one form before it is read. Only the items of other deployment options, the values that
//! the selected option overrides, and exact repetitions of a setting are removed.

use std::collections::BTreeSet;

use crate::tree::Node;

/// Gives the elements of OVF 0.9, which oVirt still writes, and of OVF 2 their names from OVF 1, and turns VMware's
/// `<Config key="K" value="V"/>` into a node `config:K` with the value `V`.
pub(super) fn normalize_names(parent: &mut Node) {
    for node in parent.children_mut() {
        match (node.name(), node.peek("@type"), node.peek("@key")) {
            ("Section" | "Content", Some(kind), _) => {
                let name = kind.rsplit(':').next().unwrap_or(kind).trim_end_matches("_Type").to_owned();
                node.children_mut().retain(|child| child.name() != "@type");
                node.rename(name);
            }
            ("Content", None, _) => node.rename("VirtualSystem"),
            ("StorageItem" | "EthernetPortItem", ..) => node.rename("Item"),
            ("InstanceId", ..) => node.rename("InstanceID"),
            ("Config" | "ExtraConfig", _, Some(key)) => {
                let (name, value) = (format!("config:{key}"), node.peek_long("@value").unwrap_or_default().to_owned());
                let mut other_children = std::mem::take(node.children_mut());
                other_children.retain(|child| !["@key", "@value"].contains(&child.name()));
                *node = Node::new(name, &value, other_children);
            }
            _ => {}
        }
        normalize_names(node);
    }
    // VMware repeats some settings of `Config` in `ExtraConfig`.
    let mut seen = BTreeSet::new();
    let setting = |node: &Node| (node.name().to_owned(), node.peek_long("").map(str::to_owned));
    parent.children_mut().retain(|node| !node.name().starts_with("config:") || seen.insert(setting(node)));
}

/// Keeps the items of the deployment option `chosen`. Items with the same instance ID describe one device, and later
/// values override earlier ones (DSP0243 1.1, section 9.8).
pub(super) fn apply_configuration(parent: &mut Node, chosen: Option<&str>) {
    let Some(chosen) = chosen else { return };
    let mut merged_nodes: Vec<Node> = Vec::new();
    for mut node in std::mem::take(parent.children_mut()) {
        if node.name() != "Item" {
            apply_configuration(&mut node, Some(chosen));
            merged_nodes.push(node);
            continue;
        }
        if node.peek("@configuration").is_some_and(|ids| ids.split_whitespace().all(|id| id != chosen)) {
            continue;
        }
        let is_same_device = |other: &&mut Node| {
            other.name() == "Item"
                && node.peek("InstanceID").is_some()
                && node.peek("@configuration").or(other.peek("@configuration")).is_some()
                && ["InstanceID", "ResourceType", "@bound"].iter().all(|path| other.peek(path) == node.peek(path))
        };
        match merged_nodes.iter_mut().find(is_same_device) {
            Some(earlier) => {
                earlier.children_mut().retain(|old| node.peek_children().all(|new| new.name() != old.name()));
                earlier.children_mut().append(node.children_mut());
            }
            None => merged_nodes.push(node),
        }
    }
    *parent.children_mut() = merged_nodes;
}

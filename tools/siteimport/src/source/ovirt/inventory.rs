//! Reads the inventory of an engine. All requests are GETs that the role ReadOnlyAdmin permits.
//!
//! Without `max`, the engine returns a whole list. Its pages would skip an object when another is deleted meanwhile.

use futures::{StreamExt, TryStreamExt};
use ovirt::Tree;
use serde_json::Value;

use super::connection::Connection;
use crate::error::if_found;
use crate::inventory::{Inventory, items, take};
use crate::{Error, Reporter, Result};

const RESPONSES_PER_PROGRESS_REPORT: u64 = 32;

const PARALLEL_REQUESTS: usize = 8;
const ACTIVITY: &str = "inventory";
/// A plan without these would be misleading.
const REQUIRED_COLLECTIONS: [&str; 5] = ["datacenters", "clusters", "storagedomains", "disks", "vms"];
/// Each parent, or nothing for the top, with the collections below its items. A parent precedes its children.
const COLLECTIONS: [(&str, &str); 21] = [
    ("", "datacenters clusters storagedomains macpools networks vnicprofiles networkfilters schedulingpolicies hosts"),
    ("", "instancetypes templates vms disks vmpools tags affinitylabels users groups roles permissions bookmarks"),
    ("", "diskprofiles cpuprofiles externalhostproviders openstackimageproviders openstacknetworkproviders"),
    ("datacenters", "qoss quotas iscsibonds permissions"),
    ("datacenters/*/quotas", "quotaclusterlimits quotastoragelimits permissions"),
    ("clusters", "networks affinitygroups permissions"),
    ("clusters/*/affinitygroups", "vms hosts vmlabels hostlabels"),
    ("networks", "networklabels permissions"),
    ("vnicprofiles", "permissions"),
    ("storagedomains", "permissions"),
    ("hosts", "fenceagents tags permissions"),
    ("templates", "diskattachments nics cdroms watchdogs graphicsconsoles tags permissions"),
    ("vms", "diskattachments nics cdroms watchdogs graphicsconsoles numanodes hostdevices mediateddevices snapshots"),
    ("vms", "tags permissions"),
    ("vms/*/nics", "networkfilterparameters"),
    ("affinitylabels", "vms hosts"),
    ("users", "sshpublickeys groups tags"),
    ("groups", "tags"),
    ("roles", "permits"),
    ("vmpools", "permissions"),
    ("disks", "permissions"),
];

pub(super) async fn read(connection: &Connection, reporter: &Reporter) -> Result<Inventory> {
    let mut reader = Reader { connection, reporter, inventory: Inventory::default() };
    for (parent, names) in COLLECTIONS {
        for name in names.split(' ') {
            reader.read(parent, name).await?;
        }
    }
    let mut inventory = reader.inventory;
    for name in ["vms", "templates"] {
        let detailed = futures::stream::iter(inventory.list(name)).map(|it| fetch_details(connection, name, it));
        let detailed: Vec<_> = detailed.buffered(PARALLEL_REQUESTS).try_collect().await?;
        if inventory.is_read(name) {
            inventory.insert(name.to_owned(), detailed.into_iter().flatten().collect());
        }
    }
    let definitions = inventory.list("vms").iter().map(|vm| {
        let children = |name| inventory.subcollection("vms", vm.id(), name);
        (vm.id().to_owned(), super::definition_digest(vm, children("diskattachments"), children("nics")))
    });
    inventory.definition_digests = definitions.collect();
    Ok(inventory)
}

/// Lists omit the TPM, the console and other devices. `None` if the object has been deleted meanwhile.
async fn fetch_details(connection: &Connection, collection: &str, list_entry: &Value) -> Result<Option<Value>> {
    // A cutover restarts the VM, which applies its pending changes.
    let next_run = if list_entry["next_run_configuration_exists"] == "true" { "&next_run=true" } else { "" };
    let path = format!("{collection}/{}?all_content=true{next_run}", list_entry.id());
    let Some(mut object) = if_found(connection.get(&path).await)? else { return Ok(None) };
    if object.id() != list_entry.id() {
        return Err(Error::failed(format!("the engine has returned another object for {path}; check its version")));
    }
    // The OVF repeats the other elements, and would override them in a request.
    take(&mut object, "initialization/configuration");
    Ok(Some(object))
}

struct Reader<'a> {
    connection: &'a Connection,
    reporter: &'a Reporter,
    inventory: Inventory,
}

impl Reader<'_> {
    /// The paths of the collections that match a pattern such as `vms/*/nics`.
    fn paths(&self, pattern: &str) -> Vec<String> {
        let Some((parent, name)) = pattern.rsplit_once("/*/") else { return vec![pattern.to_owned()] };
        let child_paths =
            |path: String| self.inventory.list(&path).iter().map(move |it| format!("{path}/{}/{name}", it.id()));
        self.paths(parent).into_iter().flat_map(child_paths).collect()
    }

    async fn read(&mut self, parent: &str, name: &str) -> Result {
        let pattern = if parent.is_empty() { name.to_owned() } else { format!("{parent}/*/{name}") };
        let (paths, connection) = (self.paths(&pattern), self.connection);
        let (total, mut done) = (paths.len() as u64, 0);
        let requests = futures::stream::iter(paths).map(async |path| (connection.get(&path).await, path));
        let mut responses = requests.buffered(PARALLEL_REQUESTS);
        while let Some((response, path)) = responses.next().await {
            if done % RESPONSES_PER_PROGRESS_REPORT == 0 {
                self.reporter.report_activity(ACTIVITY, &format!("reading {pattern}"), done, total);
            }
            done += 1;
            let error = match response.map(items) {
                // The id of a network label is its text, and never becomes part of a path.
                Ok(objects) if name != "networklabels" && !objects.iter().all(|it| is_valid_id(it.id())) => {
                    return Err(Error::failed(format!("the engine lists an invalid id in {path}; check its version")));
                }
                Ok(objects) => {
                    self.inventory.insert(path, objects);
                    continue;
                }
                Err(error) => error,
            };
            let why = match error.status() {
                _ if REQUIRED_COLLECTIONS.contains(&&*pattern) => return Err(error),
                // The engine responds to a query without the permission with 400.
                400 | 403 => "the source denies it to this user",
                404 | 405 | 501 => "the source does not have it",
                _ => return Err(error),
            };
            self.inventory.read_errors.entry(pattern.clone()).or_insert(why.to_owned());
            // The rest would fail too.
            if error.status() == 501 {
                break;
            }
        }
        Ok(())
    }
}

fn is_valid_id(id: &str) -> bool {
    id.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

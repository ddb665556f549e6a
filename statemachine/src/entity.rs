//! The kinds of objects: how events and messages name each, and where the state has its names.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use crate::state::State;

macro_rules! entity_kinds {
    (@name $key:ident $value:ident) => { $key };
    (@name $key:ident $value:ident $field:ident) => { &$value.$field };
    ($($kind:ident: $prefix:literal, $label:literal, $list:literal, [$($map:ident $(. $field:ident)?),*];)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        pub enum EntityKind {
            $($kind,)*
        }

        impl EntityKind {
            pub const ALL: &'static [EntityKind] = &[$(EntityKind::$kind,)*];

            /// The part before the slash in an entity of an event: `data_center` in `data_center/1`.
            pub fn prefix(self) -> &'static str {
                match self { $(EntityKind::$kind => $prefix,)* }
            }

            /// The noun in a message. `Display` gives the short form that commands use.
            pub(crate) fn label(self) -> &'static str {
                match self { $(EntityKind::$kind => $label,)* }
            }

            /// The `quorate` subcommand to suggest when an object is not found.
            pub(crate) fn list_command(self) -> &'static str {
                match self { $(EntityKind::$kind => $list,)* }
            }
        }

        impl State {
            /// Calls `visit` with the kind, the key and the name of each object in a map of `entity_kinds!`.
            pub fn visit_names(&self, visit: &mut dyn FnMut(EntityKind, &dyn Display, &dyn Display)) {
                $($(
                    for (key, _value) in self.$map.iter() {
                        visit(EntityKind::$kind, key, entity_kinds!(@name key _value $($field)?));
                    }
                )*)*
            }
        }
    };
}

// `Kind: "prefix", "label", "list command", [map.name_field]`. Without a field, the key of the map is the name. A kind
// has no map if its objects have no name that their ID alone determines.
//
// Hosts exchange rejections with the position of a kind, so a new kind goes last.
entity_kinds! {
    Host: "host", "host", "host list", [hosts.name];
    Vm: "vm", "VM", "vm list", [vms.name];
    Token: "token", "token", "token list", [tokens.note];
    Cluster: "cluster", "cluster", "cluster list", [clusters.name];
    DataCenter: "data_center", "data center", "data-center list", [data_centers.name];
    AffinityGroup: "affinity_group", "affinity group", "affinity list", [affinity_groups.name];
    User: "user", "user", "user list", [users];
    Directory: "directory", "directory", "directory list", [directories];
    Domain: "domain", "storage domain", "storage list", [domains.name];
    Disk: "disk", "disk", "disk list", [disks.name];
    Snapshot: "snapshot", "snapshot", "snapshot list VM", [];
    Template: "template", "template", "template list", [templates.name];
    Pool: "pool", "pool", "pool list", [pools];
    Job: "job", "job", "job list", [jobs.subject];
    Network: "network", "network", "network list", [networks, physical_networks];
    SecurityGroup: "security_group", "security group", "security-group list", [security_groups];
    PortForward: "port_forward", "port forward", "network forward list", [];
    FloatingIp: "floating_ip", "floating address", "network floating list", [];
    InstanceType: "instance_type", "instance type", "instance-type list", [instance_types];
    CustomRole: "custom_role", "custom role", "custom-role list", [custom_roles];
    Repository: "repository", "repository", "repository list", [repositories];
    BackupSchedule: "backup_schedule", "backup schedule", "backup schedule list", [backup_schedules];
    BackupTask: "backup_task", "backup task", "backup tasks", [];
    Project: "project", "project", "project list", [projects.name];
    DeviceMapping: "device_mapping", "device mapping", "device-mapping list", [device_mappings];
    Lun: "lun", "LUN", "lun list", [luns.name];
    // A host of 0.4 cannot decode a rejection with one of the kinds below.
    Site: "site", "site", "status", [];
    Volume: "volume", "volume", "disk list", [];
    Webhook: "webhook", "webhook", "webhook list", [webhooks];
    AddressSet: "address_set", "address set", "security-group address-set list", [address_sets];
    ImageSource: "image_source", "image source", "image-source list", [image_sources];
}

impl EntityKind {
    /// The kinds that the entities of events have. The events of the others carry their VM or their network.
    pub fn event_subject_kinds() -> impl Iterator<Item = EntityKind> {
        Self::ALL.iter().copied().filter(|kind| !matches!(kind, Self::Snapshot | Self::PortForward | Self::FloatingIp))
    }
}

impl Display for EntityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EntityKind::Vm | EntityKind::Lun => self.prefix(),
            EntityKind::Domain => "storage",
            _ => self.label(),
        })
    }
}

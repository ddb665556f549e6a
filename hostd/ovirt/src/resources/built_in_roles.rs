//! oVirt's predefined roles, and what each becomes in Quorate.

use hostd_api::role::ScopeKind::{self, Cluster, DataCenter, Network, Pool, Site, Storage, Template, Vm};

use super::permits::{self, Permits};

const ALL_SCOPES: &[ScopeKind] = &[Site, DataCenter, Cluster, Vm, Pool, Storage, Template, Network];
const SCOPES_ABOVE_VM: &[ScopeKind] = &[Site, DataCenter, Cluster];
/// In place of one of Quorate's built-in roles: a custom role with the permissions that the permits add up to.
const NEEDS_CUSTOM_ROLE: &str = "";

/// oVirt's name, Quorate's role, and the objects on which the two correspond. On a wider object the role would grant
/// much more than its name implies. An assignment shows as the first entry that fits.
const NATIVE_ROLE_MAPPINGS: &[(&str, &str, &[ScopeKind])] = &[
    ("DataCenterAdmin", "admin", &[DataCenter]),
    ("ClusterAdmin", "admin", &[Cluster]),
    ("UserVmManager", "admin", &[Vm]),
    ("StorageAdmin", "admin", &[Storage]),
    ("TemplateAdmin", "admin", &[Template]),
    ("SuperUser", "admin", ALL_SCOPES),
    ("TemplateOwner", "admin", &[Template]),
    ("NetworkAdmin", "admin", &[Network]),
    ("UserRole", "operator", &[Site, DataCenter, Cluster, Vm, Pool]),
    ("UserTemplateBasedVm", "operator", &[Template]),
    ("DiskCreator", "operator", &[Storage]),
    ("VnicProfileUser", "operator", &[Network]),
    ("PowerUserRole", "operator", &[Template, Storage]),
    ("VmCreator", "operator", &[Template, Storage]),
    ("ReadOnlyAdmin", "viewer", ALL_SCOPES),
    // None of its permits applies to these objects.
    ("GlusterAdmin", "viewer", &[Vm, Pool, Storage, Template, Network]),
    ("PowerUserRole", NEEDS_CUSTOM_ROLE, &[Site, DataCenter, Cluster, Vm]),
    ("VmCreator", NEEDS_CUSTOM_ROLE, SCOPES_ABOVE_VM),
    ("UserVmManager", NEEDS_CUSTOM_ROLE, SCOPES_ABOVE_VM),
    ("UserVmRunTimeManager", NEEDS_CUSTOM_ROLE, &[Site, DataCenter, Cluster, Vm]),
    ("UserInstanceManager", NEEDS_CUSTOM_ROLE, &[Site, DataCenter, Cluster, Vm]),
    ("DataCenterAdmin", NEEDS_CUSTOM_ROLE, &[Site]),
    ("ClusterAdmin", NEEDS_CUSTOM_ROLE, &[Site, DataCenter]),
    ("HostAdmin", NEEDS_CUSTOM_ROLE, &[Site]),
    ("TemplateAdmin", NEEDS_CUSTOM_ROLE, &[Site]),
];

/// The id, whether the role is administrative, the name, and the ids of the permits.
const ROLES: &str = "\
00000000-0000-0000-0000-000000000001 admin SuperUser 1-2000
00000000-0000-0000-0001-000000000001 user UserRole 5 7 17-23 303 1106 1300
00000000-0000-0000-0001-000000000002 user PowerUserRole 1 200 1100 1106 1300 1563 1665-1668
def00001-0000-0000-0000-def000000001 admin ClusterAdmin 1-12 14-15 17-104 300-403 502-503 1100-1104 1107 1300-1304 1550 1563 1665-1668
def00002-0000-0000-0000-def000000002 admin DataCenterAdmin 1-12 14-15 17-404 502-503 700-705 900-901 1100-1105 1107 1203-1304 1550 1563 1663 1665-1668
def00003-0000-0000-0000-def000000003 admin StorageAdmin 600-603 1100-1104 1106-1107 1300-1304 1560-1563
def00004-0000-0000-0000-def000000004 admin HostAdmin 100-104 600-603 1300-1304 1560-1563
def00005-0000-0000-0000-def000000005 admin NetworkAdmin 9 104 204 403-404 703-705 1203-1304
def00006-0000-0000-0000-def000000006 user UserVmManager 1-5 7 9-10 12 17-23 502-503 1100-1102 1104 1300 1664 1668
def00006-0000-0000-0000-def000000011 user UserVmRunTimeManager 1-5 7 9-10 17-23 502-503 1100-1102 1104 1300 1668
def00007-0000-0000-0000-def000000007 admin VmPoolAdmin 1 300-303 1300-1304 1668
def00008-0000-0000-0000-def000000008 admin TemplateAdmin 200-205 502-503 1106 1300-1304
def00009-0000-0000-0000-def000000009 user UserTemplateBasedVm 1 1668
def0000a-0000-0000-0000-def00000000a user QuotaConsumer 901
def0000a-0000-0000-0000-def00000000b user DiskOperator 502-503 1100-1102 1104 1300
def0000a-0000-0000-0000-def00000000c user DiskCreator 1100 1300
def0000a-0000-0000-0000-def00000000d user VmCreator 1 1100 1300 1668
def0000a-0000-0000-0000-def00000000e user TemplateCreator 200 1300
def0000a-0000-0000-0000-def00000000f user TemplateOwner 201-204 502-503 1300
def0000a-0000-0000-0000-def000000010 user VnicProfileUser 9 204 1300
def0000b-0000-0000-0000-def00000000b admin GlusterAdmin 100-104 400-404 1000-1004 1300-1304
def0000c-0000-0000-0000-def000000000 user ExternalEventsCreator 1400
def0000c-0000-0000-0000-def00000000c admin ReadOnlyAdmin 1300
def0000d-0000-0000-0000-def000000000 user ExternalTasksCreator 1500
def00011-0000-0000-0000-def000000011 user InstanceCreator 16 1100 1300
def00011-0000-0000-0000-def000000013 admin TagManager 1300-1301 1304
def00011-0000-0000-0000-def000000014 admin BookmarkManager 1300 1302 1304
def00011-0000-0000-0000-def000000015 admin EventNotificationManager 1300 1303-1304
def00011-0000-0000-0000-def000000016 admin AuditLogManager 1300 1304
def00012-0000-0000-0000-def000000012 user UserInstanceManager 2-5 7 10 12 17-23 502-503 1100-1102 1104 1300 1664
def00013-0000-0000-0000-def000000013 admin MacPoolAdmin 1300 1660-1663
def00014-0000-0000-0000-def000000014 user MacPoolUser 1300 1663
def00016-0000-0000-0000-def000000016 admin CpuProfileCreator 1665-1668
def00017-0000-0000-0000-def000000017 user CpuProfileOperator 1668
def00020-0000-0000-0000-abc000000010 user DiskProfileUser 1563
def00021-0000-0000-0000-def000000015 user UserProfileEditor 504
def00030-0000-0000-0000-def000000011 admin VmImporterExporter 8 1300 1563 1668";

#[derive(Clone, Copy)]
pub(super) struct BuiltInRole {
    pub(super) id: &'static str,
    pub(super) name: &'static str,
    pub(super) is_administrative: bool,
    permits: &'static str,
}

impl BuiltInRole {
    pub(super) fn all() -> impl Iterator<Item = BuiltInRole> {
        ROLES.lines().filter_map(|line| {
            let mut words = line.splitn(4, ' ');
            let (id, is_administrative) = (words.next()?, words.next()? == "admin");
            Some(BuiltInRole { id, is_administrative, name: words.next()?, permits: words.next()? })
        })
    }

    pub(super) fn with_id(id: &str) -> Option<BuiltInRole> {
        BuiltInRole::all().find(|it| it.id == id)
    }

    pub(super) fn named(name: &str) -> Option<BuiltInRole> {
        BuiltInRole::all().find(|it| it.name.eq_ignore_ascii_case(name))
    }

    /// Those that stand for one of Quorate's roles on an object, the closest first.
    pub(super) fn equivalents_of(role: &str, scope: ScopeKind) -> Vec<BuiltInRole> {
        let mappings = NATIVE_ROLE_MAPPINGS.iter().filter(|(name, native, scopes)| {
            scopes.contains(&scope)
                && if *native == NEEDS_CUSTOM_ROLE { name.eq_ignore_ascii_case(role) } else { *native == role }
        });
        mappings.filter_map(|(name, ..)| BuiltInRole::named(name)).collect()
    }

    pub(super) fn permits(self) -> Permits {
        permits::parse_id_ranges(self.permits)
    }

    /// Quorate's role on an object. A custom one has this role's name in lower case.
    pub(super) fn native_role(self, scope: ScopeKind) -> Option<String> {
        let (_, native, _) =
            NATIVE_ROLE_MAPPINGS.iter().find(|(name, _, scopes)| *name == self.name && scopes.contains(&scope))?;
        Some(if *native == NEEDS_CUSTOM_ROLE { self.name.to_lowercase() } else { (*native).to_owned() })
    }

    pub(super) fn description(self) -> String {
        let describe = |(_, native, scopes): &(&str, &str, &[ScopeKind])| {
            let permissions: Vec<_> =
                permits::to_permissions(&self.permits()).iter().map(ToString::to_string).collect();
            let role = if *native == NEEDS_CUSTOM_ROLE { permissions.join(", ") } else { (*native).to_owned() };
            let scopes: Vec<_> =
                scopes.iter().filter_map(|it| Some(serde_json::json!(it).as_str()?.to_owned())).collect();
            format!("{role} on {}", scopes.join(", "))
        };
        match NATIVE_ROLE_MAPPINGS
            .iter()
            .filter(|(name, ..)| *name == self.name)
            .map(describe)
            .collect::<Vec<_>>()
            .join("; ")
        {
            text if text.is_empty() => "Quorate has no equivalent, so it cannot be granted".to_owned(),
            text => format!("In Quorate: {text}"),
        }
    }
}

/// The order of Quorate's built-in roles. `None` for a custom role.
pub(super) fn rank(role: &str) -> Option<u8> {
    ["viewer", "operator", "admin"].into_iter().zip(1..).find(|(name, _)| *name == role).map(|(_, rank)| rank)
}

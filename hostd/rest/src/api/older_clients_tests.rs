//! Compares today's response types with `tests/responses/RELEASE.tsv`, which lists each place where the client of that
//! release accepts only certain names: route, path, `values` or `fields`, and the names.
//!
//! The OpenAPI documents cannot serve for this, because they describe many enums as plain strings.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs, iter};

use hostd_api::read::{Item, List};
use hostd_api::{
    action, affinity, backup, cluster, credentials, diff, guest, host, inventory, network, role, session, simulation,
    status, storage, token, transfer, users, vm,
};
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

use super::*;

type Names = &'static [&'static str];
type ShapeAt = fn(&[&'static str]) -> Shape;

/// The responses that contain an enum, or a struct that rejects unknown fields. `/v1/state` and the data of events are
/// never converted.
const RESPONSES: &[(&str, ShapeAt)] = &[
    ("/v1/affinity-groups", shape::<List<affinity::AffinityGroupView>>),
    ("/v1/backup-schedules", shape::<List<backup::BackupScheduleView>>),
    ("/v1/backup-status", shape::<Item<backup::BackupStatus>>),
    ("/v1/backup-tasks", shape::<List<backup::BackupTaskView>>),
    ("/v1/backup-tasks/{task}", shape::<Item<backup::BackupTaskView>>),
    ("/v1/clusters", shape::<List<cluster::ClusterView>>),
    ("/v1/custom-roles", shape::<List<role::CustomRoleView>>),
    ("/v1/diff", shape::<diff::DiffView>),
    ("/v1/directories", shape::<List<users::DirectoryView>>),
    ("/v1/directories/{name}/users/{user}", shape::<users::DirectoryUserReport>),
    ("/v1/disks", shape::<List<storage::DiskView>>),
    ("/v1/disks/{disk}", shape::<Item<storage::DiskView>>),
    ("/v1/disks/{disk}/content", shape::<storage::UploadView>),
    ("/v1/disks/{disk}/frames", shape::<storage::UploadView>),
    ("/v1/drills/{vm}", shape::<Item<backup::DrillStatus>>),
    ("/v1/hosts", shape::<List<host::HostView>>),
    ("/v1/hosts/{host}", shape::<Item<host::HostView>>),
    ("/v1/hosts/{host}/actions", shape::<Item<action::HostActions>>),
    ("/v1/hosts/{host}/fence-devices/test", shape::<Vec<host::FenceDeviceTestResult>>),
    ("/v1/hosts/{host}/network", shape::<Item<network::HostNetworkView>>),
    ("/v1/imports/preview", shape::<transfer::ImportPreview>),
    ("/v1/jobs", shape::<List<storage::JobView>>),
    ("/v1/jobs/{job}", shape::<Item<storage::JobView>>),
    ("/v1/mac-pools", shape::<List<network::MacPoolView>>),
    ("/v1/network-explanation", shape::<Item<statemachine::network::TrafficExplanation>>),
    ("/v1/network-roles", shape::<List<network::NetworkRoleView>>),
    ("/v1/permissions", shape::<List<role::PermissionView>>),
    ("/v1/pools/{pool}/roles", shape::<List<users::PoolRoleView>>),
    ("/v1/port-forwards", shape::<List<network::PortForwardView>>),
    ("/v1/quotas", shape::<List<inventory::QuotaView>>),
    ("/v1/rehearsals", shape::<simulation::RehearsalView>),
    ("/v1/repositories", shape::<List<backup::RepositoryView>>),
    ("/v1/repositories/{repository}/key", shape::<backup::RecoveryKey>),
    ("/v1/role-assignments", shape::<List<role::RoleAssignment>>),
    ("/v1/roles", shape::<List<users::RoleBinding>>),
    ("/v1/security-groups", shape::<List<network::SecurityGroupView>>),
    ("/v1/session", shape::<session::SessionView>),
    ("/v1/session/login", shape::<credentials::LoginResponse>),
    ("/v1/session/oidc", shape::<session::SessionView>),
    ("/v1/session/password", shape::<session::SessionView>),
    ("/v1/site/address", shape::<Item<Option<network::ApiAddressView>>>),
    ("/v1/standbys", shape::<List<backup::StandbyView>>),
    ("/v1/standbys/rehearsal", shape::<List<backup::FailoverPrediction>>),
    ("/v1/status", shape::<status::Status>),
    ("/v1/storage", shape::<List<storage::DomainView>>),
    ("/v1/storage-roles", shape::<List<storage::StorageRoleView>>),
    ("/v1/storage/{domain}", shape::<Item<storage::DomainView>>),
    ("/v1/storage/{domain}/roles", shape::<List<storage::StorageRoleView>>),
    ("/v1/templates/{template}/devices", shape::<Item<storage::TemplateDevices>>),
    ("/v1/templates/{template}/roles", shape::<List<storage::StorageRoleView>>),
    ("/v1/tokens", shape::<List<token::TokenView>>),
    ("/v1/vms", shape::<List<vm::VmView>>),
    ("/v1/vms/{vm}", shape::<Item<vm::VmView>>),
    ("/v1/vms/{vm}/actions", shape::<Item<action::VmActions>>),
    ("/v1/vms/{vm}/agent", shape::<guest::AgentView>),
    ("/v1/vms/{vm}/snapshots", shape::<Item<storage::VmSnapshots>>),
    ("/v1/vms/{vm}/why", shape::<Item<vm::PlacementExplanationView>>),
];

/// What a type expects at a path. [`Probe`] returns it as its error, and so never has to produce a valid value.
#[derive(Debug)]
enum Shape {
    Struct(Names),
    Enum(Names),
    Array,
    /// The path ends in a field that the struct rejects. These are the fields that it accepts.
    UnknownField(Names),
    Other,
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl std::error::Error for Shape {}

impl de::Error for Shape {
    fn custom<T: fmt::Display>(_: T) -> Shape {
        Shape::Other
    }

    fn unknown_field(_: &str, expected: Names) -> Shape {
        Shape::UnknownField(expected)
    }
}

/// A document that consists of one path. It cannot see into `#[serde(flatten)]` or the entries of a map.
struct Probe<'a>(&'a [&'static str]);

impl IntoDeserializer<'_, Shape> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Shape;

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Shape> {
        Err(Shape::Other)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        let ["*", rest @ ..] = self.0 else { return Err(Shape::Array) };
        visitor.visit_seq(SeqDeserializer::new(iter::once(Probe(rest))))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        self.deserialize_struct("", &[], visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: Names, visitor: V) -> Result<V::Value, Shape> {
        let [field, rest @ ..] = self.0 else { return Err(Shape::Struct(fields)) };
        visitor.visit_map(MapDeserializer::new(iter::once((*field, Probe(rest)))))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: Names, visitor: V) -> Result<V::Value, Shape> {
        let [variant, rest @ ..] = self.0 else { return Err(Shape::Enum(variants)) };
        visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(iter::once((*variant, Probe(rest))))))
    }
}

fn shape<T: DeserializeOwned>(path: &[&'static str]) -> Shape {
    T::deserialize(Probe(path)).err().unwrap_or(Shape::Other)
}

/// Today's names, by the first three columns of a line.
fn current_names() -> BTreeMap<String, Names> {
    let mut found = BTreeMap::new();
    for (route, shape_at) in RESPONSES {
        let mut pending = vec![Vec::new()];
        while let Some(path) = pending.pop() {
            let child = |name: &'static str| [&path[..], &[name]].concat();
            let (kind, names): (_, Names) = match (shape_at(&path), shape_at(&child("?"))) {
                (Shape::Enum(names), _) => (Some("values"), names),
                (_, Shape::UnknownField(names)) => (Some("fields"), names),
                (Shape::Struct(names), _) => (None, names),
                (Shape::Array, _) => (None, &["*"]),
                _ => continue,
            };
            assert!(path.len() < 20, "the response of {route} is recursive at {path:?}");
            found.extend(kind.map(|kind| (format!("{route}\t{}\t{kind}", path.join(".")), names)));
            pending.extend(names.iter().copied().map(child));
        }
    }
    found
}

/// The names in `current` that `client` would reject, or that are converted although it accepts them.
fn mishandled(client: Release, place: &str, accepted: &[&str], current: Names) -> Vec<&'static str> {
    let [route, path, kind] = place.split('\t').collect::<Vec<_>>()[..] else { panic!("invalid line: {place}") };
    let wrap = |inner: Value, step: &str| if step == "*" { json!([inner]) } else { json!({ step: inner }) };
    let response = |leaf: Value| path.rsplit('.').fold(leaf, wrap);
    let has_older_variant = |name: &str| {
        let Some((_, added)) = additions_of(route) else { return false };
        let received = converted(response(json!({ name: {} })), added, client);
        let leaf = received.pointer(&format!("/{}", path.replace('*', "0").replace('.', "/")));
        leaf.and_then(Value::as_object).is_some_and(|it| it.keys().all(|variant| accepted.contains(&variant.as_str())))
    };
    let is_handled = |name: &str| {
        let sent = response(if kind == "values" { json!(name) } else { json!({ name: null }) });
        let received = additions_of(route).map_or(sent.clone(), |(_, added)| converted(sent.clone(), added, client));
        match kind {
            _ if accepted.contains(&name) => received == sent,
            "values" => accepted.iter().any(|value| received == response(json!(value))) || has_older_variant(name),
            _ => received == response(json!({})),
        }
    };
    current.iter().copied().filter(|name| !is_handled(name)).collect()
}

/// `QUORATE_FREEZE_RELEASE=0.4` writes the file of a new release.
#[test]
fn the_client_of_each_release_accepts_every_value_and_field_that_it_gets() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/responses");
    let current = current_names();
    if let Ok(release) = std::env::var("QUORATE_FREEZE_RELEASE") {
        let file = directory.join(format!("{release}.tsv"));
        assert!(!file.exists(), "release {release} is already frozen");
        let lines: Vec<_> = current.iter().map(|(place, names)| format!("{place}\t{}\n", names.join(" "))).collect();
        fs::write(file, lines.concat()).unwrap();
    }
    let mut failures = Vec::new();
    for file in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let client = Release::parse(file.file_name().to_str().unwrap()).unwrap();
        for line in fs::read_to_string(file.path()).unwrap().lines() {
            let (place, accepted) = line.rsplit_once('\t').unwrap();
            let names = current.get(place).unwrap_or_else(|| panic!("{place} of release {client} changed its type"));
            let names = mishandled(client, place, &accepted.split(' ').collect::<Vec<_>>(), names);
            failures.extend(names.iter().map(|name| format!("{client}\t{place}\t{name}")));
        }
    }
    assert!(failures.is_empty(), "correct `ROUTES` in older_clients.rs for:\n{}", failures.join("\n"));
}

#[test]
fn every_listed_route_exists() {
    for route in ROUTES.iter().map(|(route, _)| route).chain(RESPONSES.iter().map(|(route, _)| route)) {
        assert!(crate::api::all_routes().any(|served| served.path == *route), "{route}");
    }
}

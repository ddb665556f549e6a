//! Converts responses for the client library of an earlier release, which rejects a whole response for one unknown enum
//! value, or for one unknown field of a VM's definition (ADR 55).
//!
//! [`ROUTES`] lists what each release added. `older_clients_tests.rs` fails if an addition is missing there.

use axum::body::Body;
use axum::extract::{FromRequestParts, MatchedPath, Path, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::read::{Consistency, ReadQuery};
use hostd_api::vm::VmPatch;
use serde_json::{Value, json};
use statemachine::network::{FilterRule, Rule};

use self::Addition::{ExtendedRules, Fields, Inside, Values, Variants};
use super::Api;
use super::client_release::{self, Release, V0_2, V0_3, V0_4};
use super::failure::Failure;
use super::list::ItemConverter;
use crate::operations::{Reader, vms};

/// What a release added to a JSON value. Lists have the newest release first, so that substitutions chain.
enum Addition {
    /// Fields that older clients do not get.
    Fields(Release, &'static [&'static str]),
    /// Enum values, and the value that older clients get instead.
    Values(Release, &'static [&'static str], &'static str),
    /// Enum variants with fields, and a function from those fields to the variant that older clients get instead.
    Variants(Release, &'static [&'static str], fn(&Value) -> Value),
    /// The `extended_rules` of a security group. Older clients get a placeholder for each in `rules`, so that they do
    /// not show the group without them. Its peer is a group that cannot exist, so it cannot be written back.
    ExtendedRules(Release),
    /// Additions at a path of field names, in which `*` is each element of an array.
    Inside(&'static str, &'static [Addition]),
}

const ROUTES: &[(&str, Addition)] = &[
    ("/v1/clusters", Inside("items.*.cpu", CPU_MODEL)),
    ("/v1/hosts", Inside("items.*.status", HOST_STATUS)),
    ("/v1/hosts/{host}", Inside("item.status", HOST_STATUS)),
    ("/v1/imports/preview", Inside("definition.spec", SPEC)),
    ("/v1/jobs", Inside("items.*.kind", JOB_KIND)),
    ("/v1/jobs/{job}", Inside("item.kind", JOB_KIND)),
    // Projects and clusters share a namespace, so the role never appears to be on an existing cluster.
    ("/v1/role-assignments", Inside("items.*.scope", &[Values(V0_4, &["project"], "cluster")])),
    ("/v1/security-groups", Inside("items.*", &[ExtendedRules(V0_4)])),
    ("/v1/security-groups/{group}", Inside("item", &[ExtendedRules(V0_4)])),
    ("/v1/storage", Inside("items.*.place", PLACE)),
    ("/v1/storage/{domain}", Inside("item.place", PLACE)),
    ("/v1/templates/{template}/devices", Inside("item.disks.*", DISK)),
    ("/v1/tokens", Inside("items.*", TOKEN)),
    ("/v1/vms", Inside("items.*", VM)),
    ("/v1/vms/{vm}", Inside("item", VM)),
    ("/v1/vms/{vm}/snapshots", Inside("item.snapshots.*.kind", &[Values(V0_3, &["checkpoint"], "scheduled")])),
    ("/v1/vms/{vm}/why", Inside("item", &[Inside("placement", EXPLANATION), Inside("waiting", EXPLANATION)])),
];

const VM: &[Addition] =
    &[Inside("spec", SPEC), Inside("last_exit.reason", &[Values(V0_2, &["host_fenced"], "host_gone")])];

const SPEC: &[Addition] = &[
    Fields(V0_4, &["max_vcpus", "max_memory_mib", "hotplugged", "pci_devices", "usb_devices", "clipboard"]),
    Fields(V0_4, &["instance_id", "dns_search", "sysprep", "password", "product_key", "domain_password"]),
    Fields(V0_3, &["smbios", "boot_order", "unattend", "guaranteed_memory_mib", "cpu_policy", "numa_nodes"]),
    Fields(V0_2, &["uefi_variables", "cdroms", "os", "clock_offset_minutes"]),
    Fields(V0_2, &["tpm", "secure_boot", "virtio_transitional"]),
    Inside("machine", MACHINE_TYPE),
    Inside("cpu.model", CPU_MODEL),
    Inside("disks.*", DISK),
    Inside("nics.*", NIC),
];

const MACHINE_TYPE: &[Addition] = &[
    Values(V0_4, &["q-bios-3"], "q-bios-2"),
    Values(V0_4, &["q-uefi-3"], "q-uefi-2"),
    Values(V0_3, &["q-bios-2"], "q-bios-1"),
    Values(V0_3, &["q-uefi-2"], "q-uefi-1"),
    Values(V0_2, &["q-bios-1", "q-uefi-1"], "q-direct-1"),
];

const CPU_MODEL: &[Addition] = &[
    Values(V0_3, &["x86-64-v3.5", "x86-64-v3.6", "x86-64-v3.7"], "x86-64-v3.4"),
    Values(V0_3, &["x86-64-v4", "x86-64-v4.6", "x86-64-v4.7"], "x86-64-v3.4"),
    Values(V0_2, &["x86-64-v2.2", "x86-64-v2.3", "x86-64-v2.4"], "x86-64-v2"),
    Values(V0_2, &["x86-64-v3.2", "x86-64-v3.3", "x86-64-v3.4"], "x86-64-v3"),
    Values(V0_2, &["host-nested"], "host"),
];

const DISK: &[Addition] = &[
    Fields(V0_4, &["no_backup", "passthrough"]),
    Fields(V0_3, &["serial"]),
    Fields(V0_2, &["discard", "block_size", "bus"]),
    Inside("bus", &[Values(V0_3, &["sata"], "scsi")]),
    Inside("on_error", &[Values(V0_2, &["leave_paused", "kill"], "stop")]),
];

const NIC: &[Addition] = &[
    Fields(V0_3, &["model", "network", "ip", "profile", "link_down"]),
    Fields(V0_3, &["security_groups", "rate_in_kbps", "rate_out_kbps", "mirror"]),
];

/// `kind` and `location` still describe the domain.
const PLACE: &[Addition] = &[
    Variants(V0_4, &["cephfs"], |it| json!({"shared": {"path": it["path"]}})),
    Variants(V0_4, &["rbd"], |it| json!({"block": {"luns": [it["image"]], "iscsi": null}})),
];

const HOST_STATUS: &[Addition] = &[Values(V0_2, &["NonOperational"], "NonResponsive")];

const JOB_KIND: &[Addition] = &[
    Values(V0_3, &["checkpoint_merge"], "merge"),
    Values(V0_3, &["live_restore"], "restore"),
    Values(V0_3, &["overwrite"], "upload"),
    Values(V0_4, &["sparsify"], "copy"),
];

const TOKEN: &[Addition] = &[
    Inside("signed_in_by", &[Values(V0_3, &["login"], "user")]),
    // A token that can write must not appear to be read-only.
    Inside("purpose", &[Values(V0_2, &["operator", "user"], "admin")]),
];

const EXPLANATION: &[Addition] = &[
    Inside("filtered.*.filter", FILTER),
    Inside("best.*.units.*.unit", &[Values(V0_2, &["Affinity"], "OptimalForEvenGuestDistribution")]),
];

const FILTER: &[Addition] = &[
    Values(V0_4, &["HostDevice"], "HostRefuses"),
    Values(V0_3, &["Network"], "HostRefuses"),
    Values(V0_3, &["CpuPinning"], "Cpu"),
    Values(V0_2, &["HostRefuses", "StartFailed", "Storage"], "HostStatus"),
    Values(V0_2, &["VmAffinity", "VmToHostAffinity", "Labels"], "PinToHost"),
    Values(V0_2, &["Busy"], "CpuOverload"),
    Values(V0_2, &["HaReservation"], "Memory"),
];

impl Addition {
    fn is_unknown_to(&self, client: Release) -> bool {
        match self {
            Fields(since, _) | Values(since, ..) | Variants(since, ..) | ExtendedRules(since) => client < *since,
            Inside(_, additions) => additions.iter().any(|addition| addition.is_unknown_to(client)),
        }
    }

    fn hide_from(&self, client: Release, value: &mut Value) {
        match (self, value) {
            (Fields(since, names), Value::Object(fields)) if client < *since => {
                fields.retain(|name, _| !names.contains(&name.as_str()));
            }
            (Values(since, names, older), Value::String(name)) if client < *since && names.contains(&name.as_str()) => {
                *name = (*older).to_owned();
            }
            (Variants(since, names, convert), value) if client < *since => {
                if let Some(older) = names.iter().find_map(|name| value.get(*name)).map(convert) {
                    *value = older;
                }
            }
            (ExtendedRules(since), Value::Object(fields)) if client < *since => {
                let extended = fields.remove("extended_rules").and_then(|it| serde_json::from_value(it).ok());
                if let (Some::<Vec<FilterRule>>(extended), Some(Value::Array(rules))) =
                    (extended, fields.get_mut("rules"))
                {
                    rules.extend(extended.into_iter().map(|rule| json!(placeholder(rule))));
                }
            }
            (Inside("", additions), value) => additions.iter().for_each(|addition| addition.hide_from(client, value)),
            (Inside(path, additions), value) => {
                let (step, rest) = path.split_once('.').unwrap_or((*path, ""));
                let hide = |child: &mut Value| Inside(rest, additions).hide_from(client, child);
                match value {
                    Value::Array(elements) if step == "*" => elements.iter_mut().for_each(hide),
                    other => other.get_mut(step).into_iter().for_each(hide),
                }
            }
            _ => {}
        }
    }
}

fn placeholder(rule: FilterRule) -> Rule {
    let group = Some(format!("(none: this line stands for `{rule}`; upgrade the client)"));
    Rule { cidr: None, group, ..rule.traffic }
}

fn additions_of(route: &str) -> Option<&'static (&'static str, Addition)> {
    ROUTES.iter().find(|(listed, _)| *listed == route)
}

fn converted(mut value: Value, addition: &Addition, client: Release) -> Value {
    addition.hide_from(client, &mut value);
    value
}

/// Middleware. If the route needs a conversion, the request gets the [`Release`] as an extension, for [`check_write`].
pub(super) async fn serve<F>(mut request: Request, next: impl FnOnce(Request) -> F) -> Result<Response, Failure>
where
    F: Future<Output = Response>,
{
    let mut client = client_release::take_parameter(request.uri_mut())?;
    let route = request.extensions().get::<MatchedPath>().and_then(|route| additions_of(route.as_str()));
    let Some((route, addition)) = route else { return Ok(next(request).await) };
    let (parts, body) = request.into_parts();
    if client.is_none() {
        client = client_release::detect(&parts).await;
    }
    let mut request = Request::from_parts(parts, body);
    let Some(client) = client.filter(|client| addition.is_unknown_to(*client)) else { return Ok(next(request).await) };
    request.extensions_mut().insert(client);
    let has_body = request.method() != Method::HEAD;
    let response = next(request).await;
    if response.status() != StatusCode::OK || !has_body {
        return Ok(response);
    }
    if let Some(items) = response.extensions().get::<ItemConverter>() {
        items.set(move |item| converted(json!({"items": [item]}), addition, client)["items"][0].take());
        return Ok(response);
    }

    let failed = |why| Failure::new(Code::Internal, format!("cannot convert {route} for release {client}: {why}"));
    let (mut parts, body) = response.into_parts();
    let json = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| failed(error.to_string()))?;
    let value = serde_json::from_slice(&json).map_err(|error| failed(error.to_string()))?;
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, Body::from(converted(value, addition, client).to_string())))
}

/// Rejects a write that replaces a field of a VM which `client` reads only in converted form. Writing that form back
/// would downgrade the machine type or the CPU model, or erase settings of disks and NICs.
pub(super) async fn check_write(client: Release, mut request: Parts, body: &[u8], api: &Api) -> Result<(), Failure> {
    let is_vm = request.extensions.get::<MatchedPath>().is_some_and(|route| route.as_str() == "/v1/vms/{vm}");
    if !is_vm || request.method != Method::PATCH {
        return Ok(());
    }
    // The handler reports an invalid body or path.
    let Ok(VmPatch { spec: Some(change), .. }) = serde_json::from_slice(body) else { return Ok(()) };
    let Ok(Path(vm)) = Path::<String>::from_request_parts(&mut request, api).await else { return Ok(()) };
    let reader = Reader::from_request_parts(&mut request, api).await?;
    let query = ReadQuery { consistency: Some(Consistency::Linearizable), ..ReadQuery::default() };
    let current = vms::show(&reader, &vm, &query).await?.item;
    let (actual, change) = (json!(current)["spec"].take(), json!(change));
    let shown = converted(actual.clone(), &Inside("", SPEC), client);
    let mut replaced = change.as_object().into_iter().flatten().map(|(field, _)| field);
    let Some(field) = replaced.find(|field| actual.get(field) != shown.get(field)) else { return Ok(()) };
    let why =
        format!("cannot replace `{field}` of VM {vm}: it has settings that a client of release {client} would lose");
    Err(Problem::new(Code::BadRequest, why).action("upgrade the client, or use the portal").into())
}

#[cfg(test)]
#[path = "older_clients_tests.rs"]
mod tests;

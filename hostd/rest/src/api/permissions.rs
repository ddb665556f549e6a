//! The named permissions that open a route to the holder of a custom role (ADR 42). A route that is not listed needs a
//! built-in role. The state machine checks the permission of each command again.

use axum::http::Method;
use statemachine::state::Permission::{self, *};

pub(super) fn of_route(method: &Method, route: &str) -> &'static [Permission] {
    if let Some(rest) = route.strip_prefix("/v1/vms/{vm}") {
        return of_vm_route(method.as_str(), rest);
    }
    match (method.as_str(), route.strip_prefix("/v1").unwrap_or_default()) {
        ("POST", "/vms" | "/clones" | "/clusters/{cluster}/clones") => &[VmCreate],
        ("POST", "/disks" | "/disks/{disk}/resize" | "/jobs/{job}/cancel")
        | ("DELETE", "/disks/{disk}")
        | ("PATCH", "/disks/{disk}/annotations") => &[DiskManage],
        // These lists are filtered by role, and have what a definition can refer to.
        (
            "GET",
            "/annotations" | "/disks" | "/disks/{disk}" | "/storage" | "/storage/{domain}" | "/jobs" | "/jobs/{job}",
        ) => &[VmCreate, VmEdit, DiskManage],
        ("GET", "/templates" | "/templates/{template}/devices") => &[VmCreate],
        ("GET", "/networks" | "/security-groups") => &[VmCreate, VmEdit],
        ("POST", "/templates") | ("DELETE", "/templates/{template}") => &[TemplateManage],
        ("POST", "/security-groups") | ("PATCH" | "DELETE", "/security-groups/{group}") => &[SecurityGroupManage],
        ("POST", "/hosts/{host}/maintenance" | "/hosts/{host}/activate" | "/hosts/{host}/call-back") => {
            &[HostMaintenance]
        }
        ("POST", "/hosts/{host}/power") => &[HostPower],
        _ => &[],
    }
}

fn of_vm_route(method: &str, route: &str) -> &'static [Permission] {
    match (method, route) {
        ("POST", "/start" | "/stop" | "/reboot" | "/reset" | "/pause" | "/resume" | "/suspend" | "/agent/reboot") => {
            &[VmPower]
        }
        ("POST", "/migrate" | "/cancel-migration") => &[VmMigrate],
        ("GET", "/console" | "/screen" | "/picture") => &[VmConsole],
        ("GET", "/ports/{port}") => &[VmConnect],
        ("POST", "/agent/exec" | "/agent/freeze" | "/agent/thaw" | "/agent/set-time") => &[VmAgent],
        ("POST", "/snapshots" | "/snapshots/{snapshot}/restore")
        | ("DELETE", "/snapshots/{snapshot}")
        | ("PUT" | "DELETE", "/snapshot-schedule") => &[VmSnapshot],
        ("PATCH", "" | "/metadata" | "/annotations" | "/nics/{nic}")
        | ("POST", "/run-once" | "/memory")
        | ("PUT", "/nics/{nic}/link") => &[VmEdit],
        ("DELETE", "") => &[VmDelete],
        _ => &[],
    }
}

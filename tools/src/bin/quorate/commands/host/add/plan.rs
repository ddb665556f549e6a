//! Decides whether and how a machine joins. Pure.
//!
//! The state machine enforces the same rules at the join, but by then the machine has been changed.

use std::collections::BTreeSet;

use serde::Deserialize;
use statemachine::{HostId, SiteId};

use super::step::Inspection;
use crate::commands::host::args::HostSettingsArgs;
use crate::commands::host::setup::HostSettings;

pub(crate) struct SiteSummary {
    pub id: SiteId,
    pub feature_level: u32,
    /// Where a new host can connect.
    pub addresses: Vec<String>,
    pub hosts: Vec<KnownHost>,
}

impl SiteSummary {
    pub(crate) fn member(&self, id: HostId) -> Option<&KnownHost> {
        self.hosts.iter().find(|site_host| site_host.id == Some(id))
    }
}

pub(crate) struct KnownHost {
    /// `None` for an earlier destination of the same command.
    pub id: Option<HostId>,
    pub name: String,
    pub address: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinPlan {
    Join,
    /// The site has admitted the host, but the host has not stored its certificate.
    Resume,
    AlreadyMember(HostId),
}

pub(crate) fn plan_join(
    site: &SiteSummary,
    host: &Inspection,
    requested: &HostSettingsArgs,
) -> Result<JoinPlan, String> {
    let (name, address) = (&host.settings.name, host.settings.address.to_string());
    if let Some((site_id, id)) = host.membership {
        if site_id != site.id {
            return Err(format!("it belongs to another site ({site_id}); run `quorate leave` on it first"));
        }
        let Some(KnownHost { name, address, .. }) = site.member(id) else {
            return Err("it was removed from this site, but still has its state; run `quorate leave` on it".to_owned());
        };
        if requested.host_name.as_ref().is_some_and(|value| !value.eq_ignore_ascii_case(name))
            || requested.address.is_some_and(|value| value.to_string() != *address)
        {
            return Err(format!(
                "it is already a member as {name} at {address}; change that with `quorate host set`, then repeat this \
                 command to update its hostd.toml"
            ));
        }
        return Ok(JoinPlan::AlreadyMember(id));
    }
    if host.feature_level < site.feature_level {
        return Err(format!(
            "Quorate {} supports feature level {}, but the site needs {}; specify a newer package with --package",
            host.version, host.feature_level, site.feature_level
        ));
    }
    if let Some(site_host) = site.hosts.iter().find(|site_host| site_host.name.eq_ignore_ascii_case(name)) {
        if site_host.id.is_none() {
            return Err(format!(
                "the new host at {} is also named {name}; change one hostname, or add each separately with --host-name",
                site_host.address
            ));
        }
        if host.has_interrupted_join && site_host.address == address {
            return Ok(JoinPlan::Resume);
        }
        return Err(format!(
            "the name {name} is taken by the host at {}; specify another with --host-name, or delete that host",
            site_host.address
        ));
    }
    match site.hosts.iter().find(|site_host| site_host.address == address) {
        Some(KnownHost { id: None, name: other_name, .. }) => {
            Err(format!("the new host {other_name} also has the address {address}; add each separately with --address"))
        }
        Some(site_host) => Err(format!(
            "the address {address} is taken by host {}; specify another with --address, or delete that host",
            site_host.name
        )),
        None => Ok(JoinPlan::Join),
    }
}

/// The settings for a member's `hostd.toml`, and warnings about those that differ from the site's. A value in the file
/// is replaced only on request, because the administrator may have yet to make the same change in the site.
pub(crate) fn member_settings(
    site_host: &KnownHost,
    mut file_settings: HostSettings,
    requested: &HostSettingsArgs,
) -> (HostSettings, Vec<String>) {
    if file_settings.name.is_empty() || requested.host_name.is_some() {
        file_settings.name.clone_from(&site_host.name);
    }
    if file_settings.address.ip().is_unspecified() || requested.address.is_some() {
        file_settings.address = site_host.address.parse().unwrap_or(file_settings.address);
    }
    let values = [
        ("name", &file_settings.name, &site_host.name, "--host-name"),
        ("address", &file_settings.address.to_string(), &site_host.address, "--address"),
    ];
    let differing = values.into_iter().filter(|(_, in_file, in_site, _)| !in_file.eq_ignore_ascii_case(in_site));
    let warnings = Vec::from_iter(differing.map(|(key, in_file, in_site, option)| {
        format!(
            "warning: hostd.toml has the {key} {in_file}, but the site has {in_site}; correct the file by repeating \
             this command with `{option} {in_site}`, or the site with `quorate host set`"
        )
    }));
    (file_settings, warnings)
}

/// The output of `host check -o json`, possibly of another release.
#[derive(Deserialize)]
pub(crate) struct CheckReport {
    checks: Vec<CheckResult>,
}

#[derive(Deserialize)]
struct CheckResult {
    name: String,
    status: String,
    detail: String,
    consequence: Option<String>,
    fix: Option<String>,
}

impl CheckReport {
    /// Returns the warnings, or an error with the failed checks that are not `ignored`.
    pub(crate) fn into_warnings(self, ignored: &[String]) -> Result<Vec<String>, String> {
        // Only the host's own release knows its checks.
        let names = BTreeSet::from_iter(self.checks.iter().map(|check| check.name.as_str()));
        if let Some(unknown) = ignored.iter().find(|name| !names.contains(name.as_str())) {
            let names = Vec::from_iter(names).join(", ");
            return Err(format!("it has no check {unknown:?}; --ignore-check accepts {names}"));
        }
        let (mut warnings, mut failures) = (Vec::new(), Vec::new());
        for CheckResult { name, status, detail, consequence, fix } in self.checks {
            let parts = Vec::from_iter([Some(detail), consequence, fix].into_iter().flatten());
            let text = parts.join("; ");
            match status.as_str() {
                "ok" => {}
                "warning" => warnings.push(format!("warning: {name}: {text}")),
                "not_checked" => warnings.push(format!("not checked: {name}: {text}")),
                _ if ignored.contains(&name) => warnings.push(format!("ignored failure: {name}: {text}")),
                _ => failures.push(format!(
                    "check {name} failed: {}\n    to add the host anyway, use --ignore-check {name}",
                    parts.join("\n    ")
                )),
            }
        }
        if failures.is_empty() { Ok(warnings) } else { Err(failures.join("\n  ")) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn site() -> SiteSummary {
        let site_host =
            |id, number: u8| KnownHost { id, name: format!("n{number}"), address: format!("192.0.2.{number}:7443") };
        let hosts = vec![site_host(Some(HostId(1)), 1), site_host(None, 2)];
        SiteSummary { id: SiteId::default(), feature_level: 13, addresses: Vec::new(), hosts }
    }

    fn host(name: &str, number: u8) -> Inspection {
        let settings = HostSettings { name: name.to_owned(), address: ([192, 0, 2, number], 7443).into() };
        Inspection {
            version: "0.4.0".to_owned(),
            feature_level: 13,
            settings,
            membership: None,
            has_interrupted_join: false,
        }
    }

    fn member(site: SiteId, id: u64) -> Inspection {
        Inspection { membership: Some((site, HostId(id))), ..host("n1", 1) }
    }

    #[test]
    fn the_plan_continues_from_the_state_of_the_host() {
        for (host, expected) in [
            (host("n3", 3), JoinPlan::Join),
            (Inspection { feature_level: 14, ..host("n3", 3) }, JoinPlan::Join),
            (Inspection { has_interrupted_join: true, ..host("n3", 3) }, JoinPlan::Join),
            (Inspection { has_interrupted_join: true, ..host("n1", 1) }, JoinPlan::Resume),
            (member(SiteId::default(), 1), JoinPlan::AlreadyMember(HostId(1))),
        ] {
            assert_eq!(plan_join(&site(), &host, &HostSettingsArgs::default()), Ok(expected));
        }
    }

    #[test]
    fn each_rejection_names_its_cause() {
        let other_site = serde_json::from_value(json!("11111111-1111-4111-8111-111111111111")).unwrap();
        let requested = HostSettingsArgs { host_name: Some("kvm1".to_owned()), address: None };
        for (host, cause) in [
            (member(other_site, 1), "another site"),
            (member(SiteId::default(), 9), "was removed"),
            (member(SiteId::default(), 1), "already a member as n1"),
            (Inspection { feature_level: 12, ..host("n3", 3) }, "level 12, but the site needs 13"),
            (host("N1", 1), "name N1 is taken"),
            (Inspection { has_interrupted_join: true, ..host("n1", 3) }, "name n1 is taken"),
            (Inspection { has_interrupted_join: true, ..host("n2", 2) }, "is also named n2"),
            (host("n3", 1), "taken by host n1"),
            (host("n3", 2), "new host n2 also has the address"),
        ] {
            let error = plan_join(&site(), &host, &requested).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn only_the_named_failure_is_ignored() {
        let evaluate = |ignored: &str| {
            let report = json!({"checks": [
                {"name": "tun", "status": "ok", "detail": "a"},
                {"name": "tsc", "status": "warning", "detail": "b"},
                {"name": "kvm", "status": "failed", "detail": "c", "fix": "d"},
            ]});
            serde_json::from_value::<CheckReport>(report).unwrap().into_warnings(&[ignored.to_owned()])
        };
        assert_eq!(
            evaluate("tsc").unwrap_err(),
            "check kvm failed: c\n    d\n    to add the host anyway, use --ignore-check kvm"
        );
        assert_eq!(evaluate("kvmm").unwrap_err(), "it has no check \"kvmm\"; --ignore-check accepts kvm, tsc, tun");
        assert_eq!(evaluate("kvm").unwrap(), ["warning: tsc: b", "ignored failure: kvm: c; d"]);
    }
}

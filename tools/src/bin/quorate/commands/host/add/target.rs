//! The steps of `host add` for one machine.

use hostd_api::SecretText;
use serde::de::DeserializeOwned;
use statemachine::HostId;

use super::package::{self, PackageFile};
use super::plan::{self, CheckReport, JoinPlan, SiteSummary};
use super::shell::RemoteShell;
use super::step::{Inspection, StepRequest};
use crate::args::Format;
use crate::commands::host::args::HostAddArgs;
use crate::commands::host::setup::HostSettings;
use crate::output;

/// The exit code of a CLI that does not know a command or a request.
const USAGE_EXIT_STATUS: u8 = 2;

pub(crate) struct TargetHost<'a> {
    pub destination: &'a str,
    pub shell: RemoteShell,
    pub args: &'a HostAddArgs,
    pub format: Format,
}

pub(crate) struct HostPlan {
    /// For `hostd.toml`.
    pub settings: HostSettings,
    /// The name and the address in the site, which for a member may differ from `settings`.
    pub name_and_address: (String, String),
    /// The extension and the version of the package to install.
    pub package_to_install: Option<(&'static str, String)>,
    pub join: JoinPlan,
    pub warnings: Vec<String>,
}

impl TargetHost<'_> {
    pub(crate) fn report(&self, step: &str) {
        output::advise(self.format, &format!("{}: {step}", self.destination));
    }

    pub(crate) fn warn(&self, warnings: &[String]) {
        for warning in warnings {
            output::warn(&format!("{}: {warning}", self.destination));
        }
    }

    /// Writes only to the work directory and to the cache and the keyring of the package manager.
    pub(crate) async fn check(&mut self, site: &SiteSummary, packages: &[PackageFile]) -> Result<HostPlan, String> {
        let extension = package::extension_for(&self.run_remote("identify the system", &["os_release"]).await?);
        let installed_version =
            self.run_remote("query the package", &["installed_version", extension.unwrap_or_default()]).await?;
        let request =
            StepRequest::Inspect { requested: self.args.settings.clone(), site_addresses: site.addresses.clone() };
        // --package replaces an installed version, even one that cannot inspect the host, but never that of a member.
        let needs_package = installed_version.is_empty()
            || (!packages.is_empty()
                && self.run_step::<Inspection>(&request).await.ok().and_then(|it| it.membership).is_none());
        let mut package_to_install = None;
        if needs_package {
            let extension = extension.ok_or("its distribution has no package; install Quorate there from source")?;
            let version = self.stage_package(extension, packages).await?;
            package_to_install = (version != installed_version).then_some((extension, version));
        }
        self.report("checking");
        let inspection: Inspection = self.run_step(&request).await?;
        let join = plan::plan_join(site, &inspection, &self.args.settings)?;
        let member = inspection.membership.and_then(|(_, id)| site.member(id));
        let mut settings = inspection.settings;
        let mut site_identity = (settings.name.clone(), settings.address.to_string());
        if let Some(site_host) = member {
            let warnings;
            (settings, warnings) = plan::member_settings(site_host, settings, &self.args.settings);
            self.warn(&warnings);
            site_identity = (site_host.name.clone(), site_host.address.clone());
            if !installed_version.is_empty() {
                return Ok(HostPlan {
                    settings,
                    name_and_address: site_identity,
                    package_to_install: None,
                    join,
                    warnings: Vec::new(),
                });
            }
        }
        Ok(HostPlan {
            settings,
            name_and_address: site_identity,
            package_to_install,
            join,
            warnings: self.run_host_check().await?,
        })
    }

    /// Unpacks the package in the work directory, and returns its version.
    async fn stage_package(&mut self, extension: &str, packages: &[PackageFile]) -> Result<String, String> {
        match packages.iter().find(|file| file.extension == extension) {
            Some(file) => {
                self.report(&format!("copying {}", file.path.display()));
                self.shell.upload_package(extension, &file.content).await?;
            }
            None if packages.is_empty() => {
                self.report("downloading the package from its repositories");
                let downloaded = self.run_remote("download the package", &["download", extension]).await;
                downloaded.map_err(|error| format!("{error}; configure a repository, or specify --package"))?;
            }
            None => return Err(format!("it needs the .{extension} package; add that file with another --package")),
        }
        self.run_remote("use the package", &["unpack", extension]).await
    }

    async fn run_host_check(&mut self) -> Result<Vec<String>, String> {
        let output = self.shell.call(&["cli", "host", "check", "-o", "json"]).await?;
        let report: CheckReport = serde_json::from_str(&output.stdout)
            .map_err(|_| format!("`quorate host check` printed no report: {}", output.cause()))?;
        report.into_warnings(&self.args.ignore_check)
    }

    /// Installs, configures and starts hostd. Returns a description of each change.
    pub(crate) async fn set_up(&mut self, plan: &HostPlan) -> Result<Vec<String>, String> {
        let mut changes = Vec::new();
        if let Some((extension, version)) = &plan.package_to_install {
            self.report(&format!("installing quorate {version}"));
            self.run_remote("install the package", &["install_package", *extension]).await?;
            changes.push(format!("installed quorate {version}"));
            // The probe guest needs firmware, which comes with the package's dependencies.
            self.report("checking the installation");
            let warnings = self.run_host_check().await?;
            self.warn(&warnings);
        } else {
            self.warn(&plan.warnings);
        }
        self.report("configuring hostd and the firewall");
        let config_changes: Vec<String> = self.run_step(&StepRequest::Configure(plan.settings.clone())).await?;
        for change in config_changes {
            self.report(&change);
            changes.push(change);
        }
        Ok(changes)
    }

    pub(crate) async fn join(&mut self, token: Option<SecretText>) -> Result<HostId, String> {
        self.report("joining the site");
        self.run_step(&StepRequest::Join { token }).await
    }

    async fn run_remote(&mut self, operation: &str, arguments: &[&str]) -> Result<String, String> {
        self.shell.call(arguments).await?.into_result().map_err(|cause| format!("cannot {operation}: {cause}"))
    }

    async fn run_step<T: DeserializeOwned>(&mut self, request: &StepRequest) -> Result<T, String> {
        let request = serde_json::to_string(request).map_err(|error| error.to_string())?;
        let output = self.shell.call(&["add_step", &request]).await?;
        if output.status == USAGE_EXIT_STATUS {
            let version = self.run_remote("read the version", &["cli", "--version"]).await?;
            return Err(format!("{version} is too old for `host add`; specify a newer package with --package"));
        }
        serde_json::from_str(&output.into_result()?)
            .map_err(|error| format!("cannot parse the host's response: {error}"))
    }
}

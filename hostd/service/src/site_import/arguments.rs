//! Turns a request into the command line of the importer. Secrets go into files, because every user can read a command
//! line.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use hostd_api::problem::Code;
use hostd_api::site_import::{SiteImportRunCreate, SiteImportStep};
use hostd_api::{Problem, SecretText};
use tempfile::TempDir;

const PASSWORD_MAX_BYTES: usize = 4096;
const CA_MAX_BYTES: usize = 64 << 10;
/// Linux limits a command line to 2 MiB by default. This leaves space for the IDs of 20,000 VMs.
const VMS_MAX_BYTES: usize = 1 << 20;

/// How the importer connects to this site.
pub(crate) enum SiteConnection {
    Socket(PathBuf),
    Server { url: String, ca_file: PathBuf, token: SecretText },
}

pub(crate) fn validate(request: &SiteImportRunCreate) -> Result<(), Problem> {
    use SiteImportStep::{Apply, Cutover, Finish, Plan, Rollback, Sync};
    let invalid = |why: String| Err(Problem::new(Code::BadRequest, why));
    // The URL is recorded in events, so it must have no place for a password.
    let is_plain = |url: reqwest::Url| {
        url.username().is_empty() && url.password().is_none() && url.query().is_none() && url.fragment().is_none()
    };
    if !request.url.starts_with("https://") || !reqwest::Url::parse(&request.url).is_ok_and(is_plain) {
        return invalid("`url` must have the form https://engine.example.com, without a user or a query".to_owned());
    }
    let (step, password) = (request.step, request.password.expose());
    if request.user.is_empty() || password.is_empty() || password.len() > PASSWORD_MAX_BYTES {
        return invalid(format!("specify `user`, and a `password` of 1 to {PASSWORD_MAX_BYTES} bytes"));
    }
    let is_pem = |text: &String| text.contains("-----BEGIN CERTIFICATE-----") && text.len() <= CA_MAX_BYTES;
    if !request.ca_certificate.as_ref().is_none_or(is_pem) {
        return invalid(format!("`ca_certificate` must be a PEM certificate of at most {CA_MAX_BYTES} bytes"));
    }
    let fields: [(&str, bool, &[SiteImportStep], &[SiteImportStep]); 7] = [
        ("plan", request.plan.is_some(), &[Apply], &[Plan]),
        ("vms", !request.vms.is_empty(), &[Cutover, Rollback, Finish], &[Sync]),
        ("bandwidth_mib", request.bandwidth_mib.is_some(), &[], &[Sync]),
        ("overwrite", request.overwrite, &[], &[Sync, Cutover]),
        ("discard_changes", request.discard_changes, &[], &[Rollback]),
        ("split_groups", request.split_groups, &[], &[Cutover]),
        ("power_off", request.power_off, &[], &[Cutover, Rollback]),
    ];
    for (field, is_set, required_by, optional_for) in fields {
        if !is_set && required_by.contains(&step) {
            return invalid(format!("the step {} needs `{field}`", step.name()));
        }
        if is_set && !required_by.contains(&step) && !optional_for.contains(&step) {
            return invalid(format!("the step {} does not use `{field}`; omit it", step.name()));
        }
    }
    if request.bandwidth_mib == Some(0) {
        return invalid("`bandwidth_mib` must be at least 1; omit it for no limit".to_owned());
    }
    if request.vms.iter().any(|vm| vm.is_empty() || vm.contains(char::is_control)) {
        return invalid("`vms` has an empty name, or one with control characters".to_owned());
    }
    if request.vms.iter().map(|vm| vm.len() + size_of::<usize>() + 1).sum::<usize>() > VMS_MAX_BYTES {
        return invalid(format!("`vms` has more than {VMS_MAX_BYTES} bytes; run the step for fewer VMs at a time"));
    }
    Ok(())
}

/// The arguments of one run, and the files that they name. Dropping it deletes the files.
pub(crate) struct Invocation {
    pub(super) arguments: Vec<OsString>,
    pub(super) temp_dir: TempDir,
}

pub(crate) fn private_directory(parent: &Path) -> io::Result<TempDir> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir_in(parent)
}

impl Invocation {
    /// Any command of `quorate`, after the options that connect it to `site`.
    pub(crate) fn for_command(parent: &Path, site: &SiteConnection, command: Vec<OsString>) -> io::Result<Invocation> {
        let mut invocation = Invocation { arguments: Vec::new(), temp_dir: private_directory(parent)? };
        match site {
            SiteConnection::Socket(path) => invocation.add_option("socket", path),
            SiteConnection::Server { url, ca_file, token } => {
                invocation.add_option("server", url);
                invocation.add_option("ca", ca_file);
                invocation.add_file_option("token-file", "token", token.expose().as_bytes())?;
            }
        }
        invocation.arguments.extend(command);
        Ok(invocation)
    }

    pub(crate) fn new(parent: &Path, site: &SiteConnection, request: &SiteImportRunCreate) -> io::Result<Invocation> {
        let command = ["import", request.product.name(), &request.url, request.step.name()].map(OsString::from);
        let mut invocation = Invocation::for_command(parent, site, command.into())?;
        invocation.add_option("engine-user", &request.user);
        invocation.add_file_option("engine-password-file", "password", request.password.expose().as_bytes())?;
        if let Some(certificate) = &request.ca_certificate {
            invocation.add_file_option("engine-ca", "ca.pem", certificate.as_bytes())?;
        }
        match &request.plan {
            Some(plan) => invocation.add_file_option("plan", "plan.json", &serde_json::to_vec(plan)?)?,
            None if request.step == SiteImportStep::Plan => {
                invocation.add_option("plan", invocation.temp_dir.path().join("plan.json"))
            }
            None => {}
        }
        if let Some(mib) = request.bandwidth_mib {
            invocation.add_option("bandwidth", format!("{mib}MiB/s"));
        }
        let needs_confirmation =
            matches!(request.step, SiteImportStep::Cutover | SiteImportStep::Rollback | SiteImportStep::Finish);
        let flags = [
            ("--json-lines", true),
            ("--yes", needs_confirmation),
            ("--overwrite", request.overwrite),
            ("--discard-changes", request.discard_changes),
            ("--split-groups", request.split_groups),
            ("--power-off", request.power_off),
            // A name that starts with a hyphen is no flag.
            ("--", !request.vms.is_empty()),
        ];
        invocation.arguments.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.into()));
        invocation.arguments.extend(request.vms.iter().map(OsString::from));
        Ok(invocation)
    }

    /// One argument, so that the value is never taken for another flag.
    fn add_option(&mut self, flag: &str, value: impl AsRef<OsStr>) {
        let mut argument = OsString::from(format!("--{flag}="));
        argument.push(value);
        self.arguments.push(argument);
    }

    fn add_file_option(&mut self, flag: &str, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.temp_dir.path().join(name);
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?.write_all(content)?;
        self.add_option(flag, path);
        Ok(())
    }
}

//! The files of `--package`, and the format that a host needs.

use std::path::PathBuf;

use distro::Family;

const DEB_MAGIC: &[u8] = b"!<arch>\ndebian-binary";
const RPM_MAGIC: &[u8] = &[0xed, 0xab, 0xee, 0xdb];

pub(crate) struct PackageFile {
    pub path: PathBuf,
    /// `deb` or `rpm`, according to the content.
    pub extension: &'static str,
    pub content: Vec<u8>,
}

pub(crate) fn read_all(paths: &[PathBuf]) -> Result<Vec<PackageFile>, String> {
    let mut files: Vec<PackageFile> = Vec::new();
    for path in paths {
        let name = path.display();
        let content = std::fs::read(path).map_err(|error| format!("cannot read the package {name}: {error}"))?;
        let extension = if content.starts_with(DEB_MAGIC) {
            "deb"
        } else if content.starts_with(RPM_MAGIC) {
            "rpm"
        } else {
            return Err(format!("{name} is neither a .deb nor an .rpm; specify a file that `make package` built"));
        };
        if let Some(other) = files.iter().find(|file| file.extension == extension) {
            return Err(format!("{} and {name} are both .{extension} packages; specify one", other.path.display()));
        }
        files.push(PackageFile { path: path.clone(), extension, content });
    }
    Ok(files)
}

/// `None` for a distribution that has no package.
pub(crate) fn extension_for(os_release: &str) -> Option<&'static str> {
    let family = Family::from_os_release(os_release);
    let deb = matches!(family, Family::Debian).then_some("deb");
    deb.or(matches!(family, Family::EnterpriseLinux).then_some("rpm"))
}

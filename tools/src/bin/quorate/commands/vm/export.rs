//! `quorate vm export`: builds an OVA (DMTF DSP0243) with stream-optimized VMDKs on the client, from a snapshot.
//!
//! For `quorate import --upload`, the OVA also contains the full definition, the UEFI variables and the TPM state.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use aws_lc_rs::digest;
use hostd_api::routes;
use hostd_api::storage::{ContentQuery, SnapshotCreate};
use statemachine::storage::StoredDisk;
use vmtransfer::export::{DiskSizes, OvaContents, VARIABLES_FILE};

use crate::commands::disk::download;
use crate::commands::{Context, job, snapshot};
use crate::exit::Failure;
use crate::image::checksum;
use crate::output;

const READ_BUFFER_BYTES: usize = 1 << 20;

const SNAPSHOT_PREFIX: &str = "export-";

pub(crate) async fn run(context: &Context, name: &str, path: &Path) -> Result<(), Failure> {
    let export_error = |why: io::Error| Failure::Local(format!("cannot export to {}: {why}", path.display()));
    if path.exists() {
        return Err(export_error(io::Error::other("the file already exists; delete it, or choose another name")));
    }
    run_qemu_img(Command::new("qemu-img").arg("--version")).map_err(export_error)?;
    let (private, parent_directory) = (fs::Permissions::from_mode(0o700), path.parent().unwrap_or(Path::new(".")));
    let directory = tempfile::Builder::new().permissions(private).tempdir_in(parent_directory).map_err(|why| {
        let parent_directory = if parent_directory.as_os_str().is_empty() { Path::new(".") } else { parent_directory };
        let why = format!(
            "cannot create files in {} ({}); choose a writable directory",
            parent_directory.display(),
            why.kind()
        );
        export_error(io::Error::other(why))
    })?;
    let (vm, snapshot_name) = (
        context.client.call(routes::vms_show(name)).await?.item,
        format!("{SNAPSHOT_PREFIX}{}", jiff::Timestamp::now().as_second()),
    );
    // A user who may take the snapshot may still not download it.
    context.client.call(routes::vms_ovf_export_ovf(name)).await?;
    // The read of the VM does not wait for a leader, so it can have a mask although the request above succeeded.
    if vm.spec.documents().any(|text| text == statemachine::state::GuestSecret::MASK) {
        let why = "the VM's user data or unattend file cannot be decrypted; if the site has a leader, set it again or \
                   remove it with `quorate vm set`";
        return Err(export_error(io::Error::other(why)));
    }
    let is_export_snapshot =
        |name: &&str| name.strip_prefix(SNAPSHOT_PREFIX).is_some_and(|time| time.parse::<u64>().is_ok());
    for other_snapshot in
        snapshot::list(context, name).await?.item.snapshots.iter().map(|it| &*it.name).filter(is_export_snapshot)
    {
        output::warn(&format!(
            "snapshot {other_snapshot} belongs to another export; if that was interrupted, run `quorate snapshot delete {name} {other_snapshot}`"
        ));
    }
    job::wait(
        context,
        snapshot::create(
            context,
            name,
            &SnapshotCreate { name: Some(snapshot_name.clone()), ..SnapshotCreate::default() },
        )
        .await?
        .seq,
    )
    .await?;
    let (query, raw_path, mut sizes) =
        (ContentQuery { snapshot: Some(snapshot_name.clone()), since: None }, directory.path().join("raw"), Vec::new());
    let contents = OvaContents::new(&vm);
    let fetched = async {
        // The snapshot may have other disks than the definition that was read before it.
        if context.client.call(routes::vms_show(name)).await?.item.spec != vm.spec {
            return Err(export_error(io::Error::other("the VM was changed during its snapshot; export it again")));
        }
        if let Some(id) = contents.uefi_variables {
            let file = directory.path().join(VARIABLES_FILE);
            download::download_to_file(context, &id.to_string(), &query, &file).await?;
            // Variables that were adopted from a larger device use only its start.
            File::options()
                .write(true)
                .open(file)
                .and_then(|it| it.set_len(StoredDisk::VARIABLES_BYTES))
                .map_err(export_error)?;
        }
        for disk in &contents.disks {
            download::download_to_file(context, &disk.id.to_string(), &query, &raw_path).await?;
            output::advise(context.format, &format!("compressing disk {}", sizes.len() + 1));
            sizes.push(convert_to_vmdk(&raw_path, &disk.file).map_err(export_error)?);
        }
        Ok::<(), Failure>(())
    };
    let fetched = fetched.await;
    let deleted = snapshot::delete(context, name, &snapshot_name).await;
    fetched?;
    write_ova(directory.path(), &contents, &sizes)
        .and_then(|ova_path| fs::rename(ova_path, path))
        .map_err(export_error)?;
    job::wait(context, deleted?.seq).await?;
    let omitted = contents.omitted();
    if !omitted.is_empty() {
        output::warn(&format!("not in the OVA:\n  {}", omitted.join("\n  ")));
    }
    output::print_result(
        context.format,
        &serde_json::json!({ "file": path.display().to_string() }),
        &format!("{} now contains VM {}", path.display(), vm.name),
    )
}

fn run_qemu_img(command: &mut Command) -> io::Result<()> {
    let output = command
        .output()
        .map_err(|why| io::Error::other(format!("qemu-img: {why}; {}", distro::Package::QemuImg.install_hint())))?;
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

fn convert_to_vmdk(raw: &Path, file: &str) -> io::Result<DiskSizes> {
    let vmdk = raw.with_file_name(file);
    run_qemu_img(
        Command::new("qemu-img")
            .args(["convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=streamOptimized"])
            .args([raw, &vmdk]),
    )?;
    let sizes = DiskSizes { capacity_bytes: raw.metadata()?.len(), file_bytes: Some(vmdk.metadata()?.len()) };
    fs::remove_file(raw).map(|()| sizes)
}

fn manifest_line(directory: &Path, name: &str) -> io::Result<String> {
    let (mut file, mut buffer) = (File::open(directory.join(name))?, vec![0; READ_BUFFER_BYTES]);
    let mut digest = digest::Context::new(&digest::SHA256);
    while let len @ 1.. = file.read(&mut buffer)? {
        digest.update(&buffer[..len]);
    }
    Ok(format!("SHA256({name})= {}\n", checksum::finish_hex(digest)))
}

/// The standard requires this order: envelope, manifest, and the files as the envelope lists them.
fn write_ova(directory: &Path, contents: &OvaContents<'_>, sizes: &[DiskSizes]) -> io::Result<std::path::PathBuf> {
    fs::write(directory.join("vm.ovf"), contents.envelope(sizes)?)?;
    let files: Vec<_> = contents.disks.iter().map(|disk| &*disk.file).chain(contents.variables_file()).collect();
    let manifest = ["vm.ovf"].iter().chain(&files).map(|name| manifest_line(directory, name));
    fs::write(directory.join("vm.mf"), manifest.collect::<io::Result<String>>()?)?;
    let ova_path = directory.join("ova");
    // The archive has the TPM's keys and the cloud-init user data.
    let mut tar = tar::Builder::new(File::options().write(true).create_new(true).mode(0o600).open(&ova_path)?);
    for name in ["vm.ovf", "vm.mf"].into_iter().chain(files) {
        let (file, mut header) = (File::open(directory.join(name))?, tar::Header::new_ustar());
        header.set_metadata(&file.metadata()?);
        header.set_mode(0o600);
        tar.append_data(&mut header, name, file)?;
    }
    tar.into_inner()?.sync_all().map(|()| ova_path)
}

//! Finishes the uploads of a VM that an interrupted run has defined.
//!
//! The source files may have changed since that run. A VM must not get disks from different states of its source, so
//! every disk that the run has finished is compared with its file first.

use hostd_api::storage::{DiskCreate, DiskView};
use hostd_api::vm::VmView;
use hostd_api::write::WriteResponse;
use statemachine::Seq;
use statemachine::storage::ImageFormat;
use vmtransfer::import::shell_quoted;

use super::NewDisk;
use crate::commands::{Context, disk, job};
use crate::exit::Failure;
use crate::output;

/// `disks` has the name of each disk, including the one with the UEFI variables.
pub(super) async fn run(
    context: &Context,
    vm: &VmView,
    disks: Vec<(String, &NewDisk)>,
) -> Result<WriteResponse, Failure> {
    let name = &vm.name;
    let name_taken_error = || Failure::Local(format!("a VM named {name} already exists; choose another name"));
    let (mut pending_uploads, mut complete, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for (disk_name, new_disk) in disks {
        match (disk::find(context, &disk_name).await?.filter(|disk| disk.vms.contains(name)), &new_disk.file) {
            (Some(disk), Some(file)) if disk.upload.is_some() => pending_uploads.push((disk, new_disk, file)),
            (Some(disk), file) => complete.push((disk, file)),
            (None, _) => missing.push(disk_name),
        }
    }
    if pending_uploads.is_empty() || context.client.is_dry_run() {
        return Err(name_taken_error());
    }
    let unfinished: Vec<&DiskView> = pending_uploads.iter().map(|(disk, ..)| disk).collect();
    let steps = start_over_advice(name, &unfinished);
    let reject = |why: String| Failure::Local(format!("cannot resume the upload of VM {name}: {why}; {steps}"));
    if let Some(disk) = missing.first() {
        return Err(reject(format!("it lacks disk {disk}")));
    }
    for (finished, file) in &complete {
        if let Some(running_job) = finished.job {
            job::wait(context, Seq(running_job.0)).await?;
        }
        let Some(file) = file else { continue };
        // The site keeps neither the file that it has converted nor its checksum.
        if !matches!(file.format, ImageFormat::Raw | ImageFormat::Iso) {
            let names: Vec<&str> = unfinished.iter().map(|disk| disk.name.as_str()).collect();
            return Err(reject(format!(
                "the finished disk {} cannot be compared with its source file, which is not raw. If you are sure that \
                 the source has not changed, finish {} with `quorate disk upload FILE --name DISK` (unpack an OVA \
                 first)",
                finished.name,
                names.join(", ")
            )));
        }
        output::advise(context.format, &format!("comparing disk {} with its source file", finished.name));
        let stored = disk::show(context, &finished.name).await?.item;
        if !file.matches(context, &stored, file.size_bytes()).await? {
            return Err(reject(format!(
                "the finished disk {} differs from its source file, which has changed",
                finished.name
            )));
        }
    }
    let mut last_response = None;
    for (disk, new_disk, file) in &pending_uploads {
        last_response =
            Some(file.resume(context, DiskCreate { name: disk.name.clone(), ..new_disk.body.clone() }, &steps).await?);
    }
    let finished: String = complete.iter().map(|(disk, _)| format!(", and disk {}", disk.name)).collect();
    output::warn(&format!(
        "finished the upload of VM {name}; from the interrupted run it keeps its definition{finished}"
    ));
    Ok(WriteResponse { id: Some(vm.id.to_string()), ..last_response.ok_or_else(name_taken_error)? })
}

/// The end of an error message. `vm delete` is rejected while a disk of the VM has a job.
fn start_over_advice(vm: &str, unfinished: &[&DiskView]) -> String {
    let jobs = unfinished.iter().filter_map(|disk| disk.job);
    let cancel: String = jobs.map(|job| format!("\n  quorate job cancel {job}")).collect();
    format!(
        "to start over, delete the VM and its disks with these commands, and run this command again:{cancel}\n  \
         quorate vm delete {}",
        shell_quoted(vm)
    )
}

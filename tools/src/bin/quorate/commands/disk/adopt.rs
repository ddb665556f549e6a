//! `quorate disk adopt`, and its report of which files may be deleted afterwards.

use std::path::Path;

use hostd_api::routes;
use hostd_api::storage::DiskAdopt;
use hostd_api::vm::VmView;
use hostd_client::client::ClientError;
use statemachine::state::{ExitReason, VmSpec};
use statemachine::storage::{DISK_PREFIX, LUN_PREFIX};

use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, vm: &str, storage: Option<String>) -> Result<(), Failure> {
    let vm_before = context.client.call(routes::vms_show(vm)).await?.item;
    let warning = missing_variables_warning(&vm_before, context.is_local);
    let result = context.client.call(routes::vms_adopt(vm, &DiskAdopt { storage })).await;
    // A dry run ends with `DryRunResult`.
    if matches!(result, Ok(_) | Err(ClientError::DryRunResult(_)))
        && let Some(warning) = warning
    {
        output::warn(&warning);
    }
    let response = result?;
    let keep_advice = format!("keep every file that `quorate vm show {vm}` still lists, and those of other VMs");
    if context.wait_options.no_wait {
        output::advise(context.format, &format!("when the job is done, {keep_advice}"));
        return job::wait_and_report(context, &response, "").await;
    }
    job::wait(context, response.seq).await?;
    // The job is done, so a failed read does not fail the command.
    let vms = context.client.call(routes::vms_list()).await.map(|list| list.items).unwrap_or_default();
    let Some(vm_after) = vms.iter().find(|other| other.id == vm_before.id) else {
        return job::print_success(
            context,
            &response,
            &format!("VM {vm} adopted, but cannot list its files; {keep_advice}"),
        );
    };
    let summary = match vm_after.spec == vm_before.spec {
        true => format!("VM {vm} has no files to adopt"),
        false => format!("files of VM {vm} adopted as managed disks (seq {})", response.seq),
    };
    output::print_result(context.format, &response, &(summary + &file_usage_report(&vm_before.spec, &vms)))
}

/// Warns that the job creates an empty variable store, which it does if the file of a VM that has never run is missing.
/// The job runs on the host that receives the request.
fn missing_variables_warning(vm: &VmView, is_local: bool) -> Option<String> {
    let path = vm.spec.uefi_variables.as_ref().filter(|path| !path.starts_with(DISK_PREFIX))?;
    let has_run = vm.last_exit.as_ref().is_some_and(|exit| exit.reason != ExitReason::StartFailed);
    if has_run || !vm.spec.machine.has_uefi_variables() {
        return None;
    }
    let cause = match is_local.then(|| Path::new(path).try_exists()) {
        Some(Ok(true)) => return None,
        Some(Ok(false)) => format!("{path} does not exist, so"),
        Some(Err(_)) | None => format!("if {path} does not exist on the host,"),
    };
    let name = &vm.name;
    Some(format!(
        "{cause} VM {name} gets empty UEFI variables: an imported guest loses its boot entries and enrolled Secure \
         Boot keys, and may not boot. To load its variables afterwards, copy them to that path, then run `quorate vm \
         set {name} --uefi-variables {path}` and `quorate disk adopt {name}`"
    ))
}

/// A file or device that a VM definition specifies by path.
struct FileUse<'a> {
    path: &'a str,
    role: String,
    /// Printed with the path once no VM uses it.
    caution: &'static str,
}

fn file_uses(spec: &VmSpec) -> Vec<FileUse<'_>> {
    let mut uses = Vec::new();
    let mut add = |path, role, caution| uses.push(FileUse { path, role, caution });
    for disk in &spec.disks {
        let kind = match (disk.read_only, disk.shareable) {
            (true, _) => "read-only disk",
            (false, true) => "shareable disk",
            (false, false) => "disk",
        };
        add(disk.path.as_str(), format!("{kind} {}", disk.id), "");
        for image in &disk.backing {
            let caution = " (backing file: keep it if a template, a snapshot, or a VM or image that `quorate vm \
                           list` does not show needs it)";
            add(image.path.as_str(), format!("backing file of disk {}", disk.id), caution);
        }
    }
    if let Some(path) = &spec.uefi_variables {
        add(path.as_str(), "UEFI variables".to_owned(), " (may not exist if the VM has never run)");
    }
    for image in &spec.cdroms {
        add(image.as_str(), "ISO image".to_owned(), "");
    }
    add(spec.kernel.as_str(), "kernel".to_owned(), "");
    if let Some(path) = &spec.initrd {
        add(path.as_str(), "initrd".to_owned(), "");
    }
    uses.retain(|file| !file.path.is_empty() && ![DISK_PREFIX, LUN_PREFIX].iter().any(|it| file.path.starts_with(it)));
    uses
}

/// Divides the files of `before` into those that none of `vms` uses and those to keep.
fn file_usage_report(old_spec: &VmSpec, vms: &[VmView]) -> String {
    let in_use: Vec<_> =
        vms.iter().flat_map(|vm| file_uses(&vm.spec).into_iter().map(|file| (&vm.name, file))).collect();
    let (mut unused_lines, mut in_use_lines, mut seen_paths) = (String::new(), String::new(), Vec::new());
    for FileUse { path, caution, .. } in file_uses(old_spec) {
        if seen_paths.contains(&path) {
            continue;
        }
        seen_paths.push(path);
        let users = in_use.iter().filter(|(_, file)| file.path == path);
        let users: Vec<String> = users.map(|(vm, file)| format!("{} of VM {vm}", file.role)).collect();
        match users.is_empty() {
            true => unused_lines.push_str(&format!("\n  {path}{caution}")),
            false => in_use_lines.push_str(&format!("\n  {path} ({})", users.join(", "))),
        }
    }
    if !unused_lines.is_empty() {
        unused_lines
            .insert_str(0, "\nNo VM uses these paths any more. You can delete the files on the host that copied them:");
    }
    if !in_use_lines.is_empty() {
        in_use_lines.insert_str(0, "\nKeep these files, which are still in use:");
    }
    unused_lines + &in_use_lines
}

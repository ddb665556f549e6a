//! Reasons about disks that are specified by path.

reasons! {
    file_differs_from_source(path: Text, host: Word) =
        "{path} differs from the file that the guest reads on host {host}; copy that file to this host";
    file_not_compared(path: Text, host: Word, why: Text) =
        "cannot compare {path} with the file on host {host} ({why}); check that host and try again";
    file_not_shared(path: Text, host: Word, vm: Word) =
        "{path} is not the file that the guest writes on host {host}; use shared storage, or stop the VM and run \
         `quorate disk adopt {vm}` on that host";
    path_bound_to_host(path: Text, host: Word, vm: Word, own: Word) =
        "{path} is not the file that the VM last used on host {host}; use that host, or accept this file with \
         `quorate vm rebind {vm} --host {own}`";
    path_missing_on_host(path: Text, host: Word) = "host {host} has no file {path}; copy it there first";
    path_writer_unknown(path: Text, host: Word, vm: Word, own: Word) =
        "the VM's last start failed, so its data may be in {path} on host {host}; rename the outdated file, or accept \
         this one with `quorate vm rebind {vm} --host {own}`";
    variables_missing_on_host(path: Text, host: Word) =
        "host {host} lacks the UEFI variables {path}; copy the file there, or create it empty to start without its boot \
         entries";
    VM_WITHOUT_WRITABLE_PATHS = "it has no writable disk that is specified by path";
}

//! SCSI passthrough disks.

reasons! {
    evacuation_passthrough(disk: Word, vm: Word) =
        "passthrough disk {disk} prevents its migration; run `quorate vm set {vm} --eviction migrate-or-restart`";
    passthrough_blocks_migration(disk: Word) =
        "the reservations of passthrough disk {disk} belong to its host; shut the VM down and start it on another host";
    passthrough_blocks_saving(disk: Word) =
        "the reservations of passthrough disk {disk} cannot be saved with the guest's memory; detach the disk first";
    passthrough_invalid(disk: Word) =
        "passthrough disk {disk} must be a direct LUN with `bus=scsi`, and without `ro` and `block-size=4096`";
    passthrough_lun_on_host(wwid: Word) =
        "runs another VM with LUN {wwid}, which would share the reservations of a passthrough disk";
    PASSTHROUGH_NEEDS_SITE_ADMIN = "enabling SCSI passthrough needs the role admin on the site";
}

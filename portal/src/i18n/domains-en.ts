// The administration of storage domains, in English.

export const domainsInEnglish = {
  pathHelp: {
    local: "A directory on this host. Only its VMs can use the domain.",
    shared: "A directory on a file system that every host has mounted at this path.",
    nfs: "The export, such as nas1:/export/vms.",
  },
  nfsVersion: "NFS version",
  discover: "Discover targets",
  noTargets: "The portal offers no targets to this host. Check the initiator permissions on the array.",
  selectTarget: "Select a target",

  import: "Import storage domain",
  importLunsHelp: "All LUNs of the domain, separated by commas: WWIDs, device paths or iSCSI LUN numbers.",
  scan: "Scan",
  scanHelp: "The scan lists the contents of a domain from oVirt or from another site, and changes nothing.",
  contents: "Contents",
  formerName: "Former name",
  importNow: "Import",
  importHelp: "The VMs are imported as stopped.",
  ovirtHelp:
    "The import first watches oVirt’s host leases for one minute. On file storage, the old images directory keeps its space until you delete it.",
  stillAttached: "The previous owner has not detached this domain. Detach it there, then import it.",
  force: "Force",
  forceImportHelp: "Only if the previous site or engine is permanently gone, and none of its VMs runs. Otherwise disks are corrupted.",
  forceOvirtHelp: "This also merges the snapshots that no OVF describes.",

  location: "Location",
  warning: "Low space warning",
  warningHelp: "An alert appears below this share of free space.",
  critical: "Critical free space",
  criticalHelp: "Below this, only running VMs get more space.",
  criticalSyntax: "Enter a number of GiB, 0 or more.",
  required: "Required",
  requiredHelp: "A host that cannot access the domain becomes non-operational.",
  passwordHelp: "For future logins. Leave it empty to keep the current one.",
  addLuns: "Add LUNs",
  activateHelp: "VMs and jobs can use the storage domain again.",
  detach: "Detach",
  detachHelp: "This site stops using the storage domain and writes its final metadata, so that another site can import it.",
  deleteWarning: (disks: number) =>
    `The storage domain and its disks (${disks}) are removed from the site. The data on the storage is not touched, and VMs stay defined.`,
  forceDeleteHelp: "Removes the domain even if it is not detached, such as when its storage is permanently lost.",
};

// The lists and pages of disks, images, templates, storage domains, clusters and projects, in English.

export const objectsInEnglish = {
  summary: "Summary",
  settings: "Settings",
  capacity: "Capacity",
  used: "Used",
  free: "Free",
  progress: "Progress",
  usedBy: "Used by",
  grants: "Available resources",
  images: "Images",
  isoImages: "ISO images",
  diskImages: "Disk images and unattached disks",
  noDisks: "No disks. A new VM gets one automatically.",
  noIsoImages: "No ISO images. Upload one to install a VM from it.",
  noDiskImages: "No disk images. Upload a cloud image to create VMs from it.",
  noTemplates: "No templates. Select “Create template” in a VM’s menu.",
  uploadIncomplete: "Upload incomplete",
  notFound: (name: string) => `${name} was not found. It may have been renamed or deleted.`,
  deleted: (name: string) => `${name} was deleted.`,
};

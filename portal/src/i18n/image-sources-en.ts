// Image sources, in English.

export const imageSourcesInEnglish = {
  title: "Image sources",
  create: "Create image source",
  empty: "No image sources. An image source downloads an image from a URL, and keeps it up to date.",
  nameHelp: "The disk with the newest version has this name.",
  urlHelp: "The hosts download it. Its credentials and query are never shown.",
  checksumUrl: "Checksum URL",
  checksumUrlHelp: "A list such as SHA512SUMS. Without it, the image is not verified.",
  keep: "Versions to keep",
  keepHelp: "Older versions are deleted once nothing uses them.",
  version: "Version",
  checked: "Last check",
  refreshing: "Refreshing",
  upToDate: "Up to date",
  refresh: "Refresh now",
  refreshHelp: "Downloads the image if it has changed. Existing VMs are not affected.",
  deleteWarning: "The image is no longer refreshed. Its versions stay as disks.",
};

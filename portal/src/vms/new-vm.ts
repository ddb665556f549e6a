// The form state for a new VM, and its conversion to requests.

import { clonesPath } from "../clusters/clusters.ts";
import { copyNic, EMPTY_NIC, type NicDraft, nicFields, type SelectedNic } from "../networks/nic-draft.ts";
import { CLOUD_INIT_FIELDS, type CloudInitDraft, cloudInitDraft, firstBootOf, passwordOf } from "./cloud-init.ts";
import { firmwareOf, type VmDetails } from "./details.ts";
import { type FirmwareDraft, qcow2FormatField, type MediumDraft, mediumErrorFields, mediumPathOf } from "./fields.tsx";
import type { SizeDraft } from "./instance-type.tsx";
import type { ProvisionPlan } from "./provision.ts";
import { parseDiskBytes, gibOfMib, parseInteger, parseMemoryMib, splitWords } from "./syntax.ts";

export type Source = "template" | "image" | "iso" | "url" | "disk";

export interface NewVmDraft extends SizeDraft, FirmwareDraft, MediumDraft, CloudInitDraft {
  name: string;
  /** `null` lets the host choose. */
  cluster: number | null;
  source: Source;
  template: string;
  isFullClone: boolean;
  keepsTpm: boolean;
  keepsNics: boolean;
  url: string;
  /** Only for Windows. */
  drivers: MediumDraft;
  storage: string;
  encrypted: boolean;
  /** Empty for the size of the image. */
  sizeGib: string;
  bus: string;
  nic: NicDraft;
  /** Empty keeps the setting of the template. */
  ha: "" | "yes" | "no";
  startMode: "now" | "always" | "later";
}

export const DEFAULT_DISK_GIB = "20";

export const EMPTY_NEW_VM: NewVmDraft = {
  name: "",
  cluster: null,
  source: "iso",
  template: "",
  isFullClone: false,
  keepsTpm: false,
  keepsNics: true,
  medium: "",
  path: "",
  url: "",
  drivers: { medium: "", path: "" },
  storage: "",
  encrypted: false,
  sizeGib: DEFAULT_DISK_GIB,
  bus: "virtio",
  memoryGib: "2",
  vcpus: "2",
  nic: EMPTY_NIC,
  ha: "no",
  startMode: "now",
  firmware: "uefi",
  os: "other",
  tpm: false,
  secureBoot: false,
  clipboard: false,
  ...cloudInitDraft(null),
};

export function draftFromVm({ spec }: VmDetails): Partial<NewVmDraft> {
  return {
    memoryGib: gibOfMib(spec.memory_mib),
    vcpus: String(spec.vcpus),
    nic: copyNic(spec.nics[0]),
    ha: spec.highly_available ? "yes" : "no",
    firmware: firmwareOf(spec.machine) === "bios" ? "bios" : "uefi",
    os: spec.os ?? "other",
    tpm: spec.tpm === true,
    secureBoot: spec.secure_boot === true,
    clipboard: spec.clipboard === true,
  };
}

/** Returns the first required field that is empty. */
export function missingField(draft: NewVmDraft): string | null {
  if (draft.name.trim() === "") return "name";
  if (draft.source === "template") return draft.template === "" ? "template" : null;
  if (draft.source === "url") return "upload";
  // Without an ISO image, the VM can still be installed from the network.
  if (draft.medium === "") return draft.source === "iso" ? null : "medium";
  return mediumPathOf(draft) === "" ? "path" : null;
}

interface PlanContext {
  nic: SelectedNic;
  /** The NIC's network has addresses that only cloud-init configures in a cloud image. */
  isOnOverlay: boolean;
  machine: string;
}

/** May throw a `FieldSyntaxError`. */
export function buildVmPlan(draft: NewVmDraft, { nic, isOnOverlay, machine }: PlanContext): ProvisionPlan {
  const { source, cluster, bus } = draft;
  const name = draft.name.trim().normalize("NFC");
  const storage = draft.storage !== "" && { storage: draft.storage };
  const attachment = nicFields(nic);
  const nics = attachment ? [{ id: "net0", ...attachment }] : [];
  const needsCloudInit = source === "image" && isOnOverlay && draft.os !== "windows";
  const firstBoot = firstBootOf(draft) ?? (needsCloudInit ? { host_name: name.replace(/[_+]/g, "-") } : null);
  const commonSpec = {
    vcpus: parseInteger("vcpus", draft.vcpus),
    memory_mib: parseMemoryMib("memoryGib", draft.memoryGib),
    ...(draft.ha !== "" && { highly_available: draft.ha === "yes" }),
    ...(firstBoot && { first_boot: firstBoot }),
    ...(draft.dnsSearch.trim() !== "" && { dns_search: splitWords(draft.dnsSearch) }),
    ...passwordOf(draft),
  };
  if (source === "template") {
    const spec = { ...commonSpec, ...(!draft.keepsNics && { nics }) };
    const tpm = draft.keepsTpm && { keep_tpm: true };
    const body = { name, from: { template: draft.template }, full: draft.isFullClone, ...tpm, ...storage, spec };
    return { vmName: name, disk: null, request: () => ({ method: "POST", path: clonesPath(cluster), body }) };
  }
  const mediumPath = mediumPathOf(draft);
  const size = source !== "disk" && (source === "iso" || draft.sizeGib !== "") && { bytes: parseDiskBytes("sizeGib", draft.sizeGib) };
  const copySource = source === "image" && { copy_of: mediumPath.replace(/^disk:/, "") };
  const drivers = draft.os === "windows" ? mediumPathOf(draft.drivers) : "";
  const cdroms = [...(source === "iso" ? [mediumPath] : []), ...(drivers === "" ? [] : [drivers])];
  // The driver CD is not booted. A NIC with a profile may be a VF, which a boot order must not list.
  const bootNics = nics.filter((it) => !it.profile).map((it) => it.id);
  const bootOrder = ["root", ...(source === "iso" ? ["CD1"] : []), ...bootNics];
  const specWith = (path: string) => ({
    ...commonSpec,
    machine,
    os: draft.os,
    tpm: draft.tpm,
    secure_boot: draft.secureBoot,
    ...(draft.clipboard && { clipboard: true }),
    disks: [{ id: "root", path, bus, ...qcow2FormatField(path) }],
    ...(cdroms.length > 0 && { cdroms }),
    ...(drivers !== "" && { boot_order: bootOrder }),
    nics,
  });
  return {
    vmName: name,
    disk:
      source === "disk"
        ? null
        : { device: "root", body: { ...storage, ...size, ...copySource, ...(draft.encrypted && { encrypted: true }) } },
    request: (newDisk) => ({
      method: "POST",
      path: "/v1/vms",
      body: { name, ...(cluster !== null && { cluster }), spec: specWith(source === "disk" ? mediumPath : newDisk) },
    }),
  };
}

/** The fields that the forms for a new and an existing VM share. */
export const VM_FIELDS = {
  "VM name": "name",
  "Vm name": "name",
  memory: "memoryGib",
  "memory quota": "memoryGib",
  vcpus: "vcpus",
  "vCPU quota": "vcpus",
  tpm: "tpm",
  TPM: "tpm",
  "secure boot": "secureBoot",
  "Secure Boot": "secureBoot",
  os: "os",
  clipboard: "clipboard",
  ...CLOUD_INIT_FIELDS,
};

export const errorFieldsOf = (draft: NewVmDraft) => ({
  ...VM_FIELDS,
  ...mediumErrorFields(draft),
  Template: "template",
  Domain: "storage",
  storage: "storage",
  size: "sizeGib",
  "storage quota": "sizeGib",
  "disk bus": "bus",
  "UEFI variables": "firmware",
  Cluster: "cluster",
  Network: "nic",
  NIC: "nic",
  NICs: "nic",
  "NIC bridge": "nic",
  address: "nic",
});

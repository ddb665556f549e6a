// Fields that several VM and disk forms share.

import { useState } from "react";
import { Field } from "../components/field.tsx";
import { DISK_FILTERS, diskApiPath, type DiskView, isStoredDiskPath } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Firmware } from "./details.ts";
import { FormCheckbox, type Form, FormMemory, Select, FormText } from "./form.tsx";
import { InstanceTypeChoice, type SizeDraft } from "./instance-type.tsx";
import { MemoryWarning } from "./memory-warning.tsx";
import { useCanUseHostResources } from "../projects/membership.ts";

export function SizeFields({ form }: { form: Form<SizeDraft> }) {
  const catalog = useCatalog();
  return (
    <>
      <InstanceTypeChoice value={form.draft} change={form.change} />
      <div className="side-by-side">
        <FormMemory form={form} name="memoryGib" label={catalog.columns.memory} type="number" />
        <FormText form={form} name="vcpus" label={catalog.columns.vcpus} type="number" />
      </div>
      <MemoryWarning gib={form.draft.memoryGib} />
    </>
  );
}

export interface FirmwareDraft {
  firmware: Firmware;
  os: string;
  tpm: boolean;
  secureBoot: boolean;
  clipboard: boolean;
}

export function FirmwareFields({ form, hasDirectBoot = false }: { form: Form<FirmwareDraft>; hasDirectBoot?: boolean }) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const firmwares = hasDirectBoot ? ["uefi", "bios", "direct"] : ["uefi", "bios"];
  return (
    <>
      <div className="side-by-side">
        <Select form={form} name="firmware" label={catalog.boots} options={firmwares.map((it) => [it, catalog.firmware(`q-${it}-1`)])} />
        <Select form={form} name="os" label={catalog.system} options={Object.entries(texts.systems)} />
      </div>
      <FormCheckbox form={form} name="tpm" label={texts.tpm} />
      <FormCheckbox form={form} name="secureBoot" label={texts.secureBoot} />
      <FormCheckbox form={form} name="clipboard" label={texts.clipboard} help={texts.clipboardHelp} />
    </>
  );
}

export function BusField({ form }: { form: Form<{ bus: string }> }) {
  const texts = useCatalog().vmForm;
  return <Select form={form} name="bus" label={texts.bus} options={Object.entries(texts.buses)} />;
}

export interface Domain {
  name: string;
  status: string;
  space: { free_bytes: number } | null;
}

/** Returns the storage domains that accept disks, or `null` while they load. */
export function useActiveDomains(): Domain[] | null {
  const { value, error } = useLiveResource<Domain[]>("/v1/storage");
  return value?.filter(({ status }) => status === "Active") ?? (error && []);
}

/** With several domains, the server chooses. */
export const defaultDomain = ([firstDomain, ...otherDomains]: readonly Domain[]) =>
  firstDomain && otherDomains.length === 0 ? firstDomain.name : "";

/** `emptyLabel` is the text of the option that names no domain. `excludedDomain` omits a domain. */
export function StorageField({
  form,
  emptyLabel,
  excludedDomain,
}: {
  form: Form<{ storage: string }>;
  emptyLabel: string;
  excludedDomain?: string;
}) {
  const catalog = useCatalog();
  const format = useFormat();
  const domains = (useActiveDomains() ?? []).filter(({ name }) => name !== excludedDomain);
  const text = ({ name, space }: Domain) => (space ? catalog.vmForm.free(name, format.bytes(space.free_bytes)) : name);
  return (
    <Select
      form={form}
      name="storage"
      label={catalog.storage.domain}
      options={[["", emptyLabel], ...domains.map((it) => [it.name, text(it)] as const)]}
    />
  );
}

/** A site can have 40,000 disks. A search finds those that are not listed. */
const MAX_DISK_OPTIONS = 100;

/** Returns the first disks of a kind that match `query`, or `null` while they load. */
export function useDiskOptions(kind: keyof typeof DISK_FILTERS | null, query = ""): DiskView[] | null {
  const search = new URLSearchParams({ sort: "name", limit: String(MAX_DISK_OPTIONS), q: query.trim().normalize("NFC") });
  const { value, error } = useLiveResource<DiskView[]>(kind && `/v1/disks?filter=${DISK_FILTERS[kind]}&${search}`);
  return value ?? (error && []);
}

/** The option that reveals a field for a path. */
export const HOST_PATH_OPTION = "path";

export interface MediumDraft {
  /** `disk:ID`, `HOST_PATH_OPTION`, or empty for none. */
  medium: string;
  path: string;
}

export const mediumPathOf = ({ medium, path }: MediumDraft) => (medium === HOST_PATH_OPTION ? path.trim() : medium);

interface MediumProps {
  form: Form<MediumDraft>;
  label: string;
  /** `attachable` means unused and shareable disks. */
  kind: "iso" | "image" | "attachable";
  /** Omits the disks that this VM already has. */
  vm?: string;
  /** The text of the option that selects nothing. */
  emptyLabel: string;
  hasHostPath?: boolean;
}

/** Selects a disk or an ISO image on a storage domain, or a file on the hosts. */
export function MediumField({ form, label, kind, vm = "", emptyLabel, hasHostPath = true }: MediumProps) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const format = useFormat();
  const [query, setQuery] = useState<string | null>(null);
  const firstDisks = useDiskOptions(kind === "iso" ? "iso" : "image", query ?? "") ?? [];
  const sharedDisks = useDiskOptions(kind === "attachable" ? "shared" : null, query ?? "") ?? [];
  const isTruncated = Math.max(firstDisks.length, sharedDisks.length) === MAX_DISK_OPTIONS;
  const candidates = [...firstDisks, ...sharedDisks.filter(({ vms }) => !vms.includes(vm))];
  const selected = useLiveResource<DiskView>(isStoredDiskPath(form.draft.medium) ? diskApiPath(form.draft.medium) : null).value;
  const disks = selected && !candidates.some(({ id }) => id === selected.id) ? [selected, ...candidates] : candidates;
  const options = disks.map(({ id, name, bytes, storage }) => [`disk:${id}`, `${name} (${format.bytes(bytes)}, ${storage})`] as const);
  const isPathAllowed = useCanUseHostResources() || form.draft.medium === HOST_PATH_OPTION;
  const fixedOptions = [["", emptyLabel] as const, ...(hasHostPath && isPathAllowed ? [[HOST_PATH_OPTION, texts.hostFile] as const] : [])];
  return (
    <>
      {(isTruncated || query !== null) && (
        <Field
          label={texts.filter(label)}
          value={query ?? ""}
          change={setQuery}
          {...(isTruncated && { help: catalog.admin.narrowFilter })}
        />
      )}
      <Select form={form} name="medium" label={label} options={[...fixedOptions, ...options]} />
      {form.draft.medium === HOST_PATH_OPTION && <FormText form={form} name="path" label={texts.hostPath} />}
    </>
  );
}

/** Maps the rejections of a disk or an image to the control that selected it. */
export function mediumErrorFields({ medium }: MediumDraft): Record<string, string> {
  const subjects = ["Disk", "disk", "disks", "disk path", "disk format", "disk backing", "cdrom", "cdroms"];
  return Object.fromEntries(subjects.map((subject) => [subject, medium === HOST_PATH_OPTION ? "path" : "medium"]));
}

/** Hosts never probe a format, so the file name decides. They reject a file that does not match it. */
export const qcow2FormatField = (path: string) => path.endsWith(".qcow2") && { format: "qcow2" };

// The form state of the VM editor, and its conversion to a patch that has only the changed settings.

import { HOT_PLUG_MACHINE_VERSION } from "../machine-type.ts";
import { type CloudInitDraft, cloudInitDraft, firstBootOf, passwordOf } from "./cloud-init.ts";
import { firmwareOf, metadataOf, type Probe, type Spec, type VmDetails } from "./details.ts";
import { FieldSyntaxError, gibOfMib, parseInteger, nonEmptyLines, parseMemoryMib, parseOptionalInteger, splitWords } from "./syntax.ts";

const textOf = (value: string | number | boolean | null | undefined) => String(value ?? "");

export function editDraft(view: VmDetails) {
  const { name, run_strategy, spec, scheduling } = view;
  const metadata = metadataOf(view);
  const { cpu, migration = {}, smbios } = spec;
  const cloudInit: CloudInitDraft = cloudInitDraft(spec.first_boot, spec.dns_search);
  return {
    name,
    runStrategy: textOf(run_strategy),
    vcpus: String(spec.vcpus),
    memoryGib: gibOfMib(spec.memory_mib),
    ha: spec.highly_available,

    description: metadata.description,
    tags: metadata.tags.join(", "),
    comment: metadata.comment,
    isProtected: metadata.delete_protected,

    firmware: firmwareOf(spec.machine),
    version: spec.machine.replace(/^.*-/, ""),
    os: textOf(spec.os ?? "other"),
    tpm: spec.tpm === true,
    secureBoot: spec.secure_boot === true,
    clipboard: spec.clipboard === true,
    transitional: spec.virtio_transitional === true,
    uefiVariables: spec.uefi_variables ?? "",
    clockOffset: String(spec.clock_offset_minutes ?? 0),
    drives: String(spec.cdroms?.length ?? 0),
    bootOrder: spec.boot_order ?? [],
    kernel: spec.kernel,
    initrd: spec.initrd ?? "",
    cmdline: spec.cmdline,
    unattend: spec.unattend ?? "",

    cpuModel: textOf(cpu.model),
    topology: cpu.topology ? `${cpu.topology.sockets}x${cpu.topology.cores}x${cpu.topology.threads}` : "",
    cpuWeight: textOf(cpu.weight),
    cpuCap: textOf(cpu.cap_percent),
    cpuPolicy: textOf(spec.cpu_policy ?? "shared"),
    numaNodes: textOf(spec.numa_nodes),
    pages: textOf(spec.pages),
    maxVcpus: textOf(spec.max_vcpus),
    maxMemoryGib: spec.max_memory_mib === undefined ? "" : gibOfMib(spec.max_memory_mib),
    guaranteedGib: spec.guaranteed_memory_mib === undefined ? "" : gibOfMib(spec.guaranteed_memory_mib),

    release: textOf(spec.release),
    onWatchdog: textOf(spec.on_watchdog),
    onPanic: textOf(spec.on_panic),
    priority: String(scheduling.priority),
    labels: scheduling.labels.join(", "),
    eviction: textOf(scheduling.eviction),
    probes: (scheduling.probes ?? []).map(probeText).join("\n"),

    migrateAutomatically: textOf(migration.automatic),
    downtime: textOf(migration.downtime_ms),
    bandwidth: textOf(migration.mib_per_second),
    migrationTimeout: textOf(migration.seconds_per_gib),

    uuid: smbios?.uuid ?? "",
    manufacturer: smbios?.manufacturer ?? "",
    product: smbios?.product ?? "",
    smbiosVersion: smbios?.version ?? "",
    serial: smbios?.serial ?? "",
    sku: smbios?.sku ?? "",
    family: smbios?.family ?? "",
    ...cloudInit,
  };
}

export type EditDraft = ReturnType<typeof editDraft>;

function probeText(probe: Probe): string {
  if (probe === "agent") return probe;
  return "tcp" in probe ? `tcp://${probe.tcp.address}` : `http://${probe.http.address}${probe.http.path}`;
}

function parseProbe(text: string): Probe {
  if (text === "agent") return text;
  const [, scheme, ip, port, path] = /^(tcp|http):\/\/([\d.]+|\[[\da-f:.]+\])(:\d+)?(\/\S*)?$/i.exec(text) ?? [];
  if (scheme === "http" && ip) return { http: { address: ip + (port ?? ":80"), path: path ?? "/" } };
  if (scheme === "tcp" && ip && port && !path) return { tcp: { address: ip + port } };
  throw new FieldSyntaxError("probes", "probe");
}

function parseTopology(text: string): NonNullable<Spec["cpu"]["topology"]> | null {
  if (text.trim() === "") return null;
  const [, sockets, cores, threads] = /^(\d{1,4})x(\d{1,4})x(\d{1,4})$/i.exec(text.replace(/\s/g, "")) ?? [];
  if (threads === undefined) throw new FieldSyntaxError("topology", "topology");
  return { sockets: Number(sockets), cores: Number(cores), threads: Number(threads) };
}

export const machineOf = ({ firmware, version }: Pick<EditDraft, "firmware" | "version">) =>
  `q-${firmware}-${firmware === "direct" ? 1 : version}`;

function specOf(draft: EditDraft, { cdroms = [], first_boot }: Spec) {
  const isDirect = draft.firmware === "direct";
  const { manufacturer, product, serial, sku, family } = draft;
  return {
    vcpus: parseInteger("vcpus", draft.vcpus),
    memory_mib: parseMemoryMib("memoryGib", draft.memoryGib),
    highly_available: draft.ha,
    machine: machineOf(draft),
    os: draft.os,
    tpm: draft.tpm,
    secure_boot: draft.secureBoot,
    clipboard: draft.clipboard,
    virtio_transitional: draft.transitional,
    uefi_variables: draft.uefiVariables.trim(),
    clock_offset_minutes: parseInteger("clockOffset", draft.clockOffset, -Infinity),
    cdroms: Array.from({ length: Number(draft.drives) }, (_, drive) => cdroms[drive] ?? ""),
    boot_order: isDirect ? [] : draft.bootOrder,
    kernel: isDirect ? draft.kernel.trim() : "",
    initrd: isDirect ? draft.initrd.trim() : "",
    cmdline: isDirect ? draft.cmdline : "",
    unattend: draft.unattend.trim() === "" ? "" : draft.unattend,
    cpu: {
      model: draft.cpuModel,
      topology: parseTopology(draft.topology),
      weight: parseOptionalInteger("cpuWeight", draft.cpuWeight),
      cap_percent: parseOptionalInteger("cpuCap", draft.cpuCap),
    },
    cpu_policy: draft.cpuPolicy,
    numa_nodes: parseOptionalInteger("numaNodes", draft.numaNodes) ?? 0,
    pages: draft.pages,
    max_vcpus: parseOptionalInteger("maxVcpus", draft.maxVcpus) ?? 0,
    max_memory_mib: draft.maxMemoryGib.trim() === "" ? 0 : parseMemoryMib("maxMemoryGib", draft.maxMemoryGib),
    guaranteed_memory_mib: draft.guaranteedGib.trim() === "" ? 0 : parseMemoryMib("guaranteedGib", draft.guaranteedGib),
    release: draft.release,
    on_watchdog: draft.onWatchdog,
    on_panic: draft.onPanic,
    migration: {
      automatic: draft.migrateAutomatically === "" ? null : draft.migrateAutomatically === "true",
      downtime_ms: parseOptionalInteger("downtime", draft.downtime),
      mib_per_second: parseOptionalInteger("bandwidth", draft.bandwidth),
      seconds_per_gib: parseOptionalInteger("migrationTimeout", draft.migrationTimeout),
    },
    smbios: { uuid: draft.uuid.trim() || null, manufacturer, product, version: draft.smbiosVersion, serial, sku, family },
    // An empty object removes the settings.
    first_boot: firstBootOf(draft, first_boot) ?? {},
    dns_search: splitWords(draft.dnsSearch),
    ...passwordOf(draft),
  };
}

const schedulingOf = (draft: EditDraft) => ({
  priority: parseInteger("priority", draft.priority),
  labels: splitWords(draft.labels),
  eviction: draft.eviction,
  probes: nonEmptyLines(draft.probes).map(parseProbe),
});

const generalOf = ({ name, runStrategy }: EditDraft) => ({ name: name.trim().normalize("NFC"), run_strategy: runStrategy });

function changedEntries<T extends object>(before: T, after: T): Partial<T> | null {
  const entries = Object.entries(after).filter(([key, value]) => JSON.stringify(value) !== JSON.stringify(before[key as keyof T]));
  return entries.length > 0 ? (Object.fromEntries(entries) as Partial<T>) : null;
}

/**
 * Returns `null` if nothing changed, and may throw a `FieldSyntaxError`. Unchanged settings are omitted, because they
 * may need a role that the user lacks, and another user may have changed them since.
 */
export function buildVmPatch(view: VmDetails, draft: EditDraft): object | null {
  const initial = editDraft(view);
  const general = changedEntries(generalOf(initial), generalOf(draft));
  const spec = changedEntries(specOf(initial, view.spec), specOf(draft, view.spec));
  const scheduling = changedEntries(schedulingOf(initial), schedulingOf(draft));
  // The server drops the TPM and Secure Boot with UEFI, unless the patch names them. The form must not show otherwise.
  const { tpm, secureBoot, transitional } = draft;
  const firmwareOptions = spec?.machine !== undefined && { tpm, secure_boot: secureBoot, virtio_transitional: transitional };
  return (
    (general ?? spec ?? scheduling) && {
      ...general,
      ...(spec && { spec: { ...spec, ...firmwareOptions } }),
      ...(scheduling && { scheduling }),
    }
  );
}

/** Saving an unchanged form tries the hot plug of a pending size again. */
export function resizeRetryPatch({ spec: { machine, vcpus, memory_mib }, pending_reasons }: VmDetails): object | null {
  const reason = pending_reasons?.vcpus ?? pending_reasons?.memory_mib;
  return reason !== undefined && machine.endsWith(`-${HOT_PLUG_MACHINE_VERSION}`) ? { spec: { vcpus, memory_mib } } : null;
}

const notesOf = ({ description, comment, isProtected }: EditDraft) => ({ description, comment, delete_protected: isProtected });
/** Tags are stored in this form. Otherwise, retyping `prod` as `Prod` would add and then remove it. */
const tagsOf = ({ tags }: EditDraft) => splitWords(tags.toLowerCase().normalize("NFC"));
const tagsOnlyIn = (draft: EditDraft, other: EditDraft) => tagsOf(draft).filter((tag) => !tagsOf(other).includes(tag));

/** `initial` has the values that the form opened with, so a tag that another user has added since then stays. */
export function buildMetadataPatch(initial: EditDraft, draft: EditDraft): object | null {
  const notes = changedEntries(notesOf(initial), notesOf(draft));
  const [add_tags, remove_tags] = [tagsOnlyIn(draft, initial), tagsOnlyIn(initial, draft)];
  return add_tags.length + remove_tags.length > 0 ? { ...notes, add_tags, remove_tags } : notes;
}

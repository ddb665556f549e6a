// The state of the import form, and what the site and the browser derive from it.

import { useCallback } from "react";
import { post } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { type ImagePlan, type ImportImage, planImage } from "./images.ts";
import type { DiskSource, ImportPlan } from "./import-vm.ts";
import type { ImportSource } from "./source.ts";
import { useAsync } from "./use-async.ts";

/** The delay after the last keystroke. */
const DEBOUNCE_MS = 250;

export type ImportPreview = Schema<"ImportPreview">;

/** The settings that reach beyond the VM, which the site drops unless the user keeps them. */
export const SETTING_CLASSES = ["links", "nic-settings", "probes", "resources"] as const;

export interface ImportDraft {
  /** `null` for the name in the definition. */
  name: string | null;
  /** Which VM of a file with several; `null` until the user edits it. */
  vm: string | null;
  configuration: string;
  cluster: number | null;
  storage: string;
  /** `network:NAME` or a bridge for each source network that the user has mapped. It is empty until a bridge is entered. */
  networks: ReadonlyMap<string, string>;
  unique: boolean;
  bios: boolean;
  virtio: boolean;
  keep: readonly (typeof SETTING_CLASSES)[number][];
  /** The files that the user has selected for single images, by `ImageEntry.key`. */
  files: ReadonlyMap<string, File | undefined>;
}

export const EMPTY_DRAFT: ImportDraft = {
  name: null,
  vm: null,
  configuration: "",
  cluster: null,
  storage: "",
  networks: new Map(),
  unique: false,
  bios: false,
  virtio: false,
  keep: [],
  files: new Map(),
};

export interface ImageEntry {
  key: string;
  /** `null` for the UEFI variables. */
  device: string | null;
  image: ImportImage;
  plan: ImagePlan;
}

/** The response is not sanitized, because its definition is sent back, and its names must match the files. */
export function usePreview(source: ImportSource | null, { name, vm, configuration, networks, unique, bios, virtio, keep }: ImportDraft) {
  const request = useCallback(
    async (signal: AbortSignal) => {
      const body = {
        file_name: source?.fileName,
        content_base64: source?.definitionBase64,
        ...(name && { name }),
        ...(vm && { vm }),
        ...(configuration && { configuration }),
        networks: Object.fromEntries([...networks].filter(([, target]) => target !== "")),
        unique,
        bios,
        virtio,
        ...(keep.length > 0 && { keep }),
        utc_offset_minutes: -new Date().getTimezoneOffset(),
      };
      return { source, preview: (await (await post("/v1/imports/preview", body, signal)).json()) as ImportPreview };
    },
    [source, name, vm, configuration, networks, unique, bios, virtio, keep],
  );
  const { value, ...state } = useAsync(source && request, DEBOUNCE_MS);
  return { ...state, value: value?.source === source ? value.preview : null };
}

export function useImages(source: ImportSource | null, preview: ImportPreview | null, files: ImportDraft["files"]) {
  const inspect = useCallback(async (): Promise<ImageEntry[]> => {
    if (!source || !preview) return [];
    const { definition, disks, uefi_variables } = preview;
    const images = uefi_variables ? [...disks, uefi_variables] : disks;
    const entries = images.map(async (image, index) => {
      const device = definition.spec.disks?.[index]?.id ?? null;
      const key = `${index} ${image.location}`;
      return { key, device, image, plan: await planImage(source, image, images, files.get(key)) };
    });
    return Promise.all(entries);
  }, [source, preview, files]);
  return useAsync(inspect);
}

/** Returns `null` while the form is incomplete. */
export function buildImportPlan(draft: ImportDraft, preview: ImportPreview, images: readonly ImageEntry[]): ImportPlan | null {
  const sources = images.flatMap(({ plan }): DiskSource[] => ("error" in plan ? [] : [plan]));
  const hasUnmappedNetwork = preview.invalid_networks.length > 0 || [...draft.networks.values()].includes("");
  if (draft.name === "" || hasUnmappedNetwork || sources.length < images.length) return null;
  return {
    definition: { ...preview.definition, ...(draft.cluster !== null && { cluster: draft.cluster }) },
    storage: draft.storage,
    disks: sources.slice(0, preview.disks.length),
    variables: sources[preview.disks.length] ?? null,
  };
}

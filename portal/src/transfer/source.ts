// The files that the user has selected for an import: an OVA, or a definition with its images.

import { decodeText } from "../text-file.ts";
import { type Bytes, readBytes } from "./bytes.ts";
import { TransferError } from "./errors.ts";
import { entriesFor, type ManifestEntry, readManifest, verifyChecksums } from "./manifest.ts";
import { hasTarMagic, type TarMember, tarMembers } from "./tar-reader.ts";

const DEFINITION_MAX_BYTES = 4 << 20;
const DEFINITION_NAME = /\.(ova|ovf|xml|conf|vmx|ya?ml|json)$/i;
/** The namespace of the section in which `quorate vm export` saves the whole definition. */
const NATIVE_NAMESPACE = "urn:quorate:ovf:1";

export interface ImportSource {
  /** The selected file that has the definition. */
  fileName: string;
  definitionBase64: string;
  isOvf: boolean;
  /** A browser does not reveal the directory of a selected file, so only an archive has paths. */
  isArchive: boolean;
  members: readonly TarMember[];
  /** Empty if the package has none. */
  manifest: readonly ManifestEntry[];
  /** True also for a manifest without a readable checksum. */
  hasManifest: boolean;
}

/** The separators are those of Unix, of Windows, and of Proxmox VE's `STORAGE:VOLUME`. */
export const baseName = (path: string) => path.split(/[/\\:]/).at(-1) ?? "";

/** The tar of macOS adds a `._NAME` file with attributes before each member. */
const isAppleDoubleFile = (path: string) => baseName(path).startsWith("._");

function base64Of(bytes: Bytes): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

function definitionFile(files: readonly File[]): File {
  const candidates = files.length === 1 ? files : files.filter(({ name }) => DEFINITION_NAME.test(name) && !isAppleDoubleFile(name));
  const [firstMatch, ...otherMatches] = candidates;
  if (firstMatch && otherMatches.length === 0) return firstMatch;
  throw new TransferError((texts) =>
    firstMatch ? texts.severalDefinitions(candidates.map(({ name }) => name).join(", ")) : texts.noDefinition,
  );
}

/** DSP0243 gives the manifest the base name of the envelope, but some packages deviate. */
function findManifest(members: readonly TarMember[], definitionPath: string): TarMember | undefined {
  const stemOf = (path: string) => path.replace(/\.\w+$/, "");
  const manifests = members.filter(({ path }) => /\.mf$/i.test(path));
  return manifests.find(({ path }) => stemOf(path) === stemOf(definitionPath)) ?? manifests[0];
}

export async function openSource(files: readonly File[], signal: AbortSignal): Promise<ImportSource> {
  const file = definitionFile(files);
  const isArchive = /\.ova$/i.test(file.name) || (await hasTarMagic(file));
  const allMembers = isArchive ? await tarMembers(file, file.name) : files.map((it) => ({ path: it.name, content: it }));
  const members = allMembers.filter(({ path }) => !isAppleDoubleFile(path));
  const definition = isArchive ? members.find(({ path }) => /\.ovf$/i.test(path)) : { path: file.name, content: file };
  if (!definition) throw new TransferError((texts) => texts.noEnvelope(file.name));
  if (definition.content.size > DEFINITION_MAX_BYTES) throw new TransferError((texts) => texts.definitionTooLarge(definition.path));
  const bytes = await readBytes(definition.content);
  const manifestFile = findManifest(members, definition.path);
  const manifest = manifestFile ? await readManifest(manifestFile.content) : [];
  // Like the CLI, this accepts an edited envelope of another product, because editing is how users fix those.
  if (decodeText(bytes).includes(NATIVE_NAMESPACE)) {
    await verifyChecksums(definition.content, entriesFor(manifest, "vm.ovf"), [], signal);
  }
  const [isOvf, hasManifest] = [/\.ovf$/i.test(definition.path), manifestFile !== undefined];
  return { fileName: file.name, definitionBase64: base64Of(bytes), isOvf, isArchive, members, manifest, hasManifest };
}

/** Returns the file that the definition calls `name`, unless there is none or more than one. */
export function findMember({ members, isArchive }: ImportSource, name: string): TarMember | undefined {
  const targetPath = isArchive ? name.replace(/^(\.\/)+/, "") : baseName(name);
  const matches = members.filter(({ path }) => `/${path}`.endsWith(`/${targetPath}`));
  const exact = matches.filter(({ path }) => path === targetPath);
  const [firstMatch, ...otherMatches] = exact.length > 0 ? exact : matches;
  return otherMatches.length === 0 ? firstMatch : undefined;
}

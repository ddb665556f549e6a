// The fields of the import form for the source's disks and networks.

import { Choice, Field } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { type NetworkView, segmentOf } from "../networks/networks.ts";
import { sanitizeJson } from "../sanitize.ts";
import { TransferErrorText } from "./dialog.tsx";
import { FileField } from "./fields.tsx";
import type { ImageEntry } from "./import-draft.ts";

const NETWORK_PREFIX = "network:";
const [UNCHANGED, BRIDGE] = ["unchanged", "bridge"];

interface ImageProps {
  entry: ImageEntry;
  /** The user has used this image's own file picker. */
  hasSelection: boolean;
  select: (file: File | undefined) => void;
}

export function ImageField({ entry: { device, image, plan }, hasSelection, select }: ImageProps) {
  const texts = useCatalog().transfer.import;
  const format = useFormat();
  const label = device === null ? texts.variables : texts.disk(sanitizeJson(device));
  if ("emptyBytes" in plan) return <p>{`${label}: ${texts.emptyDisk(format.bytes(plan.emptyBytes))}`}</p>;
  const file = "file" in plan ? plan.file : null;
  const summary = file && `${file.name} (${file.format}${file.isGzip ? ", gzip" : ""}, ${format.bytes(file.content.size)})`;
  if (summary !== null && !hasSelection) return <p>{`${label}: ${sanitizeJson(summary)}`}</p>;
  return (
    <div>
      <FileField label={label} help={sanitizeJson(summary ?? image.location)} change={([selected]) => select(selected)} />
      {"error" in plan && <TransferErrorText error={plan.error} />}
    </div>
  );
}

interface NetworkProps {
  source: string;
  /** The site does not accept the source's name. */
  isInvalid: boolean;
  networks: readonly NetworkView[];
  /** `undefined` keeps what the definition has. */
  target: string | undefined;
  change: (target: string | undefined) => void;
}

export function NetworkField({ source, isInvalid, networks, target, change }: NetworkProps) {
  const catalog = useCatalog();
  const texts = catalog.transfer.import;
  const name = sanitizeJson(source);
  const selected = target === undefined ? UNCHANGED : target.startsWith(NETWORK_PREFIX) ? target : BRIDGE;
  const options = networks.map((it) => [NETWORK_PREFIX + it.name, `${it.name} (${segmentOf(it, catalog.networks)})`] as const);
  return (
    <>
      <Choice
        label={texts.network(name)}
        value={selected}
        change={(option) => change(option === UNCHANGED ? undefined : option === BRIDGE ? "" : option)}
        options={[[UNCHANGED, isInvalid ? texts.selectNetwork : texts.keepNetwork], ...options, [BRIDGE, texts.hostBridge]]}
      />
      {selected === BRIDGE && <Field label={texts.bridge(name)} value={target ?? ""} change={change} isRequired />}
      {isInvalid && <p className="refused field-note">{texts.invalidNetwork(name)}</p>}
    </>
  );
}

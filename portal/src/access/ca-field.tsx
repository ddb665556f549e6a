// A field for CA certificates in PEM form, which can be pasted or read from a PEM or DER file.

import { useState } from "react";
import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { decodeText } from "../text-file.ts";

const DER_SEQUENCE_TAG = 0x30;
const DER_TWO_BYTE_LENGTH = 0x82;

const FILE_MAX_BYTES = 64 << 10;

function pemOf(bytes: Uint8Array): string {
  // Windows exports DER, which starts with a SEQUENCE of a two-byte length.
  if (bytes[0] !== DER_SEQUENCE_TAG || bytes[1] !== DER_TWO_BYTE_LENGTH) return decodeText(bytes);
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return ["-----BEGIN CERTIFICATE-----", ...(base64.match(/.{1,64}/g) ?? []), "-----END CERTIFICATE-----"].join("\n");
}

interface Props {
  value: string;
  change: (pem: string) => void;
  errorMessage: string | false;
  help?: string;
}

export function CaField({ value, change, errorMessage, help }: Props) {
  const texts = useCatalog().access;
  const [isFileWrong, setFileWrong] = useState(false);
  const load = async (file: File) => {
    const pem = file.size > FILE_MAX_BYTES ? "" : pemOf(new Uint8Array(await file.arrayBuffer()));
    const hasCertificate = pem.includes("-----BEGIN CERTIFICATE-----");
    setFileWrong(!hasCertificate);
    if (hasCertificate) change(pem);
  };
  return (
    <>
      <Field
        label={texts.ca}
        rows={2}
        value={value}
        change={(text) => {
          setFileWrong(false);
          change(text);
        }}
        help={help ?? texts.caHelp}
        errorMessage={isFileWrong ? texts.noCertificate : errorMessage}
      />
      <input
        type="file"
        aria-label={texts.caFile}
        onChange={({ target }) => {
          const file = target.files?.[0];
          if (file) load(file).catch(() => setFileWrong(true));
        }}
      />
    </>
  );
}

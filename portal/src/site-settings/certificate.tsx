// The certificate of the portal and the API for the site's own DNS names, and the dialogs that upload and delete it.

import { useId, useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { readText } from "../text-file.ts";

const PATH = "/v1/site/certificate";
const MAX_FILE_BYTES = 256 << 10;

interface CertificateView {
  names: string[];
  issuer: string;
  fingerprint: string;
  valid_from: string;
  expires: string;
}

export function SiteCertificate() {
  const catalog = useCatalog();
  const texts = catalog.siteCertificate;
  const format = useFormat();
  const { value: certificate, error, isLoaded } = useLiveResource<CertificateView | null>(PATH);
  const [dialog, setDialog] = useState<"upload" | "delete" | null>(null);
  const close = () => setDialog(null);
  const uploadTitle = certificate ? texts.replace : texts.upload;
  const button = (dialogKind: "upload" | "delete", text: string) => (
    <ActionButton variant="link" isInline onClick={() => setDialog(dialogKind)}>
      {text}
    </ActionButton>
  );
  const buttons = (
    <span className="beside">
      {isLoaded && button("upload", uploadTitle)}
      {certificate && button("delete", texts.delete)}
    </span>
  );
  return (
    <Section title={texts.title} headerActions={buttons}>
      {error && <RequestError error={error} />}
      {isLoaded && !certificate && <p className="aside">{texts.none}</p>}
      {certificate && (
        <Facts
          entries={[
            [texts.names, certificate.names.join(", ")],
            [texts.issuer, certificate.issuer],
            [texts.validFrom, format.shortDateTime(Date.parse(certificate.valid_from))],
            [texts.expires, format.shortDateTime(Date.parse(certificate.expires))],
            [texts.fingerprint, certificate.fingerprint],
          ]}
        />
      )}
      {dialog === "upload" && <UploadDialog title={uploadTitle} close={close} />}
      {dialog === "delete" && certificate && (
        <Dialog
          title={texts.delete}
          submitLabel={catalog.networks.delete}
          isDestructive
          command="quorate site certificate delete"
          submit={() => write({ method: "DELETE", path: PATH }).then(() => lastCompletedAction.set(texts.delete))}
          close={close}
        >
          <p>{texts.deleteWarning(certificate.names.join(", "))}</p>
        </Dialog>
      )}
    </Section>
  );
}

function UploadDialog({ title, close }: { title: string; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.siteCertificate;
  const [certificate, setCertificate] = useState<string | null>(null);
  const [key, setKey] = useState<string | null>(null);
  const writeRequest: WriteRequest = { method: "PUT", path: PATH, body: { certificate, key } };
  // A certificate without its key is not an error yet: the user is about to select the second file.
  const isComplete = certificate !== null && (key !== null || certificate.includes("PRIVATE KEY"));
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      isReady={certificate !== null && !dryRun.error}
      command="quorate site certificate set --cert FILE --key FILE"
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p>{texts.help}</p>
      <PemFile label={texts.certificateFile} help={texts.certificateHelp} change={setCertificate} />
      <PemFile label={texts.keyFile} help={texts.keyHelp} change={setKey} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

function PemFile({ label, help, change }: { label: string; help: string; change: (text: string | null) => void }) {
  const texts = useCatalog().siteCertificate;
  const id = useId();
  const [error, setError] = useState<string | null>(null);
  const select = (file: File | undefined) => {
    const isTooLarge = file !== undefined && file.size > MAX_FILE_BYTES;
    change(null);
    setError(isTooLarge ? texts.tooLarge : null);
    if (file && !isTooLarge) readText(file).then(change, () => setError(texts.unreadable));
  };
  return (
    <div className="pem-file">
      <label htmlFor={id}>{label}</label>
      <input id={id} type="file" aria-describedby={`${id}-help`} onChange={(event) => select(event.target.files?.[0])} />
      <p id={`${id}-help`} className={error === null ? "aside" : "refused"} aria-live="polite">
        {error ?? help}
      </p>
    </div>
  );
}

// The dialogs that create or replace a webhook, and that resend its events.

import { useEffect, useState } from "react";
import { isNameTaken, parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { ErrorText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import { SecretDialog } from "../admin/result-dialog.tsx";
import { latestSeq, seqAt } from "../admin/seq.ts";
import { read, write, type WriteRequest } from "../api.ts";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";

export type WebhookView = Schema<"WebhookView">;

export const webhookPath = (name: string) => `/v1/webhooks/${encodeURIComponent(name)}`;

const FIELDS = { url: ["url"], secret: ["secret"], name: ["why:name-invalid"] };
const SECRET_BYTES = 32;
const HOUR_MS = 3_600_000;

const newSecret = () => Array.from(crypto.getRandomValues(new Uint8Array(SECRET_BYTES)), (it) => it.toString(16).padStart(2, "0")).join("");

export function WebhookDialog({
  webhook,
  existingWebhooks,
  ...dialogProps
}: DialogBaseProps & { webhook: WebhookView | null; existingWebhooks: WebhookView[] }) {
  const catalog = useCatalog();
  const texts = catalog.site.webhooks;
  const [generatedSecret] = useState(newSecret);
  const [isSaved, setSaved] = useState(false);
  const [draft, bind] = useDraft({
    name: webhook?.name ?? "",
    url: "",
    secret: "",
    isAll: !webhook?.kinds.length,
    kinds: webhook?.kinds ?? [],
    cloudEvents: webhook?.cloud_events ?? false,
  });
  if (isSaved) return <SecretDialog title={texts.secret} close={dialogProps.close} secret={generatedSecret} help={texts.generatedHelp} />;

  const [name, url] = [draft.name.trim(), draft.url.trim()];
  const isTaken = !webhook && isNameTaken(name, existingWebhooks);
  const isHttp = !/^(smtps?|snmp):/i.test(url);
  const body = {
    url,
    kinds: draft.isAll ? [] : draft.kinds,
    cloud_events: isHttp && draft.cloudEvents,
    secret: isHttp ? draft.secret || generatedSecret : "",
  };
  const isComplete = name && !isTaken && url && (draft.isAll || draft.kinds.length > 0);
  const send = async (request: WriteRequest) => {
    await write(request);
    if (body.secret !== generatedSecret) return null;
    setSaved(true);
    return STAY_OPEN;
  };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={isComplete ? { method: "PUT", path: webhookPath(name), body } : null}
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          {webhook ? (
            <p>{texts.replaceHelp}</p>
          ) : (
            <Field
              label={catalog.columns.name}
              {...bind("name")}
              errorMessage={isTaken ? catalog.admin.nameTaken : errorOf("name")}
              isRequired
              autoFocus
            />
          )}
          <Field label="URL" {...bind("url")} help={texts.urlHelp} errorMessage={errorOf("url")} isRequired />
          {isHttp && (
            <>
              <Field
                label={texts.secret}
                type="password"
                autoComplete="new-password"
                {...bind("secret")}
                help={texts.secretHelp}
                errorMessage={errorOf("secret")}
              />
              <Checkbox label={texts.cloudEvents} {...bind("cloudEvents")} />
            </>
          )}
          <Checkbox label={texts.allEvents} {...bind("isAll")} />
          {!draft.isAll && <EventKindPicker {...bind("kinds")} />}
        </>
      )}
    </FormDialog>
  );
}

interface OpenApi {
  components: { schemas: { EventView: { properties: { data: { anyOf: { title?: string }[] } } } } };
}

/** The OpenAPI document has the event kinds of the host's own release. */
function EventKindPicker(props: { value: string[]; change: (kinds: string[]) => void }) {
  const catalog = useCatalog();
  const [kinds, setKinds] = useState<string[] | Error | null>(null);
  useEffect(() => {
    read<OpenApi>("/v1/openapi.json")
      .then(({ components }) => setKinds(components.schemas.EventView.properties.data.anyOf.flatMap(({ title }) => title ?? [])))
      .catch((error: unknown) => setKinds(error as Error));
  }, []);
  if (kinds instanceof Error) return <ErrorText error={kinds} />;
  return kinds ? <Picker label={catalog.site.webhooks.kinds} options={kinds} {...props} /> : <p>{catalog.opening}</p>;
}

export function ResendDialog({ webhook, ...dialogProps }: DialogBaseProps & { webhook: WebhookView }) {
  const catalog = useCatalog();
  const texts = catalog.site.webhooks;
  type Range = keyof typeof texts.ranges;
  const [draft, bind] = useDraft<{ range: Range; seq: string }>({ range: "hour", seq: String(webhook.delivered_seq) });
  const seq = parseIntegerInRange(draft.seq, 0, Number.MAX_SAFE_INTEGER);
  // Older events that are not delivered yet must not be skipped.
  const seqHoursAgo = async (hours: number) => Math.min(webhook.delivered_seq, await seqAt(Date.now() - hours * HOUR_MS));
  const startSeqByRange: Record<Range, () => Promise<number> | number | null> = {
    hour: () => seqHoursAgo(1),
    day: () => seqHoursAgo(24),
    all: () => 0,
    seq: () => seq,
    skip: latestSeq,
  };
  const isComplete = draft.range !== "seq" || seq !== null;
  return (
    <FormDialog
      {...dialogProps}
      isDestructive={draft.range === "skip"}
      {...(draft.range === "skip" && { submitLabel: texts.skip })}
      request={isComplete ? { method: "POST", path: `${webhookPath(webhook.name)}/resend`, body: { after: seq } } : null}
      skipDryRun
      send={async (request) => write({ ...request, body: { after: await startSeqByRange[draft.range]() } })}
      fields={{ seq: ["after"] }}
    >
      {(errorOf) => (
        <>
          <Choice label={catalog.events} {...bind("range")} options={Object.entries(texts.ranges) as [Range, string][]} />
          {draft.range === "seq" && (
            <Field label={texts.afterSeq} type="number" {...bind("seq")} errorMessage={errorOf("seq")} isRequired />
          )}
          {["seq", "skip"].includes(draft.range) && <p className="aside">{texts.resendHelp}</p>}
        </>
      )}
    </FormDialog>
  );
}

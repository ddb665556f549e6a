// The table of image sources, and the dialog that creates or changes one.

import { useState } from "react";
import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { parseIntegerInRange, useDraft } from "../admin/draft.ts";
import type { WriteRequest } from "../api.ts";
import { Choice, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "./dialogs.tsx";
import type { DomainView } from "./domain-view.ts";

type ImageSource = Schema<"ImageSourceView">;

const SOURCES_PATH = "/v1/image-sources";
const DEFAULT_INTERVAL_MINUTES = 24 * 60;
const DEFAULT_KEPT_VERSIONS = 3;
const MAX_KEPT_VERSIONS = 24;
const INTERVALS_MINUTES = [360, 1440, 10080];
const FIELDS = { name: ["name-taken", "disk name"], url: ["url"], checksumUrl: ["checksum_url"] };

const pathOf = ({ name }: ImageSource) => `${SOURCES_PATH}/${encodeURIComponent(name)}`;

export function ImageSourceTable() {
  const catalog = useCatalog();
  const texts = catalog.imageSources;
  return (
    <TableSection<ImageSource>
      id="image-sources"
      label={texts.title}
      headerActions={<DialogButton text={texts.create} dialog={(props) => <ImageSourceDialog {...props} source={null} />} />}
      rows={useLiveResource<ImageSource[]>(SOURCES_PATH)}
      empty={texts.empty}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: catalog.columns.status, value: (it) => (it.is_refreshing ? texts.refreshing : (it.failure ?? texts.upToDate)) },
        { title: texts.version, value: (it) => it.versions[0]?.number, format: "number" },
        { title: texts.checked, value: (it) => it.checked ?? undefined, format: "time" },
        { title: catalog.vmSnapshots.interval, value: (it) => catalog.vmSnapshots.every(it.every_minutes) },
        { title: "URL", value: (it) => it.url, isSecondary: true },
      ]}
      edit={(source, props) => <ImageSourceDialog {...props} source={source} />}
      actions={(it) => [confirmedAction(texts.refresh, texts.refreshHelp, { method: "POST", path: `${pathOf(it)}/refresh`, body: {} })]}
      deletion={{
        warning: texts.deleteWarning,
        request: (it) => ({ method: "DELETE", path: pathOf(it) }),
        command: (it) => `quorate image-source delete ${shellQuote(it.name)}`,
      }}
    />
  );
}

function ImageSourceDialog({ source, ...dialogProps }: DialogBaseProps & { source: ImageSource | null }) {
  const catalog = useCatalog();
  const texts = catalog.imageSources;
  const domains = (useLiveResource<DomainView[]>("/v1/storage").value ?? []).map(({ name }): [string, string] => [name, name]);
  const [initial] = useState({
    name: source?.name ?? "",
    url: source?.url ?? "",
    checksumUrl: source?.checksum_url ?? "",
    storage: source?.storage ?? "",
    every: String(source?.every_minutes ?? DEFAULT_INTERVAL_MINUTES),
    keep: String(source?.keep ?? DEFAULT_KEPT_VERSIONS),
  });
  const [draft, bind] = useDraft(initial);
  const [name, url, checksumUrl] = [draft.name.trim(), draft.url.trim(), draft.checksumUrl.trim()];
  const keep = parseIntegerInRange(draft.keep, 1, MAX_KEPT_VERSIONS);
  // A displayed URL lacks its credentials, so only an edited one is sent.
  const body = {
    ...(url !== initial.url && { url }),
    ...(checksumUrl !== initial.checksumUrl && (checksumUrl ? { checksum_url: checksumUrl } : { remove_checksum_url: true })),
    ...(draft.storage && { storage: draft.storage }),
    every_minutes: Number(draft.every),
    keep,
  };
  const request: WriteRequest = source
    ? { method: "PATCH", path: pathOf(source), body }
    : { method: "POST", path: SOURCES_PATH, body: { ...body, name } };
  const intervals = [...new Set([...INTERVALS_MINUTES, Number(initial.every)])].sort((a, b) => a - b);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={source ? catalog.actions.save : catalog.actions.create}
      request={name && url && keep !== null ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {!source && (
            <Field
              label={catalog.columns.name}
              {...bind("name")}
              help={texts.nameHelp}
              errorMessage={errorOf("name")}
              isRequired
              autoFocus
            />
          )}
          <Field label="URL" {...bind("url")} help={texts.urlHelp} errorMessage={errorOf("url")} isRequired />
          <Field label={texts.checksumUrl} {...bind("checksumUrl")} help={texts.checksumUrlHelp} errorMessage={errorOf("checksumUrl")} />
          <Choice
            label={catalog.storage.domain}
            {...bind("storage")}
            options={source ? domains : [["", catalog.vmForm.select], ...domains]}
          />
          <Choice
            label={catalog.vmSnapshots.interval}
            {...bind("every")}
            options={intervals.map((minutes): [string, string] => [String(minutes), catalog.vmSnapshots.every(minutes)])}
          />
          <Field label={texts.keep} {...bind("keep")} type="number" help={texts.keepHelp} isRequired />
        </>
      )}
    </FormDialog>
  );
}

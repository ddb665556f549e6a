// The form for the transfer settings and the copy job of a repository.

import { useState } from "react";
import { parseIntegerInRange, rebaseDraft, useDraft } from "../admin/draft.ts";
import { readLatestItem, write, type WriteRequest } from "../api.ts";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { repositoryPath, type RepositorySettings, SETTINGS_PATH } from "./backups.ts";
import { countText, parseRetention, retentionDraft, RetentionFields, U32_MAX } from "./retention.tsx";

const FIELDS = { proxy: ["proxy", "proxy URL"], zone: ["time zone"] };

const draftOf = ({ settings: { append_only, bandwidth_mib_per_s, proxy, copy } }: RepositorySettings) => ({
  isAppendOnly: append_only ?? false,
  bandwidth: countText(bandwidth_mib_per_s ?? 0),
  proxy: proxy ?? "",
  source: copy?.source ?? "",
  zone: copy?.zone ?? "",
  ...retentionDraft(copy?.keep),
});

const parseBandwidth = (text: string) => parseIntegerInRange(text, 1, U32_MAX);
const isBandwidthValid = (text: string) => text.trim() === "" || parseBandwidth(text) !== null;

/** Returns `null` while the draft is invalid. */
function requestOf(name: string, draft: ReturnType<typeof draftOf>): WriteRequest | null {
  const copy = draft.source === "" ? null : { source: draft.source, keep: parseRetention(draft), zone: draft.zone.trim() };
  if (copy?.keep === null || !isBandwidthValid(draft.bandwidth)) return null;
  const body = {
    append_only: draft.isAppendOnly,
    bandwidth_mib_per_s: parseBandwidth(draft.bandwidth),
    proxy: draft.proxy.trim() || null,
    copy,
  };
  return { method: "PUT", path: `${repositoryPath(name)}/settings`, body };
}

interface Props extends DialogBaseProps {
  current: RepositorySettings;
  isS3: boolean;
  /** The names of all repositories. */
  repositories: string[];
}

export function SettingsDialog({ current, isS3, repositories, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const { name } = current;
  const [initial] = useState(() => draftOf(current));
  const [draft, bind] = useDraft(initial);
  const sources = repositories.filter((it) => it !== name).map((it) => [it, it] as const);
  // The request replaces the settings, so it must include what others have changed while the form was open.
  const send = async (request: WriteRequest) => {
    const latest = (await readLatestItem<RepositorySettings[]>(SETTINGS_PATH)).find((it) => it.name === name);
    return write((latest && requestOf(name, rebaseDraft(draft, initial, draftOf(latest)))) ?? request);
  };
  return (
    // A dry run would connect to a half-typed proxy.
    <FormDialog {...dialogProps} submitLabel={catalog.actions.save} skipDryRun request={requestOf(name, draft)} fields={FIELDS} send={send}>
      {(errorOf) => (
        <>
          <Field
            label={texts.bandwidth}
            {...bind("bandwidth")}
            help={texts.bandwidthHelp}
            errorMessage={!isBandwidthValid(draft.bandwidth) && texts.bandwidthSyntax}
          />
          {isS3 && (
            <>
              <Field label={texts.proxy} {...bind("proxy")} help={texts.proxyHelp} errorMessage={errorOf("proxy")} />
              <Checkbox label={texts.appendOnly} {...bind("isAppendOnly")} help={texts.appendOnlyHelp} />
            </>
          )}
          <Choice label={texts.copyFrom} {...bind("source")} options={[["", texts.noCopyJob], ...sources]} />
          {draft.source !== "" && (
            <>
              <p className="aside">{texts.copyJobHelp}</p>
              <RetentionFields draft={draft} bind={bind} />
              <Field label={texts.zone} {...bind("zone")} help={texts.zoneHelp} errorMessage={errorOf("zone")} />
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

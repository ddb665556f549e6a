// The log of a host's hostd, and its level.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useRef, useState } from "react";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { post, read } from "../api.ts";
import { Choice, Field } from "../components/field.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import type { HostView } from "../views.ts";

const LEVELS = ["error", "warn", "info", "debug", "trace"];
const CUSTOM_LEVEL = "";
const DURATIONS_MINUTES = [10, 30, 60, 240, 1440];

type Props = DialogBaseProps & { host: HostView };

export function LogDialog({ host, title, close }: Props) {
  const [filter, setFilter] = useState("");
  return (
    <QueryDialog title={title} close={close} isWide query={() => read<{ log: string[] }>(`/v1/hosts/${host.id}/support`)}>
      {({ log }) => <LogLines host={host.name} lines={log} filter={filter} setFilter={setFilter} />}
    </QueryDialog>
  );
}

function LogLines({
  host,
  lines,
  filter,
  setFilter,
}: {
  host: string;
  lines: string[];
  filter: string;
  setFilter: (text: string) => void;
}) {
  const catalog = useCatalog();
  const logElement = useRef<HTMLPreElement>(null);
  const text = lines.filter((line) => line.toLowerCase().includes(filter.toLowerCase())).join("\n");
  useEffect(() => {
    logElement.current?.scrollTo(0, logElement.current.scrollHeight);
  }, [text]);
  return (
    <>
      <Field label={catalog.admin.filter} value={filter} change={setFilter} />
      <pre ref={logElement} className="host-log" role="region" aria-label={catalog.hostAdmin.logLines} tabIndex={0}>
        {text || catalog.nothingFound}
      </pre>
      <p>
        <Button variant="link" isInline onClick={() => download(new Blob([lines.join("\n"), "\n"]), `hostd-${host}.log`)}>
          {catalog.hostAdmin.downloadLog}
        </Button>
      </p>
    </>
  );
}

export function LogLevelDialog({ host, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const [draft, bind] = useDraft({ level: "debug", custom: "", minutes: "30" });
  const body = { level: draft.level || draft.custom.trim(), seconds: Number(draft.minutes) * 60 };
  return (
    <FormDialog
      {...dialogProps}
      request={body.level ? { method: "POST", path: `/v1/hosts/${host.id}/log-level`, body } : null}
      skipDryRun
      send={({ path }) => post(path, body)}
      fields={{ custom: ["log level"] }}
    >
      {(errorOf) => (
        <>
          <Choice
            label={texts.level}
            {...bind("level")}
            options={[...LEVELS.map((it) => [it, it] as const), [CUSTOM_LEVEL, texts.perModule]]}
          />
          {draft.level === CUSTOM_LEVEL && (
            <Field
              label={catalog.admin.filter}
              {...bind("custom")}
              help={texts.perModuleHelp}
              errorMessage={errorOf("custom")}
              isRequired
            />
          )}
          <Choice
            label={texts.duration}
            {...bind("minutes")}
            options={DURATIONS_MINUTES.map((it) => [String(it), catalog.admin.minutes(it)])}
          />
          <p className="aside">{texts.levelHelp}</p>
        </>
      )}
    </FormDialog>
  );
}

// Restore drills and unfinished live restores, in the backup status of a VM.

import { useEffect, useRef, useState } from "react";
import { confirmedAction } from "../admin/admin-table.tsx";
import { parseIntegerInRange } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { readItem } from "../api.ts";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { Field } from "../components/field.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps, RowAction } from "../storage/dialogs.tsx";
import { shortId } from "./backups.ts";

const MAX_TIMEOUT_S = 7200;

type VmStatus = Schema<"VmBackupStatus">;

interface FieldBinding {
  value: string;
  change: (text: string) => void;
}

export const DEFAULT_TIMEOUT_S = 600;

/** Returns `null` if the timeout is invalid. */
export function drillCheck(text: string, timeout: string): Schema<"DrillCheck"> | null {
  const timeout_s = parseIntegerInRange(timeout, 1, MAX_TIMEOUT_S);
  return timeout_s === null ? null : { console_text: text.trim() === "" ? null : text, timeout_s };
}

export function DrillCheckFields({ text, timeout }: { text: FieldBinding; timeout: FieldBinding }) {
  const texts = useCatalog().drills;
  return (
    <>
      <Field label={texts.consoleText} {...text} help={texts.consoleTextHelp} />
      <Field label={texts.timeout} {...timeout} errorMessage={drillCheck("", timeout.value) === null && texts.timeoutSyntax} />
    </>
  );
}

function DrillDialog({ vm, ...dialogProps }: DialogBaseProps & { vm: string }) {
  const texts = useCatalog().drills;
  const [text, changeText] = useState("");
  const [timeout, changeTimeout] = useState(String(DEFAULT_TIMEOUT_S));
  const check = drillCheck(text, timeout);
  return (
    <FormDialog {...dialogProps} request={check && { method: "POST", path: `/v1/drills/${vm}`, body: { check } }}>
      <p>{texts.runHelp}</p>
      <DrillCheckFields text={{ value: text, change: changeText }} timeout={{ value: timeout, change: changeTimeout }} />
    </FormDialog>
  );
}

/** Draws on a canvas, because the content security policy blocks images from data URLs. */
function Screenshot({ image, label }: { image: ImageBitmap; label: string }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  useEffect(() => canvas.current?.getContext("2d")?.drawImage(image, 0, 0), [image]);
  return <canvas ref={canvas} width={image.width} height={image.height} role="img" aria-label={label} className="drill-screenshot" />;
}

async function loadScreenshot(vm: string): Promise<ImageBitmap> {
  const { png_base64 } = await readItem<Schema<"DrillScreenshot">>(`/v1/drills/${vm}/screenshot`);
  return createImageBitmap(new Blob([Uint8Array.from(atob(png_base64), (it) => it.charCodeAt(0))], { type: "image/png" }));
}

export function restoreActions({ id, last, drill, live_restore }: VmStatus, { drills: texts }: Catalog): RowAction[] {
  const actions: (RowAction | false)[] = [
    drill.phase === null && {
      text: texts.run,
      disabledReason: last === null && texts.needsBackup,
      dialog: (props) => <DrillDialog {...props} vm={id} />,
    },
    drill.phase !== null &&
      drill.phase !== "cleanup" &&
      confirmedAction(texts.cancel, texts.cancelHelp, { method: "POST", path: `/v1/drills/${id}/cancel` }),
    Boolean(drill.last?.has_screenshot) && {
      text: texts.showScreenshot,
      dialog: ({ title, close }) => (
        <QueryDialog title={title} close={close} isWide query={() => loadScreenshot(id)}>
          {(image) => <Screenshot image={image} label={texts.screenshot} />}
        </QueryDialog>
      ),
    },
    Boolean(drill.last?.failure) && confirmedAction(texts.dismiss, texts.dismissHelp, { method: "DELETE", path: `/v1/drills/${id}` }),
    live_restore === "stopped" && confirmedAction(texts.resume, texts.resumeHelp, { method: "POST", path: `/v1/vms/${id}/resume-restore` }),
  ];
  return actions.filter((action) => action !== false);
}

export function RestoreNotes({ vm: { drill, live_restore } }: { vm: VmStatus }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.drills;
  const { phase, last } = drill;
  return (
    <>
      {live_restore && (
        <p>
          <StatusIcon tone={live_restore === "stopped" ? "bad" : "busy"} /> {texts.liveRestores[live_restore]}
        </p>
      )}
      {phase && (
        <p>
          <StatusIcon tone="busy" /> {texts.phases[phase]}
        </p>
      )}
      {last && (
        <p>
          <StatusIcon tone={last.failure === null ? "good" : "bad"} />{" "}
          <strong>{last.failure === null ? texts.passed : texts.failed}</strong>{" "}
          {texts.result(format.shortDateTime(Date.parse(last.ordered)), shortId(last.backup), Math.ceil(last.duration_ms / 1000))}{" "}
          {last.failure !== null && <TextWithCommands text={capitalize(catalog.reason(last.failure))} />}
        </p>
      )}
    </>
  );
}

// The dialog that captures the packets of a NIC and downloads them as a pcapng file.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useRef, useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { post } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Field } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { nicApiPath } from "./networks.ts";
import type { NicDialogProps } from "./nic-policy.tsx";
import { PcapngFile } from "./pcapng.ts";
import { parseCount } from "./syntax.ts";

const MAX_SECONDS = 60;
// The browser holds the whole capture in memory. These two limits bound it to about 16 MB.
const MAX_PACKETS = 10_000;
const SNAP_LENGTH = 1600;
const PROGRESS_INTERVAL_MS = 250;
/** The abort reason when the dialog closes. Any other end of a capture saves the packets. */
const DISCARD_ABORT_REASON = "discard";

export function CaptureDialog({ vm, nic, close }: NicDialogProps) {
  const texts = useCatalog().traffic;
  const format = useFormat();
  const [secondsText, setSecondsText] = useState("10");
  const [packetsText, setPacketsText] = useState("1000");
  const [progress, setProgress] = useState<{ packets: number; fraction: number } | null>(null);
  const [isPartial, setPartial] = useState(false);
  const controller = useRef<AbortController>(null);
  useEffect(() => () => controller.current?.abort(DISCARD_ABORT_REASON), []);
  const [seconds, packets] = [parseCount(secondsText, MAX_SECONDS), parseCount(packetsText, MAX_PACKETS)];
  const fileName = `${vm.name}-${nic.id}.pcapng`;
  const title = texts.captureOn(nic.id);
  const submit = async () => {
    if (seconds === null || packets === null) return;
    const { signal } = (controller.current = new AbortController());
    const [file, startMs] = [new PcapngFile(), performance.now()];
    const updateProgress = () => {
      const elapsed = (performance.now() - startMs) / 1000;
      setProgress({ packets: file.packets, fraction: Math.max(elapsed / seconds, file.packets / packets) });
    };
    const timer = setInterval(updateProgress, PROGRESS_INTERVAL_MS);
    updateProgress();
    setPartial(false);
    try {
      const response = await post(`${nicApiPath(vm.id, nic.id)}/capture`, { seconds, packets, snap_length: SNAP_LENGTH }, signal);
      await response.body?.pipeTo(new WritableStream({ write: (chunk) => file.push(chunk) }), { signal });
    } catch (error) {
      if (!signal.aborted) {
        setPartial(file.parts.length > 0);
        throw error;
      }
    } finally {
      clearInterval(timer);
      setProgress(null);
      if (signal.reason !== DISCARD_ABORT_REASON && file.parts.length > 0) {
        download(new Blob(file.parts, { type: "application/x-pcapng" }), fileName);
        lastCompletedAction.set(`${title}: ${vm.name}`);
      }
    }
  };
  const command = [
    `quorate vm capture ${shellQuote(vm.name)} --nic ${shellQuote(nic.id)}`,
    `--for ${seconds === null ? "DURATION" : `${seconds}s`} --count ${packets ?? "COUNT"}`,
    `--snap-length ${SNAP_LENGTH} --write ${shellQuote(fileName)}`,
  ];
  return (
    <Dialog
      title={title}
      submitLabel={texts.capture}
      isReady={seconds !== null && packets !== null}
      command={command.join(" ")}
      submit={submit}
      close={close}
    >
      <div className="side-by-side">
        <Field
          label={texts.seconds}
          type="number"
          value={secondsText}
          change={setSecondsText}
          errorMessage={seconds === null && texts.countSyntax(format.number(MAX_SECONDS))}
        />
        <Field
          label={texts.packets}
          type="number"
          value={packetsText}
          change={setPacketsText}
          errorMessage={packets === null && texts.countSyntax(format.number(MAX_PACKETS))}
        />
      </div>
      <p className="aside">{texts.captureHelp(MAX_SECONDS, format.number(MAX_PACKETS), format.number(SNAP_LENGTH))}</p>
      {progress && (
        <div className="capture-progress">
          <label>
            {texts.captured(format.number(progress.packets))}
            <progress value={progress.fraction} />
          </label>
          <Button variant="secondary" size="sm" onClick={() => controller.current?.abort()}>
            {texts.stopCapture}
          </Button>
        </div>
      )}
      {isPartial && <p role="status">{texts.captureInterrupted}</p>}
    </Dialog>
  );
}

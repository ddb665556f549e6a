// The button and the dialog that verify an exported log. The file never leaves the browser.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Facts } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { TransferDialog } from "./dialog.tsx";
import { FileField } from "./fields.tsx";
import { type ChainSummary, verifyLog } from "./log-chain.ts";
import { byteProgressReporter, type TransferMonitor } from "./progress.ts";

export function VerifyLogButton() {
  const texts = useCatalog().transfer.log;
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant="secondary" size="sm" onClick={() => setOpen(true)}>
        {texts.title}
      </Button>
      {isOpen && <VerifyLogDialog close={() => setOpen(false)} />}
    </>
  );
}

function VerifyLogDialog({ close }: { close: () => void }) {
  const texts = useCatalog().transfer.log;
  const [file, setFile] = useState<File>();
  const [chain, setChain] = useState<ChainSummary | null>(null);
  const select = ([selected]: File[]) => {
    setFile(selected);
    setChain(null);
  };
  const run = async (monitor: TransferMonitor) => {
    setChain(null);
    if (file) setChain(await verifyLog(file, monitor.signal, byteProgressReporter(monitor, "verify", file.name, file.size)));
    return STAY_OPEN;
  };
  const command = `quorate events verify ${shellQuote(file?.name ?? "FILE")}`;
  return (
    <TransferDialog title={texts.title} submitLabel={texts.verify} command={command} isReady={file !== undefined} run={run} close={close}>
      <FileField label={texts.file} help={texts.help} change={select} />
      <div role="status">{chain && <VerificationResult chain={chain} />}</div>
    </TransferDialog>
  );
}

function VerificationResult({ chain: { batchCount, firstSeq, seq, hash } }: { chain: ChainSummary }) {
  const texts = useCatalog().transfer.log;
  return (
    <div className="transfer">
      <strong>{firstSeq === 1 ? texts.intact : texts.intactPart}</strong>
      <Facts
        entries={[
          [texts.batches, batchCount],
          [texts.firstSeq, firstSeq],
          [texts.lastSeq, seq],
          [texts.hash, <code key="hash">{hash}</code>],
        ]}
      />
      <p className="aside">{texts.compare}</p>
    </div>
  );
}

// The button and the dialog that export the event log.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { download } from "../download.ts";
import { readRawLog } from "../event-export.ts";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TransferDialog } from "../transfer/dialog.tsx";
import { TextWithCommands } from "./command.tsx";

export function ExportLogButton() {
  const texts = useCatalog().tasks.events;
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton variant="secondary" onClick={() => setOpen(true)}>
        {texts.export}
      </ActionButton>
      {isOpen && <ExportDialog close={() => setOpen(false)} />}
    </>
  );
}

function ExportDialog({ close }: { close: () => void }) {
  const texts = useCatalog().tasks.events;
  const fileName = `quorate-${useSignal(site, (it) => it.site.name)}-events.log`;
  return (
    <TransferDialog
      title={texts.export}
      submitLabel={texts.download}
      command={`quorate events export ${shellQuote(fileName)}`}
      run={async ({ signal }) => download(await readRawLog(signal), fileName)}
      close={close}
    >
      <p>
        <TextWithCommands text={texts.exportHelp} />
      </p>
    </TransferDialog>
  );
}

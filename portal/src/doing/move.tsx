// The migration dialog: the cluster or the user selects the destination host. Each selection triggers a dry run.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellWord } from "../clean.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Choice } from "../parts/field.tsx";
import type { VmRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { done } from "./deeds.ts";
import { Outlook, useDryRun } from "./outlook.tsx";

export function MoveDialog({ row, close }: { row: VmRow; close: () => void }) {
  const words = useWords();
  const hosts = useSignal(site, (it) => it.hosts);
  const [to, setTo] = useState("");
  const writeRequest: WriteRequest = { method: "POST", path: `/v1/vms/${row.id}/migrate`, body: to ? { host: to } : {} };
  const outlook = useDryRun(writeRequest);
  const others = [...hosts.values()].filter(({ id }) => id !== row.host).sort((a, b) => byName(a.name, b.name));
  return (
    <Dialog
      title={words.doing.moveWhere(row.name)}
      does={words.doing.vm.migrate}
      command={`quorate vm migrate ${shellWord(row.name)}${to && ` --to ${shellWord(to)}`}`}
      isReady={outlook.error === null}
      submit={() => write(writeRequest).then(() => done.set(words.doing.did(words.doing.vm.migrate, row.name)))}
      close={close}
    >
      <Choice
        label={words.host}
        value={to}
        change={setTo}
        of={[
          ["", words.doing.clusterChooses],
          ...others.map(({ name, status }) => [name, status === "Up" ? name : `${name} (${words.hostStatus[status]})`] as const),
        ]}
      />
      <Outlook {...outlook} />
    </Dialog>
  );
}

// The actions on a guest: its balloon, its downloads, and the requests to its agent, which have no dry run.

import { useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { post, postJson } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Facts } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { VmRow } from "../rows.ts";
import { type DialogBaseProps, type RowAction, RowMenu } from "../storage/dialogs.tsx";
import type { VmDetails } from "./details.ts";
import { DraftDialog } from "./draft-dialog.tsx";
import { Select, FormMemory, FormText, useDraft, useForm } from "./form.tsx";
import {
  agentPath,
  LoadingOrError,
  MemoryDump,
  RdpFile,
  rethrowForForm,
  SerialLog,
  SetPasswordDialog,
  SshKeysDialog,
  TrimDialog,
  useResponse,
} from "./guest-access.tsx";
import { gibOfMib, parseInteger, parseMemoryMib, catchSyntaxError } from "./syntax.ts";

interface Agent {
  health: "absent" | "up" | "silent";
  version: string | null;
  frozen: boolean;
  filesystems: { mountpoint: string; used_bytes: number | null; total_bytes: number | null }[];
}

interface ExecResult {
  ended: boolean;
  code: number | null;
  signal: number | null;
  output: string;
  errors: string;
  cut: boolean;
}

type Props = DialogBaseProps & { vm: VmDetails };

const SHELLS = { sh: ["/bin/sh", "-c"], powershell: ["powershell.exe", "-Command"] } as const;
const FREEZE_SECONDS = 60;

export function GuestMenu({ vm, row }: { vm: VmDetails; row: VmRow }) {
  const texts = useCatalog().vmGuest;
  const agentAction = (text: string, help: string, operation: string, body = {}): RowAction => ({
    text,
    dialog: (props) => (
      <Dialog
        {...props}
        submit={() => post(agentPath(vm, operation), body).then(() => lastCompletedAction.set(props.title), rethrowForForm)}
      >
        <p>{help}</p>
      </Dialog>
    ),
  });
  const runningActions: RowAction[] = [
    { text: texts.status, dialog: (props) => <AgentStatus {...props} vm={vm} /> },
    { text: texts.exec, dialog: (props) => <ExecDialog {...props} vm={vm} /> },
    { text: texts.setPassword, dialog: (props) => <SetPasswordDialog {...props} vm={vm} /> },
    { text: texts.sshKeys, dialog: (props) => <SshKeysDialog {...props} vm={vm} /> },
    { text: texts.trim, dialog: (props) => <TrimDialog {...props} vm={vm} /> },
    agentAction(texts.freeze, texts.freezeHelp(FREEZE_SECONDS), "freeze", { seconds: FREEZE_SECONDS }),
    agentAction(texts.thaw, texts.thawHelp, "thaw"),
    agentAction(texts.setTime, texts.setTimeHelp, "set-time"),
    agentAction(texts.reboot, texts.rebootHelp, "reboot"),
    { text: texts.balloon, dialog: (props) => <BalloonDialog {...props} vm={vm} maxMib={row.memory_mib} /> },
    { text: texts.rdp, dialog: (props) => <RdpFile {...props} vm={vm} /> },
  ];
  const rowActions = row.status === "Up" ? runningActions : [];
  if (row.status === "Up" || row.status === "Paused")
    rowActions.push({ text: texts.dump, dialog: (props) => <MemoryDump {...props} vm={vm} /> });
  rowActions.push({ text: texts.serialLog, dialog: (props) => <SerialLog {...props} vm={vm} /> });
  return <RowMenu name={texts.of(vm.name)} rowActions={rowActions} />;
}

function BalloonDialog({ vm, maxMib, ...props }: Props & { maxMib: number }) {
  const catalog = useCatalog();
  const format = useFormat();
  const request = ({ memoryGib }: { memoryGib: string }) => ({
    method: "POST" as const,
    path: `/v1/vms/${vm.id}/memory`,
    body: { mib: parseMemoryMib("memoryGib", memoryGib) },
  });
  const initial = { memoryGib: gibOfMib(vm.memory_target_mib ?? maxMib) };
  return (
    <DraftDialog {...props} submitLabel={catalog.actions.save} initial={initial} request={request} fields={{ memory: "memoryGib" }}>
      {(form) => (
        <FormMemory
          form={form}
          name="memoryGib"
          label={catalog.columns.memory}
          type="number"

          help={catalog.vmGuest.balloonHelp(format.mib(maxMib))}
          autoFocus
        />
      )}
    </DraftDialog>
  );
}

function AgentStatus({ vm, ...props }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmGuest;
  const agent = useResponse<Agent>(agentPath(vm));
  const usage = ({ used_bytes, total_bytes }: Agent["filesystems"][number]) =>
    used_bytes === null || total_bytes === null ? "" : catalog.usedOf(format.bytes(used_bytes), format.bytes(total_bytes));
  return (
    <Dialog {...props} submitLabel={texts.close} isReadOnly submit={() => Promise.resolve()}>
      {agent === null || agent instanceof Error ? (
        <LoadingOrError error={agent} />
      ) : (
        <Facts
          entries={[
            [catalog.columns.status, texts.health[agent.health]],
            agent.version === null ? null : [texts.version, agent.version],
            [texts.frozen, agent.frozen ? catalog.yes : catalog.no],
            ...agent.filesystems.map((it) => [it.mountpoint, usage(it)] as const),
          ]}
        />
      )}
    </Dialog>
  );
}

/** A guest's output is untrusted, so control and bidirectional characters are removed. */
function decodeOutput(base64: string): string {
  const text = new TextDecoder().decode(Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)));
  return text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, "");
}

function ExecDialog({ vm, close, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const [draft, change] = useDraft({ command: "", shell: vm.spec.os === "windows" ? "powershell" : "sh", timeout: "30" });
  const [seconds, syntaxError] = catchSyntaxError(() => parseInteger("timeout", draft.timeout));
  const form = useForm(draft, change, syntaxError);
  const [result, setResult] = useState<ExecResult | null>(null);
  if (result) {
    const outcome = !result.ended ? texts.stillRunning : result.code === null ? texts.killed(result.signal) : texts.exited(result.code);
    return (
      <Dialog key="result" {...props} submitLabel={texts.close} isReadOnly submit={() => Promise.resolve()} close={close}>
        <p role="status">{outcome}</p>
        {result.output && <pre className="guest-output">{decodeOutput(result.output)}</pre>}
        {result.errors && <pre className="guest-output refused">{decodeOutput(result.errors)}</pre>}
        {result.cut && <p className="aside">{texts.truncated}</p>}
      </Dialog>
    );
  }
  const [path, option] = draft.shell === "sh" ? SHELLS.sh : SHELLS.powershell;
  const submit = async () => {
    setResult(
      await postJson<ExecResult>(agentPath(vm, "exec"), { path, arguments: [option, draft.command], wait_s: seconds }).catch(
        rethrowForForm,
      ),
    );
    // A dialog closes when its request ends, but the result must stay until the user closes it.
    await new Promise(() => undefined);
  };
  return (
    <Dialog key="form" {...props} isReady={draft.command.trim() !== "" && seconds !== null} submit={submit} close={close}>
      <FormText form={form} name="command" label={texts.command} help={texts.commandHelp} rows={3} autoFocus />
      <div className="side-by-side">
        <Select
          form={form}
          name="shell"
          label={texts.shell}
          options={[
            ["sh", "/bin/sh"],
            ["powershell", "PowerShell"],
          ]}
        />
        <FormText form={form} name="timeout" label={texts.timeout} type="number" unit="s" />
      </div>
    </Dialog>
  );
}

// The dialogs for a guest's accounts, trim, serial log, memory dump and RDP file.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { post, postJson, read } from "../api.ts";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { download, downloadUrl } from "../download.ts";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import type { VmDetails } from "./details.ts";
import { errorText, useDraft } from "./form.tsx";
import { toFormError } from "./rejection.ts";

type Props = DialogBaseProps & { vm: VmDetails };

export const agentPath = (vm: VmDetails, operation = "") => `/v1/vms/${vm.id}/agent${operation && `/${operation}`}`;
export const rethrowForForm = (error: unknown) => Promise.reject(toFormError(error as Error));
const defaultUser = ({ spec }: VmDetails) => spec.first_boot?.user?.name ?? (spec.os === "windows" ? "Administrator" : "root");

/** Reads `path` once. Returns `null` while it loads. */
// eslint-disable-next-line @typescript-eslint/no-unnecessary-type-parameters -- As with `read`, the caller names the schema.
export function useResponse<T>(path: string): T | Error | null {
  const [response, setResponse] = useState<T | Error | null>(null);
  useEffect(() => {
    const controller = new AbortController();
    read<T>(path, controller.signal).then(setResponse, (error: unknown) => controller.signal.aborted || setResponse(error as Error));
    return () => controller.abort();
  }, [path]);
  return response;
}

export function LoadingOrError({ error }: { error: Error | null }) {
  const catalog = useCatalog();
  return error ? <p className="refused">{errorText(error, catalog)}</p> : <p>{catalog.actions.loadingText}</p>;
}

export function SetPasswordDialog({ vm, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const [{ user, password, repeated }, change] = useDraft({ user: defaultUser(vm), password: "", repeated: "" });
  const submit = () =>
    postJson(agentPath(vm, "set-password"), { user: user.trim(), password }).then(
      () => lastCompletedAction.set(props.title),
      rethrowForForm,
    );
  return (
    <Dialog {...props} isReady={user.trim() !== "" && password !== "" && password === repeated} submit={submit}>
      <Field label={texts.user} value={user} change={(user) => change({ user })} autoComplete="off" autoFocus />
      <Field
        label={texts.password}
        value={password}
        change={(password) => change({ password })}
        type="password"
        autoComplete="new-password"
      />
      <Field
        label={texts.repeatPassword}
        value={repeated}
        change={(repeated) => change({ repeated })}
        type="password"
        autoComplete="new-password"
        errorMessage={!password.startsWith(repeated) && texts.passwordsDiffer}
      />
    </Dialog>
  );
}

/** Lists the keys of a user, and then saves the changes. */
export function SshKeysDialog({ vm, ...props }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmGuest;
  const [{ user, added, removed }, change] = useDraft({ user: defaultUser(vm), added: "", removed: [] as string[] });
  const [keys, setKeys] = useState<string[] | null>(null);
  const send = async (operation: string, body = {}) => {
    const response = await postJson<Schema<"GuestSshKeys">>(agentPath(vm, operation), { user: user.trim(), ...body }).catch(rethrowForForm);
    setKeys([...new Set(response.keys)]);
  };
  if (keys === null)
    return (
      <Dialog
        key="user"
        {...props}
        submitLabel={texts.listKeys}
        isReady={user.trim() !== ""}
        submit={() => send("list-ssh-keys").then(() => STAY_OPEN)}
      >
        <Field label={texts.user} value={user} change={(user) => change({ user })} autoFocus />
      </Dialog>
    );
  const hasNewKeys = added.trim() !== "";
  const isPrivate = /PRIVATE KEY|PuTTY-User-Key-File/.test(added);
  const submit = async () => {
    // A removal matches every line with the key, so it would also take a copy that was just added with other options.
    if (removed.length > 0) await send("remove-ssh-keys", { keys: removed });
    change({ removed: [] });
    if (hasNewKeys) await send("add-ssh-keys", { keys: [added] });
    lastCompletedAction.set(props.title);
  };
  return (
    <Dialog
      key="keys"
      {...props}
      submitLabel={catalog.actions.save}
      isReady={(hasNewKeys || removed.length > 0) && !isPrivate}
      submit={submit}
    >
      <p>{keys.length === 0 ? texts.noKeys(user) : texts.keysOf(user)}</p>
      <div className="guest-keys">
        {keys.map((key) => (
          <Checkbox
            key={key}
            label={key}
            value={!removed.includes(key)}
            change={(isKept) => change({ removed: isKept ? removed.filter((it) => it !== key) : [...removed, key] })}
          />
        ))}
      </div>
      <Field
        label={texts.addKeys}
        value={added}
        change={(added) => change({ added })}
        errorMessage={isPrivate && texts.privateKey}
        rows={3}
      />
    </Dialog>
  );
}

export function TrimDialog({ vm, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const format = useFormat();
  const [result, setResult] = useState<Schema<"TrimResponse"> | null>(null);
  if (result)
    return (
      <Dialog key="result" {...props} submitLabel={texts.close} isReadOnly submit={() => Promise.resolve()}>
        {result.filesystems.length === 0 && <p>{texts.nothingTrimmed}</p>}
        <Facts
          entries={result.filesystems.map(
            ({ mountpoint, error, trimmed_bytes }) =>
              [mountpoint, error ?? (typeof trimmed_bytes === "number" ? format.bytes(trimmed_bytes) : texts.trimmed)] as const,
          )}
        />
      </Dialog>
    );
  // `postJson` would lock the dialog for minutes.
  const submit = async () => {
    const response = await post(agentPath(vm, "trim"), {}).catch(rethrowForForm);
    setResult((await response.json()) as Schema<"TrimResponse">);
    return STAY_OPEN;
  };
  return (
    <Dialog key="form" {...props} submit={submit}>
      <p>{texts.trimHelp}</p>
    </Dialog>
  );
}

const scrollToEnd = (element: HTMLElement | null) => element?.scrollIntoView({ block: "end" });

export function SerialLog({ vm, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const log = useResponse<Schema<"SerialLog">>(`/v1/vms/${vm.id}/serial-log`);
  const isLoaded = log !== null && !(log instanceof Error);
  const text = isLoaded ? log.segments.map((it) => `--- ${it.host_name}, seq ${it.seq} ---\n${it.text.trimEnd()}\n`).join("") : "";
  return (
    <Dialog {...props} submitLabel={texts.close} isReadOnly submit={() => Promise.resolve()}>
      {isLoaded ? (
        <div ref={scrollToEnd}>
          {text === "" ? <p>{texts.noSerialLog}</p> : <pre className="guest-output">{text}</pre>}
          {log.unavailable_hosts > 0 && <p className="banner">{texts.incompleteLog(log.unavailable_hosts)}</p>}
          {text !== "" && (
            <Button variant="link" isInline onClick={() => download(new Blob([text]), `${vm.name}-serial.log`)}>
              {texts.download}
            </Button>
          )}
        </div>
      ) : (
        <LoadingOrError error={log} />
      )}
    </Dialog>
  );
}

/** The browser streams the dump to a file, shows its progress, and fails a download that ends early. */
export function MemoryDump({ vm, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const submit = () => {
    downloadUrl(`/v1/vms/${vm.id}/memory-dump`, `${vm.name}.core`);
    return Promise.resolve();
  };
  return (
    <Dialog {...props} submitLabel={texts.download} submit={submit}>
      <p>{texts.dumpHelp}</p>
    </Dialog>
  );
}

export function RdpFile({ vm, ...props }: Props) {
  const texts = useCatalog().vmGuest;
  const file = useResponse<Schema<"RdpFile">>(`/v1/vms/${vm.id}/rdp`);
  const isLoaded = file !== null && !(file instanceof Error);
  const submit = () => {
    if (isLoaded) download(new Blob([file.content], { type: "application/x-rdp" }), `${vm.name}.rdp`);
    return Promise.resolve();
  };
  return (
    <Dialog {...props} submitLabel={texts.download} isReady={isLoaded} submit={submit}>
      {isLoaded ? <p>{texts.rdpHelp(file.address)}</p> : <LoadingOrError error={file} />}
      {isLoaded && file.internal && <p className="banner">{texts.rdpInternal}</p>}
    </Dialog>
  );
}

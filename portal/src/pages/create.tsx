// The form for creating a VM, validated by the cluster as the user types.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type SubmitEvent, useState } from "react";
import { useLocation } from "wouter";
import { item, write } from "../api.ts";
import { useSpareDisks } from "../disks.ts";
import { vmRequest } from "../actions/actions.ts";
import { runAction, lastCompletedAction } from "../actions/run-action.ts";
import { createRequest, type Draft, EMPTY, FIELDS, copySettings } from "../actions/draft.ts";
import { fieldOf, useDryRun } from "../actions/dry-run.tsx";
import { NewVmCluster } from "../clusters/choice.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useUpgrade } from "../machine-type.ts";
import { useNetworkChoices } from "../networks/networks.ts";
import { withDefaultSource } from "../networks/nic-draft.ts";
import { NicForm } from "../networks/nic-form.tsx";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";

/** A longer list is not practical to choose from. */
const MODELS_MAX = 200;

export function CreatePage() {
  const catalog = useCatalog();
  const [, go] = useLocation();
  const [draft, setDraft] = useState<Draft>(EMPTY);
  const [model, setModel] = useState("");
  const [refusal, setRefusal] = useState<Error | null>(null);
  const [isBusy, setBusy] = useState(false);
  const vms = useSignal(site, (it) => it.vms);
  const spare = useSpareDisks();
  const networks = useNetworkChoices();
  const nic = withDefaultSource(draft.nic, networks ?? [], true);
  const machine = useUpgrade(draft.firmware);
  // The API adds no NIC, so a request sent before the networks are loaded would omit the default network.
  const writeRequest = networks && createRequest({ ...draft, nic }, machine);
  // The disk field comes last, so a missing disk is not an error while other fields are empty.
  const { error: foreseen } = useDryRun(draft.disk || draft.iso ? writeRequest : null);
  const error = refusal ?? foreseen;
  const rejectedField = FIELDS[fieldOf(error) ?? ""];
  // Only the bridge field displays NIC errors. Without it, they appear below the form.
  const field = rejectedField === "nic" && nic.source !== "bridge" ? undefined : rejectedField;
  const typed = (name: Exclude<keyof Draft, "nic" | "cluster">) => ({
    value: draft[name],
    change: (value: string) => change({ [name]: value }),
    error: field === name ? error : null,
  });
  const change = (news: Partial<Draft>) => {
    setDraft((before) => ({ ...before, ...news }));
    setRefusal(null);
  };
  const copy = (id: string) => {
    setModel(id);
    if (id) item<VmView>(`/v1/vms/${id}`).then((view) => setDraft((before) => copySettings(before, view)), setRefusal);
  };
  const create = async () => {
    if (!writeRequest) return;
    const { id } = await write(writeRequest);
    lastCompletedAction.set(catalog.actions.did(catalog.actions.create, draft.name));
    go(`/vms/${encodeURIComponent(draft.name.trim())}`);
    if (id !== null && draft.runs === "now")
      await runAction(`vm/${id}`, catalog.actions.did(catalog.actions.vm.start, draft.name), vmRequest(id, "start"));
  };
  const send = (event: SubmitEvent) => {
    event.preventDefault();
    if (isBusy || !writeRequest) return;
    setBusy(true);
    create()
      .catch((error: unknown) => setRefusal(error as Error))
      .finally(() => setBusy(false));
  };
  const texts = catalog.actions.form;
  const models = [...vms.values()].sort((a, b) => byName(a.name, b.name)).slice(0, MODELS_MAX);
  return (
    <Page title={catalog.actions.newVm}>
      <form className="panel create" onSubmit={send} noValidate>
        <Field label={catalog.columns.name} {...typed("name")} isRequired autoFocus />
        <NewVmCluster value={draft.cluster} change={(cluster) => change({ cluster })} />
        {models.length > 0 && (
          <Choice
            label={texts.like}
            value={model}
            change={copy}
            of={[["", texts.likeNone], ...models.map(({ id, name }) => [id, name] as const)]}
          />
        )}
        <Field
          label={texts.disk}
          {...typed("disk")}
          known={spare}
          means={texts.diskMeans}
          placeholder="/var/lib/quorate/images/web1.qcow2"
        />
        <div className="side-by-side">
          <Field label={catalog.columns.memory} type="number" unit="GiB" {...typed("memoryGib")} />
          <Field label={catalog.columns.vcpus} type="number" {...typed("vcpus")} />
        </div>
        {networks && (
          <NicForm
            networks={networks}
            nic={nic}
            change={(nic) => change({ nic })}
            bridgeError={field === "nic" ? error : null}
            isOptional
          />
        )}
        <Choice
          label={texts.runs}
          value={draft.runs}
          change={(runs) => change({ runs })}
          of={[
            ["now", texts.runsNow],
            ["always", texts.runsAlways],
            ["later", texts.runsLater],
          ]}
        />
        <details>
          <summary>{texts.login}</summary>
          <Field label={texts.user} {...typed("user")} means={texts.userMeans} />
          <Field label={texts.sshKey} {...typed("sshKey")} placeholder="ssh-ed25519 AAAA… anna@desk" />
        </details>
        <details>
          <summary>{texts.install}</summary>
          <Field label={texts.iso} {...typed("iso")} means={texts.isoMeans} />
          <div className="side-by-side">
            <Choice
              label={catalog.boots}
              value={draft.firmware}
              change={(firmware) => change({ firmware })}
              of={[
                ["q-uefi-1", "UEFI"],
                ["q-bios-1", "BIOS"],
              ]}
            />
            <Choice
              label={catalog.system}
              value={draft.os}
              change={(os) => change({ os })}
              of={[
                ["other", texts.osOther],
                ["windows", "Windows"],
              ]}
            />
          </div>
        </details>
        {error && field === undefined && <RequestError error={error} />}
        <p className="buttons">
          <Button type="submit" isLoading={isBusy} isAriaDisabled={isBusy || !writeRequest}>
            {draft.runs === "later" ? catalog.actions.create : texts.createAndStart}
          </Button>
          <Button variant="link" onClick={() => go("/vms")}>
            {catalog.actions.cancel}
          </Button>
        </p>
      </form>
    </Page>
  );
}

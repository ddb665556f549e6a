// The dialog for a cluster's memory overcommit, ballooning and KSM.

import { useState } from "react";
import { fieldOf, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { changedFields, type ClusterView, memoryPolicyOf } from "./clusters.ts";
import { patchRequest, U32_MAX } from "./dialogs.tsx";

export function MemoryDialog({ cluster, close }: { cluster: ClusterView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const [initial] = useState({ ...memoryPolicyOf(cluster), percent: cluster.scheduling.memory_overcommit_percent });
  const [{ ballooning, ksm, overcommit }, bind] = useDraft({ ...initial, overcommit: String(initial.percent) });
  const percent = parseIntegerInRange(overcommit, 0, U32_MAX);
  // The API keeps the overcommit in the scheduling policy.
  const scheduling = percent !== null && percent !== initial.percent ? { scheduling: { memory_overcommit_percent: percent } } : null;
  const policy = changedFields<Partial<typeof initial>>(initial, { ballooning, ksm });
  const [overcommitRequest, policyRequest] = [patchRequest(String(cluster.id), scheduling), patchRequest(`${cluster.id}/memory`, policy)];
  const [overcommitCheck, policyCheck] = [useDryRun(overcommitRequest), useDryRun(policyRequest)];
  const error = overcommitCheck.error ?? policyCheck.error;
  const isOvercommitError = fieldOf(error) === "memory overcommit";
  const requests = [overcommitRequest, policyRequest].filter((request) => request !== null);
  const options = Object.entries({ ...(scheduling && { "memory-overcommit": percent }), ...policy });
  const title = texts.memoryOf(cluster.name);
  const submit = async () => {
    await write({ method: "POST", path: `/v1/clusters/${cluster.id}/update`, body: { policies: scheduling, memory: policy } });
    lastCompletedAction.set(title);
  };
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      command={`quorate cluster set ${shellQuote(cluster.name)}${options.map(([name, value]) => ` --${name} ${String(value)}`).join("")}`}
      isReady={percent !== null && requests.length > 0 && !error}
      submit={submit}
      close={close}
    >
      <Field
        label={texts.memoryOvercommit}
        type="number"
        unit="%"
        {...bind("overcommit")}
        error={isOvercommitError ? error : null}
        errorMessage={percent === null && catalog.inventory.wholeNumber}
      />
      <Checkbox label={texts.ballooning} {...bind("ballooning")} help={texts.ballooningHelp} />
      <Checkbox label={texts.ksm} {...bind("ksm")} help={texts.ksmHelp} />
      {error && !isOvercommitError && <RequestError error={error} />}
    </Dialog>
  );
}

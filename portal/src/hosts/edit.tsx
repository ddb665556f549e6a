// The dialog for a host's settings. It sends only the fields that the user has changed.

import { useLocation } from "wouter";
import { splitList, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import type { HostView } from "../views.ts";

const MAX_SPM_PRIORITY = 10;
const NEVER_SPM_PRIORITY = "-1";
const FIELDS = { domain: ["failure domain"], labels: ["label", "labels"], name: ["host name", "name-taken"], address: ["address"] };
const SPM_PRIORITIES = Array.from({ length: MAX_SPM_PRIORITY + 1 }, (_, priority) => String(priority));

export function EditHostDialog({ host, ...dialogProps }: DialogBaseProps & { host: HostView }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const [, navigate] = useLocation();
  const hosts = useSignal(site, (it) => it.hosts);
  const { name, address, failure_domain } = host;
  const initial = { name, address, failure_domain, priority: String(host.spm_priority), labels: host.labels.join(", ") };
  const [draft, bind] = useDraft(initial);
  const changed = changedFields(initial, draft);
  const body = changed && {
    name: changed.name?.trim(),
    address: changed.address?.trim(),
    failure_domain: changed.failure_domain?.trim(),
    ...(changed.priority !== undefined && { spm_priority: Number(changed.priority) }),
    ...(changed.labels !== undefined && { labels: splitList(changed.labels) }),
  };
  const send = async (request: WriteRequest) => {
    await write(request);
    // The old name in the URL would not survive a reload.
    if (body?.name !== undefined) navigate(`/hosts/${host.id}`, { replace: true });
  };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={body && { method: "PATCH", path: `/v1/hosts/${host.id}`, body }}
      // A host supports no dry run of a new name or address, or of several changes.
      skipDryRun
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          <Field
            label={catalog.failureDomain}
            {...bind("failure_domain")}
            suggestions={[...hosts.values()].map((it) => it.failure_domain).filter(Boolean)}
            help={texts.failureDomainHelp}
            errorMessage={errorOf("domain")}
            autoFocus
          />
          <Field label={catalog.labels} {...bind("labels")} help={texts.labelsHelp} errorMessage={errorOf("labels")} />
          <Choice
            label={texts.spmPriority}
            {...bind("priority")}
            options={[[NEVER_SPM_PRIORITY, texts.never], ...SPM_PRIORITIES.map((it) => [it, it] as const)]}
          />
          <div className="side-by-side">
            <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} />
            <Field label={catalog.columns.address} {...bind("address")} errorMessage={errorOf("address")} />
          </div>
          <p className="aside">{texts.identityHelp}</p>
        </>
      )}
    </FormDialog>
  );
}

// The usage and the limits of a cluster or a project, and the dialog that sets a cluster's quota.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import { Field } from "../components/field.tsx";
import { Meter } from "../components/meter.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { changedFields, type QuotaView, type Resource, RESOURCES } from "./clusters.ts";
import { BYTES_PER_MIB, formatLimit, limitOption, parseLimit } from "./limits.ts";

type Quota = Pick<QuotaView, "limits" | "usage">;

function useAmountFormats(): Record<Resource, (amount: number) => string> {
  const format = useFormat();
  return { vcpus: format.number, memory_mib: format.mib, storage_bytes: (bytes) => format.mib(bytes / BYTES_PER_MIB) };
}

export function QuotaAmount({ quota: { limits, usage }, resource }: { quota: Quota; resource: Resource }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const formats = useAmountFormats();
  const [limit, used] = [limits[resource], formats[resource](usage[resource])];
  if (limit === null) return texts.usedWithoutLimit(used);
  return (
    <span className="taken">
      <Meter used={usage[resource]} total={limit} label={texts.resources[resource]} />
      {catalog.usedOf(used, formats[resource](limit))}
    </span>
  );
}

export function QuotaUsage({ quota }: { quota: Quota }) {
  const texts = useCatalog().clusters;
  return (
    <Facts
      entries={RESOURCES.map((resource) => [texts.resources[resource], <QuotaAmount key={resource} quota={quota} resource={resource} />])}
    />
  );
}

/** For a user without a site role: the quotas of the clusters that they have a role on. */
export function MyQuotas() {
  const texts = useCatalog().clusters;
  const quotas = useLiveResource<QuotaView[]>("/v1/quotas").value ?? [];
  const quotasWithLimits = quotas.filter(({ limits }) => RESOURCES.some((resource) => limits[resource] !== null));
  if (quotasWithLimits.length === 0) return null;
  return (
    <div className="cards quotas">
      {quotasWithLimits.map((quota) => (
        <Section key={quota.cluster} title={texts.quotaOf(quota.cluster_name)}>
          <QuotaUsage quota={quota} />
        </Section>
      ))}
    </div>
  );
}

/** The form fields of a quota. `changed` is `null` while they are unchanged or invalid. */
export function useLimitFields(quota: Quota) {
  const texts = useCatalog().clusters;
  const formats = useAmountFormats();
  const [inputs, setInputs] = useState<Partial<Record<Resource, string>>>({});
  const textOf = (resource: Resource) => inputs[resource] ?? formatLimit(resource, quota.limits[resource]);
  const limitOf = (resource: Resource) => (resource in inputs ? parseLimit(resource, textOf(resource)) : quota.limits[resource]);
  const limits = { vcpus: limitOf("vcpus"), memory_mib: limitOf("memory_mib"), storage_bytes: limitOf("storage_bytes") };
  // The request would omit an invalid limit, which removes it.
  const isValid = RESOURCES.every((resource) => limits[resource] !== undefined);
  const changed = isValid ? changedFields<typeof limits>(quota.limits, limits) : null;
  // A number input reports a typing mistake as an empty text, which would remove the limit.
  const fields = RESOURCES.map((resource) => (
    <Field
      key={resource}
      label={resource === "vcpus" ? texts.resources[resource] : `${texts.resources[resource]} (GiB)`}
      value={textOf(resource)}
      change={(text) => setInputs({ ...inputs, [resource]: text })}
      placeholder={texts.unlimited}
      help={texts.inUse(formats[resource](quota.usage[resource]))}
      errorMessage={limits[resource] === undefined && texts.limitSyntax}
    />
  ));
  return { limits, isValid, changed, fields };
}

export function QuotaDialog({ quota, close }: { quota: QuotaView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const { limits: body, changed, fields } = useLimitFields(quota);
  const options = RESOURCES.flatMap((resource) => (changed && resource in changed ? limitOption(resource, body[resource] ?? null) : []));
  const request = { method: "PATCH" as const, path: `/v1/clusters/${quota.cluster}/quota`, body: { ...changed } };
  return (
    <FormDialog
      title={texts.quotaOf(quota.cluster_name)}
      submitLabel={catalog.actions.save}
      {...(changed && { command: `quorate quota set ${shellQuote(quota.cluster_name)} ${options.join(" ")}` })}
      request={changed && request}
      close={close}
    >
      <p className="aside">{texts.quotaHelp}</p>
      {fields}
    </FormDialog>
  );
}

// The form for creating a VM, validated by the cluster as the user types.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type SubmitEvent, useEffect, useMemo, useRef, useState } from "react";
import { useLocation, useSearchParams } from "wouter";
import { vmRequest } from "../actions/actions.ts";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction, runAction } from "../actions/run-action.ts";
import { readItem, type WriteRequest } from "../api.ts";
import { NewVmCluster } from "../clusters/choice.tsx";
import { Checkbox, Choice } from "../components/field.tsx";
import { Page } from "../components/page.tsx";
import { UnsavedInput, useEditTracking } from "../components/unsaved-input.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { NEWEST_MACHINE_VERSION } from "../machine-type.ts";
import { type NetworkView, useNetworkChoices } from "../networks/networks.ts";
import { networkOf, withDefaultSource } from "../networks/nic-draft.ts";
import { NicForm } from "../networks/nic-form.tsx";
import { compareNames, firstSorted } from "../search.ts";
import { useSignal } from "../signal.ts";
import type { TemplateView } from "../storage/templates.tsx";
import { UploadDialog } from "../storage/upload.tsx";
import { site } from "../stream.ts";
import { CloudInitFields } from "../vms/cloud-init-fields.tsx";
import type { VmDetails } from "../vms/details.ts";
import { defaultDomain, FirmwareFields, SizeFields, useActiveDomains, useDiskOptions } from "../vms/fields.tsx";
import { FormCheckbox, type Form, FormError, FieldGroup, Select, FieldSlot, FormText, useDraft, useForm } from "../vms/form.tsx";
import type { JobProgress } from "../vms/jobs.ts";
import { EMPTY_NEW_VM, errorFieldsOf, missingField, type NewVmDraft, buildVmPlan, draftFromVm } from "../vms/new-vm.ts";
import { PLACEHOLDER_DISK_PATH } from "../vms/planned-disk.ts";
import { LeftoverObjects, Progress } from "../vms/progress.tsx";
import { type CreatedObject, createVm, diskDryRun, PartialFailure, type ProvisionPlan } from "../vms/provision.ts";
import { DriverIsoField, type Inventory, draftForSource, SourceFields } from "../vms/source-fields.tsx";
import { FieldSyntaxError, catchSyntaxError } from "../vms/syntax.ts";
import { useManageAvailability } from "../projects/membership.ts";

/** A longer list is not practical to choose from. */
const MAX_SOURCE_VMS = 200;

export function CreatePage() {
  const catalog = useCatalog();
  const { value, error } = useLiveResource<TemplateView[]>("/v1/templates");
  const [templates, domains, networks] = [value ?? (error && []), useActiveDomains(), useNetworkChoices()];
  const [iso, image] = [useDiskOptions("iso"), useDiskOptions("image")];
  // The defaults depend on these lists.
  const inventory = templates && iso && image && domains && { templates, media: { iso, image }, defaultStorage: defaultDomain(domains) };
  return (
    <Page title={catalog.actions.newVm}>
      {inventory && networks ? <CreateForm inventory={inventory} networks={networks} /> : <p>{catalog.actions.loadingText}</p>}
    </Page>
  );
}

function initialDraft(inventory: Inventory, searchParams: URLSearchParams, canCopyImages: boolean): NewVmDraft {
  const linkedSource = (["iso", "image"] as const).find((source) => searchParams.has(source));
  if (linkedSource)
    return { ...EMPTY_NEW_VM, ...draftForSource(linkedSource, inventory), medium: `disk:${searchParams.get(linkedSource) ?? ""}` };
  const hasOnlyImages = canCopyImages && inventory.media.image.length > 0 && inventory.media.iso.length === 0;
  const source = inventory.templates.length > 0 ? "template" : hasOnlyImages ? "image" : "iso";
  return { ...EMPTY_NEW_VM, ...draftForSource(source, inventory, searchParams.get("template") ?? undefined) };
}

function CreateForm({ inventory, networks }: { inventory: Inventory; networks: readonly NetworkView[] }) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const [, navigate] = useLocation();
  const [searchParams] = useSearchParams();
  const canCopyImages = useManageAvailability() === "possible";
  const [draft, changeDraft] = useDraft(() => initialDraft(inventory, searchParams, canCopyImages));
  const [isUploading, setUploading] = useState(false);
  const { isEdited, listeners } = useEditTracking();
  const creation = useCreation();
  const change = (changes: Partial<NewVmDraft>) => {
    changeDraft(changes);
    creation.setError(null);
  };
  const nic = withDefaultSource(draft.nic, networks, false);
  const isOnOverlay = networks.some(({ name, kind }) => kind === "overlay" && name === networkOf(nic.source));
  const machine = `q-${draft.firmware}-${NEWEST_MACHINE_VERSION}`;
  const missing = missingField(draft);
  const [plan, syntaxError] = catchSyntaxError(() => buildVmPlan(draft, { nic, isOnOverlay, machine }));
  const planToCheck = missing === null && !creation.isBusy ? plan : null;
  const vmCheck = useDryRun(planToCheck?.request(PLACEHOLDER_DISK_PATH) ?? null);
  const diskCheck = useDryRun(planToCheck && diskDryRun(planToCheck));
  const form = useForm(draft, change, creation.error ?? syntaxError ?? vmCheck.error ?? diskCheck.error, errorFieldsOf(draft));
  const formElement = useRef<HTMLFormElement>(null);
  // The button is far below most fields.
  useEffect(() => {
    if (creation.error) formElement.current?.querySelector<HTMLElement>("[data-rejected] :is(input, select, textarea)")?.focus();
  }, [creation.error]);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (missing !== null) creation.setError(new FieldSyntaxError(missing, missing === "upload" ? "upload" : "value"));
    else if (!plan) creation.setError(syntaxError);
    else if (!creation.isBusy) void creation.run(plan, draft.startMode);
  };
  const isFromTemplate = draft.source === "template";
  return (
    <>
      <UnsavedInput isEdited={() => isEdited() && !creation.isBusy} />
      <form ref={formElement} className="panel create" onSubmit={submit} {...listeners} noValidate>
        <FormText form={form} name="name" label={catalog.columns.name} isRequired autoFocus />
        <FieldSlot form={form} name="cluster">
          <NewVmCluster value={draft.cluster} change={(cluster) => change({ cluster })} />
        </FieldSlot>
        <SourceFields form={form} inventory={inventory} upload={() => setUploading(true)} />
        {!isFromTemplate && <CopySettings change={change} onError={creation.setError} />}
        <SizeFields form={form} />
        {isFromTemplate && <FormCheckbox form={form} name="keepsNics" label={texts.keepNics} />}
        {!(isFromTemplate && draft.keepsNics) && (
          <FieldSlot form={form} name="nic">
            <NicForm networks={networks} nic={nic} change={(nic) => change({ nic })} isOptional />
          </FieldSlot>
        )}
        <RunFields form={form} />
        {!isFromTemplate && (
          <FieldGroup title={texts.firmwareAndOs}>
            <FirmwareFields form={form} />
            <DriverIsoField form={form} />
          </FieldGroup>
        )}
        <CloudInitFields form={form} nics={isFromTemplate && draft.keepsNics ? [] : ["net0"]} isFromTemplate={isFromTemplate} />
        <FormError form={form} />
        <LeftoverObjects leftovers={creation.leftovers} change={creation.setLeftovers} />
        {creation.job && <Progress job={creation.job} />}
        <p className="buttons">
          <Button type="submit" isLoading={creation.isBusy} isAriaDisabled={creation.isBusy}>
            {draft.startMode === "later" ? catalog.actions.create : texts.createAndStart}
          </Button>
          <Button variant="link" onClick={() => navigate("/vms")}>
            {creation.isBusy ? texts.continueInBackground : catalog.actions.cancel}
          </Button>
        </p>
      </form>
      {isUploading && (
        <UploadDialog
          title={catalog.storage.upload}
          submitLabel={catalog.storage.upload}
          close={() => setUploading(false)}
          onUploaded={(id, format) => {
            const source = format === "iso" ? "iso" : "image";
            change({ ...(source !== draft.source && draftForSource(source, inventory)), medium: `disk:${id}` });
          }}
        />
      )}
    </>
  );
}

/** Creates the VM, opens its page and starts it. */
function useCreation() {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const [isBusy, setBusy] = useState(false);
  const [job, setJob] = useState<JobProgress | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const [leftovers, setLeftovers] = useState<readonly CreatedObject[]>([]);
  const isMounted = useRef(true);
  useEffect(() => {
    isMounted.current = true;
    return () => void (isMounted.current = false);
  }, []);
  const run = async (plan: ProvisionPlan, startMode: NewVmDraft["startMode"]) => {
    setBusy(true);
    setError(null);
    try {
      const id = await createVm(plan, setJob);
      lastCompletedAction.set(catalog.actions.did(catalog.actions.create, plan.vmName));
      if (isMounted.current) navigate(`/vms/${encodeURIComponent(plan.vmName)}`);
      // The run strategy comes last, because a clone cannot be created with one.
      const runAlwaysRequest: WriteRequest = { method: "PATCH", path: `/v1/vms/${id}`, body: { run_strategy: "Always" } };
      const description = catalog.actions.did(catalog.actions.vm.start, plan.vmName);
      if (startMode !== "later")
        await runAction(`vm/${id}`, description, startMode === "always" ? runAlwaysRequest : vmRequest(id, "start"));
    } catch (error) {
      setError(error instanceof PartialFailure ? error.reason : (error as Error));
      if (error instanceof PartialFailure) setLeftovers((before) => [...before, ...error.remaining]);
      setBusy(false);
      setJob(null);
    }
  };
  return { run, isBusy, job, error, setError, leftovers, setLeftovers };
}

function CopySettings({ change, onError }: { change: (settings: Partial<NewVmDraft>) => void; onError: (error: Error) => void }) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const sourceVms = useMemo(() => firstSorted([...vms.values()], (a, b) => compareNames(a.name, b.name), MAX_SOURCE_VMS).rows, [vms]);
  const [sourceVm, setSourceVm] = useState("");
  const copy = (id: string) => {
    setSourceVm(id);
    if (id) readItem<VmDetails>(`/v1/vms/${id}`).then((view) => change(draftFromVm(view)), onError);
  };
  if (sourceVms.length === 0) return null;
  const options = sourceVms.map(({ id, name }) => [id, name] as const);
  return <Choice label={catalog.vmForm.copySettings} value={sourceVm} change={copy} options={[["", catalog.none], ...options]} />;
}

function RunFields({ form }: { form: Form<NewVmDraft> }) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const { source, ha } = form.draft;
  const choices = { "": texts.asInTemplate, yes: catalog.yes, no: catalog.no };
  return (
    <>
      {source === "template" ? (
        <Select form={form} name="ha" label={catalog.highlyAvailable} options={Object.entries(choices)} />
      ) : (
        <Checkbox
          label={catalog.highlyAvailable}
          help={texts.haHelp}
          value={ha === "yes"}
          change={(on) => form.change({ ha: on ? "yes" : "no" })}
        />
      )}
      <Select form={form} name="startMode" label={texts.runs} options={Object.entries(texts.runChoices)} />
    </>
  );
}

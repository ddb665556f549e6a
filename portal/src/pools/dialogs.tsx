// The dialogs that create or edit a pool, and that take one of its VMs.

import { useLocation } from "wouter";
import { isNameTaken, parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { poolPath, type PoolView } from "./pools.ts";

const FIELDS = { name: ["pool name"], size: ["size"] };
/** The largest number that the request can carry. The host enforces the real limit. */
const U32_MAX = 2 ** 32 - 1;

interface Props {
  title: string;
  pool: PoolView | null;
  /** A new pool must not have the name of one of these. */
  existingPools: readonly PoolView[];
  close: () => void;
}

export function PoolDialog({ title, pool, existingPools, close }: Props) {
  const catalog = useCatalog();
  const texts = catalog.pools;
  const templates = useLiveResource<{ name: string; version: number }[]>("/v1/templates").value?.map((it) => `${it.name}@${it.version}`);
  const [draft, bind] = useDraft({
    name: pool?.name ?? "",
    template: pool?.template ?? "",
    size: String(pool?.size ?? 1),
    prestarted: String(pool?.prestarted ?? 0),
    stateless: pool?.stateless ?? false,
    keepsTpm: false,
  });
  const name = draft.name.trim();
  const isTaken = isNameTaken(name, existingPools);
  const [size, prestarted] = [parseIntegerInRange(draft.size, 0, U32_MAX), parseIntegerInRange(draft.prestarted, 0, U32_MAX)];
  const isComplete = name && !isTaken && draft.template && size !== null && prestarted !== null;
  const definition = isComplete ? { template: draft.template, size, prestarted, stateless: draft.stateless } : null;
  const body = definition && pool ? changedFields<typeof definition>(pool, definition) : definition;
  const choices = (templates ?? (pool ? [pool.template] : [])).map((it) => [it, it] as const);
  return (
    <FormDialog
      title={title}
      submitLabel={pool ? catalog.actions.save : catalog.actions.create}
      request={body && { method: "PUT", path: poolPath(name), body: { ...body, ...(draft.keepsTpm && { keep_tpm: true }) } }}
      fields={FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          {!pool && (
            <Field
              label={catalog.columns.name}
              {...bind("name")}
              errorMessage={isTaken ? catalog.admin.nameTaken : errorOf("name")}
              isRequired
              autoFocus
            />
          )}
          <Choice label={texts.template} {...bind("template")} options={pool ? choices : [["", texts.selectTemplate], ...choices]} />
          {templates?.length === 0 && <p className="aside">{texts.noTemplates}</p>}
          <Field
            label={texts.size}
            type="number"
            {...bind("size")}
            help={texts.sizeHelp}
            errorMessage={size === null ? texts.countSyntax : errorOf("size")}
          />
          <Field
            label={texts.prestarted}
            type="number"
            {...bind("prestarted")}
            help={texts.prestartedHelp}
            errorMessage={prestarted === null && texts.countSyntax}
          />
          <Checkbox label={texts.stateless} {...bind("stateless")} help={texts.statelessHelp} />
          {!pool && <Checkbox label={catalog.vmForm.keepTpm} {...bind("keepsTpm")} help={catalog.vmForm.keepTpmHelp} />}
        </>
      )}
    </FormDialog>
  );
}

export function TakeVmDialog({ pool, close }: { pool: PoolView; close: () => void }) {
  const texts = useCatalog().pools;
  const [, navigate] = useLocation();
  const send = async (request: WriteRequest) => navigate(`/vms/${(await write(request)).id ?? ""}`);
  return (
    <FormDialog
      title={texts.takeFrom(pool.name)}
      submitLabel={texts.take}
      request={{ method: "POST", path: `${poolPath(pool.name)}/take` }}
      send={send}
      close={close}
    >
      <p>
        {texts.takeHelp} {pool.stateless && texts.statelessHelp}
      </p>
    </FormDialog>
  );
}

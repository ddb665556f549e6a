// The dialogs for an existing storage domain.

import { useState } from "react";
import { parseIntegerInRange, splitList, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { changedFields } from "../clusters/clusters.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { domainPath, type DomainView, iscsiOf, isOnCeph } from "./domain-view.ts";
import { parsePortals, PortalsField } from "./iscsi.tsx";

type Props = DialogBaseProps & { domain: DomainView };

const GIB = 2 ** 30;

export function EditDomainDialog({ domain, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.domains;
  // Only changed fields are sent, so the rounding of this value never reaches the host.
  const criticalGib = typeof domain.critical_bytes === "number" ? String(Number((domain.critical_bytes / GIB).toFixed(3))) : "";
  const initial = {
    name: domain.name,
    warning: String(domain.warning_percent),
    critical: criticalGib,
    required: domain.required,
    password: "",
  };
  const [draft, bind] = useDraft(initial);
  const changed = changedFields(initial, draft);
  const warning = parseIntegerInRange(draft.warning, 0, 100);
  const critical = /^\d{1,6}(\.\d+)?$/.test(draft.critical) ? Math.round(Number(draft.critical) * GIB) : null;
  const isCriticalInvalid = changed?.critical !== undefined && critical === null;
  const body = changed && {
    name: changed.name?.trim(),
    required: changed.required,
    password: changed.password,
    ...(changed.warning !== undefined && { warning_percent: warning }),
    ...(changed.critical !== undefined && { critical_bytes: critical }),
  };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={body && warning !== null && !isCriticalInvalid ? { method: "PATCH", path: domainPath(domain), body } : null}
      fields={{ name: ["storage domain name", "name-taken"] }}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
          <Field
            label={texts.warning}
            type="number"
            unit="%"
            {...bind("warning")}
            help={texts.warningHelp}
            errorMessage={warning === null && catalog.admin.wholeNumber(0, 100)}
          />
          <Field
            label={texts.critical}
            type="number"
            unit="GiB"
            {...bind("critical")}
            help={texts.criticalHelp}
            errorMessage={isCriticalInvalid && texts.criticalSyntax}
          />
          <Checkbox label={texts.required} {...bind("required")} help={texts.requiredHelp} />
          {(isOnCeph(domain) || iscsiOf(domain)?.user) && (
            <Field
              label={isOnCeph(domain) ? texts.cephKey : catalog.storage.chapPassword}
              type="password"
              autoComplete="new-password"
              {...bind("password")}
              help={texts.passwordHelp}
            />
          )}
        </>
      )}
    </FormDialog>
  );
}

export function AddLunsDialog({ domain, ...dialogProps }: Props) {
  const texts = useCatalog().storage;
  const [text, setText] = useState("");
  const luns = splitList(text);
  return (
    <FormDialog
      {...dialogProps}
      request={luns.length > 0 ? { method: "POST", path: `${domainPath(domain)}/luns`, body: { luns } } : null}
      fields={{ luns: ["lun", "storage-failed"] }}
    >
      {(errorOf) => (
        <Field
          label={texts.luns}
          value={text}
          change={setText}
          help={iscsiOf(domain) ? texts.iscsiLunsMean : texts.lunsMean}
          errorMessage={errorOf("luns")}
          isRequired
          autoFocus
        />
      )}
    </FormDialog>
  );
}

export function PortalsDialog({ domain, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const [text, setText] = useState(splitList(iscsiOf(domain)?.portal ?? "").join(", "));
  const portals = parsePortals(text);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={portals.length > 0 ? { method: "PUT", path: `${domainPath(domain)}/portals`, body: { portals } } : null}
      fields={{ portals: ["portal", "address"] }}
    >
      {(errorOf) => <PortalsField value={text} change={setText} errorMessage={errorOf("portals")} />}
    </FormDialog>
  );
}

export function DeleteDomainDialog({ domain, ...dialogProps }: Props) {
  const texts = useCatalog().domains;
  const [force, setForce] = useState(false);
  return (
    <FormDialog {...dialogProps} isDestructive request={{ method: "DELETE", path: domainPath(domain), body: { force } }}>
      <p>{texts.deleteWarning(domain.disks)}</p>
      <Checkbox label={texts.force} value={force} change={setForce} help={texts.forceDeleteHelp} />
    </FormDialog>
  );
}

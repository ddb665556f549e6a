// The table of direct LUNs, and the dialog that registers or changes one.

import { useState } from "react";
import { TableSection } from "../admin/admin-table.tsx";
import { useDraft } from "../admin/draft.ts";
import { NameLinks } from "../admin/name-links.tsx";
import type { WriteRequest } from "../api.ts";
import { Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "./dialogs.tsx";
import { parsePortals, PortalsField } from "./iscsi.tsx";

type Lun = Schema<"LunView">;

const LUNS_PATH = "/v1/luns";
const FIELDS = { name: ["name-taken", "LUN name"], wwid: ["wwid"], portals: ["portal"], target: ["iSCSI target"], user: ["CHAP user"] };

export function LunTable() {
  const catalog = useCatalog();
  const texts = catalog.directLuns;
  return (
    <TableSection<Lun>
      id="direct-luns"
      label={texts.title}
      headerActions={<DialogButton text={texts.register} dialog={(props) => <LunDialog {...props} lun={null} />} />}
      rows={useLiveResource<Lun[]>(LUNS_PATH)}
      empty={texts.empty}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: "WWID", value: (it) => it.wwid },
        { title: catalog.storage.size, value: (it) => it.bytes ?? undefined, format: "bytes" },
        { title: catalog.vms, cell: (it) => <NameLinks page="/vms" names={it.vms} /> },
        { title: texts.target, value: (it) => it.iscsi?.target },
        { title: catalog.metadata.description, value: (it) => it.description, isSecondary: true },
      ]}
      edit={(lun, props) => <LunDialog {...props} lun={lun} />}
      deletion={{
        warning: texts.deleteWarning,
        request: (it) => ({ method: "DELETE", path: `${LUNS_PATH}/${it.id}` }),
        command: (it) => `quorate lun delete ${shellQuote(it.name)}`,
        disabledReason: (it) => it.vms.length > 0 && texts.attached,
      }}
    />
  );
}

/** Saving a LUN that only a VM's definition has registers it. */
function LunDialog({ lun, ...dialogProps }: DialogBaseProps & { lun: Lun | null }) {
  const catalog = useCatalog();
  const texts = catalog.directLuns;
  const [initial] = useState({
    name: lun?.is_registered ? lun.name : "",
    wwid: lun?.wwid ?? "",
    description: lun?.description ?? "",
    portals: lun?.iscsi?.portal.replaceAll(",", ", ") ?? "",
    target: lun?.iscsi?.target ?? "",
    user: lun?.iscsi?.user ?? "",
    password: "",
  });
  const [draft, bind] = useDraft(initial);
  const [name, wwid, target, user] = [draft.name.trim(), draft.wwid.trim(), draft.target.trim(), draft.user.trim()];
  const portals = parsePortals(draft.portals);
  const iscsi = portals.length > 0 || target || user ? { portal: portals.join(","), target, user: user || null } : null;
  const needsPassword = user !== "" && user !== initial.user;
  const isComplete = name && wwid && (!iscsi || (portals.length > 0 && target)) && (!needsPassword || draft.password);
  const body = { name, description: draft.description, iscsi, ...(draft.password && { password: draft.password }) };
  const request: WriteRequest = lun?.is_registered
    ? { method: "PATCH", path: `${LUNS_PATH}/${lun.id}`, body: { ...body, remove_iscsi: !iscsi } }
    : { method: "POST", path: LUNS_PATH, body: { ...body, wwid } };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={lun ? catalog.actions.save : catalog.actions.create}
      request={isComplete ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
          {!lun && <Field label="WWID" {...bind("wwid")} help={texts.wwidHelp} errorMessage={errorOf("wwid")} isRequired />}
          <Field label={catalog.metadata.description} {...bind("description")} />
          <Field label={texts.target} {...bind("target")} help={texts.targetHelp} errorMessage={errorOf("target")} />
          {iscsi && (
            <>
              <PortalsField {...bind("portals")} errorMessage={errorOf("portals")} />
              <div className="side-by-side">
                <Field label={catalog.storage.chapUser} {...bind("user")} errorMessage={errorOf("user")} />
                <Field
                  label={catalog.storage.chapPassword}
                  {...bind("password")}
                  type="password"
                  autoComplete="new-password"
                  isRequired={needsPassword}
                />
              </div>
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

// The security group that every NIC on a network must have.

import { useState } from "react";
import { Choice } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { networkApiPath } from "./networks.ts";
import { GROUPS_API_PATH, type SecurityGroupView } from "./security-groups.ts";

export function RequiredGroup({ network }: { network: string }) {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const path = `${networkApiPath(network)}/required-group`;
  const { value } = useLiveResource<Schema<"RequiredGroup">>(path);
  if (!value) return null;
  return (
    <Section
      title={texts.requiredGroup}
      headerActions={
        <DialogButton text={texts.selectGroup} dialog={(props) => <GroupDialog {...props} path={path} current={value.group ?? ""} />} />
      }
    >
      <p>{value.group ?? catalog.none}</p>
    </Section>
  );
}

function GroupDialog({ path, current, ...dialogProps }: DialogBaseProps & { path: string; current: string }) {
  const catalog = useCatalog();
  const groups = useLiveResource<SecurityGroupView[]>(GROUPS_API_PATH).value ?? [];
  const [group, setGroup] = useState(current);
  return (
    <FormDialog {...dialogProps} request={group === current ? null : { method: "PUT", path, body: { group: group || null } }}>
      <Choice
        label={catalog.traffic.requiredGroup}
        value={group}
        change={setGroup}
        options={[["", catalog.none], ...groups.map(({ name }) => [name, name] as const)]}
      />
    </FormDialog>
  );
}

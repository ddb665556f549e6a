// Turns the reservations of a block or Ceph domain on or off, and lists the registration of each host.

import { useState } from "react";
import { Checkbox } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { domainPath, type DomainView, isOnCeph } from "./domain-view.ts";

export function ReservationsDialog({ domain, ...dialogProps }: DialogBaseProps & { domain: DomainView }) {
  const catalog = useCatalog();
  const texts = isOnCeph(domain) ? { ...catalog.storage, ...catalog.domains.blocklisting } : catalog.storage;
  const path = `${domainPath(domain)}/reservations`;
  const current = useLiveResource<Schema<"DomainReservations">>(path).value;
  const [edited, setEdited] = useState<boolean | null>(null);
  const enabled = edited ?? current?.enabled ?? false;
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={current && enabled !== current.enabled ? { method: "PUT", path, body: { enabled } } : null}
    >
      <Checkbox label={texts.useReservations} value={enabled} change={setEdited} help={texts.reservationsHelp} />
      {current?.enabled && (
        <>
          <p>{current.reserved ? texts.isReserved : texts.isNotReserved}</p>
          <ul>
            {current.hosts.map(({ host, status, error }) => (
              <li key={host}>
                {host}: {texts.registration(status)} {error && <span className="refused">{error}</span>}
              </li>
            ))}
          </ul>
        </>
      )}
    </FormDialog>
  );
}

// The dialog that lists the packets that the security groups of a NIC have dropped.

import { Dialog } from "../components/dialog.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import type { Schema } from "../schemas.ts";
import { LoadingOrError, useResponse } from "../vms/guest-access.tsx";
import type { NicDialogProps } from "./nic-policy.tsx";

type DroppedPackets = Schema<"DroppedPackets">;

const PAGE_SIZE = 10;

export function DropLogDialog({ vm, nic, close }: NicDialogProps) {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const log = useResponse<{ items: DroppedPackets[] }>(`/v1/vms/${vm.id}/dropped-packets`);
  return (
    <Dialog
      title={`${texts.dropLog}: ${nic.id}`}
      submitLabel={catalog.vmGuest.close}
      isReadOnly
      command={`quorate security-group log ${shellQuote(vm.name)}`}
      submit={() => Promise.resolve()}
      close={close}
    >
      <p className="aside">{texts.dropLogHelp}</p>
      {log === null || log instanceof Error ? (
        <LoadingOrError error={log} />
      ) : (
        <DataTable<DroppedPackets>
          id="dropped-packets"
          label={texts.dropLog}
          rows={log.items.filter((it) => it.nic === nic.id)}
          keyOf={(it) => [it.direction, it.protocol, it.source, it.destination, it.port].join(" ")}
          empty={texts.noDrops}
          sort="none"
          pageSize={PAGE_SIZE}
          columns={[
            { title: texts.source, value: (it) => it.source },
            { title: texts.destination, value: (it) => it.destination },
            { title: texts.port, value: (it) => [it.protocol, it.port].filter((part) => part !== null).join(" ") },
            { title: texts.packets, value: (it) => it.packets, format: "number" },
            { title: texts.direction, value: (it) => texts.directions[it.direction], isSecondary: true },
            { title: texts.firstDrop, value: (it) => it.since, format: "time", isSecondary: true },
          ]}
        />
      )}
    </Dialog>
  );
}

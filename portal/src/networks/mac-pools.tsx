// The MAC pool of each cluster, and the dialog that edits its ranges.

import { useState } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { clusterPage } from "../page-paths.ts";
import { shellQuote } from "../sanitize.ts";
import type { MacPoolView } from "./networks.ts";
import { AddressUsage } from "./status.tsx";
import { formatAddressRange, parseMacRanges } from "./syntax.ts";

/** Reading the pools needs a role on the site. */
export function MacPools() {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <TableSection<MacPoolView>
      id="mac-pools"
      label={texts.macPools}
      rows={useLiveResource<MacPoolView[]>("/v1/mac-pools")}
      columns={[
        linkColumn(catalog.cluster, (it) => it.cluster_name, clusterPage),
        { title: texts.macRanges, value: (it) => it.ranges.map(formatAddressRange).join(", ") || texts.noMacPool },
        { title: texts.usage, value: (it) => it.used_addresses, cell: (it) => it.ranges.length > 0 && <AddressUsage usage={it} /> },
      ]}
      edit={(it, { close }) => <MacPoolDialog pool={it} close={close} />}
    />
  );
}

function MacPoolDialog({ pool, close }: { pool: MacPoolView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const initial = pool.ranges.map(formatAddressRange);
  const [text, setText] = useState(initial.join(", "));
  const ranges = parseMacRanges(text);
  const newRangesText = ranges?.map(formatAddressRange).join();
  const isChanged = newRangesText !== undefined && newRangesText !== initial.join();
  const writeRequest: WriteRequest = { method: "PUT", path: `/v1/mac-pools/${pool.cluster}`, body: { ranges } };
  const { error } = useDryRun(isChanged ? writeRequest : null);
  const title = texts.editMacPool(pool.cluster_name);
  const subcommand = isChanged && newRangesText === "" ? "delete" : `set ${ranges?.length ? newRangesText : "FIRST-LAST"}`;
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      isReady={isChanged && !error}
      command={`quorate network mac-pool ${subcommand} --cluster ${shellQuote(pool.cluster_name)}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p className="aside">{texts.macPoolHelp}</p>
      <Field
        label={texts.macRanges}
        value={text}
        change={setText}
        placeholder="56:6f:00:00:00:00-56:6f:00:00:ff:ff"
        help={texts.macRangesHelp}
        errorMessage={ranges === null && texts.macRangesSyntax}
        autoFocus
      />
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

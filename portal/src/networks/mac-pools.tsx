// The MAC pool of each cluster, and the dialog that edits its ranges.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { MacPoolView } from "./networks.ts";
import { AddressUsage } from "./status.tsx";
import { formatMacRange, parseMacRanges } from "./syntax.ts";

/** Reading the pools needs a role on the site. */
export function MacPools() {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [edited, setEdited] = useState<MacPoolView | null>(null);
  return (
    <Section title={texts.macPools}>
      <Entries of={useItem<MacPoolView[]>("/v1/mac-pools")} none={catalog.none} text={({ cluster_name }) => cluster_name}>
        {(pool) => (
          <li key={pool.cluster}>
            <span>{texts.cluster(pool.cluster_name)}</span>
            <span>{pool.ranges.map(formatMacRange).join(", ") || texts.noMacPool}</span>
            {pool.ranges.length > 0 ? <AddressUsage of={pool} /> : <span />}
            <div>
              <ActionButton
                hideIfDenied
                variant="plain"
                icon={<EditIcon />}
                aria-label={texts.editMacPool(pool.cluster_name)}
                onClick={() => setEdited(pool)}
              />
            </div>
          </li>
        )}
      </Entries>
      {edited && <MacPoolDialog pool={edited} close={() => setEdited(null)} />}
    </Section>
  );
}

function MacPoolDialog({ pool, close }: { pool: MacPoolView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const initial = pool.ranges.map(formatMacRange);
  const [text, setText] = useState(initial.join(", "));
  const ranges = parseMacRanges(text);
  const wanted = ranges?.map(formatMacRange).join();
  const isChanged = wanted !== undefined && wanted !== initial.join();
  const writeRequest: WriteRequest = { method: "PUT", path: `/v1/mac-pools/${pool.cluster}`, body: { ranges } };
  const { error } = useDryRun(isChanged ? writeRequest : null);
  const title = texts.editMacPool(pool.cluster_name);
  const verb = isChanged && wanted === "" ? "delete" : `set ${ranges?.length ? wanted : "FIRST-LAST"}`;
  return (
    <Dialog
      title={title}
      does={catalog.actions.save}
      isReady={isChanged && !error}
      command={`quorate mac-pool ${verb} --cluster ${shellQuote(pool.cluster_name)}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p className="aside">{texts.macPoolHelp}</p>
      <Field
        label={texts.macRanges}
        value={text}
        change={setText}
        placeholder="56:6f:00:00:00:00-56:6f:00:00:ff:ff"
        means={texts.macRangesHelp}
        syntaxError={ranges === null && texts.macRangesSyntax}
        autoFocus
      />
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

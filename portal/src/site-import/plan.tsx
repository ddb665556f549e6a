// The second step of a site import: the review of the plan, its edits, and `apply`.

import { TextInput } from "@patternfly/react-core/dist/esm/components/TextInput";
import { useLocation } from "wouter";
import { statusColumn } from "../admin/columns.tsx";
import { TextWithCommands } from "../components/command.tsx";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox } from "../components/field.tsx";
import { Facts, Section } from "../components/page.tsx";
import { type Column, DataTable } from "../components/table/data-table.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { type Plan, SITE_IMPORT_PAGE, startRun } from "./runs.ts";

type PlannedObject = Plan["objects"][number];
type Mapping = Plan["mappings"][number];

interface Props {
  plan: Plan;
  change: (plan: Plan) => void;
}

const TONES = { kept: "good", changed: "warning", dropped: "bad" } as const;
const PAGE_SIZE = 20;

const keyOf = ({ kind, id }: { kind: string; id: string }) => `${kind}/${id}`;
const isImported = ({ skip, result }: PlannedObject) => !skip && result !== "dropped";

export const kindName = (kind: string, { siteImport }: Catalog) => siteImport.kinds[kind] ?? kind.replaceAll("_", " ");

export function PlanReview({ disabledReason, ...props }: Props & { disabledReason: string | false }) {
  const texts = useCatalog().siteImport;
  const steps = props.plan.manual_steps ?? [];
  return (
    <>
      <Summary {...props} disabledReason={disabledReason} />
      {steps.length > 0 && (
        <Section title={texts.manualSteps}>
          <ul className="transfer-notices">
            {steps.map((step, index) => (
              <li key={index}>
                <TextWithCommands text={step} />
              </li>
            ))}
          </ul>
        </Section>
      )}
      <MappingTable {...props} />
      <PlannedObjectTable {...props} />
    </>
  );
}

function Summary({ plan, change, disabledReason }: Props & { disabledReason: string | false }) {
  const catalog = useCatalog();
  const texts = catalog.siteImport;
  const format = useFormat();
  const [, navigate] = useLocation();
  const imported = plan.objects.filter(isImported);
  const vms = imported.filter(({ kind }) => kind === "vm");
  const count = (result: PlannedObject["result"]) => plan.objects.filter((it) => it.result === result && !it.skip).length;
  const skipped = plan.objects.filter((it) => it.skip).length;
  const bytes = imported.reduce((sum, it) => sum + (it.copy_bytes ?? 0), 0);
  const slowest = vms.reduce<PlannedObject | null>((max, it) => ((it.downtime_s ?? 0) > (max?.downtime_s ?? 0) ? it : max), null);
  const apply = () => startRun("apply", { plan }).then(() => navigate(`${SITE_IMPORT_PAGE}/vms`));
  const button = (
    <DialogButton
      text={texts.applyPlan}
      variant="primary"
      disabledReason={disabledReason || (plan.mappings.some(({ target }) => target.trim() === "") && texts.needsTargets)}
      dialog={(props) => (
        <Dialog {...props} submit={apply}>
          <p>{texts.applyHelp(imported.length, vms.length)}</p>
        </Dialog>
      )}
    />
  );
  return (
    <Section title={texts.summary} headerActions={button}>
      <Facts
        entries={[
          [texts.engine, plan.source],
          [texts.objects, texts.totals(count("kept"), count("changed"), count("dropped"), skipped)],
          [catalog.vms, format.number(vms.length)],
          [texts.dataToCopy, format.bytes(bytes)],
          slowest && [texts.longestDowntime, texts.downtimeOf(downtimeText(slowest, catalog), slowest.name, plan.assumed_rate_mib)],
          [texts.sourceChanges, texts.changedObjects(imported.filter((it) => it.source_changes?.length).length)],
        ]}
      />
      <div className="site-import-form">
        <Checkbox
          label={texts.enableIncremental}
          help={texts.enableIncrementalHelp}
          value={plan.enable_incremental_backup}
          change={(value) => change({ ...plan, enable_incremental_backup: value })}
        />
      </div>
    </Section>
  );
}

const downtimeText = ({ downtime_s }: PlannedObject, { tasks }: Catalog) => (downtime_s == null ? "" : tasks.durationOf(downtime_s * 1000));

function MappingTable({ plan, change }: Props) {
  const catalog = useCatalog();
  const texts = catalog.siteImport;
  const setTarget = (row: Mapping, target: string) =>
    change({ ...plan, mappings: plan.mappings.map((it) => (keyOf(it) === keyOf(row) ? { ...it, target } : it)) });
  const columns: Column<Mapping>[] = [
    { title: texts.onSource, value: (it) => it.name },
    { title: texts.kind, value: (it) => kindName(it.kind, catalog), filter: true },
    {
      title: texts.onSite,
      cell: (it) => (
        <TextInput
          aria-label={texts.targetOf(kindName(it.kind, catalog), it.name)}
          value={it.target}
          validated={it.target.trim() === "" ? "error" : "default"}
          spellCheck={false}
          onChange={(_, target) => setTarget(it, target)}
        />
      ),
    },
  ];
  return (
    <Section title={texts.mappings}>
      <p className="aside">{texts.mappingsHelp}</p>
      <DataTable
        id="import-mappings"
        label={texts.mappings}
        rows={plan.mappings}
        {...{ columns, keyOf }}
        sort="none"
        pageSize={PAGE_SIZE}
      />
    </Section>
  );
}

function PlannedObjectTable({ plan, change }: Props) {
  const catalog = useCatalog();
  const texts = catalog.siteImport;
  const setSkip = (rows: readonly PlannedObject[], skip: boolean) => {
    const keys = new Set(rows.map(keyOf));
    change({ ...plan, objects: plan.objects.map((it) => (keys.has(keyOf(it)) ? { ...it, skip } : it)) });
    return Promise.resolve();
  };
  const columns: Column<PlannedObject>[] = [
    { title: texts.name, value: (it) => it.name || it.id },
    { title: texts.kind, value: (it) => kindName(it.kind, catalog), filter: true },
    statusColumn(texts.result, (it) => (it.skip ? ["idle", texts.skipped] : [TONES[it.result], texts.results[it.result]])),
    { title: texts.dataToCopy, value: (it) => it.copy_bytes, format: "bytes", isSecondary: true },
    { title: texts.downtime, value: (it) => it.downtime_s, cell: (it) => downtimeText(it, catalog), noWrap: true },
    {
      title: texts.skip,
      cell: (it) =>
        it.result !== "dropped" && (
          <input
            type="checkbox"
            aria-label={texts.skipOne(it.name)}
            checked={it.skip ?? false}
            onChange={() => void setSkip([it], !it.skip)}
          />
        ),
    },
  ];
  const linesOf = ({ notes = [], source_changes = [] }: PlannedObject) => [
    ...notes.map(({ element, value, result, reason }) => {
      const setting = [element, value].filter(Boolean).join(" = ");
      return `${texts.results[result]}${setting && ` (${setting})`}: ${reason}`;
    }),
    ...source_changes.map((text) => `${texts.onSource}: ${text}`),
  ];
  const details = (row: PlannedObject) =>
    linesOf(row).length > 0 && (
      <ul className="transfer-notices">
        {linesOf(row).map((line, index) => (
          <li key={index}>
            <TextWithCommands text={line} />
          </li>
        ))}
      </ul>
    );
  return (
    <Section title={texts.objects}>
      <DataTable
        id="import-objects"
        label={texts.objects}
        rows={plan.objects}
        {...{ columns, keyOf, details }}
        sort="none"
        searchText={(it) => linesOf(it).join(" ")}
        bulk={[
          { text: texts.skip, run: (_, targets) => setSkip(targets, true), isOneRequest: true },
          { text: texts.include, run: (_, targets) => setSkip(targets, false), isOneRequest: true },
        ]}
      />
    </Section>
  );
}

// The progress and the results of one run of the importer.

import { statusColumn } from "../admin/columns.tsx";
import { postJson } from "../api.ts";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { Dialog } from "../components/dialog.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { type Column, DataTable } from "../components/table/data-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { usePoll } from "../poll.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { kindName } from "./plan.tsx";
import { isActive, type ImportRun, RUNS_PATH } from "./runs.ts";

type Outcome = ImportRun["outcomes"][number] & { id: number };

const TONES = { running: "busy", canceling: "busy", succeeded: "good", failed: "bad", canceled: "idle" } as const;
const OUTCOMES_INTERVAL_MS = 3_000;

export function RunPanel({ run }: { run: ImportRun }) {
  const texts = useCatalog().siteImport;
  const format = useFormat();
  const cancelButton = run.state === "running" && (
    <DialogButton
      text={texts.stop}
      dialog={(props) => (
        <Dialog {...props} submit={() => postJson(`${RUNS_PATH}/${run.id}/cancel`, {})}>
          <p>{texts.stopHelp}</p>
        </Dialog>
      )}
    />
  );
  return (
    <Section title={texts.runTitles[run.step]} headerActions={cancelButton}>
      <div className="transfer">
        <p className="state" role="status">
          <StatusIcon tone={TONES[run.state]} />
          <span>
            {texts.states[run.state]}
            {run.succeeded + run.failed > 0 && `: ${texts.counts(run.succeeded, run.failed)}`}{" "}
            <span className="aside">{texts.startedBy(run.started_by, format.shortDateTime(Date.parse(run.started)))}</span>
          </span>
        </p>
        {run.activities.map(({ name, text, done, total }) => (
          <label key={name} className="site-import-activity">
            <span>
              <strong>{name}</strong> {text}
              {total > 0 && ` (${format.percent(Math.floor((100 * done) / total))})`}
            </span>
            <progress {...(total > 0 && { value: done, max: total })} />
          </label>
        ))}
        {run.error !== null && run.state === "failed" && (
          <p className="refused" role="alert">
            <TextWithCommands text={capitalize(run.error)} />
          </p>
        )}
        {run.succeeded + run.failed > 0 && (
          <details open={run.failed > 0}>
            <summary>{texts.outcomes}</summary>
            {/* The key reads the final outcomes when the run ends. */}
            <Outcomes key={run.state} run={run} />
          </details>
        )}
      </div>
    </Section>
  );
}

function Outcomes({ run }: { run: ImportRun }) {
  const catalog = useCatalog();
  const texts = catalog.siteImport;
  const { value, error } = usePoll<{ item: ImportRun }>(`${RUNS_PATH}/${run.id}`, isActive(run) ? OUTCOMES_INTERVAL_MS : undefined);
  if (error) return <RequestError error={error} />;
  const rows = value?.item.outcomes.map((it, id) => ({ ...it, id })).sort((a, b) => Number(b.failed) - Number(a.failed));
  const columns: (Column<Outcome> | false)[] = [
    { title: texts.name, value: (it) => it.name },
    { title: texts.kind, value: (it) => kindName(it.kind, catalog), filter: true, isSecondary: true },
    statusColumn(texts.result, (it) => (it.failed ? ["bad", texts.states.failed] : ["good", texts.states.succeeded])),
    { title: texts.details, value: (it) => it.text, cell: (it) => <TextWithCommands text={capitalize(it.text)} /> },
    run.step === "cutover" && {
      title: texts.downtime,
      value: (it) => it.downtime_ms,
      cell: (it) => it.downtime_ms != null && catalog.tasks.durationOf(it.downtime_ms),
      noWrap: true,
    },
  ];
  const label = `${texts.outcomes}: ${texts.runTitles[run.step]}`;
  return <DataTable id="import-outcomes" label={label} rows={rows} columns={columns} sort="none" pageSize={10} />;
}

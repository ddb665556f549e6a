// The Changes page: how hosts, VMs, clusters and affinity groups differ between two points in time, as `quorate site diff`.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type SubmitEvent, useEffect, useState } from "react";
import { Link, useSearchParams } from "wouter";
import { read } from "../api.ts";
import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { shellQuote } from "../sanitize.ts";
import type { Schema } from "../schemas.ts";
import { toDateTimeLocal } from "../shell/time-picker.tsx";

type DiffView = Schema<"DiffView">;

/** `from` and `to` in the URL are seqs or times. Without `from`, the page shows only its form. */
export function ChangesPage() {
  const catalog = useCatalog();
  const [params] = useSearchParams();
  const [from, to] = [params.get("from"), params.get("to") ?? pointInTime];
  const [attempt, setAttempt] = useState(0);
  const [result, setResult] = useState<{ key: string; view?: DiffView; error?: Error } | null>(null);
  const key = [from, to, attempt].join();
  useEffect(() => {
    if (from === null) return undefined;
    const controller = new AbortController();
    read<DiffView>(`/v1/diff?${new URLSearchParams({ from, ...(to !== null && { to }) })}`, controller.signal).then(
      (view) => setResult({ key, view }),
      (error: unknown) => controller.signal.aborted || setResult({ key, error: error as Error }),
    );
    return () => controller.abort();
  }, [from, to, key]);
  const { view, error } = result?.key === key ? result : {};
  const command = ["quorate site diff", shellQuote(from ?? "1h"), ...(to === null ? [] : [shellQuote(to)])].join(" ");
  const actions = (
    <>
      <Link href="/events">{catalog.events}</Link>
      <Commands commands={[[catalog.tasks.changes.compare, command]]} />
    </>
  );
  return (
    <Page title={catalog.tasks.changes.title} subtitle={catalog.tasks.changes.lead} actions={actions}>
      <PeriodForm from={from} to={to} onSubmitted={() => setAttempt(attempt + 1)} />
      {error && <RequestError error={error} />}
      {view && <Differences view={view} />}
    </Page>
  );
}

const HOUR_MS = 3_600_000;

/** A seq has no value in a time field. */
const fieldValue = (at: string | null) =>
  at === null || /^\d+$/.test(at) || Number.isNaN(Date.parse(at)) ? "" : toDateTimeLocal(Date.parse(at));

function PeriodForm(props: { from: string | null; to: string | null; onSubmitted: () => void }) {
  const texts = useCatalog().tasks.changes;
  const [, setParams] = useSearchParams();
  const [from, setFrom] = useState(() => (props.from === null ? toDateTimeLocal(Date.now() - HOUR_MS) : fieldValue(props.from)));
  const [to, setTo] = useState(() => fieldValue(props.to));
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    setParams({ from: new Date(from).toISOString(), ...(to && { to: new Date(to).toISOString() }) });
    props.onSubmitted();
  };
  return (
    <form className="period" onSubmit={submit}>
      <label className="moment">
        {texts.from}
        <input type="datetime-local" value={from} required onChange={(event) => setFrom(event.target.value)} />
      </label>
      <label className="moment">
        {texts.to}
        <input type="datetime-local" value={to} onChange={(event) => setTo(event.target.value)} />
      </label>
      <Button type="submit">{texts.compare}</Button>
    </form>
  );
}

const textOf = (value: unknown) => (typeof value === "string" ? value : value === null ? "" : JSON.stringify(value));

function Differences({ view: { from, to, items } }: { view: DiffView }) {
  const catalog = useCatalog();
  const texts = catalog.tasks.changes;
  const format = useFormat();
  const nouns: Record<string, string | undefined> = {
    vm: catalog.vm,
    host: catalog.host,
    cluster: catalog.cluster,
    affinity_group: texts.affinityGroup,
  };
  const rows = items.flatMap(({ entity, name, what, fields }) => {
    const [noun = ""] = entity.split("/");
    const object = { entity, name: `${name} (${nouns[noun] ?? noun})` };
    if (what !== "changed") return [{ ...object, field: texts[what], before: "", after: "" }];
    return fields.map(({ field, before, after }) => ({ ...object, field, before: textOf(before), after: textOf(after) }));
  });
  const momentOf = ({ seq, time }: DiffView["from"]) => catalog.batch(seq, format.fullDateTime(Date.parse(time)), null);
  return (
    <div className="panel changes">
      <p role="status">
        {momentOf(from)} → {momentOf(to)}
      </p>
      <DataTable
        id="changes"
        label={texts.title}
        searchLabel={texts.search}
        rows={rows}
        empty={texts.none}
        sort="none"
        keyOf={({ entity, field }) => `${entity} ${field}`}
        columns={[
          { title: catalog.tasks.object, value: (it) => it.name },
          { title: texts.change, value: (it) => it.field, filter: true },
          { title: texts.before, value: (it) => it.before },
          { title: texts.after, value: (it) => it.after },
        ]}
      />
    </div>
  );
}

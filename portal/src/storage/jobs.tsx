// Running jobs and recently failed jobs. The Tasks page also has the finished ones.

import { Link } from "wouter";
import { useItem } from "../item.ts";
import { Sentence } from "../components/command.tsx";
import { Entries } from "../components/entries.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSeesSite } from "../session.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { RowMenu, RequestDialog } from "./dialogs.tsx";
import type { Schema } from "../schemas.ts";

type JobView = Schema<"JobView">;

const LATEST = 5;

export function Jobs({ vm }: { vm?: string }) {
  const catalog = useCatalog();
  const seesSite = useSeesSite();
  const { value, error } = useItem<JobView[]>("/v1/jobs");
  const all = (value ?? []).filter((job) => vm === undefined || job.vm === vm).reverse();
  const shown = all.filter(({ status }, index) => (status === "failed" ? index < LATEST : status !== "done"));
  if (vm !== undefined && shown.length === 0) return null;
  return (
    <Section title={catalog.storage.jobs} beside={seesSite && <Link href={TASKS_PAGE}>{catalog.tasks.all}</Link>}>
      <Entries of={{ value: value && shown, error }} none={catalog.none} text={(job) => job.subject}>
        {({ id, kind, subject, status, detail, progress }) => (
          <li key={id}>
            <strong>{subject}</strong>
            <span>{catalog.storage.job(kind)}</span>
            <span>
              {catalog.storage.status(status)}{" "}
              {progress.total_bytes > 0 && <Meter used={progress.done_bytes} all={progress.total_bytes} label={subject} />}
            </span>
            {status !== "failed" && (
              <RowMenu
                name={`${subject} #${id}`}
                rowActions={[
                  {
                    text: catalog.storage.cancelJob,
                    dialog: (dialogProps) => (
                      <RequestDialog
                        {...dialogProps}
                        loses={catalog.storage.cancelMeans}
                        writeRequest={{ method: "POST", path: `/v1/jobs/${id}/cancel` }}
                      />
                    ),
                  },
                ]}
              />
            )}
            {detail && (
              <small style={{ gridColumn: "1 / -1" }}>
                <Sentence text={catalog.reason(detail)} />
              </small>
            )}
          </li>
        )}
      </Entries>
    </Section>
  );
}

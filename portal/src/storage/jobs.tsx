// Running jobs and recently failed jobs. The Tasks page also has the finished ones.

import { Link } from "wouter";
import { useLiveResource } from "../item.ts";
import { TextWithCommands } from "../components/command.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useCanViewSite } from "../session.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { confirmedAction } from "../admin/admin-table.tsx";
import { writeJob } from "../vms/jobs.ts";
import type { Schema } from "../schemas.ts";
import { DataTable } from "../components/table/data-table.tsx";

type JobView = Schema<"JobView">;

const RECENT_JOB_COUNT = 5;

export function Jobs({ vm }: { vm?: string }) {
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  const { value, error } = useLiveResource<JobView[]>("/v1/jobs");
  const jobs = (value ?? []).filter((job) => vm === undefined || job.vm === vm).reverse();
  const visibleJobs = jobs.filter(({ status }, index) => (status === "failed" ? index < RECENT_JOB_COUNT : status !== "done"));
  if (visibleJobs.length === 0 && (vm !== undefined || !error)) return null;
  return (
    <Section title={catalog.storage.jobs} headerActions={canViewSite && <Link href={TASKS_PAGE}>{catalog.tasks.all}</Link>}>
      <DataTable
        id="jobs"
        label={catalog.storage.jobs}
        rows={{ value: value && visibleJobs, error }}
        sort="none"
        nameOf={({ subject, id }) => `${subject} #${id}`}
        columns={[
          { title: catalog.columns.name, value: (job) => job.subject },
          { title: catalog.storage.kind, value: (job) => catalog.storage.job(job.kind) },
          { title: catalog.columns.status, value: (job) => catalog.storage.status(job.status) },
          {
            title: catalog.objects.progress,
            cell: ({ progress, subject }) =>
              progress.total_bytes > 0 && <Meter used={progress.done_bytes} total={progress.total_bytes} label={subject} />,
          },
        ]}
        notice={({ detail }) => detail && <TextWithCommands text={catalog.reason(detail)} />}
        actions={({ id, status }) => [
          status !== "failed" &&
            confirmedAction(
              catalog.storage.cancelJob,
              catalog.storage.cancelMeans,
              { method: "POST", path: `/v1/jobs/${id}/cancel` },
              { isDestructive: true, send: writeJob },
            ),
        ]}
      />
    </Section>
  );
}

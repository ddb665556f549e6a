// Reports from the data warehouse, as charts, a table and CSV. The URL has the kind and the period.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { useLocation, useSearch } from "wouter";
import { PageTabs } from "../components/page-tabs.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { usePoll } from "../poll.ts";
import { selectedProject, withProjectParam } from "../projects/selection.ts";
import { PeriodForm } from "../reports/period-form.tsx";
import { ReportChart, ReportNotice } from "../reports/report-chart.tsx";
import { ReportTable } from "../reports/report-table.tsx";
import { periodOf, type Report, REPORTS } from "../reports/reports.ts";
import { useCanViewSite } from "../session.ts";
import { NotFoundPage } from "./not-found.tsx";

export function ReportsPage({ tab = "uptime" }: { tab?: string | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.reports;
  const [canViewSite, search, [path, navigate]] = [useCanViewSite(), useSearch(), useLocation()];
  const [now, setNow] = useState(Date.now);
  const availableReports = REPORTS.filter(({ isSiteWide }) => canViewSite || !isSiteWide);
  const currentReport = availableReports.find(({ kind }) => kind === tab);
  const period = periodOf(search, now);
  const query = new URLSearchParams({ from: period.from, to: period.to }).toString();
  const { value: report, error } = usePoll<Report>(currentReport ? `/v1/reports/${tab}?${query}` : null);
  if (!currentReport) return <NotFoundPage />;
  const select = (selected: Record<string, string>) => {
    setNow(Date.now);
    navigate(`${path}?${new URLSearchParams(selected).toString()}`);
  };
  const tabs = availableReports.map(({ kind }, index) => ({
    to: (index === 0 ? "/reports" : `/reports/${kind}`) + (search && `?${search}`),
    text: texts.kinds[kind],
  }));
  const downloadButton = report && (
    <Button component="a" variant="secondary" size="sm" href={withProjectParam(`/v1/reports/${tab}/csv?${query}`)} download>
      {texts.download}
    </Button>
  );
  return (
    <Page
      title={texts.title}
      actions={downloadButton}
      subtitle={currentReport.isSiteWide && selectedProject() !== null ? catalog.health.siteWide : texts.leads[currentReport.kind]}
    >
      <PageTabs label={texts.title} tabs={tabs} />
      <div className="dashboard">
        <PeriodForm period={period} select={select} />
        <ReportNotice value={report} error={error} />
        {!report && !error && <p role="status">{catalog.actions.loadingText}</p>}
        {report && report.rows.length > 0 && currentReport.metrics.length > 0 && (
          <div className="panel charts">
            {currentReport.metrics.map((metric) => (
              <ReportChart key={metric} report={report} metric={metric} />
            ))}
          </div>
        )}
        {report && <ReportTable key={tab} kind={tab} label={texts.kinds[currentReport.kind]} report={report} />}
      </div>
    </Page>
  );
}

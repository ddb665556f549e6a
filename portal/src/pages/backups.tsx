// The Backups pages: status, backups, schedules, repositories, standby VMs and tasks.

import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { BackupList } from "../backups/backup-list.tsx";
import { type Repository, useRepositories } from "../backups/backups.ts";
import { Repositories, UnconfirmedKeys } from "../backups/repositories.tsx";
import { Schedules } from "../backups/schedules.tsx";
import { Standbys } from "../backups/standbys.tsx";
import { BackupStatus } from "../backups/status.tsx";
import { BackupTasks } from "../backups/tasks.tsx";
import { Commands } from "../components/commands.tsx";
import { Choice } from "../components/field.tsx";
import { Page, Section } from "../components/page.tsx";
import { PageTabs } from "../components/page-tabs.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { useCanViewSite } from "../session.ts";

const REPOSITORIES_PAGE = "/backups/repositories";

const namesOf = (repositories: Repository[]) => repositories.map(({ name }) => name);

export const BackupStatusPage = () => <Layout>{(it) => <BackupStatus repositories={namesOf(it)} />}</Layout>;
export const BackupListPage = () => <Layout>{(it) => <RepositoryBackups repositories={namesOf(it)} />}</Layout>;
export const BackupSchedulesPage = () => <Layout>{(it) => <Schedules repositories={namesOf(it)} />}</Layout>;
export const RepositoriesPage = () => <Layout>{(it) => <Repositories repositories={it} />}</Layout>;
export const StandbysPage = () => <Layout>{(it) => <Standbys repositories={namesOf(it)} />}</Layout>;
export const BackupTasksPage = () => <Layout>{() => <BackupTasks />}</Layout>;

function Layout({ children }: { children: (repositories: Repository[]) => ReactNode }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [path] = useLocation();
  const { value: repositories, error } = useRepositories();
  if (!useCanViewSite()) {
    return (
      <Page title={texts.title} {...(repositories?.length === 0 && { subtitle: catalog.projects.noRepositories })}>
        {error && <RequestError error={error} />}
        <div className="backups">
          {repositories && children(repositories)}
          {repositories && <Schedules repositories={namesOf(repositories)} />}
        </div>
      </Page>
    );
  }
  const tabs = [
    ["/backups", catalog.columns.status],
    ["/backups/list", texts.title],
    ["/backups/schedules", texts.schedules],
    [REPOSITORIES_PAGE, texts.repositories],
    ["/backups/standbys", catalog.recovery.secondSite],
    ["/backups/tasks", catalog.tasks.title],
  ] as const;
  const commands = [
    [texts.addRepository, "quorate backup repository create NAME --directory PATH"],
    [texts.createSchedule, "quorate backup schedule set nightly --all --daily 02:00 --keep 14d,8w,12m"],
    [texts.coverage, "quorate backup status"],
    [texts.backUpNow, "quorate backup create VM"],
    [catalog.storage.restore, "quorate backup restore VM --as NAME"],
    [catalog.drills.run, "quorate backup drill VM"],
    [texts.verify, "quorate backup repository verify NAME"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands commands={commands} />}>
      <div className="backups">
        <PageTabs label={texts.title} tabs={tabs.map(([to, text]) => ({ to, text }))} />
        {error && <RequestError error={error} />}
        {repositories?.length === 0 && path !== REPOSITORIES_PAGE && (
          <p className="banner">
            <span>
              {texts.noRepositories} <Link href={REPOSITORIES_PAGE}>{texts.repositories}</Link>
            </span>
          </p>
        )}
        {repositories && <UnconfirmedKeys repositories={repositories} />}
        {repositories && children(repositories)}
      </div>
    </Page>
  );
}

function RepositoryBackups({ repositories }: { repositories: string[] }) {
  const texts = useCatalog().backups;
  const [selected, select] = useState("");
  const repository = repositories.includes(selected) ? selected : repositories[0];
  if (pointInTime !== null) return <p className="aside">{texts.noPastList}</p>;
  if (repository === undefined) return null;
  const choice = <Choice label={texts.repository} value={repository} change={select} options={repositories.map((name) => [name, name])} />;
  return (
    <Section title={texts.backupsIn(repository)} headerActions={repositories.length > 1 && choice}>
      <BackupList key={repository} repositories={[repository]} />
    </Section>
  );
}

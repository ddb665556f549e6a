// The backups of one VM on its page, after its running or failed backup task.

import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { BackupList } from "./backup-list.tsx";
import { type BackupTask, useRepositories } from "./backups.ts";
import { CreateBackupDialog } from "./create-dialog.tsx";
import { BackupTaskTable, isActive } from "./tasks.tsx";
import { useManageAvailability } from "../projects/membership.ts";

export function VmBackups({ vm }: { vm: { id: string; name: string } }) {
  const texts = useCatalog().backups;
  const availability = useManageAvailability();
  const { value, error } = useRepositories();
  const repositories = value?.map(({ name }) => name) ?? [];
  const tasks = useLiveResource<BackupTask[]>(repositories.length > 0 ? "/v1/backup-tasks" : null).value ?? [];
  if (!value) return error && <RequestError error={error} />;
  const disabledReason = repositories.length === 0 && texts.needsRepository;
  const vmTasks = tasks.filter(({ work }) => "backup" in work && work.backup.vm === vm.id).sort((a, b) => b.id - a.id);
  const visibleTasks = vmTasks.filter((task, index) => isActive(task) || (index === 0 && task.status === "failed"));
  return (
    <Section
      title={texts.title}
      headerActions={
        <DialogButton
          availability={availability}
          disabledReason={disabledReason}
          text={texts.backUpNow}
          dialog={(props) => <CreateBackupDialog {...props} vm={vm.id} repositories={repositories} />}
        />
      }
    >
      {visibleTasks.length > 0 && <BackupTaskTable rows={visibleTasks} />}
      {disabledReason ? <p className="aside">{disabledReason}</p> : <BackupList repositories={repositories} vm={vm} />}
    </Section>
  );
}

// The backups of one VM on its page, after its running or failed backup task.

import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { BackupList } from "./backup-list.tsx";
import { type BackupTask, useRepositories } from "./backups.ts";
import { CreateBackupDialog } from "./create-dialog.tsx";
import { BackupTaskTable, isActive } from "./tasks.tsx";
import { useMayManage } from "../projects/membership.ts";

export function VmBackups({ vm }: { vm: { id: string; name: string } }) {
  const texts = useCatalog().backups;
  const may = useMayManage();
  const { value, error } = useRepositories();
  const repositories = value?.map(({ name }) => name) ?? [];
  const tasks = useItem<BackupTask[]>(repositories.length > 0 ? "/v1/backup-tasks" : null).value ?? [];
  if (!value) return error && <RequestError error={error} />;
  const refused = repositories.length === 0 && texts.needsRepository;
  const own = tasks.filter(({ work }) => "backup" in work && work.backup.vm === vm.id).sort((a, b) => b.id - a.id);
  const shown = own.filter((task, index) => isActive(task) || (index === 0 && task.status === "failed"));
  return (
    <Section
      title={texts.title}
      beside={
        <DialogButton
          may={may}
          refused={refused}
          text={texts.backUpNow}
          dialog={(props) => <CreateBackupDialog {...props} vm={vm.id} repositories={repositories} />}
        />
      }
    >
      {shown.length > 0 && <BackupTaskTable rows={shown} />}
      {refused ? <p className="aside">{refused}</p> : <BackupList repositories={repositories} vm={vm} />}
    </Section>
  );
}

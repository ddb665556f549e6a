// The backup schedules.

import { TableSection } from "../admin/admin-table.tsx";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { type BackupSchedule, useSchedules } from "./backups.ts";
import { RetentionPreview, retentionText } from "./retention.tsx";
import { clockTime, CreateScheduleButton, ScheduleDialog, schedulePath } from "./schedule-dialog.tsx";
import { truncatedNameList } from "./status.tsx";
import { useManageAvailability } from "../projects/membership.ts";

export function Schedules({ repositories }: { repositories: string[] }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const schedules = useSchedules();
  const availability = useManageAvailability();
  const frequencyOf = ({ timing, zone }: BackupSchedule) =>
    "daily" in timing ? texts.dailyAt(clockTime(timing.daily), zone) : catalog.vmSnapshots.every(timing.every.minutes);
  const selectionOf = ({ all, tags, vms, selected }: BackupSchedule) =>
    texts.selected(all ? texts.allVms : truncatedNameList([...tags.map(texts.tagged), ...vms], catalog) || catalog.none, selected);
  return (
    <TableSection
      id="backup-schedules"
      label={texts.schedules}
      headerActions={<CreateScheduleButton repositories={repositories} schedules={schedules.value} />}
      rows={schedules}
      empty={texts.noSchedules}
      availability={availability}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.frequency, value: frequencyOf },
        { title: texts.repository, value: (it) => it.repository, filter: true },
        { title: catalog.vms, value: selectionOf },
        { title: texts.group, value: (it) => (it.group ? texts.asGroup : null) },
        { title: texts.retention, value: (it) => retentionText(it.keep, texts) },
        { title: texts.rpo, value: (it) => it.rpo_minutes, cell: (it) => texts.duration(it.rpo_minutes), noWrap: true },
        { title: catalog.drills.title, value: (it) => it.drill && catalog.vmSnapshots.every(it.drill.interval_minutes) },
      ]}
      notice={(it) => it.excluded.length > 0 && `${texts.excludedVms}: ${truncatedNameList(it.excluded, catalog)}`}
      edit={(it, props) => <ScheduleDialog {...props} repositories={repositories} schedule={it} existingSchedules={[]} />}
      actions={({ name }) => [
        {
          text: texts.preview,
          availability: "possible",
          dialog: ({ title, close }) => (
            <ResultDialog title={title} close={close}>
              <RetentionPreview path={`${schedulePath(name)}/expired`} />
            </ResultDialog>
          ),
        },
      ]}
      deletion={{ warning: texts.deleteScheduleHelp, request: (it) => ({ method: "DELETE", path: schedulePath(it.name) }) }}
    />
  );
}

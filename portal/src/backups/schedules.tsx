// The backup schedules.

import { FormDialog } from "../admin/form-dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DialogButton, type RowAction, RowMenu } from "../storage/dialogs.tsx";
import type { BackupSchedule } from "./backups.ts";
import { clockTime, RETENTION_UNITS, ScheduleDialog, schedulePath } from "./schedule-dialog.tsx";
import { someNames } from "./status.tsx";
import { useMayManage } from "../projects/membership.ts";

export function Schedules({ repositories }: { repositories: string[] }) {
  const texts = useCatalog().backups;
  const schedules = useItem<BackupSchedule[]>("/v1/backup-schedules");
  const may = useMayManage();
  const create = repositories.length > 0 && (
    <DialogButton
      may={may}
      text={texts.createSchedule}
      dialog={(props) => <ScheduleDialog {...props} repositories={repositories} schedule={null} others={schedules.value ?? []} />}
    />
  );
  return (
    <Section title={texts.schedules} beside={create}>
      <Entries of={schedules} none={texts.noSchedules} text={({ name }) => name} isExpandable>
        {(schedule) => <Row key={schedule.name} schedule={schedule} repositories={repositories} />}
      </Entries>
    </Section>
  );
}

function Row({ schedule, repositories }: { schedule: BackupSchedule; repositories: string[] }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const { name, timing, zone, keep, all, vms, tags, excluded } = schedule;
  const may = useMayManage();
  const rowActions: RowAction[] = [
    {
      text: catalog.actions.change,
      dialog: (props) => <ScheduleDialog {...props} repositories={repositories} schedule={schedule} others={[]} />,
    },
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <FormDialog {...props} isLossy request={{ method: "DELETE", path: schedulePath(name) }}>
          <p>{texts.deleteScheduleHelp}</p>
        </FormDialog>
      ),
    },
  ];
  const selection = all ? texts.allVms : someNames([...tags.map(texts.tagged), ...vms], catalog);
  const retention = RETENTION_UNITS.flatMap((unit) => (keep[unit] ? texts.kept[unit](keep[unit]) : []));
  return (
    <li className="record">
      <p>
        <strong>{name}</strong>
        <span className="aside">
          {"daily" in timing ? texts.dailyAt(clockTime(timing.daily), zone) : catalog.vmSnapshots.every(timing.every.minutes)}
        </span>
      </p>
      {may && <RowMenu name={name} rowActions={rowActions} />}
      <Facts
        of={[
          [texts.repository, schedule.repository],
          [catalog.vms, texts.selected(selection || catalog.none, schedule.selected)],
          excluded.length > 0 ? [texts.excludedVms, someNames(excluded, catalog)] : null,
          [texts.retention, retention.join(", ")],
          [texts.rpo, texts.duration(schedule.rpo_minutes)],
          schedule.drill && [catalog.drills.title, catalog.vmSnapshots.every(schedule.drill.interval_minutes)],
        ]}
      />
    </li>
  );
}

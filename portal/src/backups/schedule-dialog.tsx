// The form that creates or edits a backup schedule.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { isNameTaken, rebaseDraft, splitList, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import { readLatestItem, write, type WriteRequest } from "../api.ts";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { compareNames } from "../search.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import type { BackupSchedule } from "./backups.ts";
import { DEFAULT_TIMEOUT_S, drillCheck, DrillCheckFields } from "./drills.tsx";
import { countText, parseCount, parseRetention, retentionDraft, RetentionFields, RetentionPreview, retentionQuery } from "./retention.tsx";

const DEFAULT_DRILL_INTERVAL_HOURS = 7 * 24;
const MAX_DRILL_INTERVAL_HOURS = 366 * 24;

const DEFAULT_NAME = "daily";
const FIELDS = { name: ["backup schedule name", "name"], tags: ["tag", "tags"], interval: ["interval"], zone: ["time zone"], rpo: ["RPO"] };

export const schedulePath = (name: string) => `/v1/backup-schedules/${encodeURIComponent(name)}`;

export const clockTime = ({ hour, minute }: { hour: number; minute: number }) =>
  [hour, minute].map((part) => String(part).padStart(2, "0")).join(":");

function parseTime(text: string): { hour: number; minute: number } | null {
  const match = /^([01]?\d|2[0-3]):([0-5]\d)$/.exec(text.trim());
  return match && { hour: Number(match[1]), minute: Number(match[2]) };
}

/** Returns minutes. The CLI can set an interval that is no whole number of hours. */
const parseDrillHours = (text: string) =>
  Number(text) >= 1 && Number(text) <= MAX_DRILL_INTERVAL_HOURS ? Math.round(Number(text) * 60) : null;

function draftOf(schedule: BackupSchedule | null, repository = "") {
  const timing = schedule?.timing ?? { daily: { hour: 2, minute: 0 } };
  return {
    name: schedule?.name ?? "",
    repository: schedule?.repository ?? repository,
    all: schedule?.all ?? true,
    vms: schedule?.vms ?? [],
    tags: schedule?.tags.join(", ") ?? "",
    excluded: schedule?.excluded ?? [],
    group: schedule?.group ?? false,
    frequency: "daily" in timing ? "daily" : "interval",
    time: "daily" in timing ? clockTime(timing.daily) : "02:00",
    interval: "every" in timing ? String(timing.every.minutes) : "60",
    zone: schedule?.zone ?? "",
    rpo: countText(schedule?.rpo_minutes),
    ...retentionDraft(schedule?.keep),
    hasDrills: Boolean(schedule?.drill),
    drillHours: String(schedule?.drill ? schedule.drill.interval_minutes / 60 : DEFAULT_DRILL_INTERVAL_HOURS),
    drillText: schedule?.drill?.check?.console_text ?? "",
    drillTimeout: String(schedule?.drill?.check?.timeout_s ?? DEFAULT_TIMEOUT_S),
  };
}

type Draft = ReturnType<typeof draftOf>;

/** Returns `null` while the draft is incomplete. */
function requestOf(draft: Draft): WriteRequest | null {
  const { repository, all, excluded } = draft;
  const [daily, minutes, rpo] = [parseTime(draft.time), parseCount(draft.interval), parseCount(draft.rpo)];
  const timing = draft.frequency === "daily" ? daily && { daily } : minutes === null ? null : { every: { minutes } };
  const keep = parseRetention(draft);
  const [vms, tags] = all ? [[], []] : [draft.vms, splitList(draft.tags)];
  const isSelected = all || vms.length + tags.length > 0;
  if (!draft.name.trim() || !isSelected || !timing || rpo === null || !keep) return null;
  const [zone, rpo_minutes] = [draft.zone.trim() || null, draft.rpo.trim() === "" ? null : rpo];
  const drill = draft.hasDrills
    ? { interval_minutes: parseDrillHours(draft.drillHours), check: drillCheck(draft.drillText, draft.drillTimeout) }
    : null;
  if (drill && Object.values(drill).includes(null)) return null;
  const body = {
    repository,
    all,
    vms,
    tags,
    excluded,
    timing,
    zone,
    keep,
    rpo_minutes,
    drill,
    ...(draft.group && !all && { group: true }),
  };
  return { method: "PUT", path: schedulePath(draft.name.trim()), body };
}

interface Props extends DialogBaseProps {
  repositories: string[];
  schedule: BackupSchedule | null;
  /** The schedules whose names a new one must not have. */
  existingSchedules: readonly BackupSchedule[];
}

export function ScheduleDialog({ repositories, schedule, existingSchedules, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [initial] = useState(() => ({
    ...draftOf(schedule, repositories[0]),
    ...(!schedule && !isNameTaken(DEFAULT_NAME, existingSchedules) && { name: DEFAULT_NAME }),
  }));
  const [draft, bind] = useDraft(initial);
  // The pickers sort on each render, which is fast for 20,000 names only if they are in order.
  const [vmNames] = useState(() => [...site.value.vms.values()].map(({ name }) => name).sort(compareNames));
  const isTaken = isNameTaken(draft.name, existingSchedules);
  const countError = (text: string) => parseCount(text) === null && catalog.inventory.wholeNumber;
  const keep = parseRetention(draft);
  const previewPath = schedule && keep && `${schedulePath(schedule.name)}/expired?${retentionQuery(keep)}`;
  // The host previews with the saved repository and time zone.
  const needsSave = draft.repository !== initial.repository || draft.zone !== initial.zone;
  const [shownPreviewPath, setShownPreviewPath] = useState<string | null>(null);
  // The request replaces the schedule, so it must include what others have changed while the form was open.
  const send = async (request: WriteRequest) => {
    const latest = schedule && (await readLatestItem<BackupSchedule[]>("/v1/backup-schedules")).find(({ name }) => name === schedule.name);
    return write((latest && requestOf(rebaseDraft(draft, initial, draftOf(latest)))) ?? request);
  };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={schedule ? catalog.actions.save : catalog.actions.create}
      request={isTaken ? null : requestOf(draft)}
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          {!schedule && (
            <Field
              label={catalog.columns.name}
              {...bind("name")}
              errorMessage={isTaken ? catalog.admin.nameTaken : errorOf("name")}
              isRequired
              autoFocus
            />
          )}
          <Choice label={texts.repository} {...bind("repository")} options={repositories.map((name) => [name, name])} />
          <Checkbox label={texts.allVms} {...bind("all")} help={texts.allVmsHelp} />
          {!draft.all && (
            <>
              <Field label={texts.tags} {...bind("tags")} help={texts.tagsHelp} errorMessage={errorOf("tags")} />
              <Picker label={catalog.vms} options={vmNames} {...bind("vms")} />
              <Checkbox label={texts.asGroup} {...bind("group")} help={texts.asGroupHelp} />
            </>
          )}
          <Picker label={texts.excludedVms} options={vmNames} {...bind("excluded")} />
          <div className="side-by-side">
            <Choice label={texts.frequency} {...bind("frequency")} options={Object.entries(texts.frequencies)} />
            {draft.frequency === "daily" ? (
              <Field label={texts.time} {...bind("time")} errorMessage={parseTime(draft.time) === null && texts.timeSyntax} />
            ) : (
              <Field label={texts.intervalMinutes} {...bind("interval")} errorMessage={countError(draft.interval) || errorOf("interval")} />
            )}
          </div>
          <Field label={texts.zone} {...bind("zone")} help={texts.zoneHelp} errorMessage={errorOf("zone")} />
          <RetentionFields draft={draft} bind={bind}>
            {previewPath && (
              <ActionButton
                availability="possible"
                variant="link"
                isInline
                className="own-width"
                disabledReason={needsSave && texts.previewNeedsSave}
                onClick={() => setShownPreviewPath(previewPath)}
              >
                {texts.preview}
              </ActionButton>
            )}
            {previewPath && previewPath === shownPreviewPath && !needsSave && <RetentionPreview path={previewPath} />}
          </RetentionFields>
          <Field label={texts.rpoMinutes} {...bind("rpo")} help={texts.rpoHelp} errorMessage={countError(draft.rpo) || errorOf("rpo")} />
          <Checkbox label={catalog.drills.title} {...bind("hasDrills")} help={catalog.drills.scheduleHelp} />
          {draft.hasDrills && (
            <>
              <Field
                label={catalog.drills.interval}
                {...bind("drillHours")}
                errorMessage={parseDrillHours(draft.drillHours) === null && catalog.drills.intervalSyntax}
              />
              <DrillCheckFields text={bind("drillText")} timeout={bind("drillTimeout")} />
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

export function CreateScheduleButton({ repositories, schedules }: { repositories: string[]; schedules: BackupSchedule[] | null }) {
  const texts = useCatalog().backups;
  const availability = useManageAvailability();
  if (!schedules) return null;
  return (
    <DialogButton
      availability={availability}
      disabledReason={repositories.length === 0 && texts.needsRepository}
      text={texts.createSchedule}
      dialog={(props) => <ScheduleDialog {...props} repositories={repositories} schedule={null} existingSchedules={schedules} />}
    />
  );
}

// The retention of schedules and copy jobs: its form fields, its description, and a preview of what it would remove.

import type { ReactNode } from "react";
import { parseIntegerInRange } from "../admin/draft.ts";
import { ErrorText } from "../admin/error-text.tsx";
import { Field } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { shortId, useReadOnce } from "./backups.ts";

type Retention = Schema<"BackupRetention">;
type Unit = (typeof UNITS)[number];
type RetentionDraft = Record<Unit, string>;

const UNITS = ["last", "daily", "weekly", "monthly", "yearly"] as const;
const DEFAULT_RETENTION = { daily: 14, weekly: 8, monthly: 12 };
/** The largest number that the request can carry. The host enforces the real limits. */
export const U32_MAX = 2 ** 32 - 1;
const PREVIEW_ROWS_MAX = 200;

export const parseCount = (text: string) => parseIntegerInRange(text.trim() || "0", 0, U32_MAX);
export const countText = (value = 0) => (value === 0 ? "" : String(value));

export const retentionDraft = (keep: Retention = DEFAULT_RETENTION) =>
  Object.fromEntries(UNITS.map((unit) => [unit, countText(keep[unit])])) as RetentionDraft;

const keepsNothing = (draft: RetentionDraft) => UNITS.every((unit) => parseCount(draft[unit]) === 0);

/** Returns `null` if a count is invalid, or if all are 0. */
export function parseRetention(draft: RetentionDraft): Retention | null {
  const keep = Object.fromEntries(UNITS.map((unit) => [unit, parseCount(draft[unit])]));
  return Object.values(keep).includes(null) || keepsNothing(draft) ? null : keep;
}

export const retentionText = (keep: Retention, texts: Catalog["backups"]) =>
  UNITS.flatMap((unit) => (keep[unit] ? texts.kept[unit](keep[unit]) : [])).join(", ");

export const retentionQuery = (keep: Retention) => UNITS.map((unit) => `${unit}=${keep[unit] ?? 0}`).join("&");

interface FieldsProps {
  draft: RetentionDraft;
  bind: (unit: Unit) => { value: string; change: (text: string) => void };
  children?: ReactNode;
}

export function RetentionFields({ draft, bind, children }: FieldsProps) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  return (
    <fieldset className="picker">
      <legend>{texts.retention}</legend>
      <div className="retention">
        {UNITS.map((unit) => (
          <Field
            key={unit}
            label={texts.keep[unit]}
            {...bind(unit)}
            errorMessage={parseCount(draft[unit]) === null && catalog.inventory.wholeNumber}
          />
        ))}
      </div>
      {keepsNothing(draft) ? (
        <p className="refused" role="alert">
          {texts.keepsNothing}
        </p>
      ) : (
        <p className="aside">{texts.retentionHelp}</p>
      )}
      {children}
    </fieldset>
  );
}

/** A plain list, because Enter in the search box of a table would submit the schedule's form. */
export function RetentionPreview({ path }: { path: string }) {
  const catalog = useCatalog();
  const format = useFormat();
  const { value: expired, error } = useReadOnce<Schema<"BackupView">[]>(path);
  if (error) return <ErrorText error={error} />;
  return (
    <>
      <p role="status">{expired ? catalog.backups.wouldRemove(expired.length) : catalog.backups.reading}</p>
      {expired && expired.length > 0 && (
        <ul className="bulk-targets">
          {expired.slice(0, PREVIEW_ROWS_MAX).map(({ id, vm, at }) => (
            <li key={id}>{`${vm} (${shortId(id)}), ${format.fullDateTime(Date.parse(at))}`}</li>
          ))}
          {expired.length > PREVIEW_ROWS_MAX && <li>{catalog.more(expired.length - PREVIEW_ROWS_MAX)}</li>}
        </ul>
      )}
    </>
  );
}

// The status of the site's own backup in each repository.

import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, statusColumn } from "../admin/columns.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { DialogButton } from "../storage/dialogs.tsx";

type Status = Schema<"SiteBackupStatus">;

export function SiteBackup({ is_on_hold: isSiteOnHold, repositories }: Status) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.recovery;
  const [text, help, path] = isSiteOnHold
    ? [texts.resume, texts.resumeHelp, "/v1/site/resume"]
    : [texts.backUpSite, texts.backUpSiteHelp, "/v1/site/backup"];
  const stateOf = ({ error, verified, is_pending }: Status["repositories"][number]) => {
    if (isSiteOnHold) return ["bad", texts.onHold] as const;
    if (error !== null && !is_pending) return ["bad", catalog.severity.error] as const;
    if (verified === null || is_pending) return ["busy", catalog.backups.coverages.pending] as const;
    return ["good", texts.current(format.shortDateTime(Date.parse(verified)))] as const;
  };
  return (
    <TableSection
      id="site-backup"
      label={texts.siteConfiguration}
      headerActions={<DialogButton {...confirmedAction(text, help, { method: "POST", path })} />}
      rows={repositories}
      empty={texts.noSiteBackup}
      columns={[{ title: catalog.backups.repository, value: (it) => it.repository }, statusColumn(catalog.columns.status, stateOf)]}
      notice={(it) => it.error !== null && !it.is_pending && <ErrorNotice reason={it.error} />}
    />
  );
}

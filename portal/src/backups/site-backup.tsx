// The status of the site's own backup in each repository.

import { FormDialog } from "../admin/form-dialog.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { DialogButton } from "../storage/dialogs.tsx";

type Status = Schema<"SiteBackupStatus">;

export function SiteBackup({ is_on_hold, repositories }: Status) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.recovery;
  const [text, help, path] = is_on_hold
    ? [texts.resume, texts.resumeHelp, "/v1/site/resume"]
    : [texts.backUpSite, texts.backUpSiteHelp, "/v1/site/backup"];
  const stateOf = ({ error, verified, is_pending }: Status["repositories"][number]) => {
    if (is_on_hold) return ["bad", texts.onHold] as const;
    if (error !== null && !is_pending) return ["bad", capitalize(catalog.reason(error))] as const;
    if (verified === null || is_pending) return ["busy", catalog.backups.coverages.pending] as const;
    return ["good", texts.current(format.moment(Date.parse(verified)))] as const;
  };
  const action = (
    <DialogButton
      text={text}
      dialog={(props) => (
        <FormDialog {...props} request={{ method: "POST", path }}>
          <p>{help}</p>
        </FormDialog>
      )}
    />
  );
  return (
    <Section title={texts.siteConfiguration} beside={action}>
      {repositories.length === 0 && <p>{texts.noSiteBackup}</p>}
      {repositories.map((it) => (
        <p key={it.repository} className="backup-subject">
          <strong>{it.repository}</strong>
          <span className="state">
            <StatusIcon tone={stateOf(it)[0]} />
            <span>
              <Sentence text={stateOf(it)[1]} />
            </span>
          </span>
        </p>
      ))}
    </Section>
  );
}

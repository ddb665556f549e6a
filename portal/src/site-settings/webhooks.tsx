// The site's webhooks and their delivery status.

import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { ResendDialog, WebhookDialog, webhookPath, type WebhookView } from "./webhook-dialogs.tsx";

export function Webhooks() {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.site.webhooks;
  const webhooks = useItem<WebhookView[]>("/v1/webhooks");
  const known = webhooks.value ?? [];
  const create = <DialogButton text={texts.create} dialog={(props) => <WebhookDialog {...props} webhook={null} known={known} />} />;
  return (
    <Section title={texts.title} beside={webhooks.value && create}>
      <Entries of={webhooks} none={texts.none} text={({ name }) => name}>
        {(webhook) => (
          <li key={webhook.name} className="record">
            <p>
              <strong>{webhook.name}</strong>
              <span className="aside">{texts.delivered(webhook.delivered_seq)}</span>
            </p>
            <AdminMenu
              name={webhook.name}
              rowActions={[
                { text: catalog.actions.change, dialog: (props) => <WebhookDialog {...props} webhook={webhook} known={known} /> },
                { text: texts.resend, dialog: (props) => <ResendDialog {...props} webhook={webhook} /> },
                {
                  text: catalog.actions.vm.delete,
                  dialog: (props) => (
                    <FormDialog {...props} isLossy request={{ method: "DELETE", path: webhookPath(webhook.name) }}>
                      <p>{texts.deleteWarning}</p>
                    </FormDialog>
                  ),
                },
              ]}
            />
            <code>{webhook.url}</code>
            <p className="aside">
              {[webhook.kinds.join(", ") || texts.allEvents, webhook.cloud_events && "CloudEvents"].filter(Boolean).join(" · ")}
            </p>
            {webhook.stuck && <p className="refused">{texts.stuck(format.moment(Date.parse(webhook.stuck.since)), webhook.stuck.why)}</p>}
          </li>
        )}
      </Entries>
    </Section>
  );
}

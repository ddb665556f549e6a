// The site's webhooks and their delivery status.

import { TableSection } from "../admin/admin-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { ResendDialog, WebhookDialog, webhookPath, type WebhookView } from "./webhook-dialogs.tsx";

export function Webhooks() {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.site.webhooks;
  const webhooks = useLiveResource<WebhookView[]>("/v1/webhooks");
  const existingWebhooks = webhooks.value ?? [];
  const createButton = (
    <DialogButton text={texts.create} dialog={(props) => <WebhookDialog {...props} webhook={null} existingWebhooks={existingWebhooks} />} />
  );
  return (
    <TableSection
      id="webhooks"
      label={texts.title}
      headerActions={webhooks.value && createButton}
      rows={webhooks}
      empty={texts.none}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: "URL", value: (it) => it.url },
        { title: texts.kinds, value: (it) => it.kinds.join(", ") || texts.allEvents },
        { title: "CloudEvents", value: (it) => (it.cloud_events ? catalog.yes : catalog.no) },
        { title: texts.delivered, value: (it) => it.delivered_seq },
      ]}
      notice={({ stuck }) => stuck && <p className="refused">{texts.stuck(format.shortDateTime(Date.parse(stuck.since)), stuck.why)}</p>}
      edit={(it, props) => <WebhookDialog {...props} webhook={it} existingWebhooks={existingWebhooks} />}
      actions={(it) => [{ text: texts.resend, dialog: (props) => <ResendDialog {...props} webhook={it} /> }]}
      deletion={{ warning: texts.deleteWarning, request: (it) => ({ method: "DELETE", path: webhookPath(it.name) }) }}
    />
  );
}

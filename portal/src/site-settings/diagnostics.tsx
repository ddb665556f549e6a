// The comparison of the hosts' state digests, and the support bundle.

import { useState } from "react";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { read } from "../api.ts";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { Choice } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { compareDigests, type HostDigest } from "./digests.ts";
import { collectBundle } from "./support-bundle.ts";

const DIGEST_CHARS = 16;
const EVENT_DAYS = [1, 7, 30];

export function Diagnostics() {
  const texts = useCatalog().site;
  const digestsDialog = ({ title, close }: DialogBaseProps) => (
    <QueryDialog title={title} close={close} isWide query={() => read<{ hosts: HostDigest[] }>("/v1/state/digest")}>
      {({ hosts }) => <Digests hosts={hosts} />}
    </QueryDialog>
  );
  return (
    <>
      <Section title={texts.digests} headerActions={<DialogButton text={texts.compare} availability="possible" dialog={digestsDialog} />}>
        <p className="aside">{texts.digestsHelp}</p>
      </Section>
      <Section
        title={texts.bundle}
        headerActions={<DialogButton text={texts.downloadBundle} dialog={(props) => <BundleDialog {...props} />} />}
      >
        <p className="aside">{texts.bundleHelp}</p>
      </Section>
    </>
  );
}

function Digests({ hosts }: { hosts: HostDigest[] }) {
  const catalog = useCatalog();
  const texts = catalog.site;
  const verdict = compareDigests(hosts);
  return (
    <>
      <p role="status">
        <StatusIcon tone={({ equal: "good", incomplete: "waiting", different: "bad" } as const)[verdict]} /> {texts.verdicts[verdict]}
      </p>
      <DataTable
        id="digests"
        label={texts.digests}
        rows={hosts}
        columns={[
          { title: catalog.host, value: (it) => it.name },
          { title: "Seq", value: (it) => it.digest?.seq },
          { title: texts.featureLevel, value: (it) => it.digest?.feature_level },
          { title: texts.stateDigest, cell: ({ digest }) => digest && <code>{digest.digest.slice(0, DIGEST_CHARS)}</code> },
          { title: texts.logHash, cell: ({ digest }) => digest && <code>{digest.head_hash.slice(0, DIGEST_CHARS)}</code> },
        ]}
        notice={(it) => it.unreachable}
      />
    </>
  );
}

function BundleDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.site;
  const [days, setDays] = useState("1");
  const [missing, setMissing] = useState<string[]>([]);
  const send = async () => {
    const bundle = await collectBundle(Number(days));
    download(bundle.content, bundle.fileName);
    setMissing(bundle.missing);
    return bundle.missing.length > 0 ? STAY_OPEN : null;
  };
  return (
    <Dialog {...dialogProps} submit={send}>
      <Choice
        label={texts.eventsSince}
        value={days}
        change={setDays}
        options={EVENT_DAYS.map((it) => [String(it), catalog.admin.days(it)])}
      />
      {missing.length > 0 && (
        <div role="alert" className="result">
          <p>{texts.bundleLacks}</p>
          {missing.map((line) => (
            <code key={line}>{line}</code>
          ))}
        </div>
      )}
    </Dialog>
  );
}

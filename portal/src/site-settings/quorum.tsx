// The hosts with a role in the site: the leader, the voters and the SPM.

import { useState } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import type { WriteRequest } from "../api.ts";
import { Choice } from "../components/field.tsx";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { compareNames } from "../search.ts";
import { useSignal } from "../signal.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";

const LOW_VOTER_LIMIT = "3";
const HIGH_VOTER_LIMIT = "5";

type SpmView = Schema<"SpmView">;

export function Quorum() {
  const catalog = useCatalog();
  const texts = catalog.site;
  const name = useSignal(site, (it) => it.site.name);
  const hosts = [...useSignal(site, (it) => it.hosts).values()].sort((a, b) => compareNames(a.name, b.name));
  const spms = useLiveResource<SpmView[]>("/v1/spm");
  const voters = hosts.filter(({ votes }) => votes).map((host) => host.name);
  return (
    <Section title={texts.general} headerActions={<DialogButton text={texts.setVoters} dialog={(props) => <VotersDialog {...props} />} />}>
      {spms.error && <RequestError error={spms.error} />}
      <Facts
        entries={[
          [catalog.columns.name, name],
          [texts.leader, hosts.find(({ leads }) => leads)?.name ?? catalog.none],
          [texts.voters, voters.join(", ") || catalog.none],
          [
            catalog.spm,
            spms.value?.map(({ data_center_name, host_name, token = null }) => (
              <p key={data_center_name}>
                {host_name ?? catalog.none} <span className="aside">{texts.spmOf(data_center_name, token)}</span>
              </p>
            )),
          ],
        ]}
      />
    </Section>
  );
}

const votersRequest = (voters: string): WriteRequest => ({ method: "PATCH", path: "/v1/site", body: { voters: Number(voters) } });

function VotersDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.site;
  // No route returns the limit. A dry run with the current one has no events.
  const { events, error } = useDryRun(votersRequest(HIGH_VOTER_LIMIT));
  const currentCount = events && (events.length === 0 ? HIGH_VOTER_LIMIT : LOW_VOTER_LIMIT);
  const [selectedCount, setSelectedCount] = useState<string | null>(null);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={selectedCount === null || selectedCount === currentCount ? null : votersRequest(selectedCount)}
    >
      {currentCount === null ? (
        <p>{error ? "" : catalog.opening}</p>
      ) : (
        <Choice
          label={texts.maxVoters}
          value={selectedCount ?? currentCount}
          change={setSelectedCount}
          options={Object.entries(texts.voterCounts)}
        />
      )}
      <p className="aside">{texts.votersHelp}</p>
      {error && <RequestError error={error} />}
    </FormDialog>
  );
}

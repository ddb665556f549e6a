// The VMs that can fail over to or from this site.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { Link } from "wouter";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { AddStandbyDialog, EnableDialog, FailoverDialog, RehearsalDialog, type Standby } from "./standby-dialogs.tsx";

const TONES = { primary: "good", handing_over: "busy", copying: "busy", standby: "good", overdue: "bad", taking_over: "busy" } as const;

const isFollowing = ({ state }: Standby) => state !== "primary" && state !== "handing_over";

export function Standbys({ repositories }: { repositories: string[] }) {
  const texts = useCatalog().recovery;
  const { value, error } = useItem<Standby[]>("/v1/standbys");
  const [query, setQuery] = useState("");
  const [isRehearsing, setRehearsing] = useState(false);
  const [standbys, own] = [value?.filter(isFollowing) ?? null, value?.filter((it) => !isFollowing(it)) ?? null];
  const list = (vms: Standby[] | null, none: string) => (
    <Entries of={{ value: vms, error }} query={query} none={none} text={({ name }) => name} isExpandable>
      {(vm) => <Row key={vm.id} vm={vm} />}
    </Entries>
  );
  const standbyActions = (
    <span className="backup-subject standby-actions">
      <DialogButton text={texts.add} dialog={(props) => <AddStandbyDialog {...props} repositories={repositories} />} />
      {standbys && standbys.length > 0 && (
        <>
          <Button variant="link" isInline onClick={() => setRehearsing(true)}>
            {texts.rehearse}
          </Button>
          <DialogButton
            text={texts.failOverAll}
            dialog={(props) => <FailoverDialog {...props} vms={standbys.filter((it) => it.has_copy && !it.has_ended)} />}
          />
        </>
      )}
    </span>
  );
  const enable = <DialogButton text={texts.enable} dialog={(props) => <EnableDialog {...props} repositories={repositories} />} />;
  return (
    <>
      <div className="filters">
        <SearchBox label={texts.search} query={query} change={setQuery} />
      </div>
      <Section title={texts.standbys} beside={repositories.length > 0 && standbyActions}>
        {list(standbys, texts.noStandbys)}
      </Section>
      <Section title={texts.primaries} beside={repositories.length > 0 && enable}>
        {list(own, texts.noPrimaries)}
      </Section>
      {isRehearsing && <RehearsalDialog title={texts.rehearse} close={() => setRehearsing(false)} />}
    </>
  );
}

function useActions(vm: Standby): RowAction[] {
  const texts = useCatalog().recovery;
  const confirmed = (text: string, help: string, action: string, body: object = { vms: [vm.id] }): RowAction => ({
    text,
    dialog: (props) => (
      <FormDialog {...props} request={{ method: "POST", path: `/v1/standbys/${action}`, body }}>
        <p>{help}</p>
      </FormDialog>
    ),
  });
  const failOver: RowAction = { text: texts.failOver, dialog: (props) => <FailoverDialog {...props} vms={[vm]} /> };
  const edit: RowAction = { text: texts.edit, dialog: (props) => <AddStandbyDialog {...props} repositories={[vm.repository]} vm={vm} /> };
  const [cancel, disable] = [confirmed(texts.cancel, texts.cancelHelp, "cancel"), confirmed(texts.disable, texts.disableHelp, "disable")];
  if (vm.state === "primary") return vm.error === null ? [disable] : [disable, confirmed(texts.unblock, texts.unblockHelp, "unblock", {})];
  if (vm.state === "handing_over") return [cancel];
  if (vm.state === "taking_over") return [failOver, edit, cancel];
  return vm.backup === null ? [failOver, edit, disable] : [failOver, edit];
}

function Row({ vm }: { vm: Standby }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.recovery;
  const point = vm.recovery_point === null ? [] : [texts.dataOf(format.exact(Date.parse(vm.recovery_point)))];
  return (
    <li>
      <Link href={`/vms/${encodeURIComponent(vm.name)}`}>{vm.name}</Link>
      <span className="state">
        <StatusIcon tone={TONES[vm.state]} />
        {texts.states[vm.state]}
      </span>
      <span className="aside">{[vm.repository, ...point].join(" · ")}</span>
      <AdminMenu name={vm.name} rowActions={useActions(vm)} />
      {vm.detail !== null && <small className="full-row">{capitalize(catalog.reason(vm.detail))}</small>}
      {vm.error !== null && (
        <small className="full-row">
          <strong>{catalog.severity.error}: </strong>
          <Sentence text={capitalize(catalog.reason(vm.error))} />
        </small>
      )}
    </li>
  );
}

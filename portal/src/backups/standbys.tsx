// The VMs that can fail over to or from this site.

import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, linkColumn, statusColumn } from "../admin/columns.tsx";
import { capitalize } from "../components/command.tsx";
import type { Column } from "../components/table/columns.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import { DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { AddStandbyDialog, EnableDialog, FailoverDialog, FailoverSimulationDialog, type Standby } from "./standby-dialogs.tsx";

const TONES = { primary: "good", handing_over: "busy", copying: "busy", standby: "good", overdue: "bad", taking_over: "busy" } as const;

const isStandbyCopy = ({ state }: Standby) => state !== "primary" && state !== "handing_over";

export function Standbys({ repositories }: { repositories: string[] }) {
  const catalog = useCatalog();
  const texts = catalog.recovery;
  const { value, error } = useLiveResource<Standby[]>("/v1/standbys");
  const [standbys, primaries] = [value?.filter(isStandbyCopy) ?? null, value?.filter((it) => !isStandbyCopy(it)) ?? null];
  const noRepository = repositories.length === 0 && catalog.backups.needsRepository;
  const noStandby = !standbys?.length && texts.noStandbys;
  const failoverReady = standbys?.filter((it) => it.has_copy && !it.has_ended) ?? [];
  const columns: Column<Standby>[] = [
    linkColumn(catalog.vm, (it) => it.name, vmPage),
    statusColumn(catalog.columns.status, (it) => [TONES[it.state], texts.states[it.state]]),
    { title: catalog.backups.repository, value: (it) => it.repository, filter: true },
    { title: texts.recoveryPoint, value: (it) => it.recovery_point, format: "time" },
  ];
  const notice = (vm: Standby) => (
    <>
      {vm.detail !== null && capitalize(catalog.reason(vm.detail))}
      {vm.error !== null && <ErrorNotice reason={vm.error} />}
    </>
  );
  const tableProps = { columns, notice, actions: (vm: Standby) => actionsOf(vm, catalog) };
  const buttons = (
    <span className="beside">
      <DialogButton
        text={texts.add}
        disabledReason={noRepository}
        dialog={(props) => <AddStandbyDialog {...props} repositories={repositories} />}
      />
      <DialogButton
        text={texts.rehearse}
        availability="possible"
        disabledReason={noStandby}
        dialog={(props) => <FailoverSimulationDialog {...props} />}
      />
      <DialogButton
        text={texts.failOverAll}
        disabledReason={noStandby}
        dialog={(props) => <FailoverDialog {...props} vms={failoverReady} />}
      />
    </span>
  );
  const enableButton = (
    <DialogButton
      text={texts.enable}
      disabledReason={noRepository}
      dialog={(props) => <EnableDialog {...props} repositories={repositories} />}
    />
  );
  return (
    <>
      <TableSection
        {...tableProps}
        id="standbys"
        label={texts.standbys}
        headerActions={buttons}
        rows={{ value: standbys, error }}
        empty={texts.noStandbys}
      />
      <TableSection
        {...tableProps}
        id="primaries"
        label={texts.primaries}
        headerActions={enableButton}
        rows={{ value: primaries, error }}
        empty={texts.noPrimaries}
      />
    </>
  );
}

function actionsOf(vm: Standby, { recovery: texts }: Catalog): RowAction[] {
  const confirmedPost = (text: string, help: string, action: string, body: object = { vms: [vm.id] }) =>
    confirmedAction(text, help, { method: "POST", path: `/v1/standbys/${action}`, body });
  const failOver: RowAction = { text: texts.failOver, dialog: (props) => <FailoverDialog {...props} vms={[vm]} /> };
  const edit: RowAction = { text: texts.edit, dialog: (props) => <AddStandbyDialog {...props} repositories={[vm.repository]} vm={vm} /> };
  const [cancel, disable] = [
    confirmedPost(texts.cancel, texts.cancelHelp, "cancel"),
    confirmedPost(texts.disable, texts.disableHelp, "disable"),
  ];
  if (vm.state === "primary")
    return vm.error === null ? [disable] : [disable, confirmedPost(texts.unblock, texts.unblockHelp, "unblock", {})];
  if (vm.state === "handing_over") return [cancel];
  if (vm.state === "taking_over") return [failOver, edit, cancel];
  return vm.backup === null ? [failOver, edit, disable] : [failOver, edit];
}

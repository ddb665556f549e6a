// The security groups, rate limits and mirroring of a NIC: their summary, their form fields and the dialog that edits them.

import { Fragment, useId, useState } from "react";
import { Link } from "wouter";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { Nic, NicPolicy, VmView } from "../views.ts";
import { useOnOffOptions } from "./dialogs.tsx";
import { onOff } from "./network-draft.ts";
import { nicApiPath } from "./networks.ts";
import { groupPage, GROUPS_API_PATH, type SecurityGroupView } from "./security-groups.ts";
import { formatRate, parseRate } from "./syntax.ts";
import { useCanViewInventory } from "../projects/membership.ts";
import { compareNames } from "../search.ts";

export function PolicySummary({ security_groups = [], rate_in_kbps = 0, rate_out_kbps = 0, mirror = false }: NicPolicy) {
  const texts = useCatalog().traffic;
  const canViewGroups = useCanViewInventory();
  const lines = [
    rate_in_kbps > 0 && `${texts.rateIn}: ${formatRate(rate_in_kbps)}`,
    rate_out_kbps > 0 && `${texts.rateOut}: ${formatRate(rate_out_kbps)}`,
    mirror && texts.mirrorPort,
  ].filter((line) => line !== false);
  if (security_groups.length === 0 && lines.length === 0) return null;
  return (
    <span className="nic-policy">
      {security_groups.length > 0 && (
        <span>
          {texts.groups}:{" "}
          {security_groups.map((name, index) => (
            <Fragment key={name}>
              {index > 0 && ", "}
              {canViewGroups ? <Link href={groupPage(name)}>{name}</Link> : name}
            </Fragment>
          ))}
        </span>
      )}
      {lines.map((line) => (
        <span key={line}>{line}</span>
      ))}
    </span>
  );
}

/** `change` receives the names in sorted order, as the API returns them. */
export function GroupChoice({ selected, change }: { selected: readonly string[]; change: (groups: string[]) => void }) {
  const texts = useCatalog().traffic;
  const id = useId();
  const { value: groups, error } = useLiveResource<SecurityGroupView[]>(GROUPS_API_PATH);
  // A selected group stays visible even if the list is unavailable or the group was deleted.
  const names = [...new Set([...selected, ...(groups ?? []).map(({ name }) => name)])].sort(compareNames);
  const toggle = (toggled: string) => change(names.filter((name) => selected.includes(name) !== (name === toggled)));
  if (names.length === 0 && !error) return null;
  return (
    <fieldset className="group-choice" aria-describedby={id}>
      <legend>{texts.groups}</legend>
      <div>
        {names.map((name) => (
          <label key={name}>
            <input type="checkbox" checked={selected.includes(name)} onChange={() => toggle(name)} />
            {name}
          </label>
        ))}
      </div>
      <p id={id} className="aside">
        {texts.groupsWarning}
      </p>
      {error && <RequestError error={error} />}
    </fieldset>
  );
}

export interface NicDialogProps {
  vm: VmView;
  nic: Nic;
  close: () => void;
}

export function NicPolicyDialog({ vm, nic, close }: NicDialogProps) {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const onOffOptions = useOnOffOptions();
  // Compare with the values at opening, so that saving does not revert another user's concurrent change.
  const [initial] = useState({ security_groups: [], rate_in_kbps: 0, rate_out_kbps: 0, mirror: false, ...nic });
  const [groups, setGroups] = useState<string[]>(initial.security_groups);
  const [rateInText, setRateInText] = useState(formatRate(initial.rate_in_kbps));
  const [rateOutText, setRateOutText] = useState(formatRate(initial.rate_out_kbps));
  const [mirror, setMirror] = useState(initial.mirror);
  const [rateIn, rateOut] = [parseRate(rateInText), parseRate(rateOutText)];
  const body: NicPolicy = {
    ...(groups.join() !== initial.security_groups.join() && { security_groups: groups }),
    ...(rateIn !== null && rateIn !== initial.rate_in_kbps && { rate_in_kbps: rateIn }),
    ...(rateOut !== null && rateOut !== initial.rate_out_kbps && { rate_out_kbps: rateOut }),
    ...(mirror !== initial.mirror && { mirror }),
  };
  const isComplete = rateIn !== null && rateOut !== null && Object.keys(body).length > 0;
  const writeRequest: WriteRequest = { method: "PATCH", path: nicApiPath(vm.id, nic.id), body };
  const { error } = useDryRun(isComplete ? writeRequest : null);
  const title = catalog.actions.changeOf(nic.id);
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      isReady={isComplete && !error}
      command={["quorate vm nic", shellQuote(vm.name), shellQuote(nic.id), ...cliOptions(body)].join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${title}: ${vm.name}`))}
      close={close}
    >
      <p className="aside">{catalog.networks.appliesImmediately}</p>
      <GroupChoice selected={groups} change={setGroups} />
      <div className="side-by-side">
        <Field
          label={texts.rateIn}
          value={rateInText}
          change={setRateInText}
          placeholder={texts.unlimited}
          help={texts.rateHelp}
          errorMessage={rateIn === null && texts.rateSyntax}
        />
        <Field
          label={texts.rateOut}
          value={rateOutText}
          change={setRateOutText}
          placeholder={texts.unlimited}
          help={texts.rateHelp}
          errorMessage={rateOut === null && texts.rateSyntax}
        />
      </div>
      <Choice label={texts.mirroring} value={onOff(mirror)} change={(state) => setMirror(state === "on")} options={onOffOptions} />
      <p className="aside">{texts.mirrorWarning}</p>
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

function cliOptions({ security_groups, rate_in_kbps, rate_out_kbps, mirror }: NicPolicy): string[] {
  return [
    ...(security_groups === undefined ? [] : [`--groups ${security_groups.map(shellQuote).join(",") || "none"}`]),
    ...(rate_in_kbps === undefined ? [] : [`--rate-in ${formatRate(rate_in_kbps) || "none"}`]),
    ...(rate_out_kbps === undefined ? [] : [`--rate-out ${formatRate(rate_out_kbps) || "none"}`]),
    ...(mirror === undefined ? [] : [`--mirror ${onOff(mirror)}`]),
  ];
}

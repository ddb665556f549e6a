// A VM's configuration and the information that its guest reports.

import { useFormat } from "../format.ts";
import type { VmRow } from "../rows.ts";
import type { VmView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { Facts, Section } from "./page.tsx";

const MIB = 1024 * 1024;
/** The default VM priority. */
const MEDIUM = 50;

export function Machine({ row, view }: { row: VmRow; view: VmView | null }) {
  const words = useWords();
  const format = useFormat();
  const spec = view?.spec;
  /** Shows the current value and the value that applies at the next start. */
  const next = (now: string, then: string | undefined) =>
    !view?.spec_pending || then === undefined || then === now ? (
      now
    ) : (
      <>
        {now} <small>{words.atNextStart(then)}</small>
      </>
    );
  return (
    <Section title={words.machine}>
      <Facts
        of={[
          [words.columns.vcpus, next(format.number(row.vcpus), spec && format.number(spec.vcpus))],
          [words.columns.memory, next(format.mib(row.memory_mib), spec && format.mib(spec.memory_mib))],
          spec ? [words.boots, words.firmware(spec.machine)] : null,
          spec ? [words.cpuModel, spec.cpu.model] : null,
          view ? [words.runStrategy, words.runStrategies[view.run_strategy] ?? view.run_strategy] : null,
          spec ? [words.highlyAvailable, spec.highly_available ? words.yes : words.no] : null,
          view ? [words.cluster, view.cluster_name] : null,
          view && view.scheduling.priority !== MEDIUM ? [words.priority, view.scheduling.priority] : null,
          view?.suspension
            ? [
                words.vmStatus.Suspended,
                [view.suspension.host_name, view.suspension.bytes !== null && format.mib(view.suspension.bytes / MIB)]
                  .filter(Boolean)
                  .join(", "),
              ]
            : null,
          view && view.scheduling.labels.length > 0 ? [words.labels, view.scheduling.labels.join(", ")] : null,
          view?.last_exit
            ? [
                words.lastExit,
                [words.exits[view.last_exit.reason] ?? view.last_exit.reason, view.last_exit.detail].filter(Boolean).join(": "),
              ]
            : null,
          [words.id, <code key="id">{row.id}</code>],
        ]}
      />
      {view?.spec_pending && <p className="aside">{words.pending}</p>}
    </Section>
  );
}

export function Guest({ guest }: { guest: NonNullable<VmView["guest"]> }) {
  const words = useWords();
  return (
    <Section title={words.guest}>
      <Facts
        of={[
          guest.hostname ? [words.hostName, guest.hostname] : null,
          guest.os?.pretty_name ? [words.system, guest.os.pretty_name] : null,
          guest.os?.kernel ? [words.kernel, guest.os.kernel] : null,
          ...guest.interfaces.map(({ name, addresses }) => [name, addresses.map((address) => <div key={address}>{address}</div>)] as const),
        ]}
      />
      <p className="aside">{words.guestsWord}</p>
    </Section>
  );
}

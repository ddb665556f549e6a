// How storage is changed: a button or a menu opens a dialog, which the cluster tries before it is sent.

import { type ReactNode, useState } from "react";
import { read, type Wish, write, written } from "../api.ts";
import type { Possibility } from "../doing/actions.ts";
import { done } from "../doing/deeds.ts";
import { DoButton } from "../doing/do-button.tsx";
import { OfferItems, OfferMenu } from "../doing/menu.tsx";
import { useOutlook } from "../doing/outlook.tsx";
import { moment } from "../moment.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Field } from "../parts/field.tsx";
import { Refused } from "../parts/refused.tsx";
import { useWords } from "../words/index.ts";

export interface Asked {
  title: string;
  does: string;
  close: () => void;
}

interface Deed {
  text: string;
  dialog: (asked: Asked) => ReactNode;
}

export function Opener({ text, dialog, may }: Deed & { may?: Possibility | undefined }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <DoButton may={may} variant="link" isInline onClick={() => setOpen(true)}>
        {text}
      </DoButton>
      {isOpen && dialog({ title: text, does: text, close: () => setOpen(false) })}
    </>
  );
}

export function RowMenu({ name, deeds }: { name: string; deeds: Deed[] }) {
  const words = useWords();
  const [deed, setDeed] = useState<Deed | null>(null);
  if (moment !== null) return null;
  const offers = deeds.map((it) => ({ id: it.text, text: it.text, choose: () => setDeed(it) }));
  return (
    <div>
      <OfferMenu label={words.doing.moreFor(name)}>{(close) => <OfferItems offers={offers} close={close} />}</OfferMenu>
      {deed?.dialog({ title: `${deed.text}: ${name}`, does: deed.text, close: () => setDeed(null) })}
    </div>
  );
}

interface Props extends Asked {
  wish: Wish | null;
  loses?: string;
  children?: ReactNode;
}

export function WishDialog({ wish, loses, children, ...asked }: Props) {
  const { error } = useOutlook(wish);
  const submit = async () => {
    if (!wish) return;
    const { seq } = await write(wish);
    done.set(asked.title);
    // Most jobs end at once and change no row, so the stream would tell seconds later.
    setTimeout(
      () =>
        void read<{ applied_seq: number }>(`/v1/jobs`).then(
          (it) => written.set(Math.max(seq, it.applied_seq)),
          () => undefined,
        ),
      800,
    );
  };
  return (
    <Dialog {...asked} isLossy={loses !== undefined} isReady={wish !== null && !error} submit={submit}>
      {loses && <p>{loses}</p>}
      {children}
      {error && <Refused error={error} />}
    </Dialog>
  );
}

export function NameDialog({ path, from, ...asked }: Asked & { path: string; from?: object }) {
  const words = useWords();
  const [name, setName] = useState("");
  return (
    <WishDialog {...asked} wish={name ? { method: "POST", path, body: { name, from } } : null}>
      <Field label={words.columns.name} value={name} change={setName} autoFocus />
    </WishDialog>
  );
}

// Buttons and menus of what can be done. What cannot be done now says why, to pointer, keyboard and screen reader alike.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Dropdown, DropdownItem, DropdownList } from "@patternfly/react-core/dist/esm/components/Dropdown";
import { MenuToggle } from "@patternfly/react-core/dist/esm/components/MenuToggle";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { type ReactNode, useState } from "react";
import type { Problem } from "../api.ts";
import { capital } from "../parts/command.tsx";
import { useWords, type Words } from "../words/index.ts";
import { type Action, isLossy, type Possibilities } from "./actions.ts";
import { reasonOf } from "./reason.ts";

/** Something that can be done, or why not. */
export interface Offer {
  id: string;
  text: string;
  refused?: Problem | undefined;
  isLossy?: boolean;
  /** Another page, rather than something to do. */
  href?: string;
  choose?: () => void;
}

export function hint(refused: Problem, words: Words): string {
  return capital(words.reason(reasonOf(refused)));
}

function OfferButton({ offer, isFirst }: { offer: Offer; isFirst: boolean }) {
  const words = useWords();
  const button = (
    <Button
      variant={offer.isLossy ? "danger" : isFirst ? "primary" : "secondary"}
      size="sm"
      isAriaDisabled={offer.refused !== undefined}
      {...(offer.href === undefined ? { onClick: offer.choose } : { component: "a", href: offer.href })}
    >
      {offer.text}
    </Button>
  );
  return offer.refused ? <Tooltip content={hint(offer.refused, words)}>{button}</Tooltip> : button;
}

/** What the cluster has said of these actions. What would change nothing is left out. */
export function offersOf<A extends string>(
  actions: Readonly<Record<A, Action>>,
  said: Possibilities<A>,
  texts: Readonly<Record<A, string>>,
  choose: (action: A) => void,
): Offer[] {
  return (Object.keys(actions) as A[]).flatMap((id) => {
    const possibility = said[id];
    if (possibility === undefined || possibility === "pointless") return [];
    const refused = possibility === "possible" ? undefined : possibility.refused;
    return [{ id, text: texts[id], refused, isLossy: isLossy(actions[id]), choose: () => choose(id) }];
  });
}

interface OffersProps {
  /** Whom they are about. */
  name: string;
  offers: readonly Offer[] | null;
  /** Ids of those that stand on the page while they are possible, in their order; the others are in a menu. */
  inFront: readonly string[];
  hasFirst?: boolean;
  /** Between the buttons and the menu. */
  children?: ReactNode;
}

export function Offers({ name, offers, inFront, hasFirst = false, children }: OffersProps) {
  const words = useWords();
  const front = inFront.flatMap((id) => offers?.find((offer) => offer.id === id && !offer.refused) ?? []);
  return (
    <>
      {front.map((offer, index) => (
        <OfferButton key={offer.id} offer={offer} isFirst={hasFirst && index === 0} />
      ))}
      {children}
      <OfferMenu label={words.doing.moreFor(name)}>
        {(close) => <OfferItems offers={offers?.filter((offer) => !front.includes(offer)) ?? null} close={close} />}
      </OfferMenu>
    </>
  );
}

/** `children` is drawn while the menu is open, and so asks then what is possible. */
export function OfferMenu({ label, children }: { label: string; children: (close: () => void) => ReactNode }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <Dropdown
      isOpen={isOpen}
      onOpenChange={setOpen}
      popperProps={{ position: "right" }}
      toggle={(toggle) => (
        <MenuToggle
          ref={toggle}
          variant="plain"
          size="sm"
          icon={<EllipsisIcon />}
          isExpanded={isOpen}
          onClick={() => setOpen(!isOpen)}
          aria-label={label}
        />
      )}
    >
      {isOpen && children(() => setOpen(false))}
    </Dropdown>
  );
}

/** `null`: the cluster has not said yet. */
export function OfferItems({ offers, close }: { offers: readonly Offer[] | null; close: () => void }) {
  const words = useWords();
  if (!offers) return <p className="asking">{words.doing.asking}</p>;
  return (
    <DropdownList>
      {offers.map(({ id, text, refused, isLossy = false, href, choose }) => (
        <DropdownItem
          key={id}
          isDanger={isLossy && !refused}
          {...(refused && { isAriaDisabled: true, tooltipProps: { content: hint(refused, words), position: "left" } })}
          {...(href !== undefined && { to: href })}
          onClick={() => {
            close();
            choose?.();
          }}
        >
          {text}
        </DropdownItem>
      ))}
    </DropdownList>
  );
}

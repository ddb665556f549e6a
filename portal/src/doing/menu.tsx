// Action buttons and menus. An unavailable action shows its reason to pointer, keyboard and screen reader users.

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

/** An action, with the reason if it is unavailable. */
export interface Offer {
  id: string;
  text: string;
  refused?: Problem | undefined;
  isLossy?: boolean;
  /** Set if the item links to another page instead of running an action. */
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

/** Builds the actions from the availability that the cluster reported. Omits actions that would have no effect. */
export function offersOf<A extends string>(
  actions: Readonly<Record<A, Action>>,
  availability: Possibilities<A>,
  texts: Readonly<Record<A, string>>,
  choose: (action: A) => void,
): Offer[] {
  return (Object.keys(actions) as A[]).flatMap((id) => {
    const possibility = availability[id];
    if (possibility === undefined || possibility === "pointless") return [];
    const refused = possibility === "possible" ? undefined : possibility.refused;
    return [{ id, text: texts[id], refused, isLossy: isLossy(actions[id]), choose: () => choose(id) }];
  });
}

interface OffersProps {
  /** The name of the entity that the actions apply to. */
  name: string;
  offers: readonly Offer[] | null;
  /** IDs of the actions shown as buttons while available, in order. The others appear in a menu. */
  inFront: readonly string[];
  hasFirst?: boolean;
  /** Rendered between the buttons and the menu. */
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

/** `children` is rendered only while the menu is open, so availability is fetched on opening. */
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

/** `offers` is `null` until the cluster responds. */
export function OfferItems({ offers, close }: { offers: readonly Offer[] | null; close: () => void }) {
  const words = useWords();
  if (!offers) return <p className="asking">{words.doing.loadingText}</p>;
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

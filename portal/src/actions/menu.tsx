// Action buttons and menus. An unavailable action shows its reason to pointer, keyboard and screen reader users.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Dropdown, DropdownItem, DropdownList } from "@patternfly/react-core/dist/esm/components/Dropdown";
import { MenuToggle } from "@patternfly/react-core/dist/esm/components/MenuToggle";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { type ReactNode, useState } from "react";
import type { Problem } from "../api.ts";
import { capitalize } from "../components/command.tsx";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { type Action, isDestructive, rejectionOf, type Availabilities } from "./actions.ts";
import { reasonOf } from "./reason.ts";

/** An action, with the reason if it is unavailable. */
export interface ActionItem {
  id: string;
  text: string;
  /** The server's rejection, or a translated sentence. */
  refused?: Problem | string | false | undefined;
  isLossy?: boolean;
  /** Set if the item links to another page instead of running an action. */
  href?: string;
  choose?: () => void;
}

export function rejectionText(rejection: Problem | string, catalog: Catalog): string {
  return typeof rejection === "string" ? rejection : capitalize(catalog.reason(reasonOf(rejection)));
}

function ActionItemButton({ offer, isFirst }: { offer: ActionItem; isFirst: boolean }) {
  const catalog = useCatalog();
  const button = (
    <Button
      variant={offer.isLossy ? "danger" : isFirst ? "primary" : "secondary"}
      size="sm"
      isAriaDisabled={Boolean(offer.refused)}
      {...(offer.href === undefined || offer.refused ? { onClick: offer.choose } : { component: "a", href: offer.href })}
    >
      {offer.text}
    </Button>
  );
  return offer.refused ? <Tooltip content={rejectionText(offer.refused, catalog)}>{button}</Tooltip> : button;
}

/** Builds the actions from the availability that the cluster reported. Omits actions that would have no effect. */
export function actionItemsOf<A extends string>(
  actions: Readonly<Record<A, Action>>,
  availability: Availabilities<A>,
  texts: Readonly<Record<A, string>>,
  choose: (action: A) => void,
): ActionItem[] {
  return (Object.keys(actions) as A[]).flatMap((id): ActionItem[] => {
    const actionAvailability = availability[id];
    if (actionAvailability === undefined || actionAvailability === "pointless") return [];
    const refused = rejectionOf(actionAvailability);
    return [{ id, text: texts[id], refused, isLossy: isDestructive(actions[id]), choose: () => choose(id) }];
  });
}

interface ActionItemsProps {
  /** The name of the entity that the actions apply to. */
  name: string;
  offers: readonly ActionItem[] | null;
  /** IDs of the actions shown as buttons, in order, even if they are blocked. The others appear in a menu. */
  inFront: readonly string[];
  hasFirst?: boolean;
  /** Rendered between the buttons and the menu. */
  children?: ReactNode;
}

export function ActionButtons({ name, offers, inFront, hasFirst = false, children }: ActionItemsProps) {
  const catalog = useCatalog();
  const primaryItems = inFront.flatMap((id) => offers?.find((offer) => offer.id === id) ?? []);
  return (
    <>
      {primaryItems.map((offer, index) => (
        <ActionItemButton key={offer.id} offer={offer} isFirst={hasFirst && index === 0} />
      ))}
      {children}
      <ActionMenu label={catalog.actions.moreFor(name)}>
        {(close) => <ActionMenuItems offers={offers?.filter((offer) => !primaryItems.includes(offer)) ?? null} close={close} />}
      </ActionMenu>
    </>
  );
}

/** `children` is rendered only while the menu is open, so availability is fetched on opening. */
export function ActionMenu({ label, children }: { label: string; children: (close: () => void) => ReactNode }) {
  const [isOpen, setOpen] = useState(false);
  // A dialog returns the focus to the toggle only if it came from there. After a click, that would freeze the table's order.
  const [isOpenedByKey, setOpenedByKey] = useState(false);
  return (
    <Dropdown
      shouldFocusToggleOnSelect={isOpenedByKey}
      isOpen={isOpen}
      onOpenChange={setOpen}
      popperProps={{ position: "right", preventOverflow: true }}
      toggle={(toggle) => (
        <MenuToggle
          ref={toggle}
          variant="plain"
          size="sm"
          icon={<EllipsisIcon />}
          isExpanded={isOpen}
          onClick={(event) => {
            setOpenedByKey(event.detail === 0);
            setOpen(!isOpen);
          }}
          aria-label={label}
        />
      )}
    >
      {isOpen && children(() => setOpen(false))}
    </Dropdown>
  );
}

/** `offers` is `null` until the cluster responds. */
export function ActionMenuItems({ offers, close }: { offers: readonly ActionItem[] | null; close: () => void }) {
  const catalog = useCatalog();
  if (!offers) return <p className="asking">{catalog.actions.loadingText}</p>;
  return (
    <DropdownList>
      {offers.map(({ id, text, refused, isLossy = false, href, choose }) => (
        <DropdownItem
          key={id}
          isDanger={isLossy && !refused}
          {...(refused && { isAriaDisabled: true, tooltipProps: { content: rejectionText(refused, catalog), position: "left" } })}
          {...(href !== undefined && !refused && { to: href })}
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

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
  disabledReason?: Problem | string | false | undefined;
  isDestructive?: boolean;
  /** Set if the item links to another page instead of running an action. */
  href?: string;
  onSelect?: () => void;
}

export function rejectionText(rejection: Problem | string, catalog: Catalog): string {
  return typeof rejection === "string" ? rejection : capitalize(catalog.reason(reasonOf(rejection)));
}

function ActionItemButton({ item, isPrimary }: { item: ActionItem; isPrimary: boolean }) {
  const catalog = useCatalog();
  const button = (
    <Button
      variant={item.isDestructive ? "danger" : isPrimary ? "primary" : "secondary"}
      size="sm"
      isAriaDisabled={Boolean(item.disabledReason)}
      {...(item.href === undefined || item.disabledReason ? { onClick: item.onSelect } : { component: "a", href: item.href })}
    >
      {item.text}
    </Button>
  );
  return item.disabledReason ? <Tooltip content={rejectionText(item.disabledReason, catalog)}>{button}</Tooltip> : button;
}

/** Builds the actions from the availability that the cluster reported. Omits actions that would have no effect. */
export function actionItemsOf<A extends string>(
  actions: Readonly<Record<A, Action>>,
  availability: Availabilities<A>,
  texts: Readonly<Record<A, string>>,
  onSelect: (action: A) => void,
): ActionItem[] {
  return (Object.keys(actions) as A[]).flatMap((id): ActionItem[] => {
    const actionAvailability = availability[id];
    if (actionAvailability === undefined || actionAvailability === "pointless") return [];
    const disabledReason = rejectionOf(actionAvailability);
    return [{ id, text: texts[id], disabledReason, isDestructive: isDestructive(actions[id]), onSelect: () => onSelect(id) }];
  });
}

interface ActionItemsProps {
  /** The name of the entity that the actions apply to. */
  name: string;
  items: readonly ActionItem[] | null;
  /** IDs of the actions shown as buttons, in order, even if they are blocked. The others appear in a menu. */
  buttonIds: readonly string[];
  highlightsFirst?: boolean;
  /** Rendered between the buttons and the menu. */
  children?: ReactNode;
}

export function ActionButtons({ name, items, buttonIds, highlightsFirst = false, children }: ActionItemsProps) {
  const catalog = useCatalog();
  const primaryItems = buttonIds.flatMap((id) => items?.find((item) => item.id === id) ?? []);
  return (
    <>
      {primaryItems.map((item, index) => (
        <ActionItemButton key={item.id} item={item} isPrimary={highlightsFirst && index === 0} />
      ))}
      {children}
      <ActionMenu label={catalog.actions.moreFor(name)}>
        {(close) => <ActionMenuItems items={items?.filter((item) => !primaryItems.includes(item)) ?? null} close={close} />}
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
            const clickCount = event.detail;
            setOpenedByKey(clickCount === 0);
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

/** `items` is `null` until the cluster responds. */
export function ActionMenuItems({ items, close }: { items: readonly ActionItem[] | null; close: () => void }) {
  const catalog = useCatalog();
  if (!items) return <p className="asking">{catalog.actions.loadingText}</p>;
  return (
    <DropdownList>
      {items.map(({ id, text, disabledReason, isDestructive = false, href, onSelect }) => (
        <DropdownItem
          key={id}
          isDanger={isDestructive && !disabledReason}
          {...(disabledReason && {
            isAriaDisabled: true,
            tooltipProps: { content: rejectionText(disabledReason, catalog), position: "left" },
          })}
          {...(href !== undefined && !disabledReason && { to: href })}
          onClick={() => {
            close();
            onSelect?.();
          }}
        >
          {text}
        </DropdownItem>
      ))}
    </DropdownList>
  );
}

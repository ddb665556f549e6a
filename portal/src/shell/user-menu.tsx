// The user menu: the signed-in user and the settings for this browser.

import { Divider } from "@patternfly/react-core/dist/esm/components/Divider";
import { Dropdown, DropdownGroup, DropdownItem, DropdownList } from "@patternfly/react-core/dist/esm/components/Dropdown";
import { MenuToggle } from "@patternfly/react-core/dist/esm/components/MenuToggle";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { useState } from "react";
import type { Session } from "../api.ts";
import { PasswordDialog } from "../actions/user.tsx";
import { signOut } from "../session.ts";
import { updateSettings, type Language, LANGUAGES, settings, type Theme } from "../settings.ts";
import { useSignal } from "../signal.ts";
import { TwoFactorDialog } from "../two-factor/dialogs.tsx";
import { useCatalog } from "../i18n/index.ts";

const THEMES: Theme[] = ["system", "light", "dark"];

export function UserMenu({ session }: { session: Session }) {
  const catalog = useCatalog();
  const { theme, language, singleKeys } = useSignal(settings);
  const [isOpen, setOpen] = useState(false);
  const [dialog, setDialog] = useState<"password" | "two-factor" | null>(null);
  const close = () => setDialog(null);
  return (
    <>
      <Dropdown
        shouldFocusToggleOnSelect
        isOpen={isOpen}
        onOpenChange={setOpen}
        onSelect={() => setOpen(false)}
        popperProps={{ position: "right" }}
        toggle={(toggle) => (
          <MenuToggle
            ref={toggle}
            variant="plain"
            icon={<EllipsisIcon />}
            isExpanded={isOpen}
            onClick={() => setOpen(!isOpen)}
            aria-label={catalog.menu}
          />
        )}
      >
        <DropdownGroup label={catalog.theme}>
          <DropdownList>
            {THEMES.map((it) => (
              <DropdownItem key={it} isSelected={it === theme} onClick={() => updateSettings({ theme: it })}>
                {catalog.themes[it]}
              </DropdownItem>
            ))}
          </DropdownList>
        </DropdownGroup>
        <DropdownGroup label={catalog.language}>
          <DropdownList>
            {(Object.keys(LANGUAGES) as Language[]).map((it) => (
              <DropdownItem key={it} lang={it} isSelected={it === language} onClick={() => updateSettings({ language: it })}>
                {LANGUAGES[it]}
              </DropdownItem>
            ))}
          </DropdownList>
        </DropdownGroup>
        <DropdownGroup label={catalog.keyboard}>
          <DropdownList>
            <DropdownItem
              isSelected={singleKeys}
              onClick={() => updateSettings({ singleKeys: !singleKeys })}
              description={catalog.singleKeysMean}
            >
              {catalog.singleKeys}
            </DropdownItem>
          </DropdownList>
        </DropdownGroup>
        <Divider />
        <DropdownGroup label={catalog.signedInAs(session.name)}>
          <DropdownList>
            {session.can_change_password && (
              <DropdownItem onClick={() => setDialog("password")}>{catalog.users.changePassword}</DropdownItem>
            )}
            {session.can_change_password && <DropdownItem onClick={() => setDialog("two-factor")}>{catalog.twoFactor.title}</DropdownItem>}
            {session.can_sign_out ? (
              <DropdownItem onClick={signOut}>{catalog.signOut}</DropdownItem>
            ) : (
              <DropdownItem isDisabled description={catalog.cannotSignOut}>
                {catalog.signOut}
              </DropdownItem>
            )}
          </DropdownList>
        </DropdownGroup>
      </Dropdown>
      {dialog === "password" && <PasswordDialog close={close} />}
      {dialog === "two-factor" && <TwoFactorDialog close={close} />}
    </>
  );
}

// The user menu: the signed-in user and the settings for this browser.

import { Divider } from "@patternfly/react-core/dist/esm/components/Divider";
import { Dropdown, DropdownGroup, DropdownItem, DropdownList } from "@patternfly/react-core/dist/esm/components/Dropdown";
import { MenuToggle } from "@patternfly/react-core/dist/esm/components/MenuToggle";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-v-icon";
import { useState } from "react";
import type { Session } from "../api.ts";
import { PasswordDialog } from "../doing/user.tsx";
import { signOut } from "../session.ts";
import { choose, type Language, LANGUAGES, settings, type Theme } from "../settings.ts";
import { useSignal } from "../signal.ts";
import { useWords } from "../words/index.ts";

const THEMES: Theme[] = ["system", "light", "dark"];

export function Menu({ session }: { session: Session }) {
  const words = useWords();
  const { theme, language, singleKeys } = useSignal(settings);
  const [isOpen, setOpen] = useState(false);
  const [isChanging, setChanging] = useState(false);
  return (
    <>
      <Dropdown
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
            aria-label={words.menu}
          />
        )}
      >
        <DropdownGroup label={words.theme}>
          <DropdownList>
            {THEMES.map((it) => (
              <DropdownItem key={it} isSelected={it === theme} onClick={() => choose({ theme: it })}>
                {words.themes[it]}
              </DropdownItem>
            ))}
          </DropdownList>
        </DropdownGroup>
        <DropdownGroup label={words.language}>
          <DropdownList>
            {(Object.keys(LANGUAGES) as Language[]).map((it) => (
              <DropdownItem key={it} lang={it} isSelected={it === language} onClick={() => choose({ language: it })}>
                {LANGUAGES[it]}
              </DropdownItem>
            ))}
          </DropdownList>
        </DropdownGroup>
        <DropdownGroup label={words.keyboard}>
          <DropdownList>
            <DropdownItem isSelected={singleKeys} onClick={() => choose({ singleKeys: !singleKeys })} description={words.singleKeysMean}>
              {words.singleKeys}
            </DropdownItem>
          </DropdownList>
        </DropdownGroup>
        <Divider />
        <DropdownGroup label={words.signedInAs(session.name)}>
          <DropdownList>
            {session.can_change_password && <DropdownItem onClick={() => setChanging(true)}>{words.people.changePassword}</DropdownItem>}
            {session.can_sign_out ? (
              <DropdownItem onClick={() => void signOut()}>{words.signOut}</DropdownItem>
            ) : (
              <DropdownItem isDisabled description={words.cannotSignOut}>
                {words.signOut}
              </DropdownItem>
            )}
          </DropdownList>
        </DropdownGroup>
      </Dropdown>
      {isChanging && <PasswordDialog close={() => setChanging(false)} />}
    </>
  );
}

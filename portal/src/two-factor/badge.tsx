// Marks a user who has two-factor authentication, and offers administrators its reset.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { useCatalog } from "../i18n/index.ts";
import { ResetTwoFactorDialog } from "./dialogs.tsx";

export function TwoFactorBadge({ user }: { user: string }) {
  const texts = useCatalog().twoFactor;
  const [isResetting, setResetting] = useState(false);
  return (
    <span className="two-factor-badge">
      <abbr title={texts.title}>{texts.badge}</abbr>
      <ActionButton variant="link" isInline aria-label={texts.resetOf(user)} onClick={() => setResetting(true)}>
        {texts.reset}
      </ActionButton>
      {isResetting && <ResetTwoFactorDialog user={user} close={() => setResetting(false)} />}
    </span>
  );
}

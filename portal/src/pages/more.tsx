// The pages that do not fit into the bottom bar of a phone.

import { Link } from "wouter";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { usePageGroups } from "../shell/navigation.tsx";

export function MorePage() {
  const catalog = useCatalog();
  const entries = usePageGroups().flatMap((group) => group.entries.filter(({ isInMobileBar }) => !isInMobileBar));
  return (
    <Page title={catalog.admin.more}>
      <ul className="panel more-pages">
        {entries.map(({ to, Icon, text }) => (
          <li key={to}>
            <Link href={to}>
              <Icon />
              {text}
            </Link>
          </li>
        ))}
      </ul>
    </Page>
  );
}

import { Link } from "wouter";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";

/** The page for an unknown URL. */
export function NotFoundPage() {
  const catalog = useCatalog();
  return (
    <Page title={catalog.noSuchPage}>
      <p>
        <Link href="/">{catalog.overview}</Link>
      </p>
    </Page>
  );
}

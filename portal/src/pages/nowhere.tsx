import { Link } from "wouter";
import { Page } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";

/** The page for an unknown URL. */
export function Nowhere() {
  const words = useWords();
  return (
    <Page title={words.noSuchPage}>
      <p>
        <Link href="/">{words.overview}</Link>
      </p>
    </Page>
  );
}

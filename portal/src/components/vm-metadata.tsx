// A VM's description, tags, comment and delete protection.

import { useCatalog } from "../i18n/index.ts";
import type { VmView } from "../views.ts";
import { Facts, Section } from "./page.tsx";
import { Tags } from "./tags.tsx";
import { metadataOf } from "../vms/details.ts";

export function Metadata({ view }: { view: VmView }) {
  const catalog = useCatalog();
  const texts = catalog.metadata;
  const metadata = metadataOf(view);
  return (
    <Section title={texts.title}>
      <Facts
        entries={[
          metadata.description ? [texts.description, metadata.description] : null,
          [texts.tags, metadata.tags.length > 0 ? <Tags key="tags" tags={metadata.tags} /> : catalog.none],
          metadata.comment
            ? [
                texts.comment,
                <p key="comment" className="comment">
                  {metadata.comment}
                </p>,
              ]
            : null,
          [texts.deleteProtection, metadata.delete_protected ? catalog.yes : catalog.no],
        ]}
      />
    </Section>
  );
}

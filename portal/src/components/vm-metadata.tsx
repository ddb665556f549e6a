// A VM's description, tags, comment and delete protection, and the dialog that edits them.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import type { Availability } from "../actions/actions.ts";
import { WriteDialog } from "../actions/write-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { VmMetadata, VmView } from "../views.ts";
import { Checkbox, Field } from "./field.tsx";
import { Facts, Section } from "./page.tsx";
import { Tags } from "./tags.tsx";

const NO_METADATA: VmMetadata = { description: "", comment: "", tags: [], delete_protected: false };
const FIELDS = { description: "description", comment: "comment", tag: "tags", tags: "tags" } as const;
const COMMENT_ROWS = 4;

export function Metadata({ view, may }: { view: VmView; may: Availability | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.metadata;
  const metadata = view.metadata ?? NO_METADATA;
  // The dialog compares with the values that it opened with, so it does not revert another user's change.
  const [edited, setEdited] = useState<VmMetadata | null>(null);
  return (
    <Section
      title={texts.title}
      beside={
        <ActionButton may={may} variant="link" isInline onClick={() => setEdited(metadata)}>
          {texts.edit}
        </ActionButton>
      }
    >
      <Facts
        of={[
          metadata.description ? [texts.description, metadata.description] : null,
          [texts.tags, metadata.tags.length > 0 ? <Tags key="tags" of={metadata.tags} /> : catalog.none],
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
      {edited && <MetadataDialog view={view} before={edited} close={() => setEdited(null)} />}
    </Section>
  );
}

function MetadataDialog({ view, before, close }: { view: VmView; before: VmMetadata; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.metadata;
  const [description, setDescription] = useState(before.description);
  const [comment, setComment] = useState(before.comment);
  const [tagList, setTagList] = useState(before.tags.join(", "));
  const [isProtected, setProtected] = useState(before.delete_protected);
  // Tags are stored in this form. Otherwise, retyping `prod` as `Prod` would add and then remove it.
  const tags =
    tagList
      .toLowerCase()
      .normalize("NFC")
      .match(/[^\s,]+/g) ?? [];
  const [added, removed] = [difference(tags, before.tags), difference(before.tags, tags)];
  const body = {
    ...(description !== before.description && { description }),
    ...(comment !== before.comment && { comment }),
    ...(added.length > 0 && { add_tags: added }),
    ...(removed.length > 0 && { remove_tags: removed }),
    ...(isProtected !== before.delete_protected && { delete_protected: isProtected }),
  };
  return (
    <WriteDialog
      title={texts.editOf(view.name)}
      does={catalog.actions.save}
      writeRequest={Object.keys(body).length > 0 ? { method: "PATCH", path: `/v1/vms/${view.id}/metadata`, body } : null}
      fields={FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Field label={texts.description} value={description} change={setDescription} error={errorOf("description")} autoFocus />
          <Field label={texts.tags} value={tagList} change={setTagList} error={errorOf("tags")} means={texts.tagsHelp} />
          <Field label={texts.comment} value={comment} change={setComment} error={errorOf("comment")} rows={COMMENT_ROWS} />
          <Checkbox label={texts.deleteProtection} value={isProtected} change={setProtected} means={texts.deleteProtectionHelp} />
        </>
      )}
    </WriteDialog>
  );
}

function difference(all: readonly string[], without: readonly string[]): string[] {
  return all.filter((it) => !without.includes(it));
}

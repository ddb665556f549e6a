// The fields of the form for a new VM that select what it boots from.

import { ActionButton } from "../actions/action-button.tsx";
import { Choice } from "../components/field.tsx";
import { diskApiPath, type DiskView, isStoredDiskPath } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { TemplateView } from "../storage/templates.tsx";
import { BusField, type MediumDraft, MediumField, StorageField } from "./fields.tsx";
import { FormCheckbox, type Form, Select, FieldSlot, FormText } from "./form.tsx";
import { DEFAULT_DISK_GIB, type NewVmDraft, type Source } from "./new-vm.ts";
import { gibOfBytes, gibOfMib } from "./syntax.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { useLiveResource } from "../item.ts";

export interface Inventory {
  templates: readonly TemplateView[];
  /** The first ones of each kind, which decide the defaults. */
  media: Record<"iso" | "image", readonly DiskView[]>;
  defaultStorage: string;
}

const templateSettings = ({ id, vcpus, memory_mib }: TemplateView) => ({
  template: id,
  vcpus: String(vcpus),
  memoryGib: gibOfMib(memory_mib),
});

/** Returns the changes that select `source`. The only candidate is preselected, except for a disk that the VM would take. */
export function draftForSource(source: Source, { templates, media, defaultStorage }: Inventory, templateId?: string): Partial<NewVmDraft> {
  if (source === "template") {
    const template = templates.find(({ id }) => id === templateId) ?? (templates.length === 1 ? templates[0] : undefined);
    // A thin clone is possible only on the template's own domain.
    return { source, storage: "", ha: "", template: "", ...(template && templateSettings(template)) };
  }
  const [firstMedium, ...otherMedia] = source === "iso" || source === "image" ? media[source] : [];
  const medium = firstMedium && otherMedia.length === 0 ? `disk:${firstMedium.id}` : "";
  return { source, medium, storage: defaultStorage, sizeGib: source === "iso" ? DEFAULT_DISK_GIB : "" };
}

interface Props {
  form: Form<NewVmDraft>;
  inventory: Inventory;
  upload: () => void;
}

export function SourceFields(props: Props) {
  const texts = useCatalog().vmForm;
  const { form, inventory } = props;
  const { source } = form.draft;
  // Uploading and copying disks need the admin role on the site or on a project.
  const sources: Source[] = useManageAvailability() ? ["template", "image", "iso", "url", "disk"] : ["template", "iso", "disk"];
  return (
    <>
      <Choice
        label={texts.source}
        value={source}
        change={(selected) => form.change({ ha: form.draft.ha || "no", ...draftForSource(selected, inventory) })}
        options={sources.map((it) => [it, texts.sources[it]])}
      />
      {source === "template" && <TemplateFields {...props} />}
      {(source === "image" || source === "iso") && <NewDiskFields {...props} />}
      {source === "url" && <UrlFields {...props} />}
      {source === "disk" && (
        <>
          <MediumField form={form} label={texts.bootDisk} kind="attachable" emptyLabel={texts.select} />
          <BusField form={form} />
        </>
      )}
    </>
  );
}

export function DriverIsoField({ form }: { form: Form<NewVmDraft> }) {
  const texts = useCatalog().vmForm;
  const { drivers, os } = form.draft;
  if (os !== "windows") return null;
  const change = (changes: Partial<MediumDraft>) => form.change({ drivers: { ...drivers, ...changes } });
  return (
    <MediumField
      form={{ ...form, draft: drivers, change, rejection: null }}
      label={texts.driverIso}
      kind="iso"
      emptyLabel={texts.noDriverIso}
    />
  );
}

function TemplateFields({ form, inventory: { templates } }: Props) {
  const texts = useCatalog().vmForm;
  const change = ({ template: id = "" }: Partial<NewVmDraft>) => {
    const template = templates.find((it) => it.id === id);
    form.change(template ? templateSettings(template) : { template: "" });
  };
  const options = templates.map(({ id, name, version, note }) => [id, `${name}@${version}${note && ` (${note})`}`] as const);
  return (
    <>
      <Select
        form={{ ...form, change }}
        name="template"
        label={texts.sources.template}
        options={[["", templates.length === 0 ? texts.noTemplates : texts.select], ...options]}
      />
      <StorageField form={form} emptyLabel={texts.asInTemplate} />
      <FormCheckbox form={form} name="isFullClone" label={texts.fullClone} help={texts.fullCloneHelp} />
      <FormCheckbox form={form} name="keepsTpm" label={texts.keepTpm} help={texts.keepTpmHelp} />
    </>
  );
}

function NewDiskFields({ form, upload }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmForm;
  const availability = useManageAvailability();
  const isImage = form.draft.source === "image";
  const image = useLiveResource<DiskView>(isImage && isStoredDiskPath(form.draft.medium) ? diskApiPath(form.draft.medium) : null).value;
  const minimumGib = String(gibOfBytes(image?.bytes ?? 0));
  const isTooSmall = image && form.draft.sizeGib !== "" && Number(form.draft.sizeGib) < Number(minimumGib);
  return (
    <>
      {isImage ? (
        <MediumField key="image" form={form} label={texts.image} kind="image" emptyLabel={texts.select} hasHostPath={false} />
      ) : (
        <MediumField form={form} label={texts.iso} kind="iso" emptyLabel={texts.noIso} />
      )}
      <p className="aside field-note">
        {isImage && `${texts.imageHelp} `}
        <ActionButton availability={availability} hideIfDenied variant="link" isInline onClick={upload}>
          {catalog.storage.upload}
        </ActionButton>
      </p>
      <div className="side-by-side">
        <FormText
          form={form}
          name="sizeGib"
          label={texts.diskSize}
          type="number"
          unit="GiB"
          {...(image && { help: texts.imageSize(format.bytes(image.bytes)) })}
          fix={isTooSmall ? { text: texts.use(`${minimumGib} GiB`), apply: () => form.change({ sizeGib: minimumGib }) } : undefined}
        />
        <BusField form={form} />
      </div>
      <StorageField form={form} emptyLabel={catalog.actions.clusterChooses} />
      <FormCheckbox form={form} name="encrypted" label={catalog.storage.encrypt} />
    </>
  );
}

/** Hosts never fetch a URL, and the content security policy keeps scripts from doing so. The browser downloads it. */
function UrlFields({ form, upload }: Props) {
  const texts = useCatalog().vmForm;
  const availability = useManageAvailability();
  const url = form.draft.url.trim();
  return (
    <>
      <FormText form={form} name="url" label={texts.url} help={texts.urlHelp} />
      <FieldSlot form={form} name="upload">
        <p className="buttons">
          <ActionButton
            availability={availability}
            variant="secondary"
            {...(/^https?:\/\/\S+$/i.test(url) ? { component: "a", href: url, target: "_blank", rel: "noreferrer" } : { isDisabled: true })}
          >
            {texts.downloadStep}
          </ActionButton>
          <ActionButton availability={availability} variant="secondary" onClick={upload}>
            {texts.uploadStep}
          </ActionButton>
        </p>
      </FieldSlot>
    </>
  );
}

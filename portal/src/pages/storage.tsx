// The list pages of storage domains, disks, images and templates.

import type { ComponentProps } from "react";
import { useLocation } from "wouter";
import { Page, Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { useCanViewSite } from "../session.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { CreateDisk } from "../storage/disk-dialogs.tsx";
import { DiskTable } from "../storage/disks.tsx";
import { DomainTable } from "../storage/domains.tsx";
import { ImageSourceTable } from "../storage/image-sources.tsx";
import { Jobs } from "../storage/jobs.tsx";
import { LunTable } from "../storage/luns.tsx";
import { CreateDomainDialog, ImportDomainDialog } from "../storage/new-domain.tsx";
import { TemplateTable } from "../storage/templates.tsx";
import { UploadDialog } from "../storage/upload.tsx";
import { AdoptDialog } from "../vms/disk-device.tsx";

function PageWithJobs({ children, ...props }: ComponentProps<typeof Page>) {
  return (
    <Page {...props}>
      <div className="sections">
        {children}
        <Jobs />
      </div>
    </Page>
  );
}

export function DomainsPage() {
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  const actions = (
    <>
      <DialogButton variant="secondary" text={catalog.domains.import} dialog={(props) => <ImportDomainDialog {...props} />} />
      <DialogButton variant="primary" text={catalog.storage.addDomain} dialog={(props) => <CreateDomainDialog {...props} />} />
    </>
  );
  return (
    <PageWithJobs title={catalog.storage.domains} actions={actions}>
      <DomainTable />
      {canViewSite && <LunTable />}
    </PageWithJobs>
  );
}

export function DisksPage() {
  const catalog = useCatalog();
  const [availability, canViewSite] = [useManageAvailability(), useCanViewSite()];
  const [, navigate] = useLocation();
  const showIso = (_: string, format: string) => {
    if (format === "iso") navigate("/images");
  };
  const actions = (
    <>
      {canViewSite && <DialogButton variant="secondary" text={catalog.vmDisks.adopt} dialog={(props) => <AdoptDialog {...props} />} />}
      <DialogButton
        variant="secondary"
        availability={availability}
        text={catalog.storage.upload}
        dialog={(props) => <UploadDialog {...props} onUploaded={showIso} />}
      />
      <DialogButton
        variant="primary"
        availability={availability}
        text={catalog.storage.createDisk}
        dialog={(props) => <CreateDisk {...props} />}
      />
    </>
  );
  return (
    <PageWithJobs title={catalog.storage.disks} actions={actions}>
      <DiskTable kind="disk" />
    </PageWithJobs>
  );
}

export function ImagesPage() {
  const catalog = useCatalog();
  const [availability, canViewSite] = [useManageAvailability(), useCanViewSite()];
  const uploadButton = (
    <DialogButton
      variant="primary"
      availability={availability}
      text={catalog.storage.upload}
      dialog={(props) => <UploadDialog {...props} />}
    />
  );
  return (
    <PageWithJobs title={catalog.objects.images} actions={uploadButton}>
      <Section title={catalog.objects.isoImages}>
        <DiskTable kind="iso" />
      </Section>
      <Section title={catalog.objects.diskImages}>
        <DiskTable kind="image" />
      </Section>
      {canViewSite && <ImageSourceTable />}
    </PageWithJobs>
  );
}

export function TemplatesPage() {
  return (
    <PageWithJobs title={useCatalog().storage.templates}>
      <TemplateTable />
    </PageWithJobs>
  );
}

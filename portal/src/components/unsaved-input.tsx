// Asks before unsaved input is lost: when a dialog closes, and on a link, Back, Forward, a reload or closing the tab.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Modal, ModalBody, ModalFooter, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { useId, useLayoutEffect } from "react";
import type { AroundNavHandler } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { Signal, useSignal } from "../signal.ts";

const editedForms = new Set<{ isSaving: boolean }>();
/** What continues if the user discards the input. */
const pendingDiscard = new Signal<(() => void) | null>(null);

/** A form that is being saved may itself open the page of its result. */
const blocksNavigation = () => [...editedForms].some(({ isSaving }) => !isSaving);

export const confirmDiscard = (proceed: () => void) => pendingDiscard.set(proceed);

/** Guards the page while `when` is true. */
export function UnsavedInput({ when, isSaving = false }: { when: boolean; isSaving?: boolean }) {
  useLayoutEffect(() => {
    if (!when) return undefined;
    const form = { isSaving };
    editedForms.add(form);
    return () => void editedForms.delete(form);
  }, [when, isSaving]);
  return null;
}

/** For the router. A change of the query alone keeps the page and its forms. */
export const guardNavigation: AroundNavHandler = (navigate, to, options) => {
  if (blocksNavigation() && new URL(to, location.href).pathname !== location.pathname) confirmDiscard(() => navigate(to, options));
  else navigate(to, options);
};

/** Must run before the first render, so that its listener precedes the router's. */
export function guardBrowserNavigation(): void {
  let [shown, isConfirmed] = [location.href, false];
  // The router dispatches these two events.
  for (const type of ["pushState", "replaceState"]) addEventListener(type, () => (shown = location.href));
  addEventListener("popstate", (event) => {
    if (isConfirmed || editedForms.size === 0) {
      [shown, isConfirmed] = [location.href, false];
      return;
    }
    // The event cannot be canceled, so the form's page becomes the entry after the requested one.
    event.stopImmediatePropagation();
    history.pushState(null, "", shown);
    confirmDiscard(() => {
      isConfirmed = true;
      history.back();
    });
  });
  addEventListener("beforeunload", (event) => {
    if (blocksNavigation()) event.preventDefault();
  });
}

export function DiscardDialog() {
  const texts = useCatalog().actions.unsaved;
  const id = useId();
  const proceed = useSignal(pendingDiscard);
  if (!proceed) return null;
  const close = () => pendingDiscard.set(null);
  const discard = () => {
    close();
    proceed();
  };
  return (
    <Modal isOpen onEscapePress={close} variant={ModalVariant.small} aria-labelledby={id} className="dialog">
      <ModalHeader title={texts.title} labelId={id} />
      <ModalBody>{texts.warning}</ModalBody>
      <ModalFooter>
        <Button onClick={close}>{texts.keep}</Button>
        <Button variant="secondary" isDanger onClick={discard}>
          {texts.discard}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

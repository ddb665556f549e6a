// Asks before unsaved input is lost: when a dialog closes, and on a link, Back, Forward, a reload or closing the tab.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ModalBody, ModalFooter, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { type MouseEvent, useEffect, useId, useLayoutEffect, useRef, useState } from "react";
import type { AroundNavHandler } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { Signal, useSignal } from "../signal.ts";
import { Modal } from "./modal.tsx";

const forms = new Set<{ isEdited: () => boolean; isSaving: boolean }>();
/** What continues if the user discards the input. */
const pendingDiscard = new Signal<(() => void) | null>(null);

/** A form that is being saved may itself open the page of its result. */
const blocksNavigation = () => [...forms].some(({ isEdited, isSaving }) => !isSaving && isEdited());

export const confirmDiscard = (proceed: () => void) => pendingDiscard.set(proceed);
export const isConfirmingDiscard = () => pendingDiscard.value !== null;
export const closeDiscardDialog = () => pendingDiscard.set(null);

/** Runs `proceed` at once if the page has no unsaved input. */
export const confirmIfUnsaved = (proceed: () => void) => (blocksNavigation() ? confirmDiscard(proceed) : proceed());

const valuesOf = (form: HTMLFormElement) =>
  JSON.stringify([...form.querySelectorAll<HTMLInputElement>("input, select, textarea")].map(({ value, checked }) => [value, checked]));

/**
 * Detects edits of the form that gets `listeners`. A button changes fields without a change event, so their values are
 * compared with those before the first click. The values at opening would not do, because defaults can load later.
 */
export function useEditTracking() {
  const [hasChanged, setChanged] = useState(false);
  const [baseline, setBaseline] = useState<{ form: HTMLFormElement; values: string } | null>(null);
  const onClickCapture = ({ target, currentTarget: form }: MouseEvent<HTMLFormElement>) => {
    if (!baseline && target instanceof Element && target.closest("button")) setBaseline({ form, values: valuesOf(form) });
  };
  return {
    isEdited: () => hasChanged || (baseline !== null && valuesOf(baseline.form) !== baseline.values),
    listeners: { onChange: () => setChanged(true), onClickCapture },
  };
}

/** Guards the page while `isEdited` returns true. */
export function UnsavedInput({ isEdited, isSaving = false }: { isEdited: () => boolean; isSaving?: boolean }) {
  useLayoutEffect(() => {
    const form = { isEdited, isSaving };
    forms.add(form);
    return () => void forms.delete(form);
  }, [isEdited, isSaving]);
  return null;
}

/** For the router. A change of the query alone keeps the page and its forms. */
export const guardNavigation: AroundNavHandler = (navigate, to, options) => {
  if (new URL(to, location.href).pathname !== location.pathname) confirmIfUnsaved(() => navigate(to, options));
  else navigate(to, options);
};

/** Must run before the first render, so that its listener precedes the router's. */
export function guardBrowserNavigation(): void {
  let [currentUrl, isConfirmed] = [location.href, false];
  // The router dispatches these two events.
  for (const type of ["pushState", "replaceState"]) addEventListener(type, () => (currentUrl = location.href));
  addEventListener("popstate", (event) => {
    if (isConfirmed || ![...forms].some(({ isEdited }) => isEdited())) {
      [currentUrl, isConfirmed] = [location.href, false];
      return;
    }
    // The event cannot be canceled, so the form's page becomes the entry after the requested one.
    event.stopImmediatePropagation();
    history.pushState(null, "", currentUrl);
    confirmDiscard(() => {
      isConfirmed = true;
      history.back();
    });
  });
  addEventListener("beforeunload", (event) => {
    if (blocksNavigation()) event.preventDefault();
  });
}

function KeepEditingButton({ text }: { text: string }) {
  const button = useRef<HTMLButtonElement>(null);
  // The form's focus trap would undo `autoFocus`, and the new trap sets the focus with a timer, which a key can overtake.
  useEffect(() => queueMicrotask(() => button.current?.focus()), []);
  return (
    <Button ref={button} onClick={closeDiscardDialog}>
      {text}
    </Button>
  );
}

export function DiscardDialog() {
  const texts = useCatalog().actions.unsaved;
  const id = useId();
  const proceed = useSignal(pendingDiscard);
  if (!proceed) return null;
  const discard = () => {
    closeDiscardDialog();
    proceed();
  };
  return (
    <Modal isOpen onEscapePress={closeDiscardDialog} variant={ModalVariant.small} aria-labelledby={id} className="dialog">
      <ModalHeader title={texts.title} labelId={id} />
      <ModalBody>{texts.warning}</ModalBody>
      <ModalFooter>
        <KeepEditingButton text={texts.keep} />
        <Button variant="secondary" isDanger onClick={discard}>
          {texts.discard}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

// PatternFly's modal, with a focus trap that survives Escape.

import { Modal as BaseModal, type ModalProps } from "@patternfly/react-core/dist/esm/components/Modal";
import { useId } from "react";

export function Modal({ onEscapePress, ...props }: Omit<ModalProps, "ref" | "id">) {
  const id = useId();
  const onEscape = (event: KeyboardEvent) => {
    // At the document, Escape would end the newest focus trap, even that of a modal which this key has just opened.
    event.stopPropagation();
    // Every open modal gets the key, and PatternFly hides all but the top one.
    const isCovered = document.getElementById(id)?.closest('[aria-hidden="true"]');
    if (!isCovered) (onEscapePress ?? props.onClose)?.(event);
  };
  return <BaseModal {...props} id={id} onEscapePress={onEscape} />;
}

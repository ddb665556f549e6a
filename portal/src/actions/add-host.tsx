// The dialog for adding a host: one command to paste on it. The join token is valid for one host and three hours.

import { ModalBody, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { useState } from "react";
import { write } from "../api.ts";
import { Command, TextWithCommands } from "../components/command.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { ActionButton } from "./action-button.tsx";
import { Modal } from "../components/modal.tsx";

const JOIN_TOKEN_TTL_MS = 3 * 60 * 60 * 1000;

export function AddHost() {
  const catalog = useCatalog();
  const [token, setToken] = useState<string | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const [isOpen, setOpen] = useState(false);
  const open = () => {
    setOpen(true);
    setToken(null);
    setError(null);
    write<{ token: string }>({
      method: "POST",
      path: "/v1/tokens",
      body: { purpose: "join", ttl_ms: JOIN_TOKEN_TTL_MS, note: "portal" },
    }).then(
      ({ token }) => setToken(token),
      (error: unknown) => setError(error as Error),
    );
  };
  return (
    <>
      <ActionButton onClick={open}>{catalog.actions.addHost}</ActionButton>
      {isOpen && (
        <Modal isOpen onClose={() => setOpen(false)} variant={ModalVariant.medium} aria-labelledby="add-host" className="dialog">
          <ModalHeader title={catalog.actions.addHost} labelId="add-host" />
          <ModalBody>
            <p>
              <TextWithCommands text={catalog.actions.joinHow} />
            </p>
            <p className="same" role="status">
              {token !== null && <Command line={`quorate join ${token}`} />}
              {token === null && !error && catalog.actions.loadingText}
            </p>
            {error && <RequestError error={error} />}
            <p className="aside">{catalog.actions.joinMeans}</p>
          </ModalBody>
        </Modal>
      )}
    </>
  );
}

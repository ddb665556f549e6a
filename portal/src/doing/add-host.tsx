// The dialog for adding a host: one command to paste on it. The join token is valid for one host and three hours.

import { Modal, ModalBody, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { useState } from "react";
import { write } from "../api.ts";
import { Command, Sentence } from "../parts/command.tsx";
import { Refused } from "../parts/refused.tsx";
import { useWords } from "../words/index.ts";
import { DoButton } from "./do-button.tsx";

const TTL_MS = 3 * 60 * 60 * 1000;

export function AddHost() {
  const words = useWords();
  const [token, setToken] = useState<string | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const [isOpen, setOpen] = useState(false);
  const open = () => {
    setOpen(true);
    setToken(null);
    setError(null);
    write<{ token: string }>({ method: "POST", path: "/v1/tokens", body: { purpose: "join", ttl_ms: TTL_MS, note: "portal" } }).then(
      ({ token }) => setToken(token),
      (error: unknown) => setError(error as Error),
    );
  };
  return (
    <>
      <DoButton onClick={open}>{words.doing.addHost}</DoButton>
      {isOpen && (
        <Modal isOpen onClose={() => setOpen(false)} variant={ModalVariant.medium} aria-labelledby="add-host" className="dialog">
          <ModalHeader title={words.doing.addHost} labelId="add-host" />
          <ModalBody>
            <p>
              <Sentence text={words.doing.joinHow} />
            </p>
            <p className="same" role="status">
              {token !== null && <Command line={`quorate join ${token}`} />}
              {token === null && !error && words.doing.loadingText}
            </p>
            {error && <Refused error={error} />}
            <p className="aside">{words.doing.joinMeans}</p>
          </ModalBody>
        </Modal>
      )}
    </>
  );
}

// The API for the signed-in user's second factor. Requests with a code are never retried, because a code is valid only once.

import { useEffect, useState } from "react";
import { postJson, read } from "../api.ts";

const PATH = "/v1/session/totp";

export interface TotpStatus {
  enabled: boolean;
  recovery_codes_left: number;
}

export interface TotpSecret {
  secret: string;
  uri: string;
}

interface Confirmation {
  password: string;
  code: string;
}

interface RecoveryCodes {
  recovery_codes: string[];
}

export const totp = {
  status: () => read<TotpStatus>(PATH),
  newSecret: () => postJson<TotpSecret>(`${PATH}/secret`, {}),
  enable: (body: Confirmation & { secret: string }) => postJson<RecoveryCodes>(`${PATH}/enable`, body),
  disable: (body: Confirmation) => postJson<TotpStatus>(`${PATH}/disable`, body),
  replaceCodes: (body: Confirmation) => postJson<RecoveryCodes>(`${PATH}/recovery-codes`, body),
};

/** Sends `request` once, when the component appears. */
export function useResponse<T>(request: () => Promise<T>): { value?: T; error?: Error } {
  const [response, setResponse] = useState<{ value?: T; error?: Error }>({});
  useEffect(() => {
    request().then(
      (value) => setResponse({ value }),
      (error: unknown) => setResponse({ error: error as Error }),
    );
  }, [request]);
  return response;
}

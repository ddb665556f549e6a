// The sign-in page, with the site's sign-in methods. A link from `quorate web` bypasses it.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Form } from "@patternfly/react-core/dist/esm/components/Form";
import { type ReactNode, type SyntheticEvent, useEffect, useState } from "react";
import { ApiError, type Session, session, type SignInMethods } from "../api.ts";
import { Logo } from "../shell/masthead.tsx";
import { redirectToProvider } from "../oidc.ts";
import { Command } from "../components/command.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { LOCAL_DIRECTORY } from "../users.ts";
import { CodeField } from "../two-factor/code-field.tsx";
import { signIn, setSignedOut } from "../session.ts";
import { updateSettings, LANGUAGES, settings } from "../settings.ts";
import { isSignOutDelayed } from "../sign-out.ts";
import { useSignal } from "../signal.ts";
import { sleep } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

const METHODS_TIMEOUT_MS = 8_000;
const METHODS_RETRY_INTERVAL_MS = 2_000;

export function SignIn({ error, hasEnded }: { error: Error | null; hasEnded: boolean }) {
  const catalog = useCatalog();
  const otherLanguage = useSignal(settings, (it) => (it.language === "en" ? "ko" : "en"));
  const { methods, failure } = useSignInMethods();
  const isDelayed = useSignal(isSignOutDelayed);
  useEffect(() => {
    document.title = `${catalog.signIn} · Quorate`;
  }, [catalog]);
  if (!methods && !failure && !isDelayed) return null;
  const shownError = failure ?? error;
  return (
    <main className="sign-in">
      <Logo />
      <h1>Quorate</h1>
      {hasEnded && <p role="status">{catalog.sessionEnded}</p>}
      {isDelayed && <p role="status">{catalog.signOutDelayed}</p>}
      {shownError && <RequestError error={shownError} />}
      {methods && <Methods methods={methods} />}
      <Button variant="link" isInline lang={otherLanguage} onClick={() => updateSettings({ language: otherLanguage })}>
        {LANGUAGES[otherLanguage]}
      </Button>
    </main>
  );
}

/** Repeats the read until a host responds, because the page has no fields without it. */
function useSignInMethods(): { methods?: SignInMethods; failure?: Error } {
  const [result, setResult] = useState({});
  useEffect(() => {
    const controller = new AbortController();
    const load = async () => {
      while (!controller.signal.aborted) {
        try {
          setResult({ methods: await session.signInMethods(AbortSignal.timeout(METHODS_TIMEOUT_MS)) });
          return;
        } catch (failure) {
          setResult({ failure });
          await sleep(METHODS_RETRY_INTERVAL_MS, controller.signal);
        }
      }
    };
    void load();
    return () => controller.abort();
  }, []);
  return result;
}

function Methods({ methods }: { methods: SignInMethods }) {
  const catalog = useCatalog();
  return (
    <>
      {methods.password.length > 0 && <PasswordSignIn directories={methods.password} />}
      {methods.oidc.map((name) => (
        <Button
          key={name}
          variant={methods.password.length > 0 ? "secondary" : "primary"}
          isBlock
          onClick={() => void redirectToProvider(name).catch(setSignedOut)}
        >
          {catalog.users.signInWith(name)}
        </Button>
      ))}
      {methods.password.length + methods.oidc.length === 0 ? (
        <TokenSignIn />
      ) : (
        <details>
          <summary>{catalog.users.otherMethods}</summary>
          <TokenSignIn />
        </details>
      )}
    </>
  );
}

function PasswordSignIn({ directories }: { directories: string[] }) {
  const texts = useCatalog().users;
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [selectedDirectory, setSelectedDirectory] = useState(directories[0] ?? LOCAL_DIRECTORY);
  const directory = directories.find((name) => user.trim().endsWith(`@${name}`)) ?? selectedDirectory;
  // `null` until the host requests a code.
  const [code, setCode] = useState<string | null>(null);
  const authenticate = () =>
    session.byPassword({ directory, user, password, ...(code !== null && { code }) }).catch((error: unknown) => {
      if (code !== null || !(error instanceof ApiError && error.code === "code-required")) throw error;
      setCode("");
      return null;
    });
  const changeUser = (name: string) => {
    setUser(name);
    setCode(null);
  };
  return (
    <SignInForm authenticate={authenticate}>
      <Field label={texts.userName} value={user} change={changeUser} autoComplete="username" autoFocus />
      <Field label={texts.password} type="password" value={password} change={setPassword} autoComplete="current-password" />
      {directories.length > 1 && (
        <Choice label={texts.directory} value={directory} change={setSelectedDirectory} options={directories.map((it) => [it, it])} />
      )}
      {code !== null && <CodeField value={code} change={setCode} autoFocus />}
    </SignInForm>
  );
}

function TokenSignIn() {
  const catalog = useCatalog();
  const [secret, setSecret] = useState("");
  return (
    <div className="by-token">
      <p>{catalog.signInHow}</p>
      <Command line="quorate web" />
      <p>{catalog.signInLink}</p>
      <SignInForm authenticate={() => session.byToken(secret)}>
        <Field label={catalog.token} type="password" value={secret} change={setSecret} help={catalog.tokenMeans} />
      </SignInForm>
    </div>
  );
}

/** `authenticate` returns `null` if the form has a further step. */
function SignInForm({ authenticate, children }: { authenticate: () => Promise<Session | null>; children: ReactNode }) {
  const catalog = useCatalog();
  const [isSubmitting, setSubmitting] = useState(false);
  const submit = (event: SyntheticEvent) => {
    event.preventDefault();
    if (isSubmitting) return;
    setSubmitting(true);
    void signIn(authenticate).finally(() => setSubmitting(false));
  };
  return (
    <Form onSubmit={submit}>
      {children}
      <Button type="submit" isLoading={isSubmitting}>
        {catalog.signIn}
      </Button>
    </Form>
  );
}

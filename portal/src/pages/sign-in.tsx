// The sign-in page, with the site's sign-in methods. A link from `quorate web` bypasses it.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Form } from "@patternfly/react-core/dist/esm/components/Form";
import { type ReactNode, type SyntheticEvent, useEffect, useState } from "react";
import { type Session, session, type Ways } from "../api.ts";
import { Logo } from "../frame/masthead.tsx";
import { leaveFor } from "../oidc.ts";
import { Command } from "../parts/command.tsx";
import { Choice, Field } from "../parts/field.tsx";
import { Refused } from "../parts/refused.tsx";
import { LOCAL } from "../people.ts";
import { signIn, stayOut } from "../session.ts";
import { choose, LANGUAGES, settings } from "../settings.ts";
import { useSignal } from "../signal.ts";
import { useWords } from "../words/index.ts";

export function SignIn({ error, hasEnded }: { error: Error | null; hasEnded: boolean }) {
  const words = useWords();
  const other = useSignal(settings, (it) => (it.language === "en" ? "ko" : "en"));
  const [ways, setWays] = useState<Ways | null>(null);
  useEffect(() => void session.ways().then(setWays, () => setWays({ password: [], oidc: [] })), []);
  useEffect(() => {
    document.title = `${words.signIn} · Quorate`;
  }, [words]);
  if (!ways) return null;
  return (
    <main className="sign-in">
      <Logo />
      <h1>Quorate</h1>
      {hasEnded && <p role="status">{words.sessionEnded}</p>}
      {error && <Refused error={error} />}
      {ways.password.length > 0 && <ByPassword directories={ways.password} />}
      {ways.oidc.map((name) => (
        <Button
          key={name}
          variant={ways.password.length > 0 ? "secondary" : "primary"}
          isBlock
          onClick={() => void leaveFor(name).catch(stayOut)}
        >
          {words.people.signInWith(name)}
        </Button>
      ))}
      {ways.password.length + ways.oidc.length === 0 ? (
        <ByToken />
      ) : (
        <details>
          <summary>{words.people.otherWays}</summary>
          <ByToken />
        </details>
      )}
      <Button variant="link" isInline lang={other} onClick={() => choose({ language: other })}>
        {LANGUAGES[other]}
      </Button>
    </main>
  );
}

function ByPassword({ directories }: { directories: string[] }) {
  const texts = useWords().people;
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [chosen, setChosen] = useState(directories[0] ?? LOCAL);
  const directory = directories.find((name) => user.trim().endsWith(`@${name}`)) ?? chosen;
  return (
    <Attempt authenticate={() => session.byPassword({ directory, user, password })}>
      <Field label={texts.userName} value={user} change={setUser} autoComplete="username" autoFocus />
      <Field label={texts.password} type="password" value={password} change={setPassword} autoComplete="current-password" />
      {directories.length > 1 && (
        <Choice label={texts.directory} value={directory} change={setChosen} of={directories.map((it) => [it, it])} />
      )}
    </Attempt>
  );
}

function ByToken() {
  const words = useWords();
  const [secret, setSecret] = useState("");
  return (
    <div className="by-token">
      <p>{words.signInHow}</p>
      <Command line="quorate web" />
      <p>{words.signInLink}</p>
      <Attempt authenticate={() => session.begin(secret)}>
        <Field label={words.token} type="password" value={secret} change={setSecret} means={words.tokenMeans} />
      </Attempt>
    </div>
  );
}

function Attempt({ authenticate, children }: { authenticate: () => Promise<Session>; children: ReactNode }) {
  const words = useWords();
  const [isSubmitting, setSubmitting] = useState(false);
  const submit = (event: SyntheticEvent) => {
    event.preventDefault();
    if (isSubmitting) return;
    setSubmitting(true);
    void signIn(authenticate()).finally(() => setSubmitting(false));
  };
  return (
    <Form onSubmit={submit}>
      {children}
      <Button type="submit" isLoading={isSubmitting}>
        {words.signIn}
      </Button>
    </Form>
  );
}

// Error boundary: shows a message instead of a blank page when rendering fails.

import { Component, type ReactNode } from "react";
import { useCatalog } from "../i18n/index.ts";

interface Props {
  /** Navigating to another page clears the error. */
  path: string;
  children: ReactNode;
}

interface State {
  error: Error | null;
  path: string;
}

export class ErrorBoundary extends Component<Props, State> {
  override state: State = { error: null, path: this.props.path };

  static getDerivedStateFromError(error: Error): Partial<State> {
    return { error };
  }

  static getDerivedStateFromProps({ path }: Props, state: State): Partial<State> | null {
    return path === state.path ? null : { error: null, path };
  }

  override render(): ReactNode {
    const { error } = this.state;
    return error ? <ErrorPage error={error} /> : this.props.children;
  }
}

function ErrorPage({ error }: { error: Error }) {
  const catalog = useCatalog();
  return (
    <main>
      <h1>{catalog.broken}</h1>
      <p>{catalog.brokenMeans}</p>
      <pre>{error.message}</pre>
    </main>
  );
}

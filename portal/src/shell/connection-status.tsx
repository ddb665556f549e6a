// Shows whether the page is live. Clicking it pauses updates.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import PauseIcon from "@patternfly/react-icons/dist/esm/icons/pause-icon";
import PlayIcon from "@patternfly/react-icons/dist/esm/icons/play-icon";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { connectStream, streamState, pauseStream } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

export function ConnectionStatus() {
  const catalog = useCatalog();
  const format = useFormat();
  // Ignore the timestamp while live: it is not shown and would cause constant re-rendering.
  const freshness = useSignal(streamState, (it) => it.freshness);
  const lastMessageAt = useSignal(streamState, (it) => (it.freshness === "live" ? 0 : it.lastMessageAt));
  if (freshness === "connecting" || freshness === "point-in-time" || freshness === "signed-out") return null;
  const isPaused = freshness === "paused";
  const text = freshness === "live" ? catalog.live : catalog.asOf(format.timeOfDay(lastMessageAt));
  return (
    <Button
      variant="plain"
      className={`freshness ${freshness}`}
      icon={isPaused ? <PlayIcon /> : <PauseIcon />}
      iconPosition="end"
      onClick={isPaused ? connectStream : pauseStream}
      aria-label={`${text}. ${isPaused ? catalog.resumeUpdates : catalog.pauseUpdates}`}
    >
      <span className="dot" aria-hidden="true" />
      {text}
    </Button>
  );
}

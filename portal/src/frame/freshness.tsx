// Shows whether the page is live. Clicking it pauses updates.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import PauseIcon from "@patternfly/react-icons/dist/esm/icons/pause-icon";
import PlayIcon from "@patternfly/react-icons/dist/esm/icons/play-icon";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { connect, link, pause } from "../stream.ts";
import { useWords } from "../words/index.ts";

export function Freshness() {
  const words = useWords();
  const format = useFormat();
  // Ignore the timestamp while live: it is not shown and would cause constant re-rendering.
  const freshness = useSignal(link, (it) => it.freshness);
  const heard = useSignal(link, (it) => (it.freshness === "live" ? 0 : it.heard));
  if (freshness === "opening" || freshness === "past" || freshness === "signed-out") return null;
  const isPaused = freshness === "paused";
  const text = freshness === "live" ? words.live : words.asOf(format.clock(heard));
  return (
    <Button
      variant="plain"
      className={`freshness ${freshness}`}
      icon={isPaused ? <PlayIcon /> : <PauseIcon />}
      iconPosition="end"
      onClick={isPaused ? connect : pause}
      aria-label={`${text}. ${isPaused ? words.goOn : words.holdStill}`}
    >
      <span className="dot" aria-hidden="true" />
      {text}
    </Button>
  );
}

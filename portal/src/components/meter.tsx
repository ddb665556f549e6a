// A usage meter.

const FULL_PERCENT = 90;

interface Props {
  used: number;
  all: number;
  label: string;
}

export function Meter({ used, all, label }: Props) {
  const percent = all > 0 ? Math.min(100, (100 * used) / all) : 0;
  const tone = percent >= FULL_PERCENT ? "full" : "";
  return (
    <span className="meter" role="meter" aria-label={label} aria-valuemin={0} aria-valuemax={all} aria-valuenow={Math.min(used, all)}>
      <span className={tone} style={{ inlineSize: `${percent.toFixed(1)}%` }} />
    </span>
  );
}

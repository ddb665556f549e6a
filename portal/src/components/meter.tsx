// A usage meter.

const FULL_PERCENT = 90;

interface Props {
  used: number;
  total: number;
  label: string;
}

export function Meter({ used, total, label }: Props) {
  const percent = total > 0 ? Math.min(100, (100 * used) / total) : 0;
  const tone = percent >= FULL_PERCENT ? "full" : "";
  return (
    <span className="meter" role="meter" aria-label={label} aria-valuemin={0} aria-valuemax={total} aria-valuenow={Math.min(used, total)}>
      <span className={tone} style={{ inlineSize: `${percent.toFixed(1)}%` }} />
    </span>
  );
}

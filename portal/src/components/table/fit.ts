// Fits a table into its container: first without its secondary columns, then with stacked cells. A media query cannot
// decide that, because the width that a table needs depends on its data and language.

import { type RefObject, useLayoutEffect } from "react";

/** Text in narrower columns would fit, but with one word on each line. */
const COLUMN_MIN_PX = 110;
const PHONE_MAX_PX = 560;

/** Sets `data-layout` on `frame`, whose only child is the table. */
export function useResponsiveLayout(frame: RefObject<HTMLElement | null>, columnCount: number): void {
  useLayoutEffect(() => {
    const element = frame.current;
    const table = element?.querySelector("table");
    if (!element || !table) return undefined;
    const setLayout = (layout: string) => element.setAttribute("data-layout", layout);
    let [width, animationFrame] = [-1, 0];
    const fit = () => {
      // At the same width the layout only gets narrower, so that live data cannot make it alternate.
      if (element.clientWidth !== width) {
        width = element.clientWidth;
        setLayout(width < Math.min(PHONE_MAX_PX, columnCount * COLUMN_MIN_PX) ? "stacked" : "full");
      }
      if (table.offsetWidth > width) setLayout("reduced");
      if (table.offsetWidth > width) setLayout("stacked");
    };
    fit();
    // Browsers report an error if the observer's callback itself resizes the element.
    const observer = new ResizeObserver(() => (animationFrame = requestAnimationFrame(fit)));
    observer.observe(element);
    observer.observe(table);
    return () => {
      observer.disconnect();
      cancelAnimationFrame(animationFrame);
    };
  }, [frame, columnCount]);
}

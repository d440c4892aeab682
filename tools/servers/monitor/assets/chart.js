// What the two uPlot charts share: style, size, and a time axis in UTC.

import { colour, rem } from "./dom.js";
import { timeOfDay } from "./format.js";
import uPlot from "./uplot/uPlot.esm.js";

/** The time axis grows from the first to the second, in seconds. */
const SPAN_MIN = 30;
export const SPAN_MAX = 900;

export const font = (scale = 1) => `${Math.round(0.85 * rem() * scale)}px Inter, system-ui, sans-serif`;

export function axis(options) {
  return { stroke: colour("muted"), font: font(), ticks: { show: false }, grid: { stroke: colour("raised"), width: 1 }, ...options };
}

/**
 * Returns a function that draws uPlot's columns, with times in seconds, in `element`. `options()` returns uPlot's
 * options without those of the time axis. It is called again after a resize, because fonts follow the window.
 */
export function chart(element, options) {
  let plot = null;
  let end = 0;
  return (columns, nowMs) => {
    end = nowMs / 1000;
    const [width, height] = [element.clientWidth, element.clientHeight];
    if (!width || !height) return;
    if (plot?.width === width && plot?.height === height) {
      plot.setData(columns);
      return;
    }
    plot?.destroy();
    const { scales, axes, series, ...others } = options();
    const range = (_, first) => [Math.max(end - SPAN_MAX, Math.min(first ?? end, end - SPAN_MIN)), end];
    const time = axis({
      size: 2.2 * rem(),
      space: 6.5 * rem(),
      incrs: [5, 10, 15, 30, 60, 120, 300, 600],
      values: (_, ticks) => ticks.map((seconds) => timeOfDay(1000 * seconds)),
    });
    plot = new uPlot({
      width,
      height,
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
      scales: { x: { time: false, range }, ...scales },
      axes: [time, ...axes],
      series: [{}, ...series.map((line) => ({ points: { show: false }, ...line }))],
      ...others,
    }, columns, element);
  };
}

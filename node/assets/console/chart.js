// One chart with its headline and legend. The pointer or the arrow keys select a moment in all charts at once,
// and a click or Enter opens the connections of that moment.

/* global uPlot */
import { element, update } from "./dom.js";
import { clock, compact, NONE, sum } from "./format.js";
import { searchInterval } from "./search.js";

/**
 * @typedef {{ label: string, colour: string, values: (number | null)[] }} Series `colour` names a variable of the style sheet. Null is unknown.
 * @typedef {{ times: number[], range: [number, number], marks: number[], step: number }} Frame `step` is in seconds, the rest in Unix milliseconds.
 * @typedef {object} Options
 * @property {string} title
 * @property {(value: number) => string} format
 * @property {(value: number) => string} [tick] Formats the values of the axis.
 * @property {number} [top] The axis ends at this value, instead of following the data.
 * @property {boolean} [isBars] Bars are stacked and summed over the period. Lines show their latest value.
 */

const HEIGHT = 140;
const SECONDS_PER_TICK = [15, 30, 60, 120, 300, 600, 900, 1800, 3600];

/** @param {string} name */
const colourOf = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

export class Chart {
  /** @type {Chart[]} */
  static #all = [];
  #options;
  #card;
  #headline = element("p");
  #area = element("div", "plot");
  #legend = element("ul");
  /** @type {uPlot | undefined} */
  #plot;
  /** @type {Series[]} */
  #series = [];
  /** @type {Frame} */
  #frame = { times: [], range: [0, 1], marks: [], step: 0 };

  /**
   * @param {HTMLElement} parent
   * @param {Options} options
   */
  constructor(parent, options) {
    this.#options = options;
    this.#card = element("section", "card chart", element("h3", "", options.title), this.#headline, this.#area, this.#legend);
    Object.assign(this.#card, { tabIndex: 0, ariaLabel: options.title, ariaKeyShortcuts: "ArrowLeft ArrowRight Enter" });
    this.#card.addEventListener("keydown", (event) => this.#press(event));
    this.#card.addEventListener("blur", () => this.#select(undefined));
    parent.append(this.#card);
    new ResizeObserver(() => this.#area.clientWidth && this.#plot?.setSize(this.#size)).observe(this.#area);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#plot?.redraw());
    Chart.#all.push(this);
  }

  /** @param {boolean} isHidden */
  set hidden(isHidden) {
    this.#card.hidden = isHidden;
  }

  /**
   * @param {Frame} frame
   * @param {Series[]} series
   */
  show(frame, series) {
    const [before, after] = [this.#series, series].map((all) => all.map(({ label }) => label).join());
    [this.#frame, this.#series] = [frame, series];
    // Each bar includes those after it, which are drawn over it.
    const stacked = () => series.map((_, from) => frame.times.map((_, at) => sum(series.slice(from).map(({ values }) => values[at] ?? 0))));
    /** @type {uPlot.AlignedData} */
    const data = [frame.times, ...(this.#options.isBars ? stacked() : series.map(({ values }) => values))];
    if (this.#plot && before === after) {
      this.#plot.setData(data);
    } else {
      this.#plot?.destroy();
      this.#plot = new uPlot(this.#plotOptions(), data, this.#area);
      this.#plot.over.addEventListener("click", ({ offsetX }) => this.#open(this.#plot?.posToIdx(offsetX)));
    }
    this.#describe();
  }

  get #size() {
    return { width: Math.max(this.#area.clientWidth, 100), height: HEIGHT };
  }

  /** @returns {uPlot.Options} */
  #plotOptions() {
    const axis = { stroke: () => colourOf("quiet"), font: "11px system-ui, sans-serif", ticks: { show: false } };
    const { tick = compact, top } = this.#options;
    const bars = uPlot.paths.bars?.({ size: [0.8, 12, 2], align: -1 });
    /** @param {Series} series */
    const style = ({ colour }) =>
      this.#options.isBars
        ? { paths: bars, width: 0, fill: () => colourOf(colour) }
        : { width: 1.75, stroke: () => colourOf(colour), fill: () => `${colourOf(colour)}1c` };
    return {
      ...this.#size,
      padding: [10, 4, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false }, sync: { key: "charts" } },
      scales: {
        x: { time: false, range: () => this.#frame.range },
        y: { range: (_plot, _min, max) => [0, top ?? Math.max(max * 1.1, 4)] },
      },
      axes: [
        {
          ...axis,
          size: 26,
          space: 70,
          grid: { show: false },
          incrs: SECONDS_PER_TICK.map((seconds) => seconds * 1000),
          values: (plot, times, _axis, _space, step) =>
            times.map((time) => (plot.valToPos(time, "x") > plot.width - 68 ? "" : clock(time).slice(0, step < 60_000 ? 8 : 5))),
        },
        { ...axis, size: 44, space: 22, grid: { stroke: () => colourOf("line"), width: 1 }, values: (_, values) => values.map(tick) },
      ],
      series: [{}, ...this.#series.map((series) => ({ ...style(series), points: { show: false } }))],
      hooks: { drawAxes: [(plot) => this.#drawMarks(plot)], setCursor: [() => this.#describe()] },
    };
  }

  /** @param {uPlot} plot */
  #drawMarks(plot) {
    const [{ ctx, bbox }, unit] = [plot, devicePixelRatio];
    ctx.save();
    ctx.strokeStyle = ctx.fillStyle = colourOf("violet");
    ctx.lineWidth = unit;
    ctx.setLineDash([3 * unit, 3 * unit]);
    let last = -Infinity;
    for (const time of this.#frame.marks) {
      const x = Math.round(plot.valToPos(time, "x", true));
      if (x < bbox.left || x - last < 10 * unit) continue;
      last = x;
      ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`));
      ctx.fill(new Path2D(`M${x} ${bbox.top}l${-5 * unit} ${-7 * unit}h${10 * unit}z`));
    }
    ctx.restore();
  }

  /** Writes the values of the selected moment, or else the latest or the sums. */
  #describe() {
    const [{ format, isBars }, { times }] = [this.#options, this.#frame];
    const at = this.#plot?.cursor.idx ?? -1;
    const shown = this.#series.map(({ values }) => (at in times ? values[at] : isBars ? sum(values.map(Number)) : values.at(-1)) ?? null);
    /** @param {(number | null)[]} values */
    const total = (values) => (times.length === 0 || values.includes(null) ? NONE : format(sum(values.map(Number))));
    const when = at in times ? `at ${clock(times[at])}` : isBars ? "in this period" : "now";
    update(this.#headline, [element("strong", "", total(shown)), element("span", "quiet", when)]);
    const items = this.#series.map(({ label, colour }, index) => {
      const item = element("li", "state", label, element("span", "", total([shown[index]])));
      item.style.setProperty("--tone", `var(--${colour})`);
      return item;
    });
    update(this.#legend, items);
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    const { times } = this.#frame;
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (event.key === "Escape") this.#select(undefined);
    if (event.key === "Enter") this.#open(this.#plot?.cursor.idx ?? undefined);
    if (!step || event.altKey || event.metaKey) return;
    event.preventDefault();
    this.#select(times[Math.max((this.#plot?.cursor.idx ?? times.length) + step * (event.shiftKey ? 10 : 1), 0)]);
  }

  /** @param {number | undefined} index */
  #open(index) {
    const { times, step } = this.#frame;
    if (index !== undefined && index in times) searchInterval(times[index], step);
  }

  /** @param {number | undefined} time */
  #select(time) {
    this.#headline.ariaLive = time ? "polite" : null;
    for (const chart of Chart.#all) chart.#plot?.setCursor({ left: time ? chart.#plot.valToPos(time, "x") : -10, top: 0 });
  }
}

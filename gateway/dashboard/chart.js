// A line chart of samples. The values above it are its legend, and follow the pointer.
import { Component, html } from "./html.js";

/** The shortest time span, shown while the gateway has few samples. */
const SPAN_S_MIN = 60;
const HEIGHT = 168;
const AXIS_WIDTH = 62;
const TIME_WIDTH = 50;

export class Chart extends Component {
  state = { at: null };
  frame = null;

  componentDidMount() {
    this.plot = new globalThis.uPlot(this.options(), this.data(), this.frame);
    this.resized = new ResizeObserver(([entry]) => {
      this.plot.setSize({ width: Math.floor(entry.contentRect.width), height: HEIGHT });
    });
    this.resized.observe(this.frame);
  }

  componentDidUpdate(_, before) {
    if (before.at === this.state.at) this.plot.setData(this.data());
  }

  componentWillUnmount() {
    this.resized.disconnect();
    this.plot.destroy();
  }

  data() {
    const { samples, lines } = this.props;
    return [
      samples.map((sample) => sample.at),
      ...lines.map(({ field }) => samples.map((sample) => sample[field])),
    ];
  }

  span() {
    const { samples } = this.props;
    const now = samples.at(-1).at;
    return [Math.min(samples[0].at, now - SPAN_S_MIN), now];
  }

  /** Reads a colour from the style sheet, because CSS does not apply to a canvas. */
  colour(name) {
    return getComputedStyle(this.frame.querySelector(`.ink-${name}`)).color;
  }

  options() {
    const font = "11px system-ui, sans-serif";
    const axis = { font, stroke: () => this.colour("axis"), ticks: { show: false } };
    const grid = { stroke: () => this.colour("grid"), width: 1 };
    return {
      width: this.frame.clientWidth,
      height: HEIGHT,
      padding: [8, 0, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
      scales: {
        x: { range: () => this.span() },
        y: { range: (_, low, high) => [0, ceiling(high, this.props.least, this.props.base)] },
      },
      axes: [
        { ...axis, grid: { show: false }, size: 22, space: 70, incrs: [15, 30, 60, 120, 300, 600, 900, 1800],
          values: (plot, times) => times.map((time) => (fits(plot, time) ? clock(time, time % 60 !== 0) : "")) },
        { ...axis, grid, size: AXIS_WIDTH, space: 44, gap: 8, splits: (_, __, low, high) => [low, high / 2, high],
          values: (_, values) => values.map((value) => this.props.axis(value)) },
      ],
      series: [{}, ...this.props.lines.map(({ tone }) => ({
        stroke: () => this.colour(tone), fill: () => this.colour(`under-${tone}`), width: 1.5,
        points: { show: false },
      }))],
      hooks: { setCursor: [({ cursor }) => this.point(cursor.idx)] },
    };
  }

  point(index) {
    const at = index === undefined ? null : index;
    if (at !== this.state.at) this.setState({ at });
  }

  render({ title, samples, lines, format }, { at }) {
    const sample = (at === null ? null : samples[at]) ?? samples.at(-1);
    return html`
      <figure class="chart">
        <figcaption>
          <h2>${title}</h2>
          <span class="quiet when">${at === null ? "latest" : clock(sample.at, true)}</span>
          <dl>${lines.map((line) => html`
            <div class=${line.tone}><dt>${line.name}</dt><dd>${format(sample[line.field])}</dd></div>`)}
          </dl>
        </figcaption>
        <div class="plot" aria-hidden="true" ref=${(frame) => { this.frame = frame; }}>
          <i class="ink-main" /><i class="ink-second" /><i class="ink-under-main" /><i class="ink-under-second" />
          <i class="ink-axis" /><i class="ink-grid" />
        </div>
      </figure>`;
  }
}

/** Whether a time label fits at its position; the last one may be too close to the edge. */
const fits = (plot, time) => plot.valToPos(time, "x") < plot.width - AXIS_WIDTH - TIME_WIDTH / 2;

/**
 * Rounds up, so that small changes of a value do not move the scale. `base` is the factor between
 * two units.
 */
function ceiling(value, least, base = 1000) {
  const wanted = Math.max((value ?? 0) * 1.05, least);
  const unit = base ** Math.floor(Math.log(wanted) / Math.log(base));
  return [2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, base].find((step) => step * unit >= wanted) * unit;
}

function clock(seconds, exact = false) {
  return new Date(seconds * 1000).toLocaleTimeString("en-GB", {
    hour: "2-digit", minute: "2-digit", second: exact ? "2-digit" : undefined,
  });
}

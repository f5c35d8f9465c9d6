// Resets a consumer group to another position, after showing which positions would move.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Effects, effectsOf } from "./effects.js";
import { count, plural } from "./format.js";
import { Component, html } from "./html.js";
import { ProblemNote } from "./problem.js";

const STARTS = [
  ["earliest", "the oldest message"], ["latest", "new messages only"], ["time:-1h", "an hour ago"],
  ["time:-1d", "a day ago"], ["", "another position"],
];
/** Positions that are listed; the others are only counted. */
const SHOWN = 8;
/** Debounce time between typing and the dry run. */
const TYPING_MS = 300;

export class ResetGroup extends Component {
  state = { start: STARTS[0][0], typed: "", topic: "", plan: null, problem: null };

  componentDidMount() {
    this.preview();
  }

  componentWillUnmount() {
    clearTimeout(this.timer);
    this.asking?.abort();
  }

  get wish() {
    const { start, typed, topic } = this.state;
    return { to: start || typed, ...(topic && { topic }) };
  }

  /** Requests a dry run. The button is enabled only while its result matches the input. */
  async preview() {
    this.asking?.abort();
    this.setState({ plan: null, problem: null });
    if (!this.wish.to) return;
    const { signal } = (this.asking = new AbortController());
    try {
      const plan = await this.ask({ dry_run: true }, signal);
      const effects = await effectsOf(this.props.group.name, { of: "reset", ...this.wish }, signal);
      if (!signal.aborted) this.setState({ plan: { ...plan, effects } });
    } catch (problem) {
      if (!signal.aborted) this.setState({ problem });
    }
  }

  ask(more, signal) {
    return call("POST", `${groupPath(this.props.group.name)}/reset`, { body: { ...this.wish, ...more }, signal });
  }

  choose(field, wait = 0) {
    return (event) => {
      this.setState({ [field]: event.target.value, plan: null });
      clearTimeout(this.timer);
      this.timer = setTimeout(() => this.preview(), wait);
    };
  }

  render({ group, close }, { start, typed, topic, plan, problem }) {
    const topics = [...new Set(group.partitions.map((at) => at.topic))];
    return html`
      <${Dialog} title="Move positions of ${group.name}" verb="Move positions" ready=${plan !== null}
                 act=${() => this.ask({})} close=${close}>
        <div class="pair">
          <label>Continue with
            <select value=${start} onChange=${this.choose("start")}>
              ${STARTS.map(([value, words]) => html`<option value=${value}>${words}</option>`)}
            </select></label>
          <label>Topic
            <select value=${topic} onChange=${this.choose("topic")}>
              <option value="">all</option>
              ${topics.map((name) => html`<option value=${name}>${name}</option>`)}
            </select></label>
        </div>
        ${start === "" && html`
          <label>Position
            <input value=${typed} onInput=${this.choose("typed", TYPING_MS)} autocomplete="off" spellcheck="false"
                   placeholder="offset:42" />
            <small>offset:N, last:N, or time:T with a time such as 2026-01-31T12:00:00Z or -30m</small></label>`}
        ${problem && html`<${ProblemNote} problem=${problem} />`}
        ${plan && html`<${Plan} positions=${plan.positions} /><${Effects} effects=${plan.effects} />`}
      <//>`;
  }
}

function Plan({ positions }) {
  const moved = positions.filter((at) => at.from !== at.to);
  if (moved.length === 0) return html`<p class="plan quiet">The group is already there: no position changes.</p>`;
  const sum = (distance) => moved.reduce((all, at) => all + Math.max(0, distance(at)), 0);
  const again = sum((at) => at.from - at.to);
  const skipped = sum((at) => at.to - at.from);
  return html`
    <div class="plan">
      <p>${again > 0 && html`<b>Up to ${plural(again, "message")}</b> will be delivered again. `}
        ${skipped > 0 && html`<b>Up to ${plural(skipped, "message")}</b> will be skipped.`}</p>
      <table>
        <thead><tr><th>Partition</th><th class="number">Position now</th><th class="number">Then</th></tr></thead>
        <tbody>${moved.slice(0, SHOWN).map((at) => html`<tr>
          <th scope="row">${at.topic}/${at.partition}</th>
          <td class="number">${count(at.from)}</td><td class="number">${count(at.to)}</td>
        </tr>`)}</tbody>
      </table>
      ${moved.length > SHOWN && html`<p class="quiet">and ${plural(moved.length - SHOWN, "more partition")}</p>`}
    </div>`;
}

// Replays or resets a consumer group, after showing the brokers' counts for that change.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Effects, effectsOf } from "./effects.js";
import { count, plural } from "./format.js";
import { Component, html } from "./html.js";
import { ProblemNote } from "./problem.js";

/** A choice without a start takes the typed one. */
const CHOICES = [
  { route: "reset", start: "earliest", words: "Start again with the oldest message" },
  { route: "replay", start: "time:-1h", words: "Replay the last hour" },
  { route: "replay", start: "time:-1d", words: "Replay the last day" },
  { route: "replay", words: "Replay from another position" },
  { route: "reset", start: "latest", words: "Skip all messages" },
  { route: "reset", words: "Reset to another position" },
];
/** Positions that are listed; the others are only counted. */
const SHOWN = 8;
/** Debounce time between typing and the dry run. */
const TYPING_MS = 300;

export class ResetGroup extends Component {
  state = { choice: "0", typed: "", scope: "", plan: null, agreed: false, problem: null };

  componentDidMount() {
    this.preview();
  }

  componentWillUnmount() {
    clearTimeout(this.timer);
    this.asking?.abort();
  }

  /** The route and the body for the input; null without a position. */
  get request() {
    const { choice, typed, scope } = this.state;
    const { route, start = typed } = CHOICES[choice];
    if (!start) return null;
    return { route, body: { [route === "reset" ? "to" : "from"]: start, ...(scope && JSON.parse(scope)) } };
  }

  /** Requests a dry run. The button is enabled only while its result matches the input. */
  async preview() {
    const { request } = this;
    if (!request) return;
    const { signal } = (this.asking = new AbortController());
    try {
      const plan = await this.ask(request, { dry_run: true }, signal);
      const deletions = request.route === "reset"
        ? await effectsOf(this.props.group.name, { of: "reset", ...request.body }, signal)
        : [];
      if (!signal.aborted) this.setState({ plan: { ...plan, request, losses: [...plan.warnings, ...deletions] } });
    } catch (problem) {
      if (!signal.aborted) this.setState({ problem });
    }
  }

  ask({ route, body }, more, signal) {
    return call("POST", `${groupPath(this.props.group.name)}/${route}`, { body: { ...body, ...more }, signal });
  }

  choose(field, wait = 0) {
    return (event) => {
      this.asking?.abort();
      this.setState({ [field]: event.target.value, plan: null, agreed: false, problem: null });
      clearTimeout(this.timer);
      this.timer = setTimeout(() => this.preview(), wait);
    };
  }

  render({ group, close }, { choice, typed, scope, plan, agreed, problem }) {
    const topics = [...new Set(group.partitions.map((at) => at.topic))];
    const givesUp = plan?.losses.length > 0;
    return html`
      <${Dialog} title="Move positions of ${group.name}" verb="Move positions" danger=${givesUp}
                 ready=${plan !== null && (agreed || !givesUp)} act=${() => this.ask(plan.request)} close=${close}>
        <label>Change
          <select value=${choice} onChange=${this.choose("choice")}>
            ${CHOICES.map(({ words }, index) => html`<option value=${String(index)}>${words}</option>`)}
          </select></label>
        ${!CHOICES[choice].start && html`
          <label>Position
            <input value=${typed} onInput=${this.choose("typed", TYPING_MS)} autocomplete="off" spellcheck="false"
                   placeholder="offset:42" />
            <small>offset:N, last:N, or a time such as 2026-01-31T12:00:00Z or -30m</small></label>`}
        <label>Topic or partition
          <select value=${scope} onChange=${this.choose("scope")}>
            <option value="">all</option>
            ${topics.map((topic) => html`<option value=${JSON.stringify({ topic })}>${topic}</option>`)}
            ${group.partitions.map(({ topic, partition }) => html`
              <option value=${JSON.stringify({ topic, partition })}>${topic}/${partition}</option>`)}
          </select></label>
        ${problem && html`<${ProblemNote} problem=${problem} />`}
        ${plan && html`<${Plan} positions=${plan.positions} counts=${plan.counts} /><${Effects} effects=${plan.losses} />`}
        ${givesUp && html`
          <label class="consent">
            <input type="checkbox" checked=${agreed} onChange=${(event) => this.setState({ agreed: event.target.checked })} />
            Give up these messages</label>`}
      <//>`;
  }
}

function Plan({ positions, counts }) {
  const moved = positions.filter((at) => at.from !== at.to);
  return html`
    <div class="plan">
      ${counts && html`
        <p><b>${counts.upper_bounds && "Up to "}${plural(counts.repeated, "message")}</b> will be delivered again.</p>`}
      ${moved.length > 0 && html`<table>
        <thead><tr><th>Partition</th><th class="number">Position now</th><th class="number">Then</th></tr></thead>
        <tbody>${moved.slice(0, SHOWN).map((at) => html`<tr>
          <th scope="row">${at.topic}/${at.partition}</th>
          <td class="number">${count(at.from)}</td><td class="number">${count(at.to)}</td>
        </tr>`)}</tbody>
      </table>`}
      ${moved.length > SHOWN && html`<p class="quiet">and ${plural(moved.length - SHOWN, "more partition")}</p>`}
    </div>`;
}

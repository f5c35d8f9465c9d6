// Pauses and resumes a consumer group.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Component, html } from "./html.js";

const TIMES = [["until it is resumed", 0], ["for 15 minutes", 900_000], ["for 1 hour", 3_600_000], ["for 8 hours", 28_800_000]];

export class PauseGroup extends Component {
  state = { time: 0 };

  pause() {
    return call("POST", `${groupPath(this.props.group.name)}/pause`, { body: { for_ms: this.state.time || undefined } });
  }

  render({ group, close }, { time }) {
    return html`
      <${Dialog} title="Pause group" verb="Pause group" act=${() => this.pause()} close=${close}>
        <p>The members of ${group.name} finish the jobs that they hold, and get no further ones. Publishers and retention continue.</p>
        <label>Pause the group
          <select value=${time} onChange=${(event) => this.setState({ time: Number(event.target.value) })}>
            ${TIMES.map(([words, ms]) => html`<option value=${ms}>${words}</option>`)}
          </select></label>
      <//>`;
  }
}

export const ResumeGroup = ({ group, close }) => html`
  <${Dialog} title="Resume group" verb="Resume group" close=${close}
             act=${() => call("POST", `${groupPath(group.name)}/resume`, { body: {} })}>
    <p>The members of ${group.name} get messages again.</p>
  <//>`;

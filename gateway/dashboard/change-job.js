// Retries one job of a consumer group, or marks it as done.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Effects, effectsOf } from "./effects.js";
import { Component, html } from "./html.js";
import { nameOf } from "./member.js";

const AFTER_RETRY = {
  running: "The job is taken from its holder and delivered again, so it may run twice at the same time.",
  retrying: "The job no longer waits for the end of its backoff.",
  delayed: "The job no longer waits for its delivery time.",
  parked: "The job is delivered again, with a new count of attempts.",
};

async function change({ group, job, changed }, action, result) {
  const { record, was } = await call("POST", `${groupPath(group.name)}/${action}`, { body: { record: job.record } });
  changed(`${record} was ${was}, and ${result}.`);
}

const JobNotes = ({ group, job }) => html`
  ${job.key && html`<p>Its key is <code>${job.key}${job.key_truncated && "…"}</code>.</p>`}
  ${job.state === "running" && html`
    <p>The handler${job.holder && ` in ${nameOf(job.holder)}`} is not interrupted. If it hangs, restart its program.
      ${group.settings.order === "partition" && " Other messages of this partition whose acks are not stored are delivered again."}</p>`}`;

export const RetryJob = (props) => html`
  <${Dialog} title="Retry ${props.job.record} now?" verb="Retry now" act=${() => change(props, "retry", "is queued; in an ordered group it waits for earlier messages")} close=${props.close}>
    <p>${AFTER_RETRY[props.job.state]}</p>
    <${JobNotes} group=${props.group} job=${props.job} />
  <//>`;

export class FinishJob extends Component {
  state = { effects: null };

  async componentDidMount() {
    const { group, job } = this.props;
    const unknown = (problem) => [`may delete messages, which could not be counted: ${problem.message}`];
    this.setState({ effects: await effectsOf(group.name, { of: "done", records: job.record }).catch(unknown) });
  }

  render({ group, job, close }, { effects }) {
    return html`
      <${Dialog} title="Mark ${job.record} as done?" verb="Mark as done" danger ready=${effects !== null}
                 act=${() => change(this.props, "done", "is marked as done")} close=${close}>
        <p>${group.name} makes no further attempt at this job.</p>
        <${JobNotes} group=${group} job=${job} />
        ${effects && html`<${Effects} effects=${effects} />`}
      <//>`;
  }
}

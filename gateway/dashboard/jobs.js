// The unfinished jobs of a consumer group, page by page. The URL fragment holds state and page.
import { groupPath } from "./api.js";
import { FinishJob, RetryJob } from "./change-job.js";
import { count, duration, moment, plural, visible } from "./format.js";
import { html } from "./html.js";
import { Member } from "./member.js";
import { PolledView } from "./polled.js";
import { link } from "./route.js";

/** Each poll makes the brokers read the messages of a page. */
const PAGE = 25;
const TABS = [["All", null], ["Running", "running"], ["Retrying", "retrying"], ["Delayed", "delayed"], ["Parked", "parked"]];
const MARKS = { running: "up", retrying: "suspect", delayed: "off", parked: "down" };

export function Jobs({ group, pulse, route, mayChange }) {
  const filter = route.query.get("state");
  const after = route.query.get("after");
  // With the key, a late response for one page is never shown on another.
  return html`
    <section class="board">
      <h2 tabindex="-1">Unfinished jobs</h2>
      <nav class="tabs" aria-label="State of jobs">${TABS.map(([words, state]) => html`
        <a href=${link(["groups", group.name], { state })} aria-current=${state === filter ? "page" : null}>${words}</a>`)}
      </nav>
      <${JobPage} key=${`${filter} ${after}`} ...${{ group, pulse, filter, after, mayChange }} />
    </section>`;
}

/** For when the button that has the focus is about to be removed. */
const focusHeading = (options) => document.querySelector(".board > h2").focus(options);

class JobPage extends PolledView {
  /** `chosen`: a dialog and its job, which stays the same while the list changes. */
  state = { found: null, problem: null, chosen: null, result: null };

  get path() {
    const { group, filter, after } = this.props;
    const query = new URLSearchParams({ partial: true, limit: PAGE, ...(filter && { state: filter }), ...(after && { after }) });
    return `${groupPath(group.name)}/jobs?${query}`;
  }

  go(after) {
    location.hash = link(["groups", this.props.group.name], { state: this.props.filter, after });
    focusHeading();
  }

  changed(result) {
    this.setState({ result });
    this.props.pulse.poll();
  }

  close() {
    this.setState({ chosen: null });
    if (this.state.result) focusHeading({ preventScroll: true });
  }

  render({ group, filter, after, mayChange }, { found, problem, chosen, result }) {
    const choose = mayChange && ((dialog, job) => this.setState({ chosen: { dialog, job }, result: null }));
    return html`
      <p class="result" role="status">${result}</p>
      ${this.status()}
      ${!found && !problem && html`<p class="quiet">Loading …</p>`}
      ${found?.incomplete && html`<p class="warn" role="status">The list is incomplete: ${found.incomplete}.</p>`}
      ${found?.note && html`<p class="quiet">Note: ${found.note}.</p>`}
      ${found?.jobs.length === 0 && !found.incomplete && !problem && html`
        <p class="quiet">No ${after && "further "}job is ${filter ?? "running, retrying, delayed or parked"}.${" "}
          Messages that wait for their first attempt are not listed.</p>`}
      ${found?.jobs.length > 0 && html`<${JobTable} jobs=${found.jobs} choose=${choose} />`}
      ${(after || found?.next) && html`
        <div class="pager">
          <button disabled=${!after} onClick=${() => this.go(null)}>Oldest</button>
          <button disabled=${!found?.next} onClick=${() => this.go(found.next)}>Newer</button>
          <span class="quiet">${found && `${plural(found.jobs.length, "job")} on this page`}</span>
        </div>`}
      ${chosen && html`
        <${chosen.dialog} group=${group} job=${chosen.job} changed=${(text) => this.changed(text)} close=${() => this.close()} />`}`;
  }
}

const JobTable = ({ jobs, choose }) => html`
  <div class="scroll" tabindex="0" role="group" aria-label="Jobs, oldest first"><table class="cards jobs">
    <thead><tr>
      <th>Message</th><th>State</th><th>Key</th><th class="number">Age</th><th class="number">Attempts</th>
      <th>Due</th><th>Holder</th><th>Last reason</th>${choose && html`<th class="number">Actions</th>`}
    </tr></thead>
    <tbody>${jobs.map((job) => html`<${Row} key=${job.record} job=${job} choose=${choose} />`)}</tbody>
  </table></div>`;

function Row({ job, choose }) {
  const { record, topic, partition, offset } = job;
  const hidden = job.contents_hidden && html`<i class="quiet" title="You may not read ${topic}">hidden</i>`;
  const message = link(["topics", topic, "messages"], { partition, from: `offset:${offset}` });
  return html`<tr>
    <th scope="row">${hidden ? record : html`<a href=${message}>${record}</a>`}</th>
    <td><span class="state ${MARKS[job.state]}">${job.state}</span>
      ${job.running_seconds !== null && html`<small>${" "}for ${duration(job.running_seconds)}</small>`}</td>
    <td class="names" data-name="Key">${hidden || keyOf(job)}</td>
    <td class="number" data-name="Age" title=${moment(job.appended)}>${duration(job.age_seconds)}</td>
    <td class="number" data-name="Attempts">${count(job.attempts)}</td>
    <td data-name="Due" title=${job.due && moment(job.due)}>${dueOf(job)}</td>
    <td class="names" data-name="Holder">${job.holder && html`<${Member} member=${job.holder} />`}</td>
    <td class="names" data-name="Last reason">${hidden || visible(job.reason)}</td>
    ${choose && html`<td class="actions">${!hidden && html`
      <button aria-label="Retry now: ${record}" onClick=${() => choose(RetryJob, job)}>Retry now</button>
      <button aria-label="Mark as done: ${record}" onClick=${() => choose(FinishJob, job)}>Mark as done</button>`}</td>`}
  </tr>`;
}

function keyOf(job) {
  const key = visible(job.key) ?? job.key_base64;
  return key && html`<code title=${key}>${job.key_base64 && html`<small>base64 </small>`}${key}${job.key_truncated && "…"}</code>`;
}

/** By the broker's clock, which decides when a job is due. */
function dueOf(job) {
  if (job.waits_for_turn) return "in its turn";
  if (!job.due) return job.state === "retrying" ? "now" : null;

  const left = (Date.parse(job.due) - Date.parse(job.appended)) / 1000 - job.age_seconds;
  return left > 0 ? `in ${duration(left)}` : "now";
}

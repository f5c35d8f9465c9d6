// One consumer group: its jobs, its position in each partition, its members and its settings.
import { groupPath, rightsOn } from "./api.js";
import { DeleteGroup } from "./delete-group.js";
import { count, duration, noun, plural } from "./format.js";
import { Incomplete, Members } from "./groups.js";
import { html } from "./html.js";
import { Jobs } from "./jobs.js";
import { Member, nameOf, principalOf } from "./member.js";
import { PauseGroup, ResumeGroup } from "./pause-group.js";
import { PolledView } from "./polled.js";
import { RedriveGroup } from "./redrive-group.js";
import { ResetGroup } from "./reset-group.js";
import { link } from "./route.js";
import { TopicLink } from "./topic-link.js";

export class Group extends PolledView {
  state = { found: null, problem: null, dialog: null, result: null };
  path = `${groupPath(this.props.name)}?partial=true`;
  /** Asked for once, because the brokers count each refusal. */
  rights = null;

  async fetch(signal) {
    const group = await super.fetch(signal);
    this.rights ??= await rightsOn({ group: this.props.name }, signal);
    return group;
  }

  render({ name, pulse, route }, { found: group, dialog, result }) {
    const open = (dialog) => () => this.setState({ dialog, result: null });
    const close = () => this.setState({ dialog: null });
    const mayChange = this.rights?.may_change_group;
    return html`
      <div class="trail"><a href=${link(["groups"])}>Consumer groups</a> <h1 tabindex="-1">${name}</h1></div>
      <p class="facts">${group && html`<${Facts} group=${group} />`}</p>
      ${group && mayChange && html`
        <p class="tools">
          <button onClick=${open(group.paused ? ResumeGroup : PauseGroup)}>${group.paused ? "Resume" : "Pause"} …</button>
          ${group.partitions.length > 0 && html`<button onClick=${open(ResetGroup)}>Move positions …</button>`}
          ${group.partitions.some((at) => at.aside > 0) &&
            html`<button onClick=${open(RedriveGroup)}>Deliver again …</button>`}
          <button class="danger" onClick=${open(DeleteGroup)}>Delete group …</button>
        </p>`}
      ${result && html`<p class="result" role="status">${result}</p>`}
      ${this.status()}
      ${group?.paused && html`<${Pause} pause=${group.paused} />`}
      <${Incomplete} found=${group} />
      ${group?.unknown_topics.length > 0 && html`
        <p class="warn">Members consume topics that do not exist: ${group.unknown_topics.join(", ")}.</p>`}
      ${group && html`
        <${Jobs} ...${{ group, pulse, route, mayChange }} />
        ${group.dead_letters && html`<${DeadLetters} pulse=${pulse} name=${name} letters=${group.dead_letters} />`}
        <section>
          <h2>Partitions</h2>
          <${Partitions} pulse=${pulse} group=${group} />
        </section>
        <section>
          <h2>Members</h2>
          <${MemberTable} group=${group} />
        </section>
        <section>
          <h2>Settings</h2>
          <dl class="settings">${Object.entries(group.settings).map(([name, value]) => html`
            <div><dt>${name}</dt><dd>${name === "retry_attempts_max" && value === "0" ? "no limit" : value}</dd></div>`)}</dl>
        </section>`}
      ${group && dialog && html`<${dialog} group=${group} close=${close} changed=${(result) => this.setState({ result })} />`}`;
  }
}

function Facts({ group }) {
  const { partitions, members, incomplete } = group;
  if (incomplete && partitions.length === 0) return html`<span>Its positions are unknown.</span>`;
  const sum = (field) => partitions.reduce((all, one) => all + one[field], 0);
  const oldest = Math.max(0, ...partitions.map((one) => one.lag_seconds));
  return html`
    ${incomplete && html`<span class="warn">At least:</span>`}
    <span><b>${count(sum("lag"))}</b> ${noun(sum("lag"), "message")} behind</span>
    ${partitions.some((one) => one.waiting !== null) && ["waiting", "running", "delayed"].map((state) => html`
      <span><b>${count(sum(state))}</b> ${state === "delayed" ? "retrying or delayed" : state}</span>`)}
    <span><b>${duration(oldest)}</b> behind</span>
    <span><b>${count(sum("aside"))}</b> parked</span>
    ${group.dead_letters && html`
      <span class=${group.dead_letters.count > 0 ? "warn" : ""}>${plural(group.dead_letters.count, "dead letter")}</span>`}
    <${Members} members=${members.length} lag=${sum("lag")} unit=${members.length === 1 ? " member" : " members"} />
    <span>${plural(partitions.length, "partition")}</span>`;
}

const localTime = (timestamp) => new Date(timestamp).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });

const Pause = ({ pause }) => html`
  <p class="warn paused" role="status"><b>Paused</b> since ${localTime(pause.since)},${" "}
    until ${pause.until ? localTime(pause.until) : "it is resumed"}. Members get no further messages.</p>`;

const DeadLetters = ({ pulse, name, letters }) => html`
  <section>
    <h2>Dead letters</h2>
    <p>Since the brokers started, the group has moved ${plural(letters.count, "message")} to${" "}
      <${TopicLink} pulse=${pulse} name=${letters.topic} tab="messages">${letters.topic}<//>.
      ${letters.topic_records !== null && ` That topic holds ${plural(letters.topic_records, "message")}.`}</p>
    <p class="quiet"><code>quorate group redrive ${name} --dead-letters</code> publishes them again. Other groups skip the
      copies, but plain subscribers and all groups of a compacted topic get them too.</p>
  </section>`;

function Partitions({ pulse, group }) {
  if (group.partitions.length === 0) {
    return html`<p class="quiet">${group.incomplete ? "No leader has reported a position." : "The group has consumed no partition yet."}</p>`;
  }
  const members = new Map(group.members.map((member) => [member.id, member]));
  return html`
    <div class="scroll" tabindex="0" role="group" aria-label="Partitions"><table class="cards">
      <thead><tr>
        <th>Partition</th><th>Owner</th><th class="number">Position</th><th class="number">End</th>
        <th class="number">Messages behind</th><th class="number">Time behind</th><th class="number">Parked</th>
      </tr></thead>
      <tbody>${group.partitions.map((at) => html`<tr key=${`${at.topic}/${at.partition}`}>
        <th scope="row">${at.topic}/${at.partition}${at.waits_for.length > 0 && html`
          ${" "}<small>waits for older messages in ${placesOf(at.waits_for.map((older) => ({ ...older, topic: at.topic })))}</small>`}</th>
        <td class="names" data-name="Owner">${at.member === null
          ? html`<span class="quiet">none</span>`
          : html`<${Member} member=${members.get(at.member) ?? { id: at.member }} />`}</td>
        <td class="number" data-name="Position">
          <${TopicLink} pulse=${pulse} name=${at.topic} tab="messages" query=${positionOf(at)}>${count(at.committed)}<//></td>
        <td class="number" data-name="End">${count(at.tail)}</td>
        <td class="number" data-name="Messages behind">${count(at.lag)}</td>
        <td class="number" data-name="Time behind">${duration(at.lag_seconds)}</td>
        <td class="number ${at.aside > 0 ? "warn" : ""}" data-name="Parked">${count(at.aside)}</td>
      </tr>`)}</tbody>
    </table></div>`;
}

const positionOf = ({ partition, committed }) => ({ partition, from: `offset:${committed}` });

function MemberTable({ group }) {
  if (group.members.length === 0) {
    return html`<p class="quiet">The group has no members. It continues at its positions when one joins.</p>`;
  }
  return html`
    <div class="scroll" tabindex="0" role="group" aria-label="Members"><table class="cards">
      <thead><tr><th>Member</th><th>Client id</th><th>Address</th><th>Principal</th><th>State</th><th>Partitions</th></tr></thead>
      <tbody>${group.members.map((member) => html`<tr key=${member.id}>
        <th scope="row" class="names" title=${member.id}>${nameOf(member)}</th>
        <td class="names" data-name="Client id">${member.client_id}</td>
        <td class="names" data-name="Address">${member.address}</td>
        <td class="names" data-name="Principal" title=${member.client}>${principalOf(member)}</td>
        <td data-name="State"><span class="state ${member.connected ? "up" : ""}">
          ${member.connected ? "connected" : "not connected"}</span></td>
        <td class="names" data-name="Partitions">${placesOf(member.partitions)}</td>
      </tr>`)}</tbody>
    </table></div>`;
}

/** "orders/0–3, 7; returns/1" */
function placesOf(partitions) {
  const topics = Map.groupBy(partitions, (at) => at.topic);
  const places = [...topics].map(([topic, own]) => `${topic}/${ranges(own.map((at) => at.partition))}`);
  return places.join("; ") || "none";
}

/** Ascending numbers, with "–" between the ends of three or more that follow each other. */
function ranges(numbers) {
  const found = [];
  for (const number of numbers) {
    const last = found.at(-1);
    if (last && last[1] + 1 === number) last[1] = number;
    else found.push([number, number]);
  }
  const texts = found.map(([from, to]) => (to - from > 1 ? `${from}–${to}` : from === to ? from : `${from}, ${to}`));
  return texts.join(", ");
}

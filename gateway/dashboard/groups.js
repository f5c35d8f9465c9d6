// The list of consumer groups.
import { count, duration, plural } from "./format.js";
import { html } from "./html.js";
import { PolledView } from "./polled.js";
import { link } from "./route.js";
import { SortedTable } from "./sorted-table.js";

const COLUMNS = [
  { title: "Group", field: "name" },
  { title: "Members", field: "members" },
  { title: "Messages behind", field: "lag", classes: "number" },
  { title: "Time behind", field: "lag_seconds", classes: "number" },
  { title: "Parked", field: "aside", classes: "number" },
  { title: "Topics" },
];

export class Groups extends PolledView {
  state = { found: null, problem: null, wanted: "" };
  path = "/dashboard/groups";

  render(_, { found, wanted }) {
    const groups = found?.groups ?? [];
    const matching = groups.filter((group) => group.name.toLowerCase().includes(wanted.toLowerCase()));
    return html`
      <div class="head">
        <h1 tabindex="-1">Consumer groups</h1>
        <input type="search" class="find" placeholder="Find a group" aria-label="Find a group"
               value=${wanted} onInput=${(event) => this.setState({ wanted: event.target.value })} />
      </div>
      ${this.status()}
      <${Incomplete} found=${found} />
      ${found && groups.length === 0 && html`<${NoGroups} />`}
      ${matching.length > 0 && html`<${GroupTable} groups=${matching} incomplete=${found.incomplete} />`}
      ${groups.length > 0 && matching.length === 0 && html`<p class="empty">No group name contains “${wanted}”.</p>`}`;
  }
}

/** Names the partitions that are missing from the totals. */
export const Incomplete = ({ found }) =>
  found?.incomplete && html`<p class="warn" role="status">The numbers are incomplete: ${found.incomplete}.</p>`;

const NoGroups = () => html`
  <div class="empty">
    <p>There are no consumer groups of your topics yet. The first member creates one:</p>
    <pre>quorate sub orders --group billing</pre>
  </div>`;

export const GroupTable = ({ groups, incomplete }) => html`
  <${SortedTable} label="Consumer groups" classes="cards groups" columns=${COLUMNS} items=${groups}
                  row=${(group) => html`<${Row} key=${group.name} group=${group} incomplete=${incomplete} />`} />`;

function Row({ group, incomplete }) {
  // Without some partitions, a number is only a lower bound, and 0 says nothing.
  const known = (value, format) => (value === null || (incomplete && value === 0) ? "–" : `${incomplete ? "≥ " : ""}${format(value)}`);
  return html`<tr>
    <th scope="row"><a href=${link(["groups", group.name])}>${group.name}</a>
      ${group.paused && html`${" "}<small class="state suspect warn">paused</small>`}
      ${group.dead_letters?.count > 0 && html`${" "}<small class="state suspect warn">${plural(group.dead_letters.count, "dead letter")}</small>`}</th>
    <td data-name="Members"><${Members} members=${group.members} lag=${group.lag} /></td>
    <td class="number" data-name="Messages behind">${known(group.lag, count)}</td>
    <td class="number" data-name="Time behind">${known(group.lag_seconds, duration)}</td>
    <td class="number ${group.aside > 0 ? "warn" : ""}" data-name="Parked">${known(group.aside, count)}</td>
    <td class="names" data-name="Topics">${group.topics.join(", ")}</td>
  </tr>`;
}

/** The number of members; marked if messages wait for a group without any. */
export const Members = ({ members, lag, unit = "" }) => html`
  <span class="state ${members > 0 ? "up" : lag > 0 ? "down" : "off"}">
    ${members > 0 ? members : unit ? "no" : "none"}${unit}</span>`;

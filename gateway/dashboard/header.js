// The header: links to the views, the user, and the cluster's health in one sentence.
import { Component, html } from "./html.js";
import { healthOf } from "./health.js";
import { link } from "./route.js";
import { ThemeSwitch } from "./theme-switch.js";

/** Name, path, and the permission of the caller that the view needs. */
const VIEWS = [
  ["Overview", []],
  ["Topics", ["topics"]],
  ["Groups", ["groups"], "may_see_groups"],
  ["Clients", ["clients"]],
  ["Brokers", ["brokers"], "may_monitor"],
  ["Balance", ["balance"], "may_monitor"],
  ["Rules", ["rules"], "may_administer"],
  ["Quotas", ["quotas"]],
  ["History", ["history"], "may_administer"],
];

/** Whether the view whose path begins with `place` has something to show to this caller. */
export function mayOpen(caller, place) {
  const [, , needed] = VIEWS.find(([, path]) => path[0] === place) ?? [];
  return !needed || Boolean(caller?.[needed]);
}

export const Header = ({ pulse, route, redraw }) => html`
  <header>
    <div class="bar">
      <a class="mark" href="#/" title="Quorate">
        ${pulse.now?.cluster && html`<${Quorum} brokers=${pulse.now.cluster.brokers} isKnown=${pulse.isCurrent} />`}
        <b>${pulse.now?.cluster_name ?? "Quorate"}</b>
      </a>
      <nav aria-label="Views">
        ${VIEWS.filter(([, path]) => mayOpen(pulse.now?.caller, path[0])).map(([name, path]) => html`
          <a href=${link(path)} aria-current=${route.path[0] === path[0] ? "page" : null}>${name}</a>`)}
      </nav>
      ${pulse.now && html`<${User} pulse=${pulse} caller=${pulse.now.caller} />`}
      <${ThemeSwitch} redraw=${redraw} />
    </div>
    <${Health} pulse=${pulse} />
  </header>`;

/** The caller's name. A browser with a client certificate or a JWT has no login to log out of. */
class User extends Component {
  state = { problem: null };

  render({ pulse, caller }, { problem }) {
    const logOut = () => pulse.logOut().catch((problem) => this.setState({ problem }));
    return html`
      <div class="user">
        ${problem && html`<span class="warn" role="alert" title=${problem.message}>Still logged in: ${problem.message}</span>`}
        <span title=${caller.name}>${caller.name}</span>
        ${caller.has_login && html`<button onClick=${logOut}>Log out</button>`}
      </div>`;
  }
}

/** One dot per broker; filled if the broker is known to be up. */
const Quorum = ({ brokers, isKnown }) => html`
  <span class="quorum" aria-hidden="true">
    ${brokers.slice(0, 9).map((broker) => html`<i class=${isKnown ? broker.state : "unknown"} />`)}
  </span>`;

class Health extends Component {
  state = { open: false };

  render({ pulse }, { open }) {
    const { state, word, reasons } = healthOf(pulse);
    const text = reasons.join(" · ");
    // The age changes every second, so only the word is announced then.
    return html`
      <button class="health ${state} ${open ? "open" : ""}" aria-expanded=${open}
              onClick=${() => this.setState({ open: !open })}>
        <span role="status">
          ${word && html`<b>${word}</b>`} <span aria-live=${state === "unknown" ? "off" : null}>${text}</span>
        </span>
      </button>`;
  }
}

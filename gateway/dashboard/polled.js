// A view of one object, which it requests again with every poll of the cluster, so that all numbers
// on the page have the same age.
import { call } from "./api.js";
import { Arrival, OldNote } from "./freshness.js";
import { Component, html } from "./html.js";
import { ProblemNote } from "./problem.js";

/** After these statuses, the object is gone for this user. */
const GONE = [403, 404];

/**
 * Subclasses define `path`, and show `status()`. Their `state` gets the response as `found`, or the
 * error as `problem`.
 */
export class PolledView extends Component {
  state = { found: null, problem: null };
  /** Of `found`. */
  #arrival = null;
  /** The poll of the cluster after which the last request began. */
  #poll = null;
  #request = null;

  componentDidMount() {
    this.load();
  }

  componentDidUpdate() {
    if (this.#poll !== this.props.pulse.arrival) this.load();
  }

  /** A request that is never answered would keep one of the browser's six connections. */
  componentWillUnmount() {
    this.#request?.abort();
  }

  fetch(signal) {
    return call("GET", this.path, { signal });
  }

  async load() {
    if (this.#request) return;
    this.#poll = this.props.pulse.arrival;
    this.#request = new AbortController();
    try {
      const found = await this.fetch(this.#request.signal);
      this.#arrival = new Arrival();
      this.setState({ found, problem: null });
    } catch (problem) {
      this.setState(GONE.includes(problem.status) ? { found: null, problem } : { problem });
    }
    this.#request = null;
  }

  /** Why the view is missing or old. What concerns the whole page is said at its top. */
  status() {
    const { pulse } = this.props;
    const { found, problem } = this.state;
    return html`
      ${found && !pulse.arrival.isOld && html`<${OldNote} arrival=${this.#arrival} />`}
      ${problem && !(problem.status === 0 && pulse.problem) && html`
        <${ProblemNote} problem=${problem} again=${() => this.load()} />`}`;
  }
}
